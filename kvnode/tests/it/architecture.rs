//! Project rules that no single file shows, checked by reading the sources.
//!
//! This file checks sizes, header comments, and which modules may spawn, sleep, read clocks or call a cloud. The import
//! rules are tables in the submodules, and `imports` checks sources against them. A new module fails these tests until
//! it has a row in its table.

mod api;
mod crates;
mod imports;
mod infra;
mod kvctl;
mod node;

use std::process::Command;

use self::crates::CRATES;
use self::imports::assert_no_violations;
use super::sources::{SourceFile, crate_sources, files_in_dirs};

const MAX_FILE_LINES: usize = 800;
const MAX_FUNCTION_LINES: usize = 70;
const MAX_MAIN_LINES: usize = 30;
const MIN_DOC_LINES: usize = 3;
/// A test file needs only a one-line header, because its parent module gives the context.
const MIN_TEST_DOC_LINES: usize = 1;

const CLOCK_PATHS: &[&str] =
    &["kvnode/runtime/src/", "infra/src/provider/aws/client/rate_limit.rs", "kvnode/client/src/clock.rs"];

/// Times the planner. No other simulator code may read real time, or seeds would not replay.
const SIMULATOR_MAIN: &str = "kvnode/sim/cluster/src/main.rs";

/// Code fragments, each with the only paths under which it may appear.
const ONLY_UNDER: &[(&str, &[&str])] = &[
    ("tokio::spawn", &["kvnode/runtime/src/"]),
    ("tokio::task::spawn", &["kvnode/runtime/src/"]),
    ("tokio::time::sleep", CLOCK_PATHS),
    ("tokio::time::timeout", CLOCK_PATHS),
    ("tokio::time::interval", CLOCK_PATHS),
    ("Instant::now(", &[CLOCK_PATHS[0], CLOCK_PATHS[1], CLOCK_PATHS[2], SIMULATOR_MAIN]),
    ("SystemTime::now(", CLOCK_PATHS),
    ("process::exit", &["kvnode/src/main.rs", "kvctl/src/main.rs"]),
    ("serde_yaml::", &["infra/src/spec/", "infra/src/verify/terraform/inventory/resource_types.rs"]),
    ("kvnode::", &["kvnode/"]),
    // The SDK is confined to one module. One file sends requests, and one disables retries for all services.
    ("aws_config", &["infra/src/provider/aws/client/clients.rs"]),
    ("aws_sdk_", &["infra/src/provider/aws/"]),
    ("aws_smithy_", &["infra/src/provider/aws/"]),
    ("aws_smithy_http_client", &["infra/src/provider/aws/client/connector.rs"]),
    ("RetryConfig", &["infra/src/provider/aws/client/clients.rs"]),
];

/// Names that pure modules must not use.
const IMPURE_NAMES: &[&str] = &[
    "tokio",
    "std::fs",
    "std::thread",
    "std::env",
    "std::process",
    "TcpStream",
    "TcpListener",
    "UdpSocket",
    "Instant",
    "SystemTime",
    "rand::rng",
    "rand::random",
    "thread_rng",
    "tracing",
];
const PURE_DIRS: [&str; 5] =
    ["kvnode/api/src/", "kvnode/protocol/src/", "kvnode/audit/src/", "infra/src/", "infra/packets/src/"];
/// The exception to `PURE_DIRS`: the provider that calls AWS.
const IMPURE_WITHIN: [&str; 1] = ["infra/src/provider/aws/"];

#[test]
fn make_build_keeps_aws_feature_after_make_aws() {
    if !testkit::requires("make") {
        return;
    }
    let dir = tempfile::tempdir().expect("a folder");
    let commands = || {
        let mut make = Command::new("make");
        make.args(["--dry-run", "--file", concat!(env!("CARGO_MANIFEST_DIR"), "/../Makefile"), "build"]);
        let output = make.current_dir(&dir).env_remove("MAKEFLAGS").output().expect("make is there");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let without = "--no-default-features";
    assert!(commands().contains(without));
    std::fs::create_dir_all(dir.path().join("target/release")).expect("a folder");
    std::fs::write(dir.path().join("target/release/with-aws"), "").expect("written");
    let printed = commands();
    assert!(printed.contains("build --release") && !printed.contains(without), "{printed}");
}

#[test]
fn spawn_sleep_clock_and_exit_calls_are_confined() {
    let mut broken = Vec::new();
    for source in crate_sources(CRATES).iter().filter(|source| !source.is_test()) {
        for (text, owners) in ONLY_UNDER {
            let owned = owners.iter().any(|owner| source.path.starts_with(owner));
            if !owned && source.shipped_code().contains(text) {
                broken.push(format!("{} says {text}", source.path));
            }
        }
    }
    assert_no_violations("outside their owners", &broken);
}

#[test]
fn pure_modules_use_no_io_clock_or_randomness() {
    let mut broken = Vec::new();
    let under = |source: &SourceFile, dirs: &[&str]| dirs.iter().any(|dir| source.path.starts_with(dir));
    let sources = crate_sources(CRATES);
    let is_pure = |one: &SourceFile| (under(one, &PURE_DIRS) && !under(one, &IMPURE_WITHIN)) || kvctl::is_pure(one);
    for source in sources.iter().filter(|one| is_pure(one) && !one.is_test()) {
        broken.extend(
            IMPURE_NAMES.iter().filter(|text| source.mentions(text)).map(|text| format!("{} says {text}", source.path)),
        );
    }
    assert_no_violations("impure", &broken);
}

#[test]
fn aws_sdk_retries_are_disabled() {
    let sources = crate_sources(&["infra"]);
    let reported: Vec<&SourceFile> =
        sources.iter().filter(|source| source.shipped_code().contains("RetryConfig::")).collect();
    assert_eq!(reported.len(), 1, "one place configures retries");

    // Only the credential providers retry. The services' configuration is derived from theirs, and switches that off.
    let code = reported[0].shipped_code();
    assert_eq!(code.matches("RetryConfig::").count(), 2, "{}", reported[0].path);
    assert!(code.contains("RetryConfig::standard().with_max_attempts(CREDENTIAL_ATTEMPTS)"), "{}", reported[0].path);
    assert!(code.contains(".retry_config(RetryConfig::disabled())"), "{}", reported[0].path);
}

#[test]
fn files_and_functions_are_short() {
    let mut broken = Vec::new();
    for source in files_with_extension("rs") {
        let lines = source.text.lines().count();
        let limit = if source.path.ends_with("/src/main.rs") { MAX_MAIN_LINES } else { MAX_FILE_LINES };
        if lines > limit {
            broken.push(format!("{} has {lines} lines", source.path));
        }
        let long = source.functions().into_iter().filter(|(_, lines)| *lines > MAX_FUNCTION_LINES);
        broken.extend(long.map(|(name, lines)| format!("{}: {name} has {lines} lines", source.path)));
    }
    assert_no_violations("too long", &broken);
}

#[test]
fn every_file_opens_with_its_doc() {
    let undocumented = |source: &SourceFile| {
        let lines = source.text.lines().take_while(|line| line.starts_with("//!")).count();
        let least = if source.is_test() { MIN_TEST_DOC_LINES } else { MIN_DOC_LINES };
        (lines < least).then(|| format!("{} has {lines} lines of opening doc", source.path))
    };
    let broken: Vec<String> = files_with_extension("rs").iter().filter_map(undocumented).collect();
    assert_no_violations("what a file is, and what it deliberately does not do, stands at its top", &broken);
}

#[test]
fn every_script_opens_with_its_doc_and_is_short() {
    let mut broken = Vec::new();
    for (extension, opens) in [("py", "\"\"\""), ("sh", "# ")] {
        let scripts = files_with_extension(extension);
        assert!(!scripts.is_empty(), "there are files that end in {extension}");
        for script in scripts {
            let mut lines = script.text.lines().skip_while(|line| line.starts_with("#!"));
            if !lines.next().is_some_and(|line| line.starts_with(opens)) {
                broken.push(format!("{} has no opening doc", script.path));
            }
            if script.text.lines().count() > MAX_FILE_LINES {
                broken.push(format!("{} is too long", script.path));
            }
        }
    }
    assert_no_violations("scripts are sources too", &broken);
}

/// Returns all files with this extension among sources, tests, benchmarks and CI scripts.
fn files_with_extension(extension: &str) -> Vec<SourceFile> {
    let parts = ["src", "tests", "benches"];
    let mut dirs = vec![".ci".to_owned(), "kvnode/fuzz/targets".to_owned()];
    dirs.extend(CRATES.iter().flat_map(|name| parts.iter().map(move |part| format!("{name}/{part}"))));
    files_in_dirs(&dirs, extension)
}
