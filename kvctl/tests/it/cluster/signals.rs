//! SIGINT, SIGTERM and SIGHUP stop every command in the same way, and `--lock-timeout` waits for another command.
//!
//! A signal is sent when the command shows that it is at work, rather than after a time.
//! The tables for other providers are in `hosts/signals.rs`, `aws/state/lock.rs` and `aws/terraform/interruption.rs`.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use nix::sys::signal::Signal::{self, SIGHUP, SIGTERM};
use testkit::process::is_suspended;
use testkit::wait::{self, eventually};

use super::background::{BackgroundKvctl, SIGNALS};
use super::local::LocalTestCluster;
use super::rolling_refused::set_foreign_lease;
use crate::lock::signal;

fn start(local: &LocalTestCluster, line: &str) -> BackgroundKvctl {
    spawn(local, local.command(line).stdin(Stdio::piped()))
}

fn spawn(local: &LocalTestCluster, command: &mut Command) -> BackgroundKvctl {
    BackgroundKvctl::spawn(command, local.path("output"), wait::SHORT)
}

fn has_locked(local: &LocalTestCluster, pid: u32) -> bool {
    fs::read_to_string(local.dir().join("lock")).is_ok_and(|holder| holder.trim() == pid.to_string())
}

/// Whether the process has started the thread of its command, which follows its signal handlers.
fn has_started(pid: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.filter_map(|thread| fs::read_to_string(thread.path().join("comm")).ok()).any(|name| name == "command\n")
}

/// The sign that a command is at work.
enum Progress {
    Locked,
    Printed(&'static str),
    Started,
    NodeCutOff,
    RingChanging,
}

/// The state of c1 while a command runs, so that the command cannot finish first.
#[derive(PartialEq)]
enum Obstacle {
    None,
    Paused,
    Killed,
}

struct SignalCase {
    line: &'static str,
    progress: Progress,
    /// A part of the last message.
    advice: &'static str,
    /// The commands that the message leads to. Without any, the cluster must be healthy as it is.
    next: &'static [&'static str],
    obstacle: Obstacle,
}

const AGAIN: &str = "run the same command again";

const fn case(line: &'static str, progress: Progress, advice: &'static str) -> SignalCase {
    SignalCase { line, progress, advice, next: &[], obstacle: Obstacle::None }
}

const CASES: [SignalCase; 10] = [
    SignalCase {
        next: &["rolling-restart --abandon"],
        ..case("rolling-restart --dwell 0s -o jsonl", Progress::Printed("\"drain\""), "\"exit_code\":130")
    },
    case("drill partition c --for 60s --margin 0s -c 1", Progress::NodeCutOff, "nodes are repaired"),
    SignalCase { next: &["cluster up"], obstacle: Obstacle::Paused, ..case("cluster up", Progress::Locked, AGAIN) },
    SignalCase { next: &["cluster up"], ..case("cluster down", Progress::Locked, AGAIN) },
    SignalCase {
        next: &["certs rotate-keyring"],
        obstacle: Obstacle::Paused,
        ..case("certs rotate-keyring", Progress::Locked, AGAIN)
    },
    SignalCase { obstacle: Obstacle::Paused, ..case("repair", Progress::Started, AGAIN) },
    SignalCase { obstacle: Obstacle::Paused, ..case("compact", Progress::Started, AGAIN) },
    SignalCase {
        next: &["ring abort", "cluster up", "node undrain c2"],
        obstacle: Obstacle::Killed,
        ..case("node drain c2 --accept-risk", Progress::RingChanging, "to follow it: kvctl ring show")
    },
    case("bench --keys 10 -c 1 --duration 60s", Progress::Started, AGAIN),
    // This one is blocked in a read of standard input.
    case("restore -", Progress::Started, AGAIN),
];

#[test]
#[ignore = "deep: commands"]
fn each_signal_stops_each_command_without_a_held_lock_or_a_drained_node() {
    let local = LocalTestCluster::new();
    fs::write(local.path("four.yaml"), "zones: [{name: a}, {name: b}, {name: c, nodes: 2}]").expect("written");
    local.succeeds(&format!("{} -f four.yaml", local.first_up()));
    for sent in SIGNALS {
        for case in &CASES {
            let what = format!("{sent} to {}", case.line);
            let c1 = local.pids()["c1"];
            local.kill((case.obstacle == Obstacle::Killed).then_some(&c1));
            let paused = (case.obstacle == Obstacle::Paused).then_some(c1);
            paused.inspect(|pid| signal(*pid, Signal::SIGSTOP));
            let mut kvctl = start(&local, case.line);
            eventually(&what, || match case.progress {
                Progress::Locked => has_locked(&local, kvctl.child.id()),
                Progress::Printed(text) => kvctl.output().contains(text),
                Progress::NodeCutOff => is_suspended(c1),
                Progress::RingChanging => local.run("ring show -o json").stdout.contains("\"to\""),
                Progress::Started => has_started(kvctl.child.id()),
            });
            kvctl.stop_with(sent);
            paused.inspect(|pid| signal(*pid, Signal::SIGCONT));
            assert!(kvctl.output().contains(case.advice), "{what}: {}", kvctl.output());
            assert!(!local.run("node list").stdout.contains("drain"), "{what}");
            for next in case.next {
                local.exits(0, next);
            }
            eventually(&what, || local.run("cluster status").exit == 0);
        }
    }
    // This needs the directory's lock and the nodes' lease.
    local.exits(0, "rolling-restart --node a1 --dwell 0s");
}

#[test]
fn each_signal_ends_a_prompt_and_changes_nothing() {
    let local = LocalTestCluster::started();
    local.succeeds("-q kv put shop/a 1");
    for line in ["kv delete --prefix shop/", "cluster down --delete-data"] {
        for sent in SIGNALS {
            let terminal = nix::pty::openpty(None, None).expect("a pseudo-terminal");
            let mut command = local.command(line);
            command.stdin(terminal.slave.try_clone().expect("a handle")).stderr(terminal.slave);
            fs::write(local.path("output"), "").expect("written");
            let mut kvctl = BackgroundKvctl {
                log: local.path("output"),
                timeout: wait::SHORT,
                child: command.spawn().expect("kvctl runs"),
            };
            drop(command);
            let mut screen = File::from(terminal.master);
            read_until(&mut screen, &["To continue, type", "[y/N]"]);
            kvctl.stop_with(sent);
            read_until(&mut screen, &["nothing was changed"]);
        }
    }
    assert_eq!(local.succeeds("kv get shop/a"), "1");
}

#[track_caller]
fn read_until(screen: &mut File, texts: &[&str]) {
    let mut shown = String::new();
    while !texts.iter().any(|text| shown.contains(text)) {
        let mut buffer = [0; 1024];
        let length = std::io::Read::read(screen, &mut buffer).unwrap_or_else(|error| panic!("{error} after {shown:?}"));
        shown.push_str(&String::from_utf8_lossy(&buffer[..length]));
    }
}

/// Builds `wrapper… kvctl kv put key -`, which waits for its input before it needs a cluster.
fn wrapped_put(local: &LocalTestCluster, wrapper: &[&str]) -> Command {
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).args([env!("CARGO_BIN_EXE_kvctl"), "kv", "put", "key", "-"]);
    command.env("KVCTL_STATE_DIR", local.path("state")).stdin(Stdio::piped());
    command
}

#[test]
fn sigterm_stops_kvctl_as_process_1() {
    let unshare = ["unshare", "--map-root-user", "--pid", "--fork", "--kill-child"];
    if !Command::new("unshare").args(&unshare[1..]).arg("true").status().is_ok_and(|status| status.success()) {
        return testkit::skip("kvctl as process 1 needs user and PID namespaces");
    }
    let local = LocalTestCluster::new();
    let mut parent = spawn(&local, &mut wrapped_put(&local, &unshare));
    let children = format!("/proc/{0}/task/{0}/children", parent.child.id());
    let kvctl = || fs::read_to_string(&children).ok()?.trim().parse::<u32>().ok();
    eventually("kvctl starts", || kvctl().is_some_and(has_started));
    signal(kvctl().expect("it runs"), SIGTERM);
    assert_eq!(parent.wait().code(), Some(143), "{}", parent.output());
}

#[test]
fn sighup_stays_ignored_under_nohup() {
    let local = LocalTestCluster::new();
    let mut kvctl = spawn(&local, &mut wrapped_put(&local, &["nohup"]));
    eventually("kvctl starts", || has_started(kvctl.child.id()));
    signal(kvctl.child.id(), SIGHUP);
    kvctl.stop_with(SIGTERM);
}

#[test]
#[ignore = "deep: commands"]
fn lock_timeout_waits_for_the_holder_and_can_be_interrupted() {
    let local = LocalTestCluster::started();
    let lock = kvnode_runtime::lock_file::take(&local.dir().join("lock")).expect("free");
    assert!(local.exits(1, "token rotate").contains("add --lock-timeout"));
    assert!(local.exits(0, "token create shop --lock-timeout 100ms").contains("the token files may lack"));
    assert!(local.exits(1, "cluster down --lock-timeout 100ms").contains("not free within --lock-timeout"));
    assert!(local.exits(2, "lock name --lock-timeout 1s -- true").contains("use --wait"));
    let start_waiting = |line: &str| {
        let kvctl = start(&local, &format!("{line} --lock-timeout 5m"));
        eventually(line, || kvctl.output().contains("waiting for the lock"));
        kvctl
    };
    for line in ["cluster up", "cluster down local", "rolling-restart"] {
        start_waiting(line).stop_with(SIGTERM);
    }
    let mut waiting = [start_waiting("certs renew"), start_waiting("certs renew --node a1")];
    drop(lock);
    assert!(waiting.iter_mut().all(|kvctl| kvctl.wait().success()));
    local.succeeds("certs sync");
    assert!(fs::read_to_string(local.dir().join("tokens")).expect("readable").contains("\"shop\""));

    let pids = local.pids();
    set_foreign_lease(&local, 600);
    assert!(local.exits(13, "cluster down --lock-timeout 100ms").contains("ann, moving house"));
    let mut roll = start_waiting("rolling-restart --node a1 --dwell 0s");
    assert_eq!(local.pids(), pids);
    set_foreign_lease(&local, 0);
    assert!(roll.wait().success(), "{}", roll.output());
    assert_ne!(local.pids()["a1"], pids["a1"]);
}
