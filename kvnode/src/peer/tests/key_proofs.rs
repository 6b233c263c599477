//! Key proofs in the handshake: who is admitted, in both directions.

use bytes::BytesMut;
use futures_util::FutureExt as _;

use super::frozen::{receive_message, send_message};
use super::*;
use crate::peer::trust::HandshakeSide;
use crate::peer::wire::{self, Hello, HelloRefusal, Welcome};

fn hello(node: &str, id: u128) -> Hello {
    let identity = PeerIdentity { name: name(node), id: NodeId::from_bits(id) };
    Hello { versions: 6..=6, cluster: None, identity, purpose: ConnectionPurpose::Clients, process: Some(process()) }
}

/// Connects, and returns the side that refused and its reason; `None` if the connection is accepted.
async fn handshake_refusal(
    tls: &PeerTls,
    dialer: &LocalIdentity,
    address: SocketAddr,
) -> Option<(&'static str, HelloRefusal)> {
    match connect_raw(tls, dialer, address).await.err()? {
        HandshakeError::Refused { refusal } => Some(("acceptor", refusal)),
        HandshakeError::Objected { refusal, .. } => Some(("dialer", refusal)),
        other => panic!("{other}"),
    }
}

#[tokio::test]
async fn nodes_connect_only_with_a_common_key() {
    let ca = TestCa::new();
    let cases: [(&[u8], &[u8], _); 8] = [
        (&[1], &[1], None),
        (&[1, 2], &[1], None),
        (&[2, 1], &[1, 2], None),
        (&[2], &[1, 2], None),
        (&[1, 2, 3, 4, 5, 6, 7, 8], &[9, 8], None),
        (&[1, 3], &[2, 4], Some(("acceptor", HelloRefusal::Keyring))),
        (&[], &[1], Some(("acceptor", HelloRefusal::NoProof))),
        (&[1], &[], Some(("dialer", HelloRefusal::NoProof))),
    ];
    for (dialer_keys, acceptor_keys, expected) in cases {
        let node = TestPeer::start(ca.tls("a"), identity_with_keys("a", 1, acceptor_keys)).await;
        let dialer = identity_with_keys("b", 2, dialer_keys);
        // Neither the lack of a ring nor the right cluster id replaces the key.
        for gets_ring in [None, Some(&node.local), Some(&dialer)] {
            if let Some(local) = gets_ring {
                local.set_cluster(ClusterId::from_bits(7));
            }
            let found = handshake_refusal(&ca.tls("b"), &dialer, node.address).await;
            assert_eq!(found, expected, "{dialer_keys:?} to {acceptor_keys:?}");
        }
    }
}

#[tokio::test]
async fn a_proof_is_valid_only_on_its_connection() {
    let ca = TestCa::new();
    let node = TestPeer::start(ca.tls("a"), identity_with_keys("a", 1, &[1])).await;
    let (mut first, binding) = connect_tls(&ca.tls("b"), node.address).await.expect("TLS");
    let (mut second, _) = connect_tls(&ca.tls("b"), node.address).await.expect("TLS");
    let mut message = BytesMut::new();
    wire::encode_hello(&mut message, &hello("b", 2));
    wire::encode_proofs(&mut message, &keyring(&[1]).prove(HandshakeSide::Dialer.nonce(&binding)));
    send_message(&mut first, &message).await;
    send_message(&mut second, &message).await;
    assert!(matches!(wire::decode_welcome(receive_message(&mut first).await.into()), Ok(Welcome::Accepted { .. })));
    let replayed = wire::decode_welcome(receive_message(&mut second).await.into());
    assert_eq!(replayed, Ok(Welcome::Refused(HelloRefusal::Keyring)));
}

#[tokio::test]
async fn the_dialer_refuses_an_echo_of_its_own_proof() {
    let ca = TestCa::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let echo = async {
        let (tcp, _) = listener.accept().await.expect("dialed");
        let mut stream = tokio_rustls::TlsAcceptor::from(ca.tls("a").accept()).accept(tcp).await.expect("TLS");
        let (_, proofs) = wire::decode_hello_with_proofs(receive_message(&mut stream).await.into()).expect("a hello");
        let mut message = BytesMut::new();
        wire::encode_welcome(&mut message, &Welcome::Accepted { version: 6, hello: hello("a", 1), others: Vec::new() });
        wire::encode_proofs(&mut message, &proofs);
        send_message(&mut stream, &message).await;
        stream
    };
    let (tls, dialer) = (ca.tls("b"), identity_with_keys("b", 2, &[1]));
    let (found, _stream) = tokio::join!(handshake_refusal(&tls, &dialer, listener.local_addr().expect("bound")), echo);
    assert_eq!(found, Some(("dialer", HelloRefusal::Keyring)));
}

#[tokio::test]
async fn only_a_clone_with_the_key_can_displace_a_node() {
    let ca = TestCa::new();
    for (keys, displaces) in [(&[1][..], true), (&[2], false), (&[], false)] {
        let clone = TestPeer::start(ca.tls("a"), identity_with_keys("a", 1, keys)).await;
        let lineage =
            StoreLineage { past: Vec::new(), own: ProcessIdentity { writer: 9, began_micros: 9, ..process() } };
        let local =
            identity_with_claim("a", 1, &[1], NodeIdClaim::new(lineage, Box::new(|| 3), ProcessRegistry::default()));
        assert!(handshake_refusal(&ca.tls("a"), &local, clone.address).await.is_some());
        assert_eq!(local.claim().contested().now_or_never().is_some(), displaces, "{keys:?}");
    }
}

#[test]
fn golden_key_proofs() {
    assert_eq!(EXPORTER_LABEL, b"EXPORTER-kvnode-peer-v1");
    let binding: ChannelBinding = std::array::from_fn(|index| u8::try_from(index).expect("small"));
    let lines = [(HelloRefusal::Keyring, HandshakeSide::Dialer), (HelloRefusal::NoProof, HandshakeSide::Acceptor)].map(
        |(reason, side)| {
            let (welcome, proofs) = (Welcome::Refused(reason), keyring(&[1, 2]).prove(side.nonce(&binding)));
            let mut message = BytesMut::new();
            wire::encode_welcome(&mut message, &welcome);
            wire::encode_proofs(&mut message, &proofs);
            assert_eq!(wire::decode_welcome_with_proofs(message.clone().freeze()), Ok((welcome, proofs)));
            hex::encode(message)
        },
    );
    insta::assert_snapshot!(lines.join("\n"), @r"
    6b766e500106020460bed5d1c6303771a945fba403966c4213162dfa7dac919099dc5830edb086
    6b766e50010702f5b176017414fdc9dd69a74196e3079957c084efdca8b074e4beef12a61a6ba5
    ");
}
