//! The rules of `--finish`: no late write, paused run or forgotten follower may change the target afterwards.

use std::time::Duration;

use kvnode_runtime::clock::monotonic_now;
use nix::sys::signal::Signal;
use serde_json::Value;
use testkit::wait;

use super::{
    MIRROR, PATIENCE, assert_ends, await_output, commands_under, fill_source, follow, on_source, signal, spawn,
};
use crate::cluster::local::LocalTestCluster;
use crate::keys::balancer::{self, BalancerMode};

#[test]
fn cutover_fails_while_the_source_keeps_changing() {
    let stage = LocalTestCluster::beside_the_default_cluster();
    fill_source(&stage, "app/", 3);
    let mut finish = spawn(&stage, &format!("{MIRROR} --finish"));
    for number in 0.. {
        on_source(&stage, &format!("kv put app/1 {number}"));
        if finish.child.try_wait().expect("a child").is_some() {
            break;
        }
    }
    assert_ends(finish, 14, "keeps changing");
    assert_eq!(stage.json(0, "mirror --status")[0]["state"], "open");
}

#[test]
#[ignore = "deep: mirror"]
fn promoted_standby_keeps_its_writes_when_the_source_and_the_follower_return() {
    let stage = LocalTestCluster::beside_the_default_cluster();
    fill_source(&stage, "app/", 30);
    let with_names = |line: &String| line.replace("context:prod", "context:local").replace("standby", "stage");
    let commands = Vec::from_iter(commands_under("Keep a standby").iter().map(with_names));
    let [follow_line, status, promote] = <[_; 3]>::try_from(commands).expect("three commands");
    let follower = follow(&stage, &follow_line.replace(" --follow", ""));
    stage.succeeds(&status);

    // The follower is paused, and the source's last changes wait in its socket.
    signal(follower.child.id(), Signal::SIGSTOP);
    let paused = monotonic_now();
    for line in ["kv put app/1 lost", "kv put app/new lost", "kv delete app/2"] {
        on_source(&stage, line);
    }
    stage.succeeds("-q cluster down local");
    let promoted: Value = stage.json(0, &promote);
    assert!(paused.elapsed() > Duration::from_secs(55), "a write of the follower could still take effect");
    assert!(promoted["state"] == "finished" && promoted["in_sync_at"].is_string(), "{promoted}");

    stage.succeeds("-q kv put app/3 promoted");
    let written = stage.succeeds("kv export");
    stage.succeeds("-q cluster up local --keep-context");
    signal(follower.child.id(), Signal::SIGCONT);
    assert_ends(follower, 13, "is finished");
    stage.exits(13, &follow_line);
    assert_eq!(stage.succeeds("kv export"), written);

    // The way back is open now.
    stage.succeeds("--context local mirror context:stage --yes");
    assert_eq!(on_source(&stage, "kv export"), written);
}

#[test]
#[ignore = "deep: mirror"]
fn write_that_a_pass_gave_up_on_is_undone_by_the_cutover_or_refused_after_it() {
    let stage = LocalTestCluster::beside_the_default_cluster();
    fill_source(&stage, "app/", 1);
    stage.succeeds(MIRROR);
    let deliver = |name: &str| {
        std::fs::write(stage.path(name), "").expect("written");
        wait::within(PATIENCE, name, || !stage.path(name).exists());
    };

    // Each pass releases its lease, with the creation of a key still on its way. The source then deletes that key.
    for name in ["during", "after"] {
        on_source(&stage, &format!("kv put app/{name} deleted"));
        let through_balancer = balancer::start(&stage, BalancerMode::DelaysFirstBatchUntil(name));
        stage.exits(15, &format!("{through_balancer} {MIRROR}"));
        on_source(&stage, &format!("kv delete app/{name}"));
    }

    let finish = spawn(&stage, &format!("{MIRROR} --finish"));
    await_output(&finish, "may still arrive", 1);
    deliver("during");
    assert_eq!(stage.succeeds("kv get app/during"), "deleted");
    assert_ends(finish, 0, "is finished");
    deliver("after");
    assert_eq!(stage.succeeds("kv list"), "app/0\n");
}

#[test]
#[ignore = "deep: mirror"]
fn cutover_that_has_lost_its_lease_marks_nothing() {
    let stage = LocalTestCluster::beside_the_default_cluster();
    fill_source(&stage, "app/", 1);

    // The follower is killed, so the cutover waits for its writes while it holds the lease.
    drop(follow(&stage, MIRROR));
    let finish = spawn(&stage, &format!("{MIRROR} --finish"));
    await_output(&finish, "may still arrive", 1);
    signal(finish.child.id(), Signal::SIGSTOP);

    let _follower = follow(&stage, MIRROR);
    signal(finish.child.id(), Signal::SIGCONT);
    assert_ends(finish, 13, "another run");
    assert_eq!(stage.json(0, "mirror --status")[0]["state"], "open");
}
