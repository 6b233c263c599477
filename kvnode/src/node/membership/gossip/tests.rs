//! Tests the gossip driver over loopback sockets: nodes meet, one dies, and foreign or malformed datagrams are dropped.
//! The protocol itself is tested in `protocol::membership`.

use std::collections::HashMap;

use protocol::membership::member::MemberAddresses;

use super::*;

type Directory = Arc<Mutex<HashMap<String, GossipHandle>>>;

struct GossipNode {
    handle: GossipHandle,
    tasks: Tasks,
    addresses: MemberAddresses,
}

/// Returns a configuration with short timers.
fn fast_config() -> MembershipConfig {
    let ms = Duration::from_millis;
    MembershipConfig {
        probe_interval: ms(200),
        probe_timeout: ms(80),
        suspicion_min: ms(400),
        suspicion_max: ms(1500),
        reconnect_interval: ms(200),
        evidence_window: ms(400),
        ..MembershipConfig::default()
    }
}

async fn start(number: u8, key: u8, seed: Option<&GossipNode>, directory: &Directory) -> GossipNode {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let gossip = socket.local_addr().unwrap();
    // Exchanges are routed through `directory`, so the peer address only has to be unique.
    let peer = SocketAddr::from(([127, 0, 0, 2], gossip.port()));
    let addresses = MemberAddresses { api: peer, peer, gossip };
    let local = Member {
        id: NodeId::from_bits(number.into()),
        name: format!("n{number}").parse().unwrap(),
        zone: format!("z{number}").parse().unwrap(),
        addresses,
        incarnation: Incarnation::default(),
        release: "0.1.0".parse().unwrap(),
        facts: MemberFacts::default(),
        load: 0,
    };
    let streams = Arc::clone(directory);
    let exchange: ExchangeWith = Box::new(move |with, request| {
        let target = streams.lock().get(with.as_str()).cloned();
        Box::pin(async move { target.and_then(|target| target.handle_exchange(&request).ok()) })
    });
    let seeds = seed.map(|node| ContactAddress::from(node.addresses.peer)).into_iter().collect();
    let keyring = Keyring::of_repeated(&[key]);
    let (config, remember): (_, PersistGossipState) = (fast_config(), Box::new(|_| {}));
    let tasks = Tasks::new();
    let setup = GossipSetup {
        config,
        local,
        remembered: None,
        seeds,
        keyring,
        socket,
        exchange,
        remember,
        on_datagram: Box::new(|_| {}),
    };
    let handle = Gossip::start(setup, &tasks).unwrap();
    directory.lock().insert(peer.to_string(), handle.clone());
    GossipNode { handle, tasks, addresses }
}

/// Waits until the member list satisfies `holds`. The timeout is generous, because the machine may be busy.
async fn wait_for_members(node: &GossipNode, what: &str, holds: impl Fn(&[MemberRecord]) -> bool) {
    let mut events = node.handle.events();
    let deadline = clock::monotonic_now() + Duration::from_secs(30);
    while !holds(&node.handle.members()) {
        let event = clock::until(deadline, events.recv()).await;
        assert!(event.is_some(), "{what}: {:?}", node.handle.members());
    }
}

fn count_in_state(members: &[MemberRecord], state: State) -> usize {
    members.iter().filter(|record| record.state == state).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossip_discovers_nodes_and_detects_a_death() {
    let directory = Directory::default();
    let first = start(1, 7, None, &directory).await;
    let second = start(2, 7, Some(&first), &directory).await;
    let third = start(3, 7, Some(&first), &directory).await;
    for node in [&first, &second, &third] {
        wait_for_members(node, "all meet", |members| count_in_state(members, State::Alive) == 3).await;
    }
    let facts = MemberFacts { draining: true, ..MemberFacts::default() };
    third.handle.set_local(facts);
    let drains = |members: &[MemberRecord]| members.iter().any(|r| r.member_state() == MemberState::Draining);
    wait_for_members(&first, "facts travel", drains).await;

    directory.lock().remove(&third.addresses.peer.to_string());
    third.tasks.shutdown(clock::monotonic_now()).await;
    first.handle.connection_lost(NodeId::from_bits(3));
    for node in [&first, &second] {
        wait_for_members(node, "third is dead", |members| count_in_state(members, State::Dead) == 1).await;
    }
    second.handle.leave().await;
    wait_for_members(&first, "second has left", |members| count_in_state(members, State::Left) == 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_datagrams_are_dropped_and_counted() {
    let directory = Directory::default();
    let node = start(1, 7, None, &directory).await;
    let other = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let stranger = Keyring::of_repeated(&[9]).seal(b"x", [1; NONCE_BYTES]).unwrap();
    let mut altered = Keyring::of_repeated(&[7]).seal(b"x", [1; NONCE_BYTES]).unwrap();
    let nonsense = altered.clone();
    *altered.last_mut().unwrap() ^= 1;
    for datagram in [&[][..], &[1; 9], &[1; 1500], &stranger, &altered, &nonsense] {
        other.send_to(datagram, node.addresses.gossip).await.unwrap();
    }
    let deadline = clock::monotonic_now() + Duration::from_secs(30);
    let dropped = || {
        let counters = node.handle.counters();
        [counters.malformed, counters.unknown_key, counters.forged, counters.undecodable]
    };
    while dropped().iter().sum::<u64>() < 6 && clock::monotonic_now() < deadline {
        tokio::task::yield_now().await;
    }
    assert_eq!((dropped(), node.handle.counters().received), ([3, 1, 1, 1], 6));
    assert_eq!(node.handle.members().len(), 1);
    assert!(matches!(node.handle.handle_exchange(&[1, 2, 3]), Err(ExchangeError::Malformed(_))));
}
