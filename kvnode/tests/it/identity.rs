//! Only one process may use a node id. Covers copied data directories, stale copies and ordinary restarts.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use kvclient::PutOptions;
use kvnode::runtime::clock;
use kvnode::storage::{Storage, StorageConfig};

use super::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually, next_address};
use super::process::NodeProcess;

/// An extra process with a cluster node's identity, at another address.
struct DuplicateNode {
    process: NodeProcess,
}

impl DuplicateNode {
    /// Starts a second process as node `index`, with `data` as its data directory.
    fn start(cluster: &ProcessCluster, index: usize, data: &Path) -> Self {
        Self::start_at(cluster, index, data, &[8080, 7946, 7947])
    }

    /// Like `start`, but keeps the API address, for which the node's certificate is valid.
    fn start_in_place(cluster: &ProcessCluster, index: usize, data: &Path) -> Self {
        Self::start_at(cluster, index, data, &[7946, 7947])
    }

    fn start_at(cluster: &ProcessCluster, index: usize, data: &Path, moved: &[u16]) -> Self {
        let other = next_address();
        let node = &cluster.nodes[index];
        let old_data = node.directory.join("data").display().to_string();
        let place = |flag: String| match moved.iter().find(|port| flag == node.address(**port)) {
            Some(port) => format!("{other}:{port}"),
            None if flag == old_data => data.display().to_string(),
            None => flag,
        };
        let flags: Vec<String> = cluster.flags(index).into_iter().map(place).collect();
        Self { process: NodeProcess::start(&flags, &data.with_extension("log")) }
    }

    /// Asserts that the process exits with 1 and logs `why`.
    async fn assert_exits_with(&mut self, why: &str) {
        let status = self.process.wait_for_exit(WAIT_TIMEOUT).await.expect("the later process stops");
        let output = self.process.output();
        assert!(status.code() == Some(1) && output.contains(why), "{status}: {output}");
    }
}

fn copy_data_dir(cluster: &ProcessCluster, index: usize, name: &str) -> PathBuf {
    let to = cluster.directory().join(name);
    let from = cluster.nodes[index].directory.join("data");
    let status = std::process::Command::new("cp").arg("-r").args([&from, &to]).status().expect("cp runs");
    assert!(status.success());
    to
}

async fn put(cluster: &ProcessCluster, through: usize, key: &str) {
    let client = cluster.client(through);
    eventually("a write", WAIT_TIMEOUT, async || {
        let put = client.put(key.as_bytes(), Bytes::from_static(b"v"), &PutOptions::default()).await;
        put.map_err(|error| error.to_string())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_on_copied_data_dir_exits_and_original_continues() {
    let mut cluster = ProcessCluster::start().await;
    cluster.kill(1);
    let dir = copy_data_dir(&cluster, 1, "copied");
    cluster.start_node(1);
    cluster.await_ready().await;
    DuplicateNode::start(&cluster, 1, &dir).assert_exits_with("another process has run as this node").await;
    cluster.await_ready().await;
    put(&cluster, 1, "through-the-original").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn original_exits_if_its_copy_has_served() {
    let mut cluster = ProcessCluster::start().await;
    cluster.kill(1);
    let dir = copy_data_dir(&cluster, 1, "copied");
    let copy = DuplicateNode::start_in_place(&cluster, 1, &dir);
    put(&cluster, 1, "through-the-copy").await;
    let original = cluster.nodes[1].directory.join("data");
    DuplicateNode::start(&cluster, 1, &original).assert_exits_with("another process has run as this node").await;
    // The copy has acknowledged writes, so the original stays stale after the copy is gone.
    copy.process.kill();
    DuplicateNode::start(&cluster, 1, &original).assert_exits_with("older copy").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_rolled_back_to_an_older_copy_is_recognised_by_its_peers() {
    let mut cluster = ProcessCluster::start().await;
    cluster.kill(2);
    let dir = copy_data_dir(&cluster, 2, "backup");
    cluster.start_node(2);
    cluster.await_ready().await;
    put(&cluster, 2, "later").await;
    cluster.kill(2);
    // Give the peers time to persist what they know of the node, so that it survives their restart.
    clock::sleep(Duration::from_secs(6)).await;
    cluster.kill(0);
    cluster.kill(1);
    cluster.start_node(0);
    cluster.start_node(1);
    DuplicateNode::start(&cluster, 2, &dir).assert_exits_with("older copy").await;

    // The store is quarantined. With another node down, the ring has no quorum to readmit this one.
    cluster.kill(1);
    let _without_store = DuplicateNode::start_in_place(&cluster, 2, &dir);
    let client = cluster.client(2);
    eventually("the node to say what is missing", WAIT_TIMEOUT, async || {
        let probe = client.readyz().await.map_err(|error| error.to_string())?;
        let expected = "1 of 3 replicas are left for 256 partitions, and their reads and writes fail";
        let reported = probe.text.contains("[-]store failed") && probe.text.contains(expected);
        if reported && !probe.ok { Ok(()) } else { Err(probe.text) }
    })
    .await;
    let reported = client.cluster().await.expect("its view").this_node.put_aside.expect("told");
    assert!(reported.contains("older copy"), "{reported}");

    cluster.start_node(1);
    eventually("the node to be rebuilt", WAIT_TIMEOUT, async || {
        let probe = client.readyz().await.map_err(|error| error.to_string())?;
        if probe.ok { Ok(()) } else { Err(probe.text) }
    })
    .await;
    for through in 0..3 {
        put(&cluster, through, "with-it-again").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_restarted_at_new_address_is_not_a_duplicate() {
    let mut cluster = ProcessCluster::start().await;
    let dir = cluster.nodes[0].directory.join("data");
    for _ in 0..2 {
        cluster.kill(0);
        let mut moved = DuplicateNode::start_in_place(&cluster, 0, &dir);
        let client = cluster.client(0);
        eventually("the moved node to be ready", WAIT_TIMEOUT, async || {
            let probe = client.readyz().await.map_err(|error| error.to_string())?;
            if probe.ok { Ok(()) } else { Err(probe.text) }
        })
        .await;
        assert!(moved.process.wait_for_exit(Duration::from_secs(1)).await.is_none());
        moved.process.kill();
        cluster.start_node(0);
    }
    cluster.await_ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_cannot_read_its_revocations_does_not_start() {
    let mut cluster = ProcessCluster::start().await;
    cluster.kill(1);
    let data = cluster.nodes[1].directory.join("data");
    let storage = Storage::open(StorageConfig::new(&data)).expect("it opens");
    storage.put_document_blocking("tokens", "{\"revoked\":".into()).expect("stored");
    storage.close();
    drop(storage);
    DuplicateNode::start_in_place(&cluster, 1, &data).assert_exits_with("the stored tokens are corrupt").await;

    std::fs::rename(&data, cluster.directory().join("corrupt")).expect("moved away, as the error advises");
    cluster.start_node(1);
    cluster.await_ready().await;
    put(&cluster, 1, "after-the-rebuild").await;
}
