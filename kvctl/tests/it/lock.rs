//! `kvctl lock` with real commands, while kvctl is signalled, paused and killed.

pub(crate) mod jobs;

use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use testkit::wait::eventually;

use crate::cluster::local::LocalTestCluster;

/// Sends a signal. After SIGSTOP, it returns only once the process can no longer react to the test's next step.
pub(crate) fn signal(pid: u32, signal: Signal) {
    kill(Pid::from_raw(pid.cast_signed()), signal).expect("the process exists");
    if signal == Signal::SIGSTOP {
        testkit::process::wait_until_suspended(pid);
    }
}

fn lock_command(local: &LocalTestCluster, options: &str, script: &str) -> Command {
    let mut command = local.command(&format!("lock {options} -- /bin/sh -c"));
    command.arg(script).env("PATH", "/usr/bin:/bin").stdout(Stdio::null());
    command
}

/// A kvctl whose command has a child, ignores SIGTERM unless `prelude` says otherwise, and runs for a minute.
struct LockHolderProcess {
    kvctl: Child,
    /// The pid of the child of the command that runs under the lock.
    worker: String,
}

impl LockHolderProcess {
    fn start(local: &LocalTestCluster, name: &str, prelude: &str) -> Self {
        let script = format!("trap '' TERM; sleep 60 & {prelude} echo $! > {name}.pid; wait");
        let kvctl = lock_command(local, &format!("{name} --ttl 3s"), &script).spawn().expect("kvctl runs");
        let read = || std::fs::read_to_string(local.path(&format!("{name}.pid"))).unwrap_or_default();
        let mut holder = Self { kvctl, worker: String::new() };
        eventually("the command runs", || read().ends_with('\n'));
        holder.worker = read().trim().to_owned();
        holder
    }

    /// Waits for the lock as another client. The command line of a dead process is empty.
    fn assert_stopped_before_the_next_holder(&self, local: &LocalTestCluster, name: &str) {
        let script = format!("! grep -qs sleep /proc/{}/cmdline", self.worker);
        let status = lock_command(local, &format!("{name} --wait 15s"), &script).status().expect("kvctl runs");
        assert_eq!(status.code(), Some(0), "{name}");
    }

    fn exit_code(&mut self) -> Option<i32> {
        self.kvctl.wait().expect("it ends").code()
    }
}

impl Drop for LockHolderProcess {
    fn drop(&mut self) {
        drop((self.kvctl.kill(), self.kvctl.wait()));
    }
}

#[test]
fn commands_run_one_at_a_time_with_rising_tokens_and_their_own_exit_codes() {
    let local = LocalTestCluster::started();
    let script = "mkdir inside && echo $KVCTL_FENCING_TOKEN >> tokens && sleep 0.1 && rmdir inside && exit 42";
    let contenders: Vec<Child> =
        (0..4).map(|_| lock_command(&local, "l", script).spawn().expect("kvctl runs")).collect();
    for mut contender in contenders {
        assert_eq!(contender.wait().expect("it ends").code(), Some(42));
    }
    let tokens = std::fs::read_to_string(local.path("tokens")).expect("written");
    assert!(tokens.lines().count() == 4 && tokens.lines().is_sorted_by(|a, b| a < b), "{tokens}");
    assert_eq!(lock_command(&local, "l", "kill -9 $$").status().expect("kvctl runs").code(), Some(137));
    local.exits(127, "lock l -- /no/such/program");
    local.exits(1, "kv get l");
    local.exits(2, "lock l --ttl 10ms -- /bin/true");
    local.exits(1, "__guard");
}

#[test]
fn the_lock_is_renewed_and_signals_reach_the_command() {
    let local = LocalTestCluster::started();
    let mut holder = LockHolderProcess::start(&local, "l", "trap 'exit 7' TERM;");
    local.exits(13, "lock l --wait 0s -- /bin/true");
    // Wait longer than the TTL plus the second by which expiry may lag.
    local.exits(12, "lock l --wait 5s -- /bin/true");
    signal(holder.kvctl.id(), Signal::SIGTERM);
    assert_eq!(holder.exit_code(), Some(7));
    local.exits(1, "kv get l");
    holder.assert_stopped_before_the_next_holder(&local, "l");
}

#[test]
fn the_command_is_stopped_in_time_if_kvctl_is_paused_or_killed_or_loses_the_key() {
    let local = LocalTestCluster::started();
    let [mut paused, killed, mut robbed] =
        ["paused", "killed", "robbed"].map(|name| LockHolderProcess::start(&local, name, ""));
    signal(paused.kvctl.id(), Signal::SIGSTOP);
    signal(killed.kvctl.id(), Signal::SIGKILL);
    local.succeeds("kv put robbed other");
    std::thread::scope(|scope| {
        scope.spawn(|| paused.assert_stopped_before_the_next_holder(&local, "paused"));
        killed.assert_stopped_before_the_next_holder(&local, "killed");
    });
    signal(paused.kvctl.id(), Signal::SIGCONT);
    assert_eq!([paused.exit_code(), robbed.exit_code()], [Some(14); 2]);
    assert_eq!(local.succeeds("kv get robbed"), "other");
}
