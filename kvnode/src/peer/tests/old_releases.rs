//! Peers of releases before 0.9.0 are refused, and the log names the peer and its release.
//!
//! The hellos are the bytes that those releases send.

use bytes::BytesMut;

use super::frozen::{receive_message, send_message};
use super::*;
use crate::peer::wire::{self, HelloRefusal, Welcome};

const HELLOS: [(&str, &str); 4] = [
    ("release 0.1.0", "6b766e5000010001000000000000000000000000000000000000000000000000000000000000000abc01026131"),
    (
        "release 0.2.0",
        "6b766e5000010003000000000000000000000000000000000000000000000000000000000000000abc010261310000000000000001000000000000000200000000000000030000000000000004047f0000011f0a",
    ),
    (
        "release 0.3.0",
        "6b766e5000010004000000000000000000000000000000000000000000000000000000000000000abc010261310000000000000001000000000000000200000000000000030000000000000004047f0000011f0a",
    ),
    (
        "a release from 0.4.0 to 0.8.0",
        "6b766e5000010005000000000000000000000000000000000000000000000000000000000000000abc010261310000000000000001000000000000000200000000000000030000000000000004047f0000011f0a",
    ),
];

#[tokio::test]
async fn old_dialer_is_refused_by_name() {
    let (ca, local) = (TestCa::new(), identity_with_keys("b1", 0xdef, &[1]));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    for (release, hello) in HELLOS {
        let dial = async {
            let (mut stream, _) = connect_tls(&ca.tls("a1"), listener.local_addr().expect("bound")).await.expect("TLS");
            send_message(&mut stream, &hex::decode(hello).expect("hexadecimal")).await;
            (wire::decode_welcome(receive_message(&mut stream).await.into()), stream)
        };
        let accept = async {
            let (tcp, _) = listener.accept().await.expect("dialed");
            let mut stream = tokio_rustls::TlsAcceptor::from(ca.tls("b1").accept()).accept(tcp).await.expect("TLS");
            let session = TlsSession::new(stream.get_ref().1.peer_certificates(), Ok([0; _])).expect("a session");
            handshake::accept(&mut stream, &local, &session).await.err().expect("refused").to_string()
        };
        let ((welcome, _stream), logged) = tokio::join!(dial, accept);
        assert_eq!(welcome, Ok(Welcome::Refused(HelloRefusal::Version { versions: 6..=6 })));
        assert!(logged.starts_with(&format!("a1 refused by this node (it runs {release}, ")), "{logged}");
    }
}

#[tokio::test]
async fn refusal_by_an_old_acceptor_names_its_release() {
    let (ca, local) = (TestCa::new(), identity_with_keys("b1", 0xdef, &[1]));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let refuse = async {
        let (tcp, _) = listener.accept().await.expect("dialed");
        let mut stream = tokio_rustls::TlsAcceptor::from(ca.tls("a1").accept()).accept(tcp).await.expect("TLS");
        let hello = wire::decode_hello(receive_message(&mut stream).await.into()).expect("a hello");
        assert!(!hello.versions.contains(&4), "release 0.3.0 would accept {:?}", hello.versions);
        let mut message = BytesMut::new();
        wire::encode_welcome(&mut message, &Welcome::Refused(HelloRefusal::Version { versions: 1..=4 }));
        send_message(&mut stream, &message).await;
        stream
    };
    let tls = ca.tls("b1");
    let (dialed, _stream) = tokio::join!(connect_raw(&tls, &local, listener.local_addr().expect("bound")), refuse);
    assert_eq!(
        dialed.expect_err("refused").to_string(),
        "refused by the other node: it runs release 0.3.0, and only consecutive releases can share a cluster"
    );
}
