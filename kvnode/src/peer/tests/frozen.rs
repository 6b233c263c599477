//! Replays the frozen messages of a release against today's server and pool, over real connections.
//!
//! The `release_*` file holds the bytes and never changes. This file may follow the code.

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::*;
use crate::peer::trust::HandshakeSide;

/// Frame kinds.
const REQUEST: u8 = 1;
const REPLY: u8 = 2;
const PING: u8 = 3;
/// The offset of the range of supported versions, which later releases may change.
const VERSIONS_IN_HELLO: usize = 4;
const VERSIONS_IN_WELCOME: usize = 7;

/// The messages of a release in hexadecimal, and their meaning.
pub(super) struct FrozenRelease {
    /// Both come from node `a1` with id 0xabc and [`process`], without a ring. The key proofs are left out, because
    /// they differ for each connection.
    pub(super) hello: &'static str,
    pub(super) welcome: &'static str,
    pub(super) requests: Vec<(&'static str, PeerRequest)>,
    pub(super) replies: Vec<(String, PeerReply)>,
}

impl FrozenRelease {
    /// Replays the frozen release as the dialer, against the current server.
    pub(super) async fn check_as_dialer(&self) {
        let ca = TestCa::new();
        let node = TestPeer::start(ca.tls("b1"), current_node()).await;
        let (mut stream, binding) = connect_tls(&ca.tls("a1"), node.address).await.expect("TLS");
        send_message(&mut stream, &with_proof(self.hello, HandshakeSide::Dialer, &binding)).await;
        check_handshake(receive_message(&mut stream).await, self.welcome, VERSIONS_IN_WELCOME);
        for (id, (request_hex, request, reply_hex, reply)) in (0u64..).zip(self.calls()) {
            let (id, millis, class) = (id.to_be_bytes(), 10_000u32.to_be_bytes(), [1]);
            send_message(&mut stream, &[&[REQUEST], &id[..], &millis, &class, &bytes(request_hex)].concat()).await;
            eventually("the request arrives", || !node.service.held.lock().is_empty()).await;
            let (received, respond) = node.service.held.lock().pop().expect("held");
            assert_eq!(&received, request);
            respond(reply.clone());
            assert_eq!(
                receive_message(&mut stream).await,
                [&[REPLY], &id[..], &bytes(reply_hex)].concat(),
                "{reply:?}"
            );
        }
    }

    /// Replays the frozen release as the acceptor, against the current pool.
    pub(super) async fn check_as_acceptor(&self) {
        let (ca, local) = (TestCa::new(), current_node());
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let (id, address) = (NodeId::from_bits(0xabc), listener.local_addr().expect("bound").to_string());
        let limits = PoolLimits { connect: TEST_TIMEOUT, silence: 3 * TEST_TIMEOUT, ..PoolLimits::default() };
        let pool = PeerPool::new(ca.tls("b1"), Arc::clone(&local), Tasks::new(), limits);
        pool.set_peers(vec![PeerAddress { id, name: name("a1"), address }]);
        let (tcp, _) = listener.accept().await.expect("dialed");
        let mut stream = tokio_rustls::TlsAcceptor::from(ca.tls("a1").accept()).accept(tcp).await.expect("TLS");
        check_handshake(receive_message(&mut stream).await, self.hello, VERSIONS_IN_HELLO);
        let binding = stream.get_ref().1.export_keying_material([0; _], EXPORTER_LABEL, None).expect("exported");
        send_message(&mut stream, &with_proof(self.welcome, HandshakeSide::Acceptor, &binding)).await;
        eventually("connected", || pool.is_connected(id)).await;
        for (request_hex, request, reply_hex, reply) in self.calls() {
            let serve = async {
                let mut frame = receive_message(&mut stream).await;
                while frame[0] == PING {
                    frame = receive_message(&mut stream).await;
                }
                assert_eq!((frame[0], hex::encode(&frame[14..]).as_str()), (REQUEST, request_hex), "{request:?}");
                send_message(&mut stream, &[&[REPLY], &frame[1..9], &bytes(reply_hex)].concat()).await;
            };
            assert_eq!(tokio::join!(call_peer(&pool, id, request), serve).0.as_ref(), Ok(reply));
        }
    }

    /// Pairs requests with replies so that each occurs at least once. The transport does not check that they match.
    fn calls(&self) -> impl Iterator<Item = (&str, &PeerRequest, &str, &PeerReply)> {
        let pairs = self.requests.iter().cycle().zip(self.replies.iter().cycle());
        let pairs = pairs.take(self.requests.len().max(self.replies.len()));
        pairs.map(|(request, reply)| (request.0, &request.1, reply.0.as_str(), &reply.1))
    }
}

/// Returns node `b1` with id 0xdef.
fn current_node() -> Arc<LocalIdentity> {
    identity_with_keys("b1", 0xdef, &[1])
}

fn with_proof(frozen: &str, side: HandshakeSide, binding: &ChannelBinding) -> Vec<u8> {
    [&bytes(frozen)[..], &[1], keyring(&[1]).prove(side.nonce(binding)).as_flattened()].concat()
}

/// Today's message must begin like the release's own, apart from the sender and the versions. Those must include the
/// release's newest.
fn check_handshake(mut received: Vec<u8>, frozen: &str, versions: usize) {
    let expected = bytes(&frozen.replace("0abc01026131", "0def01026231"));
    assert!(received.len() <= 1024, "older releases refuse a longer message");
    let newest = &expected[versions + 2..versions + 4];
    assert!(&received[versions..versions + 2] <= newest && newest <= &received[versions + 2..versions + 4]);
    received[versions..versions + 4].copy_from_slice(&expected[versions..versions + 4]);
    assert_eq!(hex::encode(&received[..expected.len()]), hex::encode(expected));
}

fn bytes(text: &str) -> Vec<u8> {
    hex::decode(text).expect("hexadecimal")
}

/// Sends a handshake message or a frame with its length.
pub(super) async fn send_message(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) {
    let length = u32::try_from(message.len()).expect("short").to_be_bytes();
    stream.write_all(&[&length, message].concat()).await.expect("sent");
    stream.flush().await.expect("sent");
}

/// Receives a handshake message or a frame, without its length.
pub(super) async fn receive_message(stream: &mut (impl AsyncRead + Unpin)) -> Vec<u8> {
    let length = clock::until(test_deadline(), stream.read_u32()).await.expect("in time").expect("a length");
    let mut message = vec![0; length as usize];
    stream.read_exact(&mut message).await.expect("a message");
    message
}
