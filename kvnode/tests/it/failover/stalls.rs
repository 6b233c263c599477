//! Requests succeed while one node is paused or after all have restarted, and health names a node that keeps stalling.
//!
//! No request is retried. Those beside a paused node time out before their node gives up its connection to it, so they
//! succeed only if they do not wait for it.

use std::time::Duration;

use futures_util::future::join_all;
use kvnode::api::tokens::Role;
use kvnode::api::types::{HealthDocument, Verdict};
use kvnode::runtime::clock;
use reqwest::Response;

use crate::bad_input::raw_https_client;
use crate::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually, sample_or_deep};
use crate::roll::{await_in_sync, restart};
use crate::workload::options;

/// Below the 2 s after which a silent peer connection is closed.
const SHORT: &str = "timeout=1800ms";
const LONG: &str = "timeout=30s";

/// A client of one node.
struct Endpoint {
    client: reqwest::Client,
    address: String,
    token: String,
}

impl Endpoint {
    fn all(cluster: &ProcessCluster) -> Vec<Self> {
        let endpoint =
            |address| Self { client: raw_https_client(cluster), address, token: cluster.token(Role::Write).to_owned() };
        cluster.nodes.iter().map(|node| endpoint(node.address(8080))).collect()
    }

    /// Sends a request once, and panics unless it succeeds.
    async fn send(&self, line: &str, headers: &[(&str, &str)]) -> Response {
        let (method, target) = line.split_once(' ').expect("a request line");
        let request =
            self.client.request(method.parse().expect("a method"), format!("https://{}{target}", self.address));
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let request =
            request.bearer_auth(&self.token).timeout(WAIT_TIMEOUT).body(if method == "PUT" { "1" } else { "" });
        let response = request.send().await.expect("a response");
        assert!(response.status().is_success(), "{line} through {}: {:?}", self.address, response.text().await);
        response
    }

    async fn text(&self, line: &str, headers: &[(&str, &str)]) -> String {
        self.send(line, headers).await.text().await.expect("a body")
    }

    async fn health(&self) -> HealthDocument {
        serde_json::from_str(&self.text("GET /v1/health", &[]).await).expect("a health document")
    }
}

/// Returns a key whose first replica is node 0, and of which `entry` is a replica or not.
async fn key_of_first_node(cluster: &ProcessCluster, prefix: &str, entry: usize, is_replica: bool) -> String {
    let client = cluster.client_with_timeout(entry, Role::Admin, WAIT_TIMEOUT);
    let partitions = client.partitions().await.expect("listed").partitions;
    for key in (0..1000).map(|number| format!("{prefix}-{is_replica}-{number}")) {
        let partition = client.explain(key.as_bytes(), options()).await.expect("explained").partition;
        let replicas = &partitions[usize::from(partition)].replicas;
        let position = |node: usize| replicas.iter().position(|replica| *replica == cluster.nodes[node].name);
        if position(0) == Some(0) && position(entry).is_some() == is_replica {
            return key;
        }
    }
    panic!("no such key");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_write_succeeds_while_the_first_replica_is_paused() {
    let mut cluster = ProcessCluster::start_six().await;
    await_in_sync(&cluster).await;
    let (endpoints, mut writes) = (Endpoint::all(&cluster), Vec::new());
    // Node 3 shares the zone of node 0, so it holds none of its keys and prefers to forward to it.
    for (entry, is_replica) in [(1, true), (3, false)] {
        for (name, method, query, is_conditional, expected) in [
            ("put", "PUT", "", false, "1"),
            ("swap", "PUT", "", true, "1"),
            ("increment", "POST", "&op=increment", false, "2"),
            ("renewal", "POST", "&op=renew&ttl=1h", true, "1"),
        ] {
            let (endpoint, key) = (&endpoints[entry], key_of_first_node(&cluster, name, entry, is_replica).await);
            let created = endpoint.send(&format!("PUT /v1/kv/{key}?{LONG}"), &[("if-none-match", "*")]).await;
            let etag = created.headers()["etag"].to_str().expect("text").to_owned();
            writes.push(async move {
                let condition = is_conditional.then_some(("if-match", etag.as_str()));
                let written =
                    endpoint.send(&format!("{method} /v1/kv/{key}?{SHORT}{query}"), condition.as_slice()).await;
                endpoint.send(&format!("GET /v1/kv?prefix={key}&{SHORT}"), &[]).await;
                (key, written.headers()["etag"].clone(), expected)
            });
        }
    }
    cluster.pause(0);
    let written = join_all(writes).await;
    cluster.resume(0);
    await_in_sync(&cluster).await;
    // The resumed node finds the first attempts in its sockets, and must not apply them again.
    for (key, etag, expected) in written {
        let read = endpoints[0].send(&format!("GET /v1/kv/{key}?{LONG}"), &[]).await;
        assert_eq!(read.headers()["etag"], etag, "{key}");
        assert_eq!(read.text().await.expect("a body"), expected, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_counter_works_after_a_graceful_restart_of_every_node() {
    let mut cluster = ProcessCluster::start().await;
    let increment = async |endpoints: &[Endpoint], number: usize| {
        let (line, name) = (format!("POST /v1/kv/counter?op=increment&{LONG}"), format!("increment-{number}"));
        assert_eq!(endpoints[number % 3].text(&line, &[("kv-operation", &name)]).await, number.to_string());
    };
    let endpoints = Endpoint::all(&cluster);
    for number in 1..=200 {
        increment(&endpoints, number).await;
    }
    drop(endpoints);
    for index in 0..3 {
        restart(&mut cluster, index).await;
    }
    let endpoints = Endpoint::all(&cluster);
    for number in [201, 202, 203, 200] {
        increment(&endpoints, number).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: daemon"]
async fn health_names_a_node_that_pauses_again_and_again() {
    let mut cluster = ProcessCluster::start().await;
    let observer = Endpoint::all(&cluster).remove(1);
    eventually("a1 to be named", 2 * WAIT_TIMEOUT, async || {
        cluster.pause(0);
        clock::sleep(Duration::from_millis(700)).await;
        cluster.resume(0);
        let summary = observer.health().await.summary;
        if summary.contains("a1 stalls repeatedly") { Ok(()) } else { Err(summary) }
    })
    .await;
    // Without a restart, the warning takes a minute to clear.
    if sample_or_deep(true, false) {
        restart(&mut cluster, 0).await;
    }
    eventually("the warning to clear", 2 * WAIT_TIMEOUT, async || {
        let health = observer.health().await;
        if health.verdict == Verdict::Healthy { Ok(()) } else { Err(health.summary) }
    })
    .await;
}
