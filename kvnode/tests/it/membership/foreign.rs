//! Clusters that share a CA and node names stay apart, while key rotation keeps working.

use kvclient::{Consistency, Options, PutOptions};
use kvnode::api::types::NodeState;
use kvnode::certificates::write_private;
use kvnode::credentials::new_gossip_key;

use crate::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually};
use crate::process::NodeProcess;

const NO_COMMON_KEY: &str = "share no gossip key";

/// Starts a node with other values for some flags.
fn start(cluster: &mut ProcessCluster, index: usize, changes: &[(&str, String)]) {
    let mut flags = cluster.flags(index);
    for pair in flags.chunks_mut(2) {
        if let Some((_, value)) = changes.iter().find(|(flag, _)| *flag == pair[0]) {
            pair[1].clone_from(value);
        }
    }
    let node = &mut cluster.nodes[index];
    node.process = Some(NodeProcess::start_with(&[], &flags, &node.directory.join("log"), &[]));
}

fn keyring_flag(cluster: &ProcessCluster, keys: &str) -> (&'static str, String) {
    let path = cluster.directory().join("other-keyring");
    write_private(&path, keys.as_bytes()).expect("written");
    ("--gossip-key-file", path.display().to_string())
}

/// Waits until each node can write to all replicas.
async fn await_all_connected(cluster: &ProcessCluster) {
    let options = Options { consistency: Some(Consistency::All), timeout: None };
    let put = PutOptions { options, ..PutOptions::default() };
    for client in (0..3).map(|index| cluster.client(index)) {
        let write = async || client.put(b"secret", "value".into(), &put).await.map_err(|error| error.to_string());
        eventually("a write to all replicas", WAIT_TIMEOUT, write).await;
    }
}

/// Waits for a log line that has both texts, after the first `skip` bytes.
async fn await_log_line(cluster: &ProcessCluster, index: usize, skip: usize, texts: [&str; 2]) {
    eventually(&texts.join(": "), WAIT_TIMEOUT, async || {
        let log = cluster.nodes[index].output().split_off(skip);
        if log.lines().any(|line| texts.iter().all(|text| line.contains(text))) { Ok(()) } else { Err(log) }
    })
    .await;
}

/// Replaces c1 by an empty node with its name, address and seeds, but another keyring. All nodes must report the
/// refusal, both as dialer and as acceptor.
async fn check_foreign_node(cluster: &mut ProcessCluster) {
    let before = cluster.client(0).ring().await.expect("a ring");
    cluster.kill(2);
    let skip = [cluster.nodes[0].output().len(), cluster.nodes[1].output().len(), 0];
    let data = tempfile::tempdir().expect("a directory");
    let changes =
        [keyring_flag(cluster, &new_gossip_key()), ("--data-dir", data.path().join("d").display().to_string())];
    start(cluster, 2, &changes);
    for (index, skip) in skip.into_iter().enumerate() {
        await_log_line(cluster, index, skip, ["refused a peer connection", NO_COMMON_KEY]).await;
        await_log_line(cluster, index, skip, ["a peer; retrying", NO_COMMON_KEY]).await;
    }
    super::await_member_state(cluster, &[0, 1], "c1", NodeState::Dead, WAIT_TIMEOUT).await;
    let foreign = cluster.client(2);
    assert!(foreign.get(b"secret", Options::default()).await.is_err());
    assert_eq!(foreign.nodes().await.expect("members").len(), 1);
    assert_eq!(cluster.client(0).nodes().await.expect("members").len(), 3);
    assert_eq!(cluster.client(0).ring().await.expect("a ring").epoch, before.epoch);
    cluster.kill(2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_another_cluster_gets_no_members_ring_or_data() {
    let mut cluster = ProcessCluster::start().await;
    await_all_connected(&cluster).await;
    check_foreign_node(&mut cluster).await;
    cluster.start_node(2);
    await_all_connected(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_connect_at_every_step_of_a_key_rotation() {
    let mut cluster = ProcessCluster::start().await;
    let (old, new) = (std::fs::read_to_string(cluster.directory().join("keyring")).expect("read"), new_gossip_key());
    for keys in [format!("{old}{new}"), format!("{new}{old}"), new] {
        let changes = [keyring_flag(&cluster, &keys)];
        for index in 0..3 {
            cluster.kill(index);
            start(&mut cluster, index, &changes);
            await_all_connected(&cluster).await;
        }
    }
}
