//! `kvctl compact --reclaim` shrinks every store after a large delete, and no request fails meanwhile.

use std::process::Stdio;

use super::local::LocalTestCluster;

#[test]
#[ignore = "deep: commands"]
fn reclaiming_shrinks_every_store_without_failed_requests() {
    let local = LocalTestCluster::started();
    std::fs::write(local.path("value"), vec![b'x'; 1_000_000]).expect("written");
    for number in 0..24 {
        local.succeeds(&format!("kv put old/{number} --file {}", local.path("value").display()));
    }
    local.succeeds("kv delete --prefix old/ --yes");
    let mut compact = local.command("-o json compact --reclaim").stdout(Stdio::piped()).spawn().expect("starts");
    let mut number = 0;
    while compact.try_wait().expect("a child").is_none() {
        number += 1;
        local.succeeds(&format!("kv put busy {number} --consistency all"));
        assert_eq!(local.succeeds("kv get busy").trim(), number.to_string());
        kvnode_runtime::clock::pause_thread(std::time::Duration::from_millis(200));
    }
    let output = compact.wait_with_output().expect("it ended");
    assert!(output.status.success());
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let nodes = report["nodes"].as_array().expect("nodes");
    assert_eq!(nodes.len(), 3);
    for node in nodes {
        let [before, after] = ["bytes_before", "bytes"].map(|name| node["store"][name].as_u64().expect("a size"));
        // sled keeps one segment of 16 MiB.
        assert!(before > 24_000_000 && after < 19_000_000, "{node}");
    }
}
