//! Runs kvctl in a temporary directory, with a cleared environment, no terminal and captured output.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use testkit::run::KvctlRun;

/// A temporary working directory that also holds kvctl's state.
pub(crate) struct TestHome {
    dir: tempfile::TempDir,
}

impl TestHome {
    pub(crate) fn new() -> Self {
        Self { dir: tempfile::tempdir().expect("a folder") }
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn cluster_dir(&self) -> PathBuf {
        self.path().join("state/local")
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kvctl"));
        command.env_clear().env("KVCTL_STATE_DIR", self.path().join("state"));
        command.current_dir(self.path()).args(line.split_ascii_whitespace()).stdin(Stdio::null());
        command
    }

    /// Runs kvctl. The temporary directory's path is replaced by `HOME` in the output.
    pub(crate) fn run(&self, line: &str) -> KvctlRun {
        self.run_with(line, &[])
    }

    /// Like `run`, with extra environment variables.
    pub(crate) fn run_with(&self, line: &str, environment: &[(&str, &str)]) -> KvctlRun {
        let mut command = self.command(line);
        let Output { status, stdout, stderr } = command.envs(environment.iter().copied()).output().expect("kvctl runs");
        for stream in [&stdout, &stderr] {
            crate::printed_commands::assert_valid(&String::from_utf8_lossy(stream));
        }

        let dir = self.path().to_string_lossy().into_owned();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace(&dir, "HOME");
        KvctlRun::new(status, text(&stdout), text(&stderr))
    }
}
