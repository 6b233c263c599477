//! Finds Terraform and a filesystem mirror of its provider, for the test programs `aws` and `machine`.
//!
//! The mirror is `TF_PLUGIN_MIRROR`, or a directory `tf-plugins` in one of a few standard places, as in
//! `.ci/terraform.sh`.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const PROVIDER_DIR: &str = "registry.terraform.io/hashicorp/aws";
const LOCKED_VERSION: &str = "5.100.0";
/// The version under which a script starts the locked provider. Terraform hashes its provider at every command, and
/// the real one has 700 MB.
const LAUNCHER_VERSION: &str = "5.100.99";
/// Selects the script. A test that removes this variable gets the lock file's version and checksum.
pub(crate) const VERSION_VARIABLE: &str = "KVCTL_TERRAFORM_AWS_PROVIDER";

/// Writes Terraform's configuration into `directory` and returns kvctl's environment variables. Returns `None` if
/// Terraform or the mirror is missing.
pub(crate) fn prepare_environment(directory: &Path) -> Option<Vec<(&'static str, PathBuf)>> {
    let configuration = directory.join("cli.tfrc");
    let mut environment = vec![("KVCTL_TERRAFORM", find_terraform()?), ("TF_CLI_CONFIG_FILE", configuration.clone())];
    // Go's garbage collector otherwise takes almost half of Terraform's CPU time, which other tests need.
    environment.extend([("GOGC", "400".into()), ("GOMAXPROCS", "1".into())]);

    let mut mirrors = vec![find_mirror()?];
    if let Some(launcher_mirror) = write_launcher(&mirrors[0], directory) {
        mirrors.push(launcher_mirror);
        environment.push((VERSION_VARIABLE, LAUNCHER_VERSION.into()));
    }

    let blocks: String =
        mirrors.iter().map(|path| format!("filesystem_mirror {{\npath = \"{}\"\n}}\n", path.display())).collect();
    std::fs::write(configuration, format!("disable_checkpoint = true\nprovider_installation {{\n{blocks}}}\n"))
        .expect("written");
    Some(environment)
}

/// Returns a new mirror with the script, or `None` if `mirror` has the provider only as an archive.
fn write_launcher(mirror: &Path, directory: &Path) -> Option<PathBuf> {
    let platform = if cfg!(target_arch = "aarch64") { "linux_arm64" } else { "linux_amd64" };
    let program = |version| format!("{PROVIDER_DIR}/{version}/{platform}/terraform-provider-aws_v{version}_x5");
    let provider = mirror.join(program(LOCKED_VERSION)).canonicalize().ok()?;

    let launcher_mirror = directory.join("launcher");
    let script = launcher_mirror.join(program(LAUNCHER_VERSION));
    std::fs::create_dir_all(script.parent()?).expect("created");
    std::fs::write(&script, format!("#!/bin/sh\nexec '{}' \"$@\"\n", provider.display())).expect("written");
    std::fs::set_permissions(script, std::fs::Permissions::from_mode(0o755)).expect("ours");
    Some(launcher_mirror)
}

fn find_terraform() -> Option<PathBuf> {
    let named = std::env::var_os("KVCTL_TERRAFORM").map(PathBuf::from);
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|directory| directory.join("terraform")).find(|path| path.is_file());
    named.or(found).or_else(|| {
        skip_test("terraform is missing (get 1.11 or newer: https://developer.hashicorp.com/terraform/install)")
    })
}

pub(crate) fn find_mirror() -> Option<PathBuf> {
    let holds = |directory: &PathBuf| directory.join(PROVIDER_DIR).is_dir();
    if let Some(named) = std::env::var_os("TF_PLUGIN_MIRROR").map(PathBuf::from) {
        return if holds(&named) { Some(named) } else { skip_test("TF_PLUGIN_MIRROR does not hold hashicorp/aws") };
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let home = std::env::var_os("HOME").map(PathBuf::from).unwrap_or_default();
    let kept = root.join("target/terraform/mirror");
    let standard = ["/usr/local/share", "/usr/share", "/opt", "/"].map(PathBuf::from);
    let places = [root.clone(), root.join(".."), root.join("../.."), home].into_iter().chain(standard);
    let below = |place: PathBuf| {
        let directories =
            std::fs::read_dir(&place).into_iter().flatten().filter_map(Result::ok).map(|entry| entry.path());
        std::iter::once(place.clone())
            .chain(directories)
            .map(|directory| directory.join("tf-plugins"))
            .collect::<Vec<_>>()
    };
    let found = std::iter::once(kept).chain(places.flat_map(below)).find(holds);
    found.or_else(|| {
        skip_test("the provider hashicorp/aws is missing (a directory tf-plugins, or TF_PLUGIN_MIRROR; `terraform providers mirror` makes one)")
    })
}

fn skip_test<T>(why: &str) -> Option<T> {
    testkit::skip(&format!("kvctl with Terraform: {why}"));
    None
}
