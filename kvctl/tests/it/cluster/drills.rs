//! Drills on a running cluster report accurately, restore every node, and refuse to break a quorum.

use std::os::unix::process::CommandExt;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use serde_json::Value;
use testkit::process::is_suspended;
use testkit::wait::eventually;

use super::local::LocalTestCluster;

/// Flags that keep drills short for CI.
const SHORT_DRILL_FLAGS: &str = "--for 2s --margin 1s -c 8";

fn number_at(document: &Value, pointer: &str) -> u64 {
    document.pointer(pointer).and_then(Value::as_u64).unwrap_or_else(|| panic!("no {pointer} in {document}"))
}

#[test]
#[ignore = "deep: commands"]
fn drills_inject_faults_measure_and_restore_nodes() {
    let local = LocalTestCluster::started();
    let before = local.pids();

    let reported = local.exits(0, &format!("drill zone-loss b --dry-run {SHORT_DRILL_FLAGS}"));
    assert!(reported.starts_with("SAFE  the drill would simulate the loss of zone b"), "{reported}");
    assert_eq!(local.pids(), before, "nothing was done");

    let drilled = local.json(0, &format!("drill zone-loss b {SHORT_DRILL_FLAGS}"));
    assert_eq!((&drilled["verdict"], &drilled["nodes"]), (&"survived".into(), &serde_json::json!(["b1"])), "{drilled}");
    for phase in ["before", "during", "after"] {
        assert!(number_at(&drilled, &format!("/phases/{phase}/requests")) > 0, "{drilled}");
    }
    let after = local.pids();
    assert!(after["b1"] != before["b1"] && after["a1"] == before["a1"], "b1 was killed and started, nobody else");

    let drilled = local.json(0, &format!("drill partition c1 {SHORT_DRILL_FLAGS}"));
    assert_eq!(drilled["verdict"], "survived", "{drilled}");
    assert_eq!(local.pids(), after, "it was stopped, not killed");
    assert!(after.values().all(|pid| !is_suspended(*pid)));

    for (line, code) in [("drill node-loss z9", 2), ("drill zone-loss a1", 2), ("drill node-loss -c 0", 2)] {
        local.exits(code, line);
    }
    interrupted_drills_repair(&local);
    drills_refuse_what_costs_a_quorum(&local);
}

/// One SIGINT stops the drill gracefully, and two stop it at once. Either way, the node is resumed.
fn interrupted_drills_repair(local: &LocalTestCluster) {
    let c1 = local.pids()["c1"];
    for interruptions in 1..=2 {
        let mut drill = local.command("drill partition c --for 60s --margin 0s -c 2");
        let mut drill = drill.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("kvctl runs");
        eventually("c1 is cut off", || is_suspended(c1));
        for _ in 0..interruptions {
            // It may have ended after the first.
            kill(Pid::from_raw(i32::try_from(drill.id()).expect("a pid")), Signal::SIGINT).ok();
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
        assert_eq!(drill.wait().expect("it ends").code(), Some(130));
        assert!(!is_suspended(c1), "after {interruptions}");
    }
}

fn drills_refuse_what_costs_a_quorum(local: &LocalTestCluster) {
    let pids = local.pids();
    local.kill([&pids["a1"]]);
    let reported = local.exits(13, &format!("drill zone-loss b {SHORT_DRILL_FLAGS}"));
    assert!(reported.contains("a1") && reported.contains("nothing was changed"), "{reported}");
    let insisted = local.exits(13, &format!("drill zone-loss b {SHORT_DRILL_FLAGS} --accept-outage"));
    assert!(insisted.contains("needs a healthy cluster") && !insisted.contains("--accept-outage"), "{insisted}");
    assert_eq!(local.pids()["b1"], pids["b1"]);
}

/// Waits and timeouts depend on the machine's load, so the verdict only has to agree with the measurements.
#[test]
fn pause_drill_reports_each_kind_and_exact_counters() {
    let local = LocalTestCluster::started();
    let pids = local.pids();
    let run = local.run("drill pause b1 --for 3s --margin 1s -o json");
    let report: Value = serde_json::from_str(&run.stdout).unwrap_or_else(|error| panic!("{error}: {run}"));
    let mut is_within_bound = true;
    for (index, name) in ["get", "put", "compare-and-set", "increment"].into_iter().enumerate() {
        let kind = &report["kinds"][index];
        assert!(kind["kind"] == name && number_at(kind, "/requests") > 0, "{run}");
        let failed = kind["failed"].as_object().expect("failures by reason");
        assert!(failed.keys().all(|reason| !reason.starts_with("status 4")), "a request was invalid: {run}");
        is_within_bound &= failed.is_empty() && kind["longest_wait_millis"].as_f64().expect("a wait") <= 1000.0;
    }
    let (exit, verdict) = if is_within_bound { (0, "survived") } else { (10, "noticed") };
    assert!(run.exit == exit && report["verdict"] == verdict, "{run}");
    assert!(number_at(&report, "/counters/checked") > 0 && number_at(&report, "/counters/wrong") == 0, "{run}");
    assert_eq!(local.pids(), pids);
    assert!(!is_suspended(pids["b1"]));

    local.exits(2, "drill pause b");
    local.kill([&pids["a1"]]);
    assert!(local.exits(13, "drill pause b1").contains("needs a healthy cluster"));
}

#[test]
fn paused_node_resumes_when_kvctl_is_interrupted_or_killed() {
    let local = LocalTestCluster::started();
    let c1 = local.pids()["c1"];
    for signal in [Signal::SIGINT, Signal::SIGKILL] {
        let mut drill = local.command("drill pause --for 4m --margin 0s -c 2");
        let mut drill = drill.stdout(Stdio::null()).process_group(0).spawn().expect("kvctl runs");
        while !is_suspended(c1) {
            assert_eq!(drill.try_wait().expect("a child"), None, "the drill ended without pausing c1");
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        killpg(Pid::from_raw(i32::try_from(drill.id()).expect("a pid")), signal).expect("kvctl still runs");
        assert_eq!(drill.wait().expect("it ends").code(), (signal == Signal::SIGINT).then_some(130));
        eventually("c1 is resumed", || !is_suspended(c1));
    }
}
