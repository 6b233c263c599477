//! README's first screen runs as printed, and the example files that it links to are valid.
//!
//! The commands run in one shell, and use the default ports.

use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use infra::network::{Network, NetworkSpec};
use infra::spec::Specification;
use testkit::transcript::{self, Step};

use crate::command::TestHome;
use crate::documents::repository_root;

/// Waits for the `kvnode` in the background, uses it, and stops it as Ctrl-C does.
const USE_AND_STOP_NODE: &str = "kvctl() { env KVCTL_ENDPOINT=https://127.0.0.1:8080 \
    KVCTL_CA_FILE=data/credentials/ca.pem KVCTL_TOKEN_FILE=data/credentials/admin.token kvctl \"$@\"; }
    for _ in $(seq 300); do kvctl kv put probe 1 && break; sleep 0.1; done
    kvctl kv get probe && kill -INT $! && wait $!";

fn code_blocks() -> Vec<String> {
    let readme = std::fs::read_to_string(repository_root().join("README.md")).expect("README");
    readme.split("```").skip(1).step_by(2).map(str::to_owned).collect()
}

/// Returns the steps of all blocks but the last, whose commands need AWS. The test of the tour runs those.
fn first_screen_steps() -> Vec<Step> {
    let mut blocks = code_blocks();
    blocks.pop();
    blocks.iter().flat_map(|block| transcript::parse(block)).collect()
}

fn command_for_test(printed: &str) -> String {
    match printed.split('#').next().unwrap_or_default().trim() {
        // `make test` would run this test recursively.
        "make test" => "make --dry-run test".to_owned(),
        node if node.starts_with("kvnode ") => format!("{node} &\n{USE_AND_STOP_NODE}"),
        _ => printed.to_owned(),
    }
}

/// Returns a shell in which the default ports are free: in a network namespace if this user may create one.
fn shell_with_default_ports() -> Option<Command> {
    let namespace = ["--map-root-user", "--net", "sh", "-c", "ip link set lo up && exec \"$@\"", "sh"];
    let probe = Command::new("unshare").args(namespace).arg("true").output();
    if probe.is_ok_and(|output| output.status.success()) {
        let mut shell = Command::new("unshare");
        shell.args(namespace).arg("bash");
        return Some(shell);
    }
    let is_free = |zone: u8| {
        [8080, 7946].into_iter().all(|port| TcpListener::bind((Ipv4Addr::new(127, 0, zone, 1), port)).is_ok())
    };
    if (0..=3).all(is_free) {
        return Some(Command::new("bash"));
    }
    testkit::skip("README's first screen needs the ports 8080 and 7946; `make down` stops a local cluster");
    None
}

/// Runs the first screen in a directory that looks like a clone. `cargo` is the command with which make builds.
fn run_first_screen(release_dir: &Path, cargo: &str) {
    if !testkit::requires("make") {
        return;
    }
    let Some(mut shell) = shell_with_default_ports() else { return };
    let home = TestHome::new();
    let clone = home.path().join("kvstore");
    std::fs::create_dir_all(clone.join("target")).expect("a directory");
    symlink(release_dir, clone.join("target/release")).expect("a link");
    // Behind a link, `verify` would find the example's source outside the clone, and show its full path.
    let sources = ["Makefile", "docs"].map(|name| repository_root().join(name));
    assert!(Command::new("cp").arg("-R").args(sources).arg(&clone).status().expect("cp runs").success());

    let steps = first_screen_steps();
    shell.args(["-c", &transcript::script(&steps, home.path(), command_for_test)]).current_dir(&clone);
    shell.env_clear().env("HOME", home.path()).env("CARGO", cargo).env("PATH", std::env::var_os("PATH").expect("PATH"));
    assert!(shell.stdin(Stdio::null()).status().expect("bash runs").success());
    transcript::assert_results(&steps, home.path());
}

#[test]
fn first_screen_runs_with_the_test_binaries() {
    run_first_screen(Path::new(env!("CARGO_BIN_EXE_kvctl")).parent().expect("a directory"), "true");
}

#[test]
#[ignore = "deep: readme"]
fn first_screen_runs_with_a_release_build() {
    let names = ["HOME", "CARGO_HOME", "RUSTUP_HOME", "RUSTUP_TOOLCHAIN"];
    let toolchain = names.map(|name| std::env::var(name).map(|value| format!("{name}='{value}'")).unwrap_or_default());
    let cargo = format!("cd '{}' && {} cargo", repository_root().display(), toolchain.join(" "));
    run_first_screen(&repository_root().join("target/release"), &cargo);
}

#[test]
fn make_targets_name_the_local_cluster() {
    if !testkit::requires("make") {
        return;
    }
    for target in ["up", "down", "status"] {
        let mut make = Command::new("make");
        make.args(["--dry-run", target]).current_dir(repository_root()).env_remove("MAKEFLAGS");
        let recipe = String::from_utf8(make.output().expect("make runs").stdout).expect("text");
        assert!(recipe.contains(&format!("kvctl cluster {target} local --provider local\n")), "{recipe}");
    }
}

#[test]
fn example_files_describe_what_they_claim() {
    let parse = |name: &str| {
        let text = std::fs::read_to_string(repository_root().join("docs/examples").join(name)).expect("an example");
        infra::spec::parse(&text).expect("a valid file")
    };
    assert!(matches!(parse("local.yaml"), Specification::Local(_)));
    assert!(matches!(parse("hosts.yaml"), Specification::Hosts(_)));
    assert!(matches!(parse("existing-vpc.yaml"), Specification::Aws(_)));
    let Specification::Aws(network) = parse("aws.yaml") else { panic!("aws.yaml is not for AWS") };
    assert_eq!(*network, Network::parse(NetworkSpec::default()).expect("the reference network"));
}
