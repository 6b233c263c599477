//! Many clients write one key on slow disks, and get at least as much done as a few.
//!
//! Time is simulated, so the rates depend only on the protocol.

use std::time::Duration;

use futures_util::future::{join, join_all};
use kvsim_world::disk::Fault;
use kvsim_world::time;

use crate::http::SimRequest;
use crate::run::{Sim, sleep_millis};
use crate::scale::cluster::{ClusterSize, LargeCluster};

/// With six nodes, half of the clients reach no replica.
const CLUSTER_SIZES: [usize; 2] = [3, 6];
const LOAD_DURATION: Duration = Duration::from_secs(10);

fn on_slow_disks<T: 'static>(nodes: usize, scenario: impl AsyncFnOnce(&Sim) -> T + 'static) -> T {
    let prepared = async move |cluster: &LargeCluster| {
        cluster.await_healthy().await?;
        assert_eq!(put().send(&cluster.sim, 0).await.map(|response| response.status), Ok(201));
        cluster.members().for_each(|node| cluster.sim.nodes.get(node).set_disk_fault(Fault::SlowSyncs(80)));
        // Each node has then timed a sync.
        sleep_millis(8000).await;
        Ok(scenario(&cluster.sim).await)
    };
    LargeCluster::run(ClusterSize { nodes, partitions: 4 }, 2, prepared).expect("a healthy cluster")
}

fn put() -> SimRequest {
    SimRequest::new("PUT /v1/kv/key").body("0".to_owned())
}

#[derive(Debug, Default)]
struct Tally {
    decided: usize,
    refused: usize,
    timed_out: usize,
}

/// Repeats a request with new idempotency keys, from each of `clients`.
async fn load(sim: &Sim, request: &SimRequest, clients: usize) -> Tally {
    let began = time::now();
    let client = async |client: usize| {
        let mut responses = Vec::new();
        while began.elapsed() < LOAD_DURATION {
            let keyed = request.clone().header("idempotency-key", &format!("{client}-{}", responses.len()));
            let response = keyed.send(sim, client % sim.plan.members).await.expect("a response");
            sleep_millis(if response.is_decided() { 0 } else { 250 }).await;
            responses.push(response);
        }
        responses
    };

    let mut tally = Tally::default();
    for response in join_all((0..clients).map(&client)).await.concat() {
        match response.is_decided() {
            true => tally.decided += 1,
            false if response.body.contains("more work than it can finish") => tally.refused += 1,
            false => tally.timed_out += 1,
        }
    }
    tally
}

fn measure(nodes: usize, request: &SimRequest, clients: usize) -> Tally {
    let request = request.clone();
    on_slow_disks(nodes, async move |sim: &Sim| load(sim, &request, clients).await)
}

#[test]
#[ignore = "deep: kvsim"]
fn writes_that_share_a_proposal_gain_from_more_clients() {
    let others = ["DELETE /v1/kv/key", "PUT /v1/kv/key?ttl=1h", "POST /v1/kv/key?op=increment"].map(SimRequest::new);
    for request in [put(), put().header("if-none-match", "*")].iter().chain(&others) {
        for nodes in CLUSTER_SIZES {
            let [few, many] = [2, 30].map(|clients| measure(nodes, request, clients));
            assert!(
                many.decided >= 10 * few.decided && many.refused + many.timed_out == 0,
                "{request} on {nodes} nodes: {few:?} {many:?}"
            );
        }
    }
}

#[test]
fn writes_that_take_turns_keep_their_rate_by_refusing_the_rest() {
    let request = put().header("if-match", "*");
    for nodes in CLUSTER_SIZES {
        let few = measure(nodes, &request, 2);
        for clients in [10, 60] {
            let many = measure(nodes, &request, clients);
            assert!(many.decided >= few.decided && many.timed_out == 0, "{request} on {nodes} nodes: {few:?} {many:?}");
        }
    }
}

#[test]
fn waiters_that_keep_writing_do_not_hold_up_a_renewal() {
    on_slow_disks(3, async |sim: &Sim| {
        let renewals = async {
            for node in (0..3).cycle().take(6) {
                sleep_millis(1000).await;
                let renewed = SimRequest::new("POST /v1/kv/key?op=renew&ttl=15s").send(sim, node).await;
                assert_eq!(renewed.map(|response| response.status), Ok(204));
            }
        };
        join(renewals, load(sim, &put().header("if-none-match", "*"), 100)).await;
    });
}
