//! `--resume` finishes a roll after kvctl was killed or a node timed out, and leaves no node drained.
//!
//! Kill points depend on kvctl's events rather than on time. A single roll is killed at every stage.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use nix::sys::signal::Signal;
use serde_json::Value;
use testkit::wait::eventually;

use super::local::LocalTestCluster;
use super::rolling_refused::{set_foreign_lease, set_lease};
use crate::lock::signal;

/// The stages of one node's restart, in order, each as the field and value that identify its event.
const STAGES: [(&str, &str); 7] = [
    ("event", "taken"),
    ("gate", "drain"),
    ("gate", "restart"),
    ("gate", "seen"),
    ("gate", "level"),
    ("gate", "service"),
    ("gate", "probe"),
];

/// Streams the JSON events of a roll.
fn stream_roll_events(roll: &mut Child) -> impl Iterator<Item = Value> {
    let lines = BufReader::new(roll.stdout.take().expect("piped")).lines();
    lines.map_while(Result::ok).filter_map(|line| serde_json::from_str(&line).ok())
}

/// Kills a roll when it reaches a stage. Returns false if it exited earlier.
pub(super) fn kill_roll_at_stage(local: &LocalTestCluster, line: &str, (key, value): (&str, &str)) -> bool {
    let mut command = local.command(&format!("{line} -o jsonl"));
    let mut roll = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("kvctl runs");
    let reached = stream_roll_events(&mut roll).any(|event| event[key] == value);
    // It may have ended by itself just now.
    roll.kill().expect("a child of this test");
    roll.wait().expect("a child of this test");
    reached
}

/// The roll is only a warning, also if its journal cannot be read.
fn assert_unfinished_roll_is_shown(local: &LocalTestCluster) {
    eventually("the nodes have settled", || local.run("rolling-restart --dry-run").exit == 0);
    let journal = local.dir().join("roll.json");
    let saved = std::fs::read(&journal).expect("a journal");
    for (content, expected) in [(&b"{"[..], "cannot be read"), (&saved, "rolling-restart --resume")] {
        std::fs::write(&journal, content).expect("written");
        for command in ["cluster status", "doctor"] {
            let reported = local.exits(0, command);
            assert!(reported.contains(expected), "{command}: {reported}");
        }
    }
    for command in ["cluster status", "rolling-restart --dry-run"] {
        let report = local.json(0, command);
        assert!(report["unfinished_roll"]["left"].as_array().is_some_and(|left| !left.is_empty()), "{report}");
    }
    for command in ["node stop c1", "node stop c1 --dry-run"] {
        assert!(local.exits(13, command).contains("is unfinished"));
    }
    for command in ["cluster plan", "cluster down --dry-run", "certs renew --dry-run"] {
        assert!(local.run(command).stderr.contains("rolling-restart --resume"), "{command}");
    }
}

#[test]
fn roll_resumes_after_kill_at_each_stage() {
    let local = LocalTestCluster::started();
    let before = local.pids();
    let mut line = "rolling-restart --dwell 1s";
    for stage in STAGES {
        assert!(kill_roll_at_stage(&local, line, stage), "it never came to {stage:?}");
        line = "rolling-restart --resume --dwell 1s";
    }
    assert_unfinished_roll_is_shown(&local);
    local.exits(0, line);
    let after = local.pids();
    assert!(after.len() == 3 && before.iter().all(|(node, pid)| after[node] != *pid), "{before:?}, {after:?}");
    let nodes = local.json(0, "node list");
    for node in nodes.as_array().expect("nodes") {
        assert_eq!(node["state"], "alive", "nobody drains: {nodes}");
    }
    local.exits(0, "cluster status");
    // No leftover lock, lease or journal blocks the next roll.
    assert!(local.exits(0, "rolling-restart --dry-run").contains("SAFE"));
}

#[test]
fn advice_ends_an_unfinished_roll_after_another_operator_has_taken_the_lease() {
    let local = LocalTestCluster::started();
    // The drain still lies ahead, so that even a late kill finds all nodes running.
    assert!(kill_roll_at_stage(&local, "rolling-restart", ("event", "taken")));
    let journal = std::fs::read(local.dir().join("roll.json")).expect("a journal");
    let journal: Value = serde_json::from_slice(&journal).expect("a document");
    // This stands for the minute in which the killed roll's lease expires.
    set_lease(&local, &[0, 1, 2], journal["id"].as_str().expect("an id"), 0);
    set_foreign_lease(&local, 600);

    for (flag, label) in [("--resume", "to continue"), ("--abandon", "to try again")] {
        let run = local.run(&format!("rolling-restart {flag}"));
        let advice: Vec<&str> = run.exits(14).stdout.lines().skip(2).map(str::trim).collect();
        let repeat = format!("{label}: kvctl rolling-restart {flag}");
        assert_eq!(advice, [&repeat, "to wait for the lease, add --lock-timeout 10m"], "{run}");
    }

    set_foreign_lease(&local, 2);
    assert!(local.exits(0, "rolling-restart --abandon --lock-timeout 10m").starts_with("ABANDONED"));
    eventually("no node is left drained", || local.run("cluster status").exit == 0);
}

#[test]
#[ignore = "deep: resume"]
fn roll_times_out_on_unready_node_and_resumes() {
    let local = LocalTestCluster::started();
    let before = local.pids();
    let mut command = local.command("rolling-restart --dwell 1s --timeout 5s -o jsonl");
    let mut roll = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("kvctl runs");
    let mut reported = stream_roll_events(&mut roll);
    assert!(reported.any(|event| event["gate"] == "restart"), "no node was restarted");
    let (node, pid) = local.pids().into_iter().find(|(node, pid)| before[node] != *pid).expect("the restarted one");
    signal(pid, Signal::SIGSTOP);
    let end = reported.last().expect("an end");
    assert_eq!(roll.wait().expect("a child of this test").code(), Some(12), "{end}");
    signal(pid, Signal::SIGCONT);

    local.exits(0, "rolling-restart --resume --dwell 1s");
    let after = local.pids();
    assert!(before.iter().all(|(node, pid)| after[node] != *pid), "{before:?}, {after:?}");
    assert_eq!(after[&node], pid, "{node} was not restarted twice");
    local.exits(0, "cluster status");
}
