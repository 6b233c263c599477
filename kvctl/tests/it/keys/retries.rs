//! Conditional writes and updates survive a lost response, and are applied once.

use super::LocalTestCluster;
use super::balancer::{self, BalancerMode};

#[test]
fn conditional_writes_and_updates_survive_a_lost_response() {
    let local = LocalTestCluster::started();
    let lossy = || balancer::start(&local, BalancerMode::LosesFirstWriteResponse);
    local.exits(11, &format!("kv put plain 1 {}", lossy()));

    local.succeeds(&format!("kv put key 1 --create {}", lossy()));
    local.exits(13, &format!("kv put key 9 --create {}", lossy()));
    for (line, value) in [
        ("kv put key 2 --if-match ETAG", "2"),
        ("kv put key 3 --if-match ETAG --keep-ttl", "3"),
        ("kv increment key", "4"),
        ("kv renew key --ttl 1h --if-match ETAG", "4"),
        ("kv delete key --if-match ETAG", ""),
    ] {
        let before = local.json(0, "kv get key");
        let line = line.replace("ETAG", before["etag"].as_str().expect("an ETag"));
        local.succeeds(&format!("{line} {}", lossy()));
        assert_eq!(local.run("kv get key").stdout, value, "{line}");
    }
}

#[test]
fn renew_needs_the_key_and_its_current_etag() {
    let local = LocalTestCluster::started();
    let put = local.json(0, "kv put key 1");
    let flags = format!("--ttl 1h --if-match {}", put["etag"].as_str().expect("an ETag"));
    local.succeeds(&format!("kv renew key {flags}"));
    assert!(local.json(0, "kv get key")["expires_at"].is_string());
    local.exits(13, &format!("kv renew key {flags}"));
    local.exits(1, &format!("kv renew missing {flags}"));
}
