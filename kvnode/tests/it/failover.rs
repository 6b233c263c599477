//! Losing one node does not affect the clients of the others. Losing two fails only quorum operations.

mod one_address;
mod stalls;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kvclient::{Consistency, Error, Options, PutOptions};
use kvnode::api::tokens::Role;
use kvnode::api::types::{NodeState, Outcome};
use kvnode::runtime::clock;
use kvnode::runtime::tasks::Tasks;
use nix::sys::signal::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

use super::bad_input::tls_stream;
use super::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually};
use super::workload::{KeyWriter, StopFlag, TIMEOUT, WriterReport, find_mismatches, options};

/// Writers per remaining node.
const WRITERS: usize = 4;
/// The longest allowed gap between acknowledgements on a surviving node; generous for a busy machine.
const LONGEST_GAP: Duration = Duration::from_secs(2);

pub(crate) fn consistency_one() -> Options {
    Options { consistency: Some(Consistency::One), ..options() }
}

/// Starts writers on nodes 0 and 1. Each sends its report when stopped.
pub(crate) fn start_writers(
    cluster: &ProcessCluster,
    stop: &StopFlag,
    tasks: &Tasks,
    count: &Arc<AtomicUsize>,
) -> mpsc::Receiver<WriterReport> {
    let (report, reports) = mpsc::channel(2 * WRITERS);
    for number in 0..2 * WRITERS {
        let writer = KeyWriter {
            client: cluster.client(number % 2),
            prefix: format!("w{number}"),
            value_bytes: 100,
            stop: stop.clone(),
            count: Arc::clone(count),
        };
        let report = report.clone();
        tasks.spawn_to_end("writer", async move { drop(report.send(writer.run().await).await) });
    }
    reports
}

pub(crate) async fn await_more_acks(count: &AtomicUsize, more: usize) {
    let goal = count.load(Ordering::Relaxed) + more;
    eventually("acknowledgements", WAIT_TIMEOUT, async || {
        let acks = count.load(Ordering::Relaxed);
        if acks >= goal { Ok(()) } else { Err(format!("{acks} of {goal}")) }
    })
    .await;
}

/// Waits until no running node holds hints.
pub(crate) async fn await_hints_delivered(cluster: &ProcessCluster) {
    for index in cluster.running() {
        let client = cluster.client(index);
        eventually("hints to be delivered", WAIT_TIMEOUT, async || {
            let document = client.cluster().await.map_err(|error| error.to_string())?;
            let left: u64 = document.this_node.hints.values().sum();
            if left == 0 && document.this_node.dirty.is_empty() { Ok(()) } else { Err(format!("{left} hints left")) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_while_a_node_is_down_and_it_catches_up() {
    let mut cluster = ProcessCluster::start().await;
    let (stop, tasks, count) = (StopFlag::default(), Tasks::new(), Arc::new(AtomicUsize::new(0)));
    let mut reports = start_writers(&cluster, &stop, &tasks, &count);
    await_more_acks(&count, 500).await;
    cluster.kill(2);
    await_more_acks(&count, 2_000).await;
    cluster.start_node(2);
    cluster.await_ready().await;
    await_more_acks(&count, 500).await;
    stop.set();
    let mut expected = Vec::new();
    while let Some(written) = reports.recv().await {
        assert_eq!(written.failed_twice, 0, "a retry failed too: {:?}", written.errors);
        assert!(written.errors.len() <= 1, "more errors than requests in flight: {:?}", written.errors);
        assert!(written.longest_gap < LONGEST_GAP, "silence of {:?}", written.longest_gap);
        expected.extend(written.acknowledged);
    }
    await_hints_delivered(&cluster).await;
    // Read from the restarted node's own store, which missed most of these writes.
    let wrong = find_mismatches(&cluster.client(2), &expected, consistency_one()).await;
    assert!(wrong.is_empty(), "{} of {} are not in sync: {:?}", wrong.len(), expected.len(), wrong.first());
}

/// A node that is not a replica of a key forwards reads to one that is, which may have just become unreachable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_reads_succeed_despite_paused_replica() {
    let mut cluster = ProcessCluster::start_six().await;
    let client = cluster.client(3);
    let keys: Vec<String> = (0..32).map(|number| format!("handed-{number}")).collect();
    for key in &keys {
        client.put(key.as_bytes(), key.clone().into(), &PutOptions::default()).await.expect("six nodes");
    }
    // Node 0 is in the same zone, so reads are forwarded to it first.
    cluster.pause(0);
    let bounded = Options { consistency: None, timeout: Some(Duration::from_millis(900)) };
    let reads = futures_util::future::join_all(keys.iter().map(|key| client.get(key.as_bytes(), bounded))).await;
    for (key, read) in keys.iter().zip(reads) {
        let found = read.unwrap_or_else(|error| panic!("{key}: {error}"));
        assert_eq!(found.map(|found| found.value), Some(key.clone().into()), "{key}");
    }
}

/// Asserts that an operation failed within `limit`, with status 503 and the outcome `NotApplied`.
fn assert_refused(what: &str, result: Result<(), Error>, took: Duration, limit: Duration) {
    let error = result.expect_err(what);
    let problem = error.problem().unwrap_or_else(|| panic!("{what}: {error}"));
    assert_eq!((problem.status, problem.outcome), (503, Outcome::NotApplied), "{what}: {problem:?}");
    assert!(took <= limit, "{what} took {took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_quorum_fails_quorum_operations_but_not_single_reads() {
    let mut cluster = ProcessCluster::start().await;
    let client = cluster.client(0);
    let mut expected = Vec::new();
    for number in 0..200 {
        let (key, value) = (format!("before-{number}"), format!("value-{number}"));
        client.put(key.as_bytes(), value.clone().into(), &PutOptions::default()).await.expect("three nodes");
        expected.push((key, Some(value)));
    }
    cluster.kill(1);
    cluster.kill(2);
    // Check both before and after the nodes are declared dead.
    for wait in [Duration::ZERO, Duration::from_secs(8)] {
        clock::sleep(wait).await;
        let limit = Duration::from_millis(1_000);
        let bounded = Options { consistency: None, timeout: Some(limit) };
        let start = clock::monotonic_now();
        let read = client.get(b"before-1", bounded).await.map(|_| ());
        assert_refused("a quorum read", read, start.elapsed(), limit + Duration::from_millis(250));
        let start = clock::monotonic_now();
        let put = PutOptions { options: bounded, ..PutOptions::default() };
        let written = client.put(b"during", "x".into(), &put).await.map(|_| ());
        assert_refused("a quorum write", written, start.elapsed(), limit + Duration::from_millis(250));
        let wrong = find_mismatches(&client, &expected, consistency_one()).await;
        assert!(wrong.is_empty(), "single reads: {wrong:?}");
    }
    cluster.start_node(1);
    eventually("writes to work again", WAIT_TIMEOUT, async || {
        let put = client.put(b"after", "y".into(), &PutOptions::default()).await;
        put.map(|_| ()).map_err(|error| error.to_string())
    })
    .await;
    expected.push(("after".to_owned(), Some("y".to_owned())));
    expected.push(("during".to_owned(), None));
    for index in 0..2 {
        let wrong = find_mismatches(&cluster.client(index), &expected, options()).await;
        assert!(wrong.is_empty(), "missing after the return: {wrong:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_node_serves_clients_and_peers_until_drained() {
    let mut cluster = ProcessCluster::start().await;
    // With one node paused, every quorum needs the stopping node.
    cluster.pause(2);
    // An unfinished upload keeps the node draining until the test sends the body.
    let mut upload = tls_stream(&cluster).await.expect("a connection");
    let head = format!(
        "PUT /v1/kv/waiting HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {}\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n",
        cluster.token(Role::Write)
    );
    let mut exchange = async |sent: &str| {
        upload.write_all(sent.as_bytes()).await.expect("sent");
        upload.flush().await.expect("sent");
        let (mut received, deadline) = (String::new(), clock::monotonic_now() + WAIT_TIMEOUT);
        while !received.ends_with("\r\n\r\n") {
            received.push(clock::until(deadline, upload.read_u8()).await.expect("in time").expect("a response").into());
        }
        received
    };
    assert_eq!(exchange(&head).await, "HTTP/1.1 100 Continue\r\n\r\n");
    let mut stopping = cluster.nodes[0].process.take().expect("it runs");
    stopping.signal(Signal::SIGTERM);
    eventually("the drain to be announced", WAIT_TIMEOUT, async || match cluster.state_seen(1, "a1").await {
        Some(NodeState::Draining) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    cluster.client(1).put(b"meanwhile", "y".into(), &PutOptions::default()).await.expect("two replicas still answer");
    let response = exchange("x").await;
    assert!(response.starts_with("HTTP/1.1 201") && response.contains("connection: close"), "{response}");
    assert!(stopping.wait_for_exit(WAIT_TIMEOUT).await.is_some_and(|status| status.success()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_node_responds_to_write_in_flight() {
    let mut cluster = ProcessCluster::start().await;
    cluster.pause(2);
    let client = cluster.client(1);
    let options = Options { consistency: Some(Consistency::All), timeout: Some(Duration::from_secs(3)) };
    let put = PutOptions { options, ..PutOptions::default() };
    let mut stopping = cluster.nodes[1].process.take().expect("it runs");
    let stop_during_the_write = async {
        eventually("the write to reach another replica", WAIT_TIMEOUT, async || {
            let found =
                cluster.client(0).get(b"waiting", Options { timeout: Some(TIMEOUT), ..consistency_one() }).await;
            if matches!(found, Ok(Some(_))) { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await;
        stopping.signal(Signal::SIGTERM);
    };
    let (response, ()) = tokio::join!(client.put(b"waiting", "x".into(), &put), stop_during_the_write);
    // A connection that was closed without a response gives an error that has no problem document.
    let error = response.expect_err("one replica is paused");
    assert_eq!(error.problem().map(|problem| problem.outcome), Some(Outcome::Unknown), "{error}");
    assert!(stopping.wait_for_exit(WAIT_TIMEOUT).await.is_some_and(|status| status.success()));
}
