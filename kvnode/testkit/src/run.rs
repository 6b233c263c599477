//! The result of a program that a test has run.
//!
//! All four test programs of kvctl use it.

use std::fmt;
use std::process::{ExitStatus, Output};

/// The exit code of a process that a signal has ended.
pub const KILLED: i32 = -1;

#[derive(Debug, Clone)]
pub struct KvctlRun {
    /// The exit code, or [`KILLED`].
    pub exit: i32,
    /// Also holds standard error if both streams went to one file.
    pub stdout: String,
    pub stderr: String,
}

impl KvctlRun {
    #[must_use]
    pub fn new(status: ExitStatus, stdout: String, stderr: String) -> Self {
        Self { exit: status.code().unwrap_or(KILLED), stdout, stderr }
    }

    /// Asserts the exit code.
    #[track_caller]
    pub fn exits(&self, code: i32) -> &Self {
        assert_eq!(self.exit, code, "{self}");
        self
    }

    /// Asserts a failure, and returns all output.
    #[track_caller]
    #[must_use]
    pub fn fails(&self) -> String {
        assert_ne!(self.exit, 0, "{self}");
        self.to_string()
    }

    /// Returns standard output without trailing whitespace, or all output after a failure. It suits [`crate::wait::until`].
    pub fn success(&self) -> Result<String, String> {
        if self.exit == 0 { Ok(self.stdout.trim_end().to_owned()) } else { Err(self.to_string()) }
    }
}

impl From<Output> for KvctlRun {
    fn from(Output { status, stdout, stderr }: Output) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Self::new(status, text(&stdout), text(&stderr))
    }
}

impl fmt::Display for KvctlRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}exit {}", self.stdout, self.stderr, self.exit)
    }
}
