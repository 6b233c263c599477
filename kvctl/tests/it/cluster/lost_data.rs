//! A local cluster that has lost every store is restored or started empty only on request.

use super::local::LocalTestCluster;

fn delete_stores(local: &LocalTestCluster) {
    for node in ["a1", "b1", "c1"] {
        std::fs::remove_dir_all(local.dir().join(node).join("data")).expect("a data directory");
    }
}

#[test]
fn lost_stores_are_restored_or_replaced_only_on_request() {
    let local = LocalTestCluster::started();
    local.succeeds("kv put greeting hello");
    std::fs::write(local.path("app"), local.succeeds("token create app")).expect("written");
    let pids = local.pids();
    delete_stores(&local);
    let refusal = local.exits(13, "cluster up --start-empty");
    assert!(refusal.contains("only its running nodes still have the data"), "{refusal}");
    assert_eq!(local.pids(), pids);
    local.succeeds("-q backup saved/");
    local.kill(pids.values());

    for line in ["cluster plan", "cluster status"] {
        assert!(local.exits(10, line).contains("has lost its data"), "{line}");
    }
    let refusal = local.exits(13, "cluster up");
    assert!(refusal.contains("--start-empty") && refusal.contains("/saved/local-"), "{refusal}");
    assert!(local.processes().is_empty());
    local.succeeds("cluster up --restore-from saved/");
    assert_eq!(local.succeeds("kv get greeting --token-file app"), "hello");
    local.succeeds("cluster up --start-empty");
    assert_eq!(local.succeeds("kv list"), "greeting\n", "the flag deletes nothing");

    // An earlier release, or a kvctl that was killed, may have left empty stores.
    local.succeeds("cluster down");
    delete_stores(&local);
    kvctl::state::ClusterDir::ensure_dir(&local.dir().join("a1/data/sled")).expect("created");
    for _ in 0..2 {
        let refusal = local.exits(13, "cluster up");
        assert!(refusal.contains("every node is running with an empty store"), "{refusal}");
    }
    local.succeeds("cluster up --start-empty");
    assert_eq!(local.succeeds("kv list --token-file app"), "");
}
