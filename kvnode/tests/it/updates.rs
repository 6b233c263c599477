//! Atomic updates and versions between real processes: an exact counter under faults, retries, and fencing tokens.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use http::HeaderMap;
use kvnode::api::tokens::Role;
use kvnode::api::types::RingChangeRequest;
use kvnode::runtime::clock;

use super::bad_input::raw_https_client;
use super::cluster::{ProcessCluster, WAIT_TIMEOUT, sample_or_deep};
use super::rebalance::{await_stable_ring, names, request_ring_change};

const CLIENTS: usize = 16;
const INCREMENT: &str = "POST /v1/kv/counter?op=increment";

#[derive(Clone)]
struct RetryingClient {
    client: reqwest::Client,
    nodes: Arc<[String]>,
    token: String,
}

#[derive(Debug)]
struct UpdateResponse {
    status: u16,
    headers: HeaderMap,
    body: String,
}

impl UpdateResponse {
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("text"))
    }

    /// Returns the parts of the response that a retry must repeat.
    fn result(&self) -> (u16, &str, [&str; 3]) {
        (self.status, &self.body, ["etag", "kv-version", "kv-expires"].map(|name| self.header(name)))
    }
}

impl RetryingClient {
    fn new(cluster: &ProcessCluster) -> Self {
        let nodes = cluster.nodes.iter().map(|node| node.address(8080)).collect();
        Self { client: raw_https_client(cluster), nodes, token: cluster.token(Role::Write).to_owned() }
    }

    /// Sends a request to one node after another until one returns a status below 500.
    async fn send(&self, first: usize, line: &str, headers: &[(&str, &str)], body: &'static str) -> UpdateResponse {
        let ((method, target), began) = (line.split_once(' ').expect("a request line"), clock::monotonic_now());
        let mut last = None;
        for node in self.nodes.iter().cycle().skip(first).take_while(|_| began.elapsed() < WAIT_TIMEOUT / 2) {
            let request = self.client.request(method.parse().expect("a method"), format!("https://{node}{target}"));
            let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
            if let Ok(response) =
                request.bearer_auth(&self.token).timeout(Duration::from_secs(5)).body(body).send().await
            {
                let (status, headers) = (response.status().as_u16(), response.headers().clone());
                match response.text().await {
                    Ok(body) if status < 500 => return UpdateResponse { status, headers, body },
                    other => last = Some(other),
                }
            }
            clock::sleep(Duration::from_millis(10)).await;
        }
        panic!("{line} was never decided: {last:?}");
    }

    /// Increments until `stop`, with a session or with unique keys. Returns each version and number.
    async fn count(&self, client: usize, has_session: bool, done: &AtomicU64, stop: &AtomicBool) -> Vec<(String, u64)> {
        let mut results = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            let sequence = (results.len() + 1).to_string();
            let name = if has_session { format!("session-{client}") } else { format!("{client}-{sequence}") };
            let headers = [("kv-operation", name.as_str()), ("kv-sequence", sequence.as_str())];
            let reply = self.send(client, INCREMENT, &headers[..=usize::from(has_session)], "").await;
            results.push((
                reply.header("kv-version").to_owned(),
                reply.body.parse().unwrap_or_else(|_| panic!("{reply:?}")),
            ));
            done.fetch_add(1, Ordering::Relaxed);
        }
        results
    }

    /// Counts with all clients while `meanwhile` runs, and checks that each number was returned once, in version order.
    async fn count_during(&self, has_session: bool, meanwhile: impl AsyncFnOnce(&AtomicU64)) -> u64 {
        let (done, stop) = (AtomicU64::new(0), AtomicBool::new(false));
        let clients = join_all((0..CLIENTS).map(|client| self.count(client, has_session, &done, &stop)));
        let faults = async {
            meanwhile(&done).await;
            stop.store(true, Ordering::Relaxed);
        };
        let mut results = join(clients, faults).await.0.concat();
        results.sort();
        assert!(results.windows(2).all(|pair| pair[0].0 < pair[1].0 && pair[0].1 + 1 == pair[1].1));
        let last = results.last().expect("some increments").1;
        assert_eq!(self.send(0, "GET /v1/kv/counter", &[], "").await.body, last.to_string());
        assert_eq!(results[0].1 + done.load(Ordering::Relaxed), last + 1);
        last + 1 - results[0].1
    }
}

async fn await_more_updates(done: &AtomicU64, by: u64) {
    let goal = done.load(Ordering::Relaxed) + by;
    while done.load(Ordering::Relaxed) < goal {
        clock::sleep(Duration::from_millis(5)).await;
    }
}

async fn log_sync_count(cluster: &ProcessCluster) -> f64 {
    cluster.metric(0, "kvnode_log_syncs_total").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_counter_is_exact_while_nodes_are_killed_and_the_ring_changes() {
    let mut cluster = ProcessCluster::start_six().await;
    let http = RetryingClient::new(&cluster);
    let counted = http.count_during(true, async |done| {
        let (mut empty, mut full) = (names(&["a1", "b1", "c1"]), names(&["a2", "b2", "c2"]));
        for _ in 0..sample_or_deep(1, 6) {
            let request = RingChangeRequest { drain: empty.clone(), add: full.clone(), ..RingChangeRequest::default() };
            request_ring_change(&cluster.client(0), &request).await;
            await_stable_ring(&cluster.client(0)).await;
            // These three are now the replicas of every key.
            for name in &full {
                let victim = cluster.nodes.iter().position(|node| node.name == *name).expect("a node");
                cluster.kill(victim);
                await_more_updates(done, 100).await;
                cluster.start_node(victim);
                cluster.await_ready().await;
            }
            (empty, full) = (full, empty);
        }
    });
    assert_eq!(counted.await.to_string(), http.send(0, "GET /v1/kv/counter", &[], "").await.body);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_counter_shares_syncs_and_remembers_an_old_increment() {
    let mut cluster = ProcessCluster::start().await;
    let (http, name) = (RetryingClient::new(&cluster), [("kv-operation", "early")]);
    let (first, before) = (http.send(0, INCREMENT, &name, "").await, log_sync_count(&cluster).await);
    let counted = http.count_during(false, async |done| await_more_updates(done, 1000).await).await;
    let synced = log_sync_count(&cluster).await - before;
    assert!(synced < counted as f64 * 0.75, "{synced} syncs for {counted} increments");
    for victim in 0..2 {
        cluster.kill(victim);
        assert_eq!(http.send(0, INCREMENT, &name, "").await.result(), first.result());
        cluster.start_node(victim);
        cluster.await_ready().await;
        assert_eq!(http.send(0, INCREMENT, &name, "").await.result(), first.result());
    }
    assert_eq!(http.send(0, "GET /v1/kv/counter", &[], "").await.body, (counted + 1).to_string());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_syncs_at_most_twice_for_a_create_and_once_for_a_swap() {
    let cluster = ProcessCluster::start().await;
    let (http, before) = (RetryingClient::new(&cluster), log_sync_count(&cluster).await);
    for key in 0..50 {
        let line = format!("PUT /v1/kv/{key}");
        let created = http.send(1, &line, &[("if-none-match", "*")], "v").await;
        let condition = [("if-match", created.header("etag"))];
        let (swapped, stale) = (http.send(1, &line, &condition, "w").await, http.send(2, &line, &condition, "x").await);
        assert_eq!([created.status, swapped.status, stale.status], [201, 204, 412]);
        assert_eq!(stale.result().2, swapped.result().2);
    }
    let synced = log_sync_count(&cluster).await - before;
    assert!(synced < 175.0, "{synced} syncs for 100 writes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_keeps_its_results_and_its_versions_increase() {
    let cluster = ProcessCluster::start().await;
    let http = RetryingClient::new(&cluster);
    let acquire = async |name| {
        http.send(0, "PUT /v1/kv/lock?ttl=1h", &[("if-none-match", "*"), ("kv-operation", name)], "mine").await
    };
    let held = acquire("first").await;
    let renewal = [("if-match", held.header("etag")), ("kv-operation", "renewal")];
    let renewed = http.send(1, "POST /v1/kv/lock?op=renew&ttl=2h", &renewal, "").await;
    let kept = http.send(2, "PUT /v1/kv/lock?keep_ttl=true&ttl=1s", &[], "text").await;
    let read = http.send(0, "GET /v1/kv/lock", &[], "").await;
    assert!(!held.header("kv-expires").is_empty() && held.header("kv-expires") < renewed.header("kv-expires"));
    assert_eq!((kept.header("kv-expires"), kept.result().2), (renewed.header("kv-expires"), read.result().2));
    assert!(http.send(0, "GET /v1/kv", &[], "").await.body.contains(read.header("kv-version")));
    assert_eq!(http.send(0, "POST /v1/kv/lock?op=increment", &[], "").await.status, 409);
    assert_eq!(http.send(0, "POST /v1/kv/lock?op=increment", &[], "5").await.status, 400);
    assert_eq!(http.send(0, "POST /v1/kv/lock?op=renew&ttl=1s", &renewal[..1], "").await.status, 412);
    let released = http.send(1, "DELETE /v1/kv/lock", &[], "").await;
    assert_eq!(http.send(0, "POST /v1/kv/lock?op=renew&ttl=1s", &[], "").await.status, 404);
    let next = acquire("second").await;
    assert_eq!(acquire("first").await.result(), held.result());
    assert_eq!(http.send(2, "POST /v1/kv/lock?op=renew&ttl=2h", &renewal, "").await.result(), renewed.result());
    let plain = http.send(2, "PUT /v1/kv/lock?ttl=1h", &[], "plain").await;
    assert_eq!(plain.result().2, http.send(0, "GET /v1/kv/lock", &[], "").await.result().2);
    let versions = [&held, &renewed, &kept, &released, &next, &plain].map(|reply| reply.header("kv-version"));
    assert!(versions.is_sorted_by(|one, next| one < next && one.len() == next.len()), "{versions:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn different_write_with_the_same_operation_is_refused() {
    let cluster = ProcessCluster::start().await;
    let http = RetryingClient::new(&cluster);
    http.send(0, "PUT /v1/kv/k", &[], "0").await;
    let cases = [
        [("PUT /v1/kv/k", "1"), ("PUT /v1/kv/k", "2")],
        [("PUT /v1/kv/k", "1"), ("DELETE /v1/kv/k", "")],
        [("PUT /v1/kv/k?ttl=1h", "1"), ("PUT /v1/kv/k?ttl=2h", "1")],
        [("PUT /v1/kv/k?keep_ttl=true", "1"), ("PUT /v1/kv/k?keep_ttl=true", "2")],
        [("POST /v1/kv/k?op=increment", ""), ("POST /v1/kv/k?op=increment&by=-1", "")],
        [("POST /v1/kv/k?op=renew&ttl=2h", ""), ("POST /v1/kv/k?op=renew&ttl=1h", "")],
    ];
    for (number, [(line, body), (other_line, other_body)]) in cases.into_iter().enumerate() {
        let name = format!("job-{number}");
        let headers = [("if-match", "*"), ("kv-operation", name.as_str())];
        let first = http.send(0, line, &headers, body).await;
        for node in 0..3 {
            assert_eq!(http.send(node, other_line, &headers, other_body).await.status, 422, "{other_line}");
            assert_eq!(http.send(node, line, &headers, body).await.result(), first.result(), "{line}");
        }
        assert_eq!(http.send(0, "GET /v1/kv/k", &[], "").await.header("etag"), first.header("etag"));
    }
}

/// All requests have the same key, so each must also be distinguished from the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_write_with_an_idempotency_key_is_applied_once() {
    let cluster = ProcessCluster::start().await;
    let http = RetryingClient::new(&cluster);
    let headers = [("idempotency-key", "job-4711"), ("content-type", "application/json")];
    let writes = [
        ("DELETE /v1/kv/k", "", 204, None),
        ("PUT /v1/kv/k", "1", 201, Some("1")),
        ("PUT /v1/kv/k", "2", 204, Some("2")),
        ("PUT /v1/kv/k?ttl=1h", "2", 204, Some("2")),
        ("PUT /v1/kv/k?keep_ttl=true", "3", 204, Some("3")),
        ("POST /v1/kv/k?op=increment", "", 200, Some("4")),
        ("POST /v1/kv/k?op=increment&by=2", "", 200, Some("6")),
        ("POST /v1/kv/k?op=renew&ttl=1h", "", 204, Some("6")),
        ("POST /v1/kv/k?op=renew&ttl=1h1s", "", 204, Some("6")),
        ("POST /v1/batch", r#"{"operations":[{"op":"renew","key":"k","ttl":"1h"}]}"#, 200, Some("6")),
        ("POST /v1/batch", r#"{"operations":[{"op":"delete","key":"k"}]}"#, 200, None),
        ("POST /v1/batch", r#"{"operations":[{"op":"put","key":"k","value":"Nw=="}]}"#, 200, Some("7")),
    ];
    let mut responses = Vec::new();
    let mut etag = "none".to_owned();
    for (line, body, status, value) in writes {
        let response = http.send(0, line, &headers, body).await;
        let read = http.send(0, "GET /v1/kv/k", &headers, "").await;
        assert_eq!((response.status, (read.status == 200).then_some(read.body.as_str())), (status, value), "{line}");
        assert_ne!(std::mem::replace(&mut etag, read.header("etag").to_owned()), etag, "{line}");
        responses.push(response);
    }
    for ((line, body, ..), first) in writes.into_iter().zip(responses) {
        let retry = http.send(1, line, &headers, body).await;
        assert_eq!((retry.status, retry.result().2), (first.status, first.result().2), "{line}");
        assert_eq!(retry.body.split("acks").next(), first.body.split("acks").next(), "{line}");
    }
    assert_eq!(http.send(2, "GET /v1/kv/k", &[], "").await.header("etag"), etag);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: upgrade"]
async fn retries_cross_between_releases() {
    let Ok(previous) = std::env::var("KVSTORE_PREVIOUS_KVNODE") else {
        return testkit::skip("retries between releases need KVSTORE_PREVIOUS_KVNODE");
    };
    let mut cluster = ProcessCluster::prepare(3).await;
    cluster.nodes[0].set_binary(Some(&previous));
    cluster.start_all();
    cluster.bootstrap().await;
    cluster.await_ready().await;
    let http = RetryingClient::new(&cluster);
    http.send(0, "PUT /v1/kv/counter", &[], "0").await;
    let writes = [(INCREMENT, ""), ("PUT /v1/kv/counter?ttl=1h", "1"), ("POST /v1/kv/counter?op=renew&ttl=2h", "")];
    let send = async |node, number: usize| {
        let (line, body) = writes[number % writes.len()];
        http.send(node, line, &[("if-match", "*"), ("kv-operation", &number.to_string())], body).await
    };
    // The key stores 72 results, so the first ones move to the caches.
    let mut results = Vec::new();
    let began = clock::monotonic_now();
    for number in 0..120 {
        results.push(send(number / 10 % 3, number).await);
    }
    for node in 0..3 {
        for (number, first) in results.iter().enumerate() {
            let retry = send(node, number).await;
            // A later retry without an issue time counts as a new request, which must not look like a lost result.
            let window = protocol::register::history::RETRY_WINDOW_SECONDS;
            assert!(began.elapsed().as_secs() < window.into(), "this machine is too slow to retry within {window} s");
            assert!(retry.status < 300, "{retry:?}");
            assert_eq!((retry.header("etag"), &retry.body), (first.header("etag"), &first.body));
        }
    }
}

/// With more nodes than replicas, each release also forwards to the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: upgrade"]
async fn plain_writes_are_applied_once_across_releases() {
    let Ok(previous) = std::env::var("KVSTORE_PREVIOUS_KVNODE") else {
        return testkit::skip("retries between releases need KVSTORE_PREVIOUS_KVNODE");
    };
    let mut cluster = ProcessCluster::prepare(5).await;
    cluster.nodes.iter_mut().step_by(2).for_each(|node| node.set_binary(Some(&previous)));
    cluster.start_all();
    cluster.bootstrap().await;
    cluster.await_ready().await;

    // One endpoint each, so that no other node can hide a failure.
    let all = RetryingClient::new(&cluster);
    let clients: Vec<_> =
        all.nodes.iter().map(|node| RetryingClient { nodes: [node.clone()].into(), ..all.clone() }).collect();
    let writes = [("DELETE", 204), ("PUT", 201), ("PUT", 204), ("DELETE", 204)];
    for (key, entry) in clients.iter().cycle().take(20).enumerate() {
        let send = async |client: &RetryingClient, number: usize| {
            let line = format!("{} /v1/kv/{key}", writes[number].0);
            client.send(0, &line, &[("idempotency-key", &number.to_string())], "").await
        };
        let mut results = Vec::new();
        for (number, (_, status)) in writes.into_iter().enumerate() {
            results.push(send(entry, number).await);
            assert_eq!(results[number].status, status);
        }

        for (number, first) in results.iter().enumerate() {
            for retry in join_all(clients.iter().map(|client| send(client, number))).await {
                assert_eq!(retry.result(), first.result(), "write {number} of key {key}");
            }
        }
    }
}
