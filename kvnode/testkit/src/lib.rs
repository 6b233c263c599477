//! Reports a test, or a part of one, that cannot run on this machine.
//!
//! Test runners hide the output of a passing test. A notice therefore bypasses the capture of `cargo test`, and is
//! appended to the file in `KVSTORE_SKIP_LOG`, which the make targets print in their final summary.

use std::fs::OpenOptions;
use std::io::Write;

/// Reports a missing prerequisite. Fails the test in CI, which must have all of them.
#[doc(hidden)]
#[track_caller]
pub fn skip(reason: &str) {
    skip_optional(reason);
    assert!(std::env::var_os("CI").is_none(), "CI must not skip tests: {reason}");
}

/// Reports a missing prerequisite that CI does not need to have.
#[doc(hidden)]
pub fn skip_optional(reason: &str) {
    let notice = format!("LEFT OUT: {reason}\n");
    drop(std::io::stderr().write_all(notice.as_bytes()));
    if let Some(path) = std::env::var_os("KVSTORE_SKIP_LOG") {
        let log = OpenOptions::new().create(true).append(true).open(path);
        log.and_then(|mut log| log.write_all(notice.as_bytes())).expect("KVSTORE_SKIP_LOG names a writable file");
    }
}
