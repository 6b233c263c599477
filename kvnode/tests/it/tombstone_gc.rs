//! Tombstone GC frees space and never resurrects a deleted value.

use std::time::Duration;

use kvclient::{Changed, Precondition};
use kvnode::api::types::DeletesDocument;

use super::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually};
use super::replacement::await_epoch;
use super::workload::{find_mismatches, options, put_options};

pub(super) async fn fetch_gc_status(cluster: &ProcessCluster, node: usize) -> Result<DeletesDocument, String> {
    let document = cluster.client(node).cluster().await.map_err(|error| error.to_string())?;
    document.this_node.deletes.ok_or_else(|| "it forgets none".to_owned())
}

/// Triggers tombstone GC and waits for every node. Returns the number of tombstones left on each.
pub(super) async fn run_tombstone_gc(cluster: &ProcessCluster, timeout: Duration) -> Vec<u64> {
    let up_to = cluster.client(0).compact().await.expect("admin").up_to_micros;
    let mut left = Vec::new();
    for node in 0..cluster.nodes.len() {
        let collected = async || {
            let deletes = fetch_gc_status(cluster, node).await?;
            if deletes.forgotten_up_to_micros >= up_to { Ok(deletes.tombstones) } else { Err(format!("{deletes:?}")) }
        };
        left.push(eventually("deletes to be forgotten", timeout, collected).await.0);
    }
    left
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn collected_deletes_do_not_resurrect_from_stale_replica() {
    let mut cluster = ProcessCluster::start().await;
    let client = cluster.client(0);
    let (mut expected, mut etags) = (Vec::new(), Vec::new());
    for number in 0..300 {
        let (key, value) = (format!("key-{number}"), format!("value-{number}"));
        let put = client.put(key.as_bytes(), value.clone().into(), &put_options()).await.expect("all are there");
        etags.push(put.etag);
        expected.push((key, Some(value)));
    }
    // The third node has the values and misses their deletion.
    cluster.kill(2);
    for (number, (key, value)) in expected.iter_mut().enumerate().filter(|(number, _)| number % 3 < 2) {
        if number % 3 == 0 {
            client.delete(key.as_bytes(), options()).await.expect("two of three");
        } else {
            let when = Precondition::Is(etags[number].clone());
            let deleted = client.delete_if(key.as_bytes(), options(), &when, None).await;
            assert!(matches!(deleted, Ok(Changed::Done(_))), "{deleted:?}");
        }
        *value = None;
    }
    assert_eq!(fetch_gc_status(&cluster, 0).await.expect("known").tombstones, 200);
    cluster.start_node(2);
    await_epoch(&cluster, 1).await;
    // Replicas that voted on a conditional delete still cache its result, and so keep its tombstone.
    let left = run_tombstone_gc(&cluster, WAIT_TIMEOUT).await;
    assert!(left[..2] == [100, 100] && left[2] <= 100, "{left:?}");
    for node in 0..3 {
        assert_eq!(find_mismatches(&cluster.client(node), &expected, options()).await, Vec::<String>::new());
    }

    // Collected keys can be created again, and their old ETags no longer match.
    for number in [0, 1] {
        let (key, when) = (expected[number].0.as_bytes(), Precondition::Is(etags[number].clone()));
        let made = client.put_if(key, "anew".into(), &put_options(), &Precondition::Absent, None).await;
        assert!(matches!(made, Ok(Changed::Done(_))), "{made:?}");
        let replaced = client.put_if(key, "wrong".into(), &put_options(), &when, None).await;
        assert!(matches!(replaced, Ok(Changed::NotMet { .. })), "{replaced:?}");
    }
}
