//! A cluster's life with OpenTofu and with version 6 of the AWS provider, under the printed policies.
//!
//! `.ci/terraform-versions.sh` installs both in `target/terraform/versions`.

use std::path::{Path, PathBuf};

use testkit::run::KvctlRun;

use super::kit::{DOWN, TerraformTestBed, UP};
use super::tools;
use crate::harness::ALL_POLICY_PARTS;
use crate::network::reference_lines;

const PROVIDER_6: &str = "6.46.0";

fn installed(path: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/terraform/versions").join(path);
    path.canonicalize().unwrap_or_else(|_| panic!("{} is missing; run .ci/terraform-versions.sh", path.display()))
}

/// Starts a test bed whose mirror has both providers, under the names of both registries.
fn start() -> Option<TerraformTestBed> {
    let lab = TerraformTestBed::start()?;
    let mirror = lab.bed.file("mirror");
    let mut configuration = String::new();
    for (name, source) in [("5", tools::find_mirror()?), ("6", installed("plugins"))] {
        let copy = mirror.join(name);
        for registry in ["registry.terraform.io", "registry.opentofu.org"] {
            link_packages(&source.join("registry.terraform.io"), &copy.join(registry));
        }
        configuration.push_str(&format!("filesystem_mirror {{\npath = \"{}\"\n}}\n", copy.display()));
    }
    std::fs::write(lab.bed.file("cli.tfrc"), format!("provider_installation {{\n{configuration}}}\n"))
        .expect("written");
    lab.bed.enforce_policy_parts(ALL_POLICY_PARTS, "");
    Some(lab)
}

/// Links each file, because a mirror's search does not follow links to directories.
fn link_packages(from: &Path, to: &Path) {
    if from.is_file() {
        return std::os::unix::fs::symlink(from, to).expect("linked");
    }
    std::fs::create_dir_all(to).expect("created");
    for entry in std::fs::read_dir(from).expect("a mirror").flatten() {
        link_packages(&entry.path(), &to.join(entry.file_name()));
    }
}

/// Runs kvctl with a provider version, and checks that the working directory's lock file names it and `registry`.
fn run(lab: &TerraformTestBed, (registry, provider): (&str, &str), line: &str) -> KvctlRun {
    let mut command = lab.command(line);
    if registry == "opentofu" {
        command.env("KVCTL_TERRAFORM", installed("bin/tofu"));
    }
    command.env("KVCTL_TERRAFORM_AWS_PROVIDER", provider);
    // S3 Control prefixes the endpoint's host with the account. As a proxy, the emulator gets that name unresolved.
    command.env("HTTP_PROXY", format!("http://{}", lab.bed.client().address)).env("NO_PROXY", "127.0.0.1");
    command.env("AWS_ENDPOINT_URL_S3_CONTROL", "http://s3-control.test");
    let run = lab.bed.run_to_completion(command);
    lab.bed.assert_nothing_denied();
    run.exits(0);
    if line != DOWN {
        let lock = std::fs::read_to_string(lab.bed.file("state/.aws/kvstore-dev/terraform/.terraform.lock.hcl"));
        let lock = lock.expect("a lock file");
        assert!(
            [format!("registry.{registry}").as_str(), &format!("\"{provider}\""), "h1:"]
                .iter()
                .all(|one| lock.contains(*one)),
            "{lock}"
        );
    }
    run
}

/// Creates a cluster with one tool and provider, then expects no changes from either and deletes it with the other.
fn check_handover(first: (&str, &str), second: (&str, &str)) {
    let Some(lab) = start() else { return };
    let before = lab.inventory();
    let created = run(&lab, first, UP);
    lab.inventory().assert_lines(&reference_lines(), &created);
    run(&lab, first, "cluster plan");
    run(&lab, second, "cluster plan");
    let deleted = run(&lab, second, DOWN);
    lab.inventory().assert_lines(&before.lines, &deleted);
}

#[test]
#[ignore = "deep: opentofu"]
fn opentofu_creates_a_cluster_and_upgrades_to_provider_6() {
    check_handover(("opentofu", "5.100.0"), ("opentofu", PROVIDER_6));
}

#[test]
#[ignore = "deep: opentofu"]
fn provider_6_creates_a_cluster_that_opentofu_takes_over() {
    check_handover(("terraform", PROVIDER_6), ("opentofu", PROVIDER_6));
}

#[test]
#[ignore = "deep: opentofu"]
fn provider_6_adopts_a_cluster_of_the_sdk_engine() {
    let Some(lab) = start() else { return };
    lab.kvctl(crate::harness::UP).exits(0);
    for line in ["cluster adopt --engine terraform --yes", "cluster plan"] {
        run(&lab, ("opentofu", PROVIDER_6), line);
    }
}
