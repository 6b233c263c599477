//! A rolling restart on AWS through the SSM agents, including target health and refusals.
//!
//! `emulator/strict/stand_ins.py` describes which parts of an instance are real.

use std::process::Command;

use serde_json::json;

use crate::harness::UP;
use crate::instances::{
    EmulatedInstance, bed_with_node_addresses, boot, count_healthy_targets, instance_logs, write_daemon_wrapper,
};

#[test]
#[ignore = "deep: aws-commands"]
fn rolling_upgrade_runs_through_ssm_agents() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    write_daemon_wrapper(&bed.file("bin/kvnode"), 1);
    bed.kvctl(UP).exits(0);
    let run = bed.kvctl("rolling-restart --dry-run");
    run.exits(13);
    assert!(run.stdout.contains("agent takes no commands"), "machines that never came up: {run}");

    boot(&bed);
    let instances = EmulatedInstance::all(&bed);
    let before: Vec<_> = instances.iter().map(EmulatedInstance::state).collect();
    write_daemon_wrapper(&bed.file("next"), 2);
    let run = bed.kvctl("rolling-restart --upgrade next --certs --dwell 0s");
    assert_eq!(run.exit, 0, "{run}\n{}", instance_logs(&bed));
    assert_eq!(count_healthy_targets(bed.client()), 3, "{run}");
    for (instance, before) in instances.iter().zip(before) {
        let after = instance.state();
        assert!(after.iter().zip(&before).all(|(after, before)| after != before), "{run}");
        assert!(after[1].contains("release 2"), "{run}");
        assert!(!instance.read("etc/kvstore/credentials/tokens").contains("root-of-this-machine"), "{run}");
    }

    let pid = instances[0].read("pid");
    assert!(Command::new("kill").args(["-KILL", pid.trim()]).status().is_ok_and(|status| status.success()));
    let run = bed.kvctl("rolling-restart --dry-run");
    run.exits(13);
    assert!(run.stdout.contains("kvnode.service is inactive"), "{run}");
    bed.client().reset();
}

#[test]
#[ignore = "deep: aws"]
fn roll_with_a_silent_agent_ends_and_names_the_node() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    write_daemon_wrapper(&bed.file("bin/kvnode"), 1);
    bed.kvctl(UP).exits(0);
    boot(&bed);
    bed.client().configure(&json!({ "silent_agents": [bed.inventory().id("kvstore-dev-node-c1")] }));

    let run = bed.kvctl("rolling-restart --yes");

    let output = run.exits(13).to_string();
    assert!(output.contains("c1") && output.contains("silent for"), "{run}");
    assert_eq!(count_healthy_targets(bed.client()), 3, "{run}");
    bed.client().reset();
}
