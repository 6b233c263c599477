//! The processes of a command under `kvctl lock`: other process groups, leftovers, signals and the terminal.

use std::fs::File;
use std::io::Write;
use std::process::{Child, Command, ExitStatus, Stdio};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use testkit::wait::eventually;

use crate::cluster::local::LocalTestCluster;
use crate::lock::signal;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl");

/// A process that leads its own process group, and is killed on drop.
struct GroupLeader(Child);

impl GroupLeader {
    /// Runs a bash script under the lock `name`, which is also its `$0`. Standard error goes to `NAME.log`.
    fn lock(local: &LocalTestCluster, name: &str, script: &str) -> Self {
        Self::without_terminal(local, name, &[KVCTL, "lock", name, "--ttl=6s", "--", "bash", "-c", script, name])
    }

    /// Runs a program in a new session, as cron does. Standard error goes to `NAME.log`.
    fn without_terminal(local: &LocalTestCluster, name: &str, program: &[&str]) -> Self {
        let mut command = Command::new("setsid");
        command.args(program).env_clear().env("PATH", "/usr/bin:/bin").env("KVCTL_STATE_DIR", local.path("state"));
        command.current_dir(local.path("")).stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(File::create(local.path(&format!("{name}.log"))).expect("created"));
        Self(command.spawn().expect("setsid runs"))
    }

    /// Runs a bash script in the foreground of a new terminal, with kvctl as `$0`. Also returns the keyboard.
    fn on_terminal(local: &LocalTestCluster, script: &str) -> (Self, File) {
        let terminal = nix::pty::openpty(None, None).expect("a pseudo-terminal");
        let device = || terminal.slave.try_clone().expect("duplicated");
        let mut command = Command::new("env");
        command.args(["--default-signal", "setsid", "--ctty", "bash", "-c", script, KVCTL]);
        command.env_clear().env("PATH", "/usr/bin:/bin").env("KVCTL_STATE_DIR", local.path("state"));
        command.current_dir(local.path("")).stdin(device()).stdout(device()).stderr(device());
        (Self(command.spawn().expect("bash runs")), terminal.master.into())
    }

    fn signal_group(&self, signal: Signal) {
        killpg(Pid::from_raw(self.0.id().cast_signed()), signal).expect("the group exists");
    }

    fn wait(&mut self) -> ExitStatus {
        self.0.wait().expect("it ends")
    }
}

impl Drop for GroupLeader {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            self.signal_group(Signal::SIGKILL);
            self.wait();
        }
    }
}

/// Waits until the file has at least `count` lines, and returns all of them.
#[track_caller]
pub(crate) fn await_lines(local: &LocalTestCluster, name: &str, count: usize) -> Vec<String> {
    let read = || std::fs::read_to_string(local.path(name)).unwrap_or_default();
    eventually(&format!("{name} has {count} lines"), || read().matches('\n').count() >= count);
    read().lines().map(str::to_owned).collect()
}

pub(crate) fn is_running(pid: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
fn descendants_in_other_groups_and_sessions_are_stopped_before_the_next_holder() {
    let local = LocalTestCluster::started();
    std::fs::write(local.path("work"), "trap '' TERM; echo $$ >> $1.pids; exec sleep 60").expect("written");
    // The first worker is an orphan, and the second one's ancestors have lost the environment.
    let script = r#"echo $PPID > $0.guard; setsid -f sh work $0; exec env -i sh -c "timeout 60 sh work $0 & wait""#;
    let check = |fault: &str| {
        let mut holder = GroupLeader::lock(&local, fault, script);
        let workers = await_lines(&local, &format!("{fault}.pids"), 2);
        let guard: u32 = await_lines(&local, &format!("{fault}.guard"), 1)[0].parse().expect("a pid");
        let guard_pid = Pid::from_raw(guard.cast_signed());
        eventually("the guard has detached", || nix::unistd::getsid(Some(guard_pid)) == Ok(guard_pid));
        match fault {
            "killed" => signal(holder.0.id(), Signal::SIGKILL),
            "group-killed" => holder.signal_group(Signal::SIGKILL),
            "suspended" => holder.signal_group(Signal::SIGSTOP),
            "guard-killed" => signal(guard, Signal::SIGKILL),
            "both-killed" => {
                // Neither may react to the other's death.
                signal(guard, Signal::SIGSTOP);
                signal(holder.0.id(), Signal::SIGKILL);
                signal(guard, Signal::SIGKILL);
            }
            "terminated" => signal(holder.0.id(), Signal::SIGTERM),
            _ => {
                local.succeeds("kv delete deleted");
                assert_eq!(holder.wait().code(), Some(14));
            }
        }
        let mut next = local.command(&format!("lock {fault} --wait 30s -- /bin/sh -c"));
        next.arg(format!("! /bin/grep -qs sleep /proc/{}/cmdline /proc/{}/cmdline", workers[0], workers[1]));
        assert!(next.status().expect("kvctl runs").success(), "{fault}");
    };
    std::thread::scope(|scope| {
        for fault in ["killed", "group-killed", "suspended", "guard-killed", "both-killed", "terminated", "deleted"] {
            scope.spawn(move || check(fault));
        }
    });
}

#[test]
fn helpers_are_not_named_kvctl_and_a_guard_that_dies_while_waiting_is_replaced() {
    let local = LocalTestCluster::started();
    local.succeeds("kv put l held");
    let mut waiter = GroupLeader::lock(&local, "l", "exit 3");
    await_lines(&local, "l.log", 1);
    let read = |pid: &str, file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
    let pids =
        std::fs::read_dir("/proc").expect("listed").filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let parent = format!("\nPPid:\t{}\n", waiter.0.id());
    let helpers: Vec<String> = pids.filter(|pid| read(pid, "status").contains(&parent)).collect();
    assert!(helpers.iter().all(|pid| !(read(pid, "comm") + &read(pid, "cmdline")).contains("kvctl")));
    let guard = helpers.iter().find(|pid| read(pid, "cmdline").starts_with("kv-guard")).expect("a guard");
    signal(guard.parse().expect("a pid"), Signal::SIGKILL);
    eventually("the guard is dead", || !is_running(guard));
    local.succeeds("kv delete l");
    assert_eq!(waiter.wait().code(), Some(3));
    assert!(!helpers.iter().any(|pid| is_running(pid)));
}

#[test]
#[ignore = "deep: commands"]
fn pipe_readers_finish_under_the_lock_while_helpers_are_stopped_and_daemons_stay() {
    let local = LocalTestCluster::started();
    let script = "setsid sleep 60 >&- & echo $! > pids; sleep 60 & echo $! >> pids
        seq 1000 > >(until [ -e go ]; do sleep 0.1; done; cat > dump); exit 3";
    let mut holder = GroupLeader::lock(&local, "l", script);
    let pids = await_lines(&local, "pids", 2);
    assert!(await_lines(&local, "l.log", 1)[0].contains("holding the lock for"));
    assert!(await_lines(&local, "l.log", 2)[1].ends_with(&format!("left running: sleep (pid {})", pids[1])));
    local.exits(13, "lock l --wait 0s -- /bin/true");
    File::create(local.path("go")).expect("created");
    assert_eq!(holder.wait().code(), Some(3));
    assert_eq!(std::fs::read_to_string(local.path("dump")).expect("written").lines().count(), 1000);
    assert!(is_running(&pids[0]) && !is_running(&pids[1]));
    signal(pids[0].parse().expect("a pid"), Signal::SIGKILL);
}

#[test]
fn a_signal_reaches_the_command_once_whether_sent_to_kvctl_or_to_its_group() {
    let local = LocalTestCluster::started();
    let script = "trap 'echo 1 >> got' USR1; trap 'echo 2 >> got' USR2; echo 0 > got; while :; do sleep 0.1; done";
    let (holder, _keyboard) = GroupLeader::on_terminal(&local, &format!(r#"exec "$0" lock l -- bash -c "{script}""#));
    await_lines(&local, "got", 1);
    // The pause keeps a duplicate from merging with the original.
    signal(holder.0.id(), Signal::SIGSTOP);
    holder.signal_group(Signal::SIGUSR1);
    await_lines(&local, "got", 2);
    signal(holder.0.id(), Signal::SIGCONT);
    signal(holder.0.id(), Signal::SIGUSR2);
    await_lines(&local, "got", 3);
    signal(holder.0.id(), Signal::SIGUSR1);
    assert_eq!(await_lines(&local, "got", 4), ["0", "1", "2", "1"]);
}

#[test]
fn without_a_terminal_the_job_has_its_own_group_and_still_gets_the_signals_of_the_callers() {
    let local = LocalTestCluster::started();
    let script = r#""$0" lock l -- bash -c 'trap "trap : TERM; kill 0" EXIT; sleep 60 & exit 3'; echo $? > codes
        "$0" lock l -- setsid sh -c 'sleep 0.3; exit 4'; echo $? >> codes"#;
    assert!(GroupLeader::without_terminal(&local, "caller", &["bash", "-c", script, KVCTL]).wait().success());
    assert_eq!(await_lines(&local, "codes", 2), ["3", "4"]);

    let script = "trap 'echo 1 >> got' USR1; trap 'exit 7' TERM; echo 0 > got; while :; do sleep 0.1; done";
    let mut holder = GroupLeader::lock(&local, "l", script);
    await_lines(&local, "got", 1);
    holder.signal_group(Signal::SIGUSR1);
    await_lines(&local, "got", 2);
    holder.signal_group(Signal::SIGTERM);
    assert_eq!(holder.wait().code(), Some(7));
    assert_eq!(await_lines(&local, "got", 2), ["0", "1"]);
}

#[test]
fn a_finished_job_releases_the_lock_whatever_it_leaves_behind() {
    let local = LocalTestCluster::started();
    std::fs::write(local.path("daemon"), "echo $$ > $1.pid; while sleep 0.1; do echo alive; done").expect("written");
    let logging = [("pipes", "exec > >(cat | tee $0.out)"), ("fifo", "mkfifo fifo; tee $0.out < fifo & exec > fifo")];
    let deployments = logging.map(|(name, redirect)| {
        let script = format!("{redirect}; setsid sh daemon $0 & until [ -s $0.pid ]; do sleep 0.1; done; exit 3");
        (name, GroupLeader::lock(&local, name, &script))
    });

    let script = "echo | sleep 60 & echo $! > pids; sleep 60 <&- & echo $! >> pids; exit 3";
    let program = [KVCTL, "lock", "l", "--linger=1s", "--", "bash", "-c", script];
    assert_eq!(GroupLeader::without_terminal(&local, "l", &program).wait().code(), Some(3));
    assert!(!await_lines(&local, "pids", 2).iter().any(|pid| is_running(pid)));

    let script = "(sleep 60; touch done) &";
    let program = [KVCTL, "lock", "cut", "--linger=1s", "--", "bash", "-c", script];
    assert_eq!(GroupLeader::without_terminal(&local, "cut", &program).wait().code(), Some(14));

    for (name, mut holder) in deployments {
        local.succeeds(&format!("lock {name} --wait 45s -- /bin/true"));
        assert_eq!(holder.wait().code(), Some(3));
        let output = format!("{name}.out");
        await_lines(&local, &output, await_lines(&local, &output, 1).len() + 2);
        signal(await_lines(&local, &format!("{name}.pid"), 1)[0].parse().expect("a pid"), Signal::SIGKILL);
    }
}

#[test]
fn a_prompt_works_in_a_pipeline_and_ctrl_c_ends_the_calling_script() {
    let local = LocalTestCluster::started();
    let script = r#""$0" lock l -- sh -c 'read answer < /dev/tty; echo $answer' | tee answer
        "$0" lock l -- timeout 60 sh -c 'echo $$ > pid; exec sleep 60'; touch next-step"#;
    let mut holder = GroupLeader::on_terminal(&local, script);
    holder.1.write_all(b"yes\n").expect("typed");
    assert_eq!(await_lines(&local, "answer", 1), ["yes"]);
    let worker = await_lines(&local, "pid", 1).remove(0);
    let waiter = GroupLeader::on_terminal(&local, r#""$0" lock l -- true 2> waiting; touch next-step"#);
    await_lines(&local, "waiting", 1);
    for (mut shell, mut keyboard) in [waiter, holder] {
        keyboard.write_all(b"\x03").expect("typed");
        assert!(!shell.wait().success() && !local.path("next-step").exists());
    }
    assert!(!is_running(&worker));
    local.exits(1, "kv get l");
}
