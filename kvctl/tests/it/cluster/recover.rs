//! After two of three disks are lost, only a confirmed `ring force-recover` restores the cluster from the third.

use testkit::wait::eventually;

use super::lifecycle::{check_keys, write_keys};
use super::local::LocalTestCluster;

#[test]
fn force_recover_needs_lost_majority_and_confirmation() {
    let local = LocalTestCluster::started();
    write_keys(&local);
    local.succeeds("repair");
    assert!(local.exits(13, "ring force-recover --yes").contains("nothing has to be forced"));

    let pids = local.pids();
    local.kill([&pids["a1"], &pids["c1"]]);
    let away = local.exits(13, "ring force-recover --yes");
    assert!(away.contains("down, as seen from this node: a1, c1"), "a node that is away is not lost: {away}");
    for node in ["a1", "c1"] {
        std::fs::remove_dir_all(local.dir().join(node).join("data")).expect("a data folder");
    }
    eventually("`up` names the way out", || local.exits(12, "cluster up --timeout 3s").contains("force-recover"));
    eventually("the lost nodes are back", || {
        local.command("ring force-recover --dry-run").output().is_ok_and(|it| it.status.success())
    });
    assert!(local.exits(13, "ring force-recover").contains("--yes"));

    let done = local.json(0, "ring force-recover --yes --timeout 90s");
    assert_eq!((&done["forced"], &done["epoch"], &done["at_risk"]), (&true.into(), &1001.into(), &256.into()));
    local.succeeds("cluster up");
    assert!(local.succeeds("ring history").contains("FORCED by an operator after the loss of a1, c1"));
    local.kill([&pids["b1"]]);
    local.succeeds("kv put after recovery");
    local.succeeds("cluster up");
    check_keys(&local);
}
