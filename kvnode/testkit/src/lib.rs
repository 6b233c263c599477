//! Reports a test, or a part of one, that cannot run on this machine.
//!
//! Test runners hide the output of a passing test. A notice therefore bypasses the capture of `cargo test`, and is
//! appended to the file in `KVSTORE_SKIP_LOG`. The make targets print it in their final summary, and count such a test
//! as skipped instead of passed.

pub mod executable;
pub mod process;
pub mod run;
pub mod search;
pub mod transcript;
pub mod wait;

use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;

/// Reports that this test lacks a prerequisite. Fails the test in CI, which must have all of them.
#[track_caller]
pub fn skip(reason: &str) {
    skip_optional(reason);
    assert!(std::env::var_os("CI").is_none(), "CI must not skip tests: {reason}");
    // A test's thread has its name. The process id tells apart equal names of different programs.
    let thread = std::thread::current();
    append_to_log(&format!("NOT RUN: {} {}\n", std::process::id(), thread.name().unwrap_or_default()));
}

/// Reports a part of a test whose prerequisite CI does not need to have.
pub fn skip_optional(reason: &str) {
    let notice = format!("LEFT OUT: {reason}\n");
    drop(std::io::stderr().write_all(notice.as_bytes()));
    append_to_log(&notice);
}

/// Returns whether a program is in `PATH` or in the directories for administrators. If not, calls [`skip`].
#[track_caller]
pub fn requires(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut directories = std::env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    let is_installed = directories.any(|directory| directory.join(program).is_file());
    if !is_installed {
        skip(&format!("tests that need {program}, which is not installed"));
    }
    is_installed
}

/// Reads a file below `docs/`. Unlike with `include_str!`, an edit of the manual then compiles no test again.
pub fn manual(path: &str) -> &'static str {
    let file = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(path);
    std::fs::read_to_string(file).unwrap_or_else(|error| panic!("cannot read docs/{path}: {error}")).leak()
}

fn append_to_log(line: &str) {
    if let Some(path) = std::env::var_os("KVSTORE_SKIP_LOG") {
        let log = OpenOptions::new().create(true).append(true).open(path);
        log.and_then(|mut log| log.write_all(line.as_bytes())).expect("KVSTORE_SKIP_LOG names a writable file");
    }
}
