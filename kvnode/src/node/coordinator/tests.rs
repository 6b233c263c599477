//! Several real nodes in one process, connected over loopback: how many messages operations take, and how they end.
//!
//! A slow machine may add hedges and split a round, so the bounds leave room for that. They are far below the counts
//! without shared messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::register::ReplicaRequest;
use protocol::ring::epoch::RingNode;
use protocol::ring::samples;

use crate::node::node::Node;
use crate::node::operation::{
    BatchItem, BatchOutcome, CasCondition, ConditionalResult, ConditionalWrite, OperationOptions, PutValue,
};
use crate::node::ring::adoption::adopt;
use crate::node::service::NodeService;
use crate::node::tests::build_node_parts;
use crate::peer::server::PeerServer;
use crate::peer::tests::TestCa;
use crate::peer::{PeerIdentity, PeerRequest, PeerService, Responder};
use crate::runtime::clock;

/// A node that counts the requests of coordinators, and can ignore them as a paused process would.
#[derive(Clone)]
struct CountingNode {
    node: Node,
    messages: Arc<AtomicUsize>,
    forwarded: Arc<AtomicUsize>,
    is_paused: Arc<AtomicBool>,
}

impl PeerService for CountingNode {
    fn handle(&self, from: &PeerIdentity, request: PeerRequest, deadline: Instant, respond: Responder) {
        if matches!(request, PeerRequest::Register { .. } | PeerRequest::Many(_) | PeerRequest::ForwardUntil { .. }) {
            self.messages.fetch_add(1, Ordering::Relaxed);
        }
        self.forwarded.fetch_add(matches!(request, PeerRequest::ForwardUntil { .. }).into(), Ordering::Relaxed);
        if !self.is_paused.load(Ordering::Relaxed) {
            self.node.handle(from, request, deadline, respond);
        }
    }
}

async fn cluster(count: u32) -> Vec<CountingNode> {
    let (ca, mut nodes, mut members) = (TestCa::new(), Vec::new(), Vec::new());
    for (number, zone) in (1..=count).zip(["a", "b", "c"].into_iter().cycle()) {
        let parts = build_node_parts(number, zone, &ca).await;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let peer = listener.local_addr().expect("bound").to_string().parse().expect("an address");
        members.push(RingNode { peer, ..samples::node(number, zone) });
        let (tls, local, tasks) = (ca.tls(parts.name.as_str()), Arc::clone(&parts.local), parts.tasks.clone());
        let node =
            Node::start(parts, crate::admission::NodeCapacity::new(crate::runtime::memory::request_budget(0), 0))
                .expect("an empty store");
        let observed =
            CountingNode { node, messages: Arc::default(), forwarded: Arc::default(), is_paused: Arc::default() };
        tasks.spawn("peer accept", PeerServer::new(tls, local, observed.clone(), tasks.clone()).serve(listener));
        nodes.push(observed);
    }
    for CountingNode { node, .. } in &nodes {
        adopt(&node.groups.ring, samples::epoch(1, members.clone())).await.expect("adopted");
    }
    for CountingNode { node, .. } in &nodes {
        let parts = &node.groups.parts;
        eventually(|| members.iter().all(|peer| peer.id == parts.id || parts.peers.is_connected(peer.id))).await;
    }
    nodes
}

async fn eventually(condition: impl Fn() -> bool) {
    let deadline = options().deadline;
    while !condition() {
        assert!(clock::monotonic_now() < deadline, "not in time");
        clock::sleep(Duration::from_millis(2)).await;
    }
}

fn options() -> OperationOptions {
    OperationOptions { consistency: Consistency::Quorum, deadline: clock::monotonic_now() + Duration::from_secs(30) }
}

fn key(number: usize) -> Key {
    Key::parse(format!("k{number}").into_bytes()).expect("a key")
}

fn value(length: usize) -> PutValue {
    PutValue { bytes: vec![7; length].into(), content_type: None, ttl: None }
}

fn take_messages(nodes: &[CountingNode]) -> usize {
    nodes.iter().map(|node| node.messages.swap(0, Ordering::Relaxed)).sum()
}

async fn write_all(node: &Node, value: impl Fn(usize) -> Option<PutValue>, options: OperationOptions) {
    let items = (0..100).map(|number| BatchItem::Write(key(number), value(number))).collect();
    for outcome in node.batch(items, options).await {
        assert!(matches!(outcome, Some(BatchOutcome::Wrote(_))), "{outcome:?}");
    }
}

/// Returns the length of each value. The outer `None` means that the key must be read on its own.
async fn read_all(node: &Node) -> Vec<Option<Option<usize>>> {
    let outcomes = node.batch((0..100).map(|number| BatchItem::Get(key(number))).collect(), options()).await;
    let length = |outcome| match outcome {
        BatchOutcome::Got(got) => got.value.map(|(_, value)| value.bytes.len()),
        other => panic!("{other:?}"),
    };
    outcomes.into_iter().map(|outcome| outcome.map(length)).collect()
}

#[tokio::test]
async fn a_batch_shares_its_messages() {
    for (count, most) in [(3, 12), (6, 40)] {
        let (nodes, all) = (cluster(count).await, OperationOptions { consistency: Consistency::All, ..options() });
        write_all(&nodes[0].node, |number| Some(value(number)), all).await;
        let puts = take_messages(&nodes);
        assert_eq!(read_all(&nodes[1].node).await, (0..100).map(|number| Some(Some(number))).collect::<Vec<_>>());
        let gets = take_messages(&nodes);
        write_all(&nodes[2].node, |_| None, all).await;
        let messages = [puts, gets, take_messages(&nodes)];
        println!("{count} nodes: {messages:?}");
        assert!(messages.iter().all(|found| (1..=most).contains(found)), "{count} nodes: {messages:?}");
        assert_eq!(read_all(&nodes[0].node).await, [Some(None); 100]);
    }
}

#[tokio::test]
async fn reads_and_puts_are_not_forwarded() {
    let nodes = cluster(6).await;
    write_all(
        &nodes[0].node,
        |number| Some(value(number)),
        OperationOptions { consistency: Consistency::All, ..options() },
    )
    .await;
    for consistency in [Consistency::Quorum, Consistency::One] {
        for number in 0..100 {
            let got =
                nodes[1].node.get(key(number), OperationOptions { consistency, ..options() }).await.expect("read");
            assert_eq!(got.value.map(|(_, value)| value.bytes.len()), Some(number));
            let wrote =
                nodes[1].node.put(key(number), value(number), OperationOptions { consistency, ..options() }).await;
            assert!(wrote.is_ok(), "{wrote:?}");
        }
        assert!(nodes.iter().all(|node| node.forwarded.load(Ordering::Relaxed) == 0));
    }
}

#[tokio::test]
async fn large_values_are_written_alone_and_handed_back_by_reads() {
    let nodes = cluster(3).await;
    let length = |number: usize| if number % 20 == 1 { 100_000 } else { 8000 };
    write_all(&nodes[0].node, |number| Some(value(length(number))), options()).await;
    let found = read_all(&nodes[0].node).await;
    for (number, found) in found.iter().enumerate() {
        assert!(found.is_none_or(|found| found == Some(8000)), "{number}: {found:?}");
        let alone = nodes[1].node.get(key(number), options()).await.expect("read");
        assert_eq!(alone.value.map(|(_, value)| value.bytes.len()), Some(length(number)));
    }
    assert!(found.iter().flatten().count() > 50);
}

#[tokio::test]
async fn a_batch_passes_a_paused_replica_and_shutdown_waits_for_its_hints() {
    let nodes = cluster(3).await;
    nodes[1].is_paused.store(true, Ordering::Relaxed);
    let (node, paused) = (&nodes[0].node, nodes[1].node.groups.parts.id);
    write_all(node, |_| Some(value(1)), options()).await;
    // The client of this write goes away at once.
    assert!(node.put(key(100), value(1), options()).now_or_never().is_none());
    // The coordinator stores its own copy once a peer has confirmed. Before that, shutdown would fail the put.
    let (parts, last) = (&node.groups.parts, key(100));
    let partition = node.groups.replica.ring().expect("a ring").partition_of(&last);
    eventually(|| parts.storage.latest_version(partition, &last).is_ok_and(|version| version.is_value)).await;
    assert_eq!(parts.tasks.shutdown(options().deadline).await, 0);
    parts.storage.close();
    assert_eq!(parts.storage.hint_counts().get(&paused).map(|hints| hints.count), Some(101));
}

#[tokio::test]
async fn the_schedule_ends_a_write_at_its_deadline() {
    let nodes = cluster(3).await;
    nodes[1..].iter().for_each(|node| node.is_paused.store(true, Ordering::Relaxed));
    let short = OperationOptions { deadline: clock::monotonic_now() + Duration::from_millis(30), ..options() };
    // The two writes share a message, which has the later deadline.
    let mut long = Box::pin(nodes[0].node.put(key(1), value(1), options()));
    assert!(long.as_mut().now_or_never().is_none());
    let failed = nodes[0].node.put(key(2), value(1), short).await.expect_err("no quorum");
    // The paused peers may have stored the offer.
    assert_eq!((failed.failure.kind, failed.failure.may_be_applied), (crate::peer::FailureKind::Deadline, true));

    // They are late now, so the next put starts by reading versions, and never sends its record.
    let short = OperationOptions { deadline: clock::monotonic_now() + Duration::from_millis(30), ..options() };
    let failed = nodes[0].node.put(key(3), value(1), short).await.expect_err("no quorum");
    assert_eq!((failed.failure.kind, failed.failure.may_be_applied), (crate::peer::FailureKind::Deadline, false));
}

#[tokio::test]
async fn concurrent_creates_keep_existing_values() {
    let nodes = cluster(3).await;
    let node = &nodes[0].node;
    node.put(key(7), value(1), options()).await.expect("written");
    let create = || ConditionalWrite {
        condition: CasCondition::Absent,
        id: None,
        issued: None,
        session: None,
        value: Some(value(2)),
    };
    let changed = join_all((0..100).map(|number| node.write_if(key(number), create(), options()))).await;
    for (number, changed) in changed.into_iter().enumerate() {
        assert_eq!(matches!(changed.expect("decided").0, ConditionalResult::Wrote(_)), number != 7);
    }
    let messages = take_messages(&nodes);
    println!("creates: {messages}");
    // Each create has its own read and may be forwarded. Unshared votes and writes would add at least four messages.
    assert!(messages < 400, "{messages}");
    let expected: Vec<_> = (0..100).map(|number| Some(Some(if number == 7 { 1 } else { 2 }))).collect();
    assert_eq!(read_all(node).await, expected);
}

#[tokio::test]
async fn each_request_of_a_shared_message_passes_the_fence() {
    use protocol::id::{EpochNumber, PartitionId};
    use protocol::register::{ReplicaRefusal, ReplicaReply};
    let nodes = cluster(1).await;
    let read = |epoch| (EpochNumber(epoch), ReplicaRequest::Read { partition: PartitionId(0), key: key(1) });
    let (done, replies) = tokio::sync::oneshot::channel();
    let replica = &nodes[0].node.groups.replica;
    crate::node::replica::shared_message::execute(replica, vec![read(2), read(1)], None, move |all| {
        drop(done.send(all));
    });
    let refused = ReplicaReply::Refused(ReplicaRefusal::WrongEpoch { current: EpochNumber(1) });
    assert_eq!(replies.await, Ok(vec![Some(refused), Some(ReplicaReply::Record(None))]));
}
