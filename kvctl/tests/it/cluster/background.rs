//! A kvctl that runs in the background until it ends or gets a signal.
//!
//! The tests of local clusters and of hosts share it.

use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use nix::sys::signal::Signal::{self, SIGHUP, SIGINT, SIGTERM};
use nix::sys::signal::kill;
use nix::unistd::Pid;
use testkit::wait;

pub(crate) const SIGNALS: [Signal; 3] = [SIGINT, SIGTERM, SIGHUP];

/// A kvctl with its output in a file. It is killed on drop.
pub(crate) struct BackgroundKvctl {
    pub(crate) child: Child,
    pub(crate) log: PathBuf,
    /// How long [`Self::wait`] waits.
    pub(crate) timeout: Duration,
}

impl BackgroundKvctl {
    pub(crate) fn spawn(command: &mut Command, log: PathBuf, timeout: Duration) -> Self {
        let output = File::create(&log).expect("a file");
        command.stdout(output.try_clone().expect("a handle")).stderr(output);
        Self { child: command.spawn().expect("kvctl runs"), log, timeout }
    }

    pub(crate) fn output(&self) -> String {
        fs::read_to_string(&self.log).expect("readable")
    }

    /// Unlike the child's own `wait`, this keeps standard input open.
    #[track_caller]
    pub(crate) fn wait(&mut self) -> ExitStatus {
        let status = wait::until(self.timeout, || {
            self.child.try_wait().expect("a child").ok_or_else(|| format!("kvctl does not end: {}", self.output()))
        });
        let output = fs::read(&self.log).expect("readable");
        crate::printed_commands::assert_valid(&String::from_utf8_lossy(&output));
        status
    }

    #[track_caller]
    pub(crate) fn stop_with(&mut self, sent: Signal) {
        kill(Pid::from_raw(self.child.id().cast_signed()), sent).expect("our child");
        let status = self.wait();
        let is_expected =
            if sent == SIGINT { status.code() == Some(130) } else { status.signal() == Some(sent as i32) };
        assert!(is_expected, "{sent}: {status}: {}", self.output());
    }
}

impl Drop for BackgroundKvctl {
    fn drop(&mut self) {
        drop((self.child.kill(), self.child.wait()));
    }
}
