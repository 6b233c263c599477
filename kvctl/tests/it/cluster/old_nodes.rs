//! kvctl reads, stops and starts a cluster whose nodes are older than 0.9.0, but changes none of them while they run.

use std::path::Path;

use super::LocalTestCluster;

/// Writes a copy of kvnode that reports a patch of release 0.8.0, whose number is as long as today's.
fn write_old_kvnode(path: &Path) {
    let current = env!("CARGO_PKG_VERSION").as_bytes();
    let old = format!("{:0<1$}", "0.8.1", current.len());
    let mut binary = std::fs::read(Path::new(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode")).expect("readable");
    for offset in 0..binary.len() {
        if binary[offset] == current[0] && binary[offset..].starts_with(current) {
            binary[offset..][..old.len()].copy_from_slice(old.as_bytes());
        }
    }
    testkit::executable::write(path, binary);
}

#[test]
#[ignore = "deep: commands"]
fn running_nodes_before_0_9_0_are_not_changed() {
    let local = LocalTestCluster::new();
    write_old_kvnode(&local.path("old"));
    local.succeeds(&format!("{} --kvnode {}", local.first_up(), local.path("old").display()));
    local.succeeds("kv put key value");
    let current = Path::new(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode");
    let (pids, files) = (local.pids(), local.state_files());

    for line in [
        "rolling-restart",
        "rolling-restart --dry-run",
        &format!("rolling-restart --upgrade {}", current.display()),
        "node stop a1",
        "node drain a1",
        "ring resume",
        "ring abort",
        "ring force-recover",
        "cluster up --nodes-per-zone 2",
        "repair",
        "compact",
        "drill node-loss a1",
        "token rotate",
        "certs renew",
        "certs rotate-keyring",
    ] {
        let refusal = local.exits(13, &format!("--yes {line}"));
        assert!(refusal.contains("a1 runs release 0.8.1"), "{line}: {refusal}");
        assert!(refusal.contains("to 0.9.0 with that release's own kvctl"), "{line}: {refusal}");
    }
    assert_eq!(local.pids(), pids);
    // A roll keeps a copy of its new binary before it looks at the nodes.
    std::fs::remove_dir_all(local.dir().join("kept")).expect("removed");
    assert_eq!(local.state_files(), files);

    for line in ["cluster status", "node list", "cluster up", "backup saved", "cluster down", "cluster up"] {
        local.succeeds(line);
    }
    assert_eq!(local.succeeds("kv get key"), "value");
}
