//! `kv watch` prints what other commands write, as they write it, or passes it to a command or a file.

use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Stdio};

use nix::sys::signal::Signal;
use serde_json::Value;
use testkit::wait::eventually;

use crate::cluster::local::LocalTestCluster;
use crate::lock::jobs::{await_lines, is_running};
use crate::lock::signal;

/// A `kv watch` process that is killed on drop.
struct WatchProcess(Child);

impl WatchProcess {
    /// Starts a watch whose standard error goes to the file `log`.
    fn exec(local: &LocalTestCluster, options: &str, script: &str) -> Self {
        let mut command = local.command(&format!("kv watch {options} --exec"));
        let log = std::fs::File::create(local.path("log")).expect("created");
        Self(command.arg(script).env("PATH", "/usr/bin:/bin").stderr(log).spawn().expect("kvctl runs"))
    }
}

impl Drop for WatchProcess {
    fn drop(&mut self) {
        self.0.kill().expect("it runs");
        self.0.wait().expect("it ends");
    }
}

#[test]
fn changes_are_printed_as_lines_of_json() {
    let local = LocalTestCluster::started();
    local.succeeds("kv put w/old 1");
    let mut command = local.command("kv watch --prefix w/ -o json");
    let mut watch = WatchProcess(command.stdout(Stdio::piped()).spawn().expect("kvctl runs"));
    let mut lines = BufReader::new(watch.0.stdout.take().expect("piped")).lines();
    let mut next = || {
        let line: Value = serde_json::from_str(&lines.next().expect("a line").expect("text")).expect("JSON");
        format!("{} {}", line["event"].as_str().expect("an event"), line["text"].as_str().unwrap_or_default())
    };
    assert_eq!((next(), next()), ("put w/old".to_owned(), "complete ".to_owned()));
    local.succeeds("kv put x/new 1");
    local.succeeds("kv put w/new 2");
    assert_eq!(next(), "put w/new");
    local.succeeds("kv delete w/old");
    assert_eq!(next(), "delete w/old");
}

#[test]
fn exec_passes_key_and_value_without_shell_expansion() {
    let local = LocalTestCluster::started();
    let key = "$(>hacked);`>hacked`";
    local.succeeds(&format!("kv put {key} $(>hacked)"));
    let mut command = local.command(&format!("kv watch {key} --exec"));
    command.arg(r#"echo "$KVCTL_EVENT $KVCTL_KEY $(/bin/cat)"; exit 1"#).stderr(Stdio::null());
    let mut watch = WatchProcess(command.stdout(Stdio::piped()).spawn().expect("kvctl runs"));
    let mut lines = BufReader::new(watch.0.stdout.take().expect("piped")).lines();
    let mut next = || lines.next().expect("a line").expect("text");
    assert_eq!(next(), format!("put {key} $(>hacked)"));
    local.succeeds(&format!("kv put {key}-other 1"));
    local.succeeds(&format!("kv delete {key}"));
    assert_eq!(next(), format!("delete {key} "));
    assert!(!local.path("hacked").exists());
}

#[test]
fn exec_gets_exactly_the_changes_across_a_reset() {
    let local = LocalTestCluster::started();
    for key in ["changed", "deleted", "same"] {
        local.succeeds(&format!("kv put w/{key} 1"));
    }
    let watch = WatchProcess::exec(&local, "--prefix w/", "echo $KVCTL_EVENT $KVCTL_KEY $(cat) >> runs");
    await_lines(&local, "runs", 3);
    signal(watch.0.id(), Signal::SIGSTOP);
    // Killed nodes lose their change feeds.
    local.kill(local.pids().values());
    for line in ["cluster up", "kv put w/changed 2", "kv delete w/deleted", "kv put w/new 1"] {
        local.succeeds(line);
    }
    signal(watch.0.id(), Signal::SIGCONT);
    await_lines(&local, "runs", 6);
    local.succeeds("kv put w/z 1");
    let mut runs = await_lines(&local, "runs", 7).split_off(3);
    runs.sort();
    assert_eq!(runs, ["delete w/deleted", "put w/changed 2", "put w/new 1", "put w/z 1"]);
}

#[test]
fn a_running_command_ends_with_kvctl() {
    let local = LocalTestCluster::started();
    local.succeeds("kv put k 1");
    for ending in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGKILL] {
        let script = format!("timeout 60 sh -c 'echo $$ > {ending}; exec sleep 60'; touch continued");
        let mut watch = WatchProcess::exec(&local, "k", &script);
        let worker = await_lines(&local, ending.as_str(), 1).remove(0);
        signal(watch.0.id(), ending);
        let status = watch.0.wait().expect("it ends");
        match ending {
            Signal::SIGTERM => assert_eq!(status.signal(), Some(15)),
            Signal::SIGINT => assert_eq!(status.code(), Some(130)),
            _ => eventually("the guard kills the command", || !is_running(&worker)),
        }
        assert!(!is_running(&worker) && !local.path("continued").exists(), "{ending}");
    }
}

#[test]
fn write_runs_the_command_only_for_new_contents_and_repeats_an_unfinished_run() {
    let local = LocalTestCluster::started();
    for options in ["", "--prefix k", "k --changes-only"] {
        local.exits(2, &format!("kv watch {options} --write conf"));
    }
    assert!(local.exits(1, "kv watch k --write no/conf").contains("cannot replace no/conf"));
    let failing = WatchProcess::exec(&local, "k --write conf", "false");
    assert!(await_lines(&local, "log", 1)[0].contains("does not exist") && !local.path("conf").exists());
    local.succeeds("kv put k one");
    assert!(await_lines(&local, "log", 3)[2].contains("the command failed"));
    drop(failing);

    let _watch = WatchProcess::exec(&local, "k --write conf", "echo $(cat conf) >> runs");
    await_lines(&local, "runs", 1);
    local.succeeds("kv delete k");
    assert!(await_lines(&local, "log", 2)[1].contains("keeps its last value"));
    assert_eq!(std::fs::read_to_string(local.path("conf")).expect("kept"), "one");
    local.succeeds("kv put k one");
    local.succeeds("kv put k two");
    assert_eq!(await_lines(&local, "runs", 2), ["one", "two"]);
    eventually("the marker is removed", || !local.path(".conf.pending").exists());
}
