//! The exact bytes of gossip format 1, which every release so far sends and expects.
//!
//! These bytes never change. A release that fails here cannot share a cluster with its predecessor: see the versioning
//! rule in `docs/internals/wire.md`.

use std::net::SocketAddr;

use protocol::membership::config::MembershipConfig;
use protocol::membership::machine::{Membership, MembershipInit};
use protocol::membership::{MembershipInput, MembershipOutput, MonotonicTime};
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::*;
use crate::gossip::keyring::Keyring;

/// An encrypted datagram from `a1` that pings `b1` and suspects a third node.
const PING: &str = "0172cd6e8422c407fb0707070707070707070707070707070707070707070707079c2c88e8bdca48740ae97019ac12e9a4fdac916b1374290bf85dddac8bf1a04d7a33ce67b6ae8f8b99d8ebe2a06c133ddd64ad93627b7705aa09666020b6ddfa465cd9ab7272dbbeecfb7031abcb20d5cc71b561f718ec037412c9a0081277749876cc6756b72302f69997f6ea64cc77d782dd81ce6504b9258e6bba794148c06efa3d9afba639aa9bc1534298741623417ee90caf894a27d18e81d1e5c641e0bea7142cb8365cb2c0d7466950b244c3887749cfad7d91";
/// Prefix of the decrypted reply: the version, the record of `b1`, and the ack.
const ACK: &str = "01000000000000000000000000000000b10000000000000005026231016205302e312e30047f0002011f90047f0002011f0a047f0002011f0b000000000000000001eeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeee0109020000000000000102000000000000000000000000000000b1";
/// The full state of `a1`, as it travels over a peer connection.
const EXCHANGE: &str = "01000000000000000000000000000000a10000000000000005026131016105302e312e30047f0001011f90047f0001011f0a047f0001011f0b000000000000000001eeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeee01090001000000000000000000000000000000a10000000000000005026131016105302e312e30047f0001011f90047f0001011f0a047f0001011f0b000000000000000001eeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeee0109020000000000000007000000000000000000000000000000c1";
/// Prefix of the full state that `b1` sends back.
const EXCHANGE_BACK: &str = "01000000000000000000000000000000b10000000000000005026231016205302e312e30047f0002011f90047f0002011f0a047f0002011f0b000000000000000001eeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeee0109";

fn bytes(text: &str) -> Vec<u8> {
    hex::decode(text).expect("hexadecimal")
}

/// Builds node `b1` with the current code. It advertises release 0.1.0, so that the bytes are comparable.
fn node(random: &mut StdRng) -> Membership {
    let (id, name, zone) = (NodeId::from_bits(0xb1), "b1".parse().unwrap(), "b".parse().unwrap());
    let address = |port: u16| ([127, 0, 2, 1], port).into();
    let addresses = MemberAddresses { api: address(8080), peer: address(7946), gossip: address(7947) };
    let local = Member { id, name, zone, addresses, ..plain_member() };
    let start = MembershipInit { local, peers: Vec::new(), seeds: Vec::new() };
    Membership::new(MembershipConfig::default(), start, MonotonicTime::default(), random)
}

#[test]
fn frozen_ping_gets_compatible_ack() {
    let keyring = Keyring::of_repeated(&[1]);
    let packet = decode(&keyring.open(&bytes(PING)).expect("sealed by the same key")).expect("a packet");
    assert_eq!((&*packet.sender, packet.updates.len()), (&plain_member(), 1));
    let (mut random, mut out) = (StdRng::seed_from_u64(1), Vec::new());
    let from: SocketAddr = ([127, 0, 1, 1], 7947).into();
    node(&mut random).handle(MembershipInput::Packet { from, packet }, MonotonicTime::default(), &mut random, &mut out);
    let replies = out.iter().filter_map(|output| match output {
        MembershipOutput::Send { to, packet } if *to == from => Some(hex::encode(encode(packet).unwrap())),
        _ => None,
    });
    let replies: Vec<String> = replies.collect();
    assert!(replies.iter().any(|reply| reply.starts_with(ACK)), "{replies:#?}");
}

#[test]
fn frozen_exchange_gets_compatible_reply() {
    let exchange = decode_exchange(&bytes(EXCHANGE)).expect("an exchange");
    assert_eq!((&*exchange.sender, exchange.members.len()), (&plain_member(), 1));
    let (mut random, mut out) = (StdRng::seed_from_u64(1), Vec::new());
    let reply = node(&mut random).answer_exchange(&exchange, MonotonicTime::default(), &mut random, &mut out);
    let reply = hex::encode(encode_exchange(&reply).unwrap());
    assert!(reply.starts_with(EXCHANGE_BACK), "{reply}");
}
