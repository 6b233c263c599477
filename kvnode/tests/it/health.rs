//! Health and readiness follow what happens to a node's work. `incidents` has the faults that need root.

mod incidents;

use kvclient::{ListQuery, Options, PutOptions};
use kvnode::api::types::{HealthDocument, Outcome, Verdict};
use protocol::quorum::Consistency;

use super::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually};
use super::workload::{find_mismatches, put_options};

async fn await_health(cluster: &ProcessCluster, what: &str, holds: impl Fn(&HealthDocument) -> bool) {
    for index in cluster.running() {
        eventually(what, WAIT_TIMEOUT, async || {
            let health = cluster.client(index).health().await.map_err(|error| error.to_string())?;
            if holds(&health) { Ok(()) } else { Err(health.summary) }
        })
        .await;
    }
}

async fn await_readiness(cluster: &ProcessCluster, expected: [bool; 3]) {
    for (index, is_ready) in expected.into_iter().enumerate() {
        eventually("the readiness", WAIT_TIMEOUT, async || {
            let probe = cluster.client(index).readyz().await.map_err(|error| error.to_string())?;
            if probe.ok == is_ready { Ok(()) } else { Err(probe.text) }
        })
        .await;
    }
}

async fn put_through(cluster: &ProcessCluster, index: usize, key: &str) {
    let put = async || {
        let receipt = cluster.client(index).put(key.as_bytes(), "value".into(), &put_options()).await;
        receipt.map_err(|error| error.to_string())
    };
    eventually("a write", WAIT_TIMEOUT, put).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_without_files_refuse_writes_stay_readable_and_rebuild_each_other() {
    let mut cluster = ProcessCluster::start().await;
    let delete_files = |index: usize| {
        std::fs::remove_dir_all(cluster.nodes[index].directory.join("data")).expect("a data directory");
    };
    put_through(&cluster, 0, "first").await;

    delete_files(0);
    let options = Options { consistency: Some(Consistency::All), timeout: None };
    let to_all = PutOptions { options, ..PutOptions::default() };
    assert!(cluster.client(0).put(b"second", "value".into(), &to_all).await.is_err(), "a1 has acknowledged a write");
    put_through(&cluster, 0, "second").await;
    await_health(&cluster, "a1 is named", |it| it.summary.contains("the data files of a1 are gone")).await;
    await_readiness(&cluster, [false, true, true]).await;
    assert!(cluster.metric(0, "kvnode_store_files_lost").await > 0.0);
    assert!(cluster.client(0).livez().await.expect("a probe").ok, "a restart would lose the data");

    delete_files(1);
    delete_files(2);
    let refused = cluster.client(1).put(b"third", "value".into(), &put_options()).await.expect_err("no durable copy");
    assert_eq!(refused.problem().map(|problem| problem.outcome), Some(Outcome::NotApplied), "{refused}");
    await_health(&cluster, "no writes", |it| it.verdict == Verdict::Unavailable && it.availability.unreadable == 0)
        .await;
    await_readiness(&cluster, [true; 3]).await;
    let page = cluster.client(0).list(&ListQuery::default()).await.expect("a backup can list the keys");
    assert_eq!(page.items.len(), 2);

    for index in 0..3 {
        let name = cluster.nodes[index].name.clone();
        cluster.kill(index);
        cluster.start_node(index);
        let is_rebuilt = |it: &HealthDocument| {
            it.availability.counts.ok == it.availability.partitions
                && it.conditions.iter().all(|condition| condition.node.as_ref() != Some(&name))
        };
        await_health(&cluster, "the rebuild", is_rebuilt).await;
    }
    await_health(&cluster, "all is well", |it| it.verdict == Verdict::Healthy).await;
    let expected = [("first", Some("value")), ("second", Some("value")), ("third", None)];
    let expected = expected.map(|(key, value)| (key.to_owned(), value.map(str::to_owned)));
    assert_eq!(find_mismatches(&cluster.client(0), &expected, Options::default()).await, Vec::<String>::new());
}
