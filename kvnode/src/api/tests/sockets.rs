//! The API over real TLS sockets: limits of connections, and the typed client against it.
//!
//! No test sleeps to wait for an effect: each awaits the close or the response itself.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::StreamExt;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
// Not `crate::api::types`: the client is compiled against the library, of which these tests are a second copy.
use kvclient::types::{BatchOperation, BatchRequest, BootstrapRequest, LeaseRequest, Outcome, Problem};
use kvclient::{Client, Config, Error, ListQuery, Options, PutOptions};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::client::TlsStream;

use super::fake::{FakeNode, value_with_length};
use super::token;
use crate::api::handlers::service::Api;
use crate::api::limits::{Limits, MAX_CONNECTION_WATCHES, MAX_UNSENT_BYTES};
use crate::api::tokens::Role;
use crate::api::transport::{connection, listener};
use crate::node::operation::FailureKind;
use crate::runtime::clock;
use crate::runtime::tasks::Tasks;

/// An API on a local port. It stops when the test's runtime is dropped.
struct TestServer {
    address: SocketAddr,
    ca_pem: String,
    /// The accept loop.
    port: Tasks,
    /// The tasks of the accepted connections.
    tasks: Tasks,
    node: FakeNode,
    api: Api<FakeNode>,
}

fn serve(limits: Limits) -> TestServer {
    serve_within(limits, super::AMPLE_MEMORY)
}

fn serve_within(limits: Limits, memory: usize) -> TestServer {
    serve_on(listener::bind("127.0.0.1:0".parse().expect("an address")).expect("a free port"), limits, memory)
}

fn serve_on(listener: TcpListener, limits: Limits, memory: usize) -> TestServer {
    let node = FakeNode::default();
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).expect("a key");
    let tls = connection::tls_config(vec![made.cert.der().clone()], key).expect("they fit");
    let address = listener.local_addr().expect("bound");
    let (port, tasks) = (Tasks::new(), Tasks::new());
    let api = super::api_within(&node, limits, memory, super::AMPLE_OPERATIONS);
    connection::serve(listener, Arc::new(ArcSwap::from_pointee(tls)), api.clone(), &port, &tasks);
    TestServer { address, ca_pem: made.cert.pem(), port, tasks, node, api }
}

impl TestServer {
    async fn connect(&self, protocols: &[&str]) -> std::io::Result<TlsStream<TcpStream>> {
        self.handshake(TcpStream::connect(self.address).await?, protocols).await
    }

    async fn handshake(&self, stream: TcpStream, protocols: &[&str]) -> std::io::Result<TlsStream<TcpStream>> {
        let mut roots = rustls::RootCertStore::empty();
        let pem = rustls::pki_types::pem::PemObject::from_pem_slice(self.ca_pem.as_bytes());
        let certificate: CertificateDer<'static> = pem.expect("PEM");
        roots.add(certificate).expect("a root");
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        let name = ServerName::try_from("127.0.0.1").expect("a name");
        tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, stream).await
    }

    /// Closes the port, then shuts the connections down. Returns the number of tasks that did not finish.
    async fn stop(&self) -> usize {
        let deadline = clock::monotonic_now() + Duration::from_secs(20);
        assert_eq!(self.port.shutdown(deadline).await, 0);
        self.tasks.shutdown(deadline).await
    }

    fn client(&self, role: Role) -> Client {
        let endpoints = vec![format!("https://{}", self.address)];
        Client::new(&Config::new(endpoints, self.ca_pem.clone().into_bytes(), Some(token(role)))).expect("a client")
    }
}

/// Returns limits with a short connection check interval, so that tests need not wait.
fn fast_check_limits() -> Limits {
    Limits { watch_interval: Duration::from_millis(20), ..Limits::default() }
}

/// Reads until the server closes the connection. Returns `None` if that takes more than 10 s.
async fn read_to_close(stream: &mut TlsStream<TcpStream>) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let deadline = clock::monotonic_now() + Duration::from_secs(10);
    // A close without TLS `close_notify` is a read error, but still counts as a close.
    clock::until(deadline, stream.read_to_end(&mut bytes)).await.map(|_| bytes)
}

async fn read_response(stream: &mut TlsStream<TcpStream>) -> String {
    let mut buffer = vec![0; 64 * 1024];
    let length = stream.read(&mut buffer).await.expect("an answer");
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

#[tokio::test]
async fn a_slow_head_is_closed_and_others_are_served() {
    let server = serve(fast_check_limits());
    let mut slow = server.connect(&["http/1.1"]).await.expect("connected");
    slow.write_all(b"GET /livez HTTP/1.1\r\nhost: x\r\nx-drip: ").await.expect("written");
    assert_eq!(read_to_close(&mut slow).await.as_deref(), Some(&b""[..]));
    let mut after = server.connect(&["http/1.1"]).await.expect("connected");
    after.write_all(b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n").await.expect("written");
    assert!(read_response(&mut after).await.starts_with("HTTP/1.1 200 OK"));
}

#[tokio::test]
async fn an_idle_connection_ends() {
    for protocol in ["http/1.1", "h2"] {
        let server = serve(Limits { watch_interval: Duration::from_millis(5), ..Limits::default() });
        let mut idle = server.connect(&[protocol]).await.expect("connected");
        assert!(read_to_close(&mut idle).await.is_some(), "{protocol}");
    }
}

#[tokio::test]
async fn connections_beyond_the_limit_are_closed_at_once() {
    let server = serve(Limits { max_connections: 2, idle_grace: Duration::from_secs(60), ..Limits::default() });
    let first = server.connect(&["http/1.1"]).await.expect("connected");
    let mut second = server.connect(&["http/1.1"]).await.expect("connected");
    assert!(server.connect(&["http/1.1"]).await.is_err());
    second.write_all(b"GET /livez HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.expect("written");
    assert!(read_to_close(&mut second).await.is_some_and(|bytes| bytes.starts_with(b"HTTP/1.1 200 OK")));
    drop((first, second));
    // The connection slots are free again once the server has seen the closes.
    while server.connect(&["http/1.1"]).await.is_err() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn garbage_and_long_heads_are_refused() {
    async fn check(sent: &[u8], expected: &str) {
        let server = serve(fast_check_limits());
        let mut stream = server.connect(&["http/1.1"]).await.expect("connected");
        stream.write_all(sent).await.expect("written");
        let response = read_to_close(&mut stream).await.expect("closed");
        let (head, body) = std::str::from_utf8(&response).expect("text").split_once("\r\n\r\n").expect("a head");
        assert_eq!(head.lines().next(), Some(expected));
        assert!(head.contains(&format!("content-length: {}\r\n", body.len())), "{head}");
        let problem: Problem = serde_json::from_str(body).expect("a problem");
        assert!(expected.contains(&problem.status.to_string()), "{problem:?}");
    }
    check(b"\x16\x03garbage\r\n\r\n", "HTTP/1.1 400 Bad Request").await;
    let long = format!("GET /livez HTTP/1.1\r\nx: {}\r\n\r\n", "y".repeat(40_000));
    check(long.as_bytes(), "HTTP/1.1 431 Request Header Fields Too Large").await;
    let many = format!("GET /livez HTTP/1.1\r\n{}\r\n", "x: y\r\n".repeat(101));
    check(many.as_bytes(), "HTTP/1.1 431 Request Header Fields Too Large").await;
}

/// Runs the background tasks of hyper's client.
#[derive(Clone)]
struct TaskExecutor(Tasks);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for TaskExecutor {
    fn execute(&self, future: F) {
        self.0.spawn("h2 client", future);
    }
}

type H2Client = hyper::client::conn::http2::SendRequest<Full<Bytes>>;

impl TestServer {
    /// Opens an HTTP/2 connection with a small stream window, so that unread responses stay on the server.
    async fn h2(&self) -> H2Client {
        let stream = TokioIo::new(self.connect(&["h2"]).await.expect("connected"));
        let mut builder = hyper::client::conn::http2::Builder::new(TaskExecutor(self.tasks.clone()));
        builder.initial_stream_window_size(16 * 1024).initial_connection_window_size(4 * 1024 * 1024);
        let (client, connection) = builder.handshake(stream).await.expect("h2");
        self.tasks.spawn("h2 connection", async { drop(connection.await) });
        client
    }
}

fn h2_request(line: &str, body: Bytes) -> http::request::Request<Full<Bytes>> {
    let (method, path) = line.split_once(' ').expect("a method and a path");
    let request = http::Request::builder().method(method).uri(format!("https://node{path}"));
    let request = request.header("authorization", format!("Bearer {}", token(Role::Admin)));
    request.body(Full::new(body)).expect("a request")
}

async fn status_and_body(response: hyper::Response<hyper::body::Incoming>) -> (u16, Bytes) {
    let (head, body) = response.into_parts();
    (head.status.as_u16(), body.collect().await.expect("a whole body").to_bytes())
}

#[tokio::test]
async fn head_works_over_h2() {
    let server = serve(Limits::default());
    let mut client = server.h2().await;
    client.send_request(h2_request("PUT /v1/kv/a", value_with_length(5))).await.expect("put");
    for (path, status, length) in [("/livez", 200, "2"), ("/v1/kv/a", 200, "5"), ("/v1/kv/absent", 404, "")] {
        let response = client.send_request(h2_request(&format!("HEAD {path}"), Bytes::new())).await.expect("an answer");
        let reported = response.headers()["content-length"].to_str().expect("a number").to_owned();
        assert!(length.is_empty() || reported == length, "{path}: {reported}");
        assert_eq!(status_and_body(response).await, (status, Bytes::new()), "{path}");
    }
}

/// A client that asks for much and reads nothing holds its share of memory, and gets everything once it reads.
#[tokio::test]
async fn unread_responses_are_bounded_and_none_is_lost() {
    let server = serve(Limits::default());
    let mut client = server.h2().await;
    client.send_request(h2_request("PUT /v1/kv/a", value_with_length(1 << 20))).await.expect("put");
    let requested =
        (0..3 * (MAX_UNSENT_BYTES >> 20)).map(|_| client.send_request(h2_request("GET /v1/kv/a", Bytes::new())));
    let mut requested: futures_util::stream::FuturesUnordered<_> = requested.collect();
    let mut unread = Vec::new();
    while unread.len() < MAX_UNSENT_BYTES >> 20 {
        unread.push(requested.next().await.expect("more").expect("an answer"));
    }
    let unsent = &server.api.shared.unsent_responses;
    assert_eq!(unsent.count(), MAX_UNSENT_BYTES);
    for response in unread {
        assert_eq!(status_and_body(response).await, (200, value_with_length(1 << 20)));
    }
    while let Some(response) = requested.next().await {
        assert!(unsent.count() <= MAX_UNSENT_BYTES);
        assert_eq!(status_and_body(response.expect("an answer")).await.0, 200);
    }
    while unsent.count() > 0 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn unread_responses_block_only_their_own_token() {
    let server = serve_within(Limits::default(), 8 << 20);
    let mut client = server.h2().await;
    client.send_request(h2_request("PUT /v1/kv/a", value_with_length(1 << 20))).await.expect("put");
    let mut unread = Vec::new();
    let refused = loop {
        let response =
            client.send_request(h2_request("GET /v1/kv/a?timeout=20ms", Bytes::new())).await.expect("a response");
        if response.status() != 200 {
            break response;
        }
        unread.push(response);
    };
    assert_eq!((status_and_body(refused).await.0, unread.len()), (503, 5), "with the stored value, 6 of 8 MiB");
    assert!(server.client(Role::Read).get(b"a", Options::default()).await.expect("another token").is_some());
    assert!(server.client(Role::Admin).cluster().await.is_ok());
    for response in unread {
        assert_eq!(status_and_body(response).await.0, 200);
    }
    assert!(server.client(Role::Admin).get(b"a", Options::default()).await.expect("room again").is_some());
}

#[tokio::test]
async fn watches_leave_streams_of_their_connection_to_other_requests() {
    let server = serve(Limits::default());
    server.node.state.lock().stuck = true;
    let (mut client, mut watches) = (server.h2().await, Vec::new());
    for _ in 0..=MAX_CONNECTION_WATCHES {
        watches.push(client.send_request(h2_request("GET /v1/kv?watch", Bytes::new())).await.expect("a response"));
    }
    let (status, body) = status_and_body(watches.pop().expect("one too many")).await;
    assert!(status == 503 && String::from_utf8_lossy(&body).contains("open another connection"), "{body:?}");
    assert!(watches.iter().all(|watch| watch.status() == 200));
    assert_eq!(
        client.send_request(h2_request("PUT /v1/kv/a", value_with_length(1))).await.expect("a response").status(),
        201
    );
}

#[tokio::test]
async fn a_token_with_all_connections_loses_one_to_another_token() {
    let server = serve(Limits { max_connections: 16, ..Limits::default() });
    let get_as = async |role| {
        let mut stream = server.connect(&["http/1.1"]).await.ok()?;
        let head = format!("GET /v1/kv/a HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {}\r\n\r\n", token(role));
        stream.write_all(head.as_bytes()).await.expect("written");
        Some((read_response(&mut stream).await, stream))
    };
    let mut held = Vec::new();
    for _ in 0..15 {
        held.push(get_as(Role::Read).await.expect("connected").1);
    }
    let (refused, mut stream) = get_as(Role::Read).await.expect("connected");
    assert!(refused.starts_with("HTTP/1.1 503") && read_to_close(&mut stream).await.is_some(), "{refused}");
    let (response, _stream) = loop {
        // The slot is free once the server has dropped the refused connection.
        if let Some(requested) = get_as(Role::Write).await {
            break requested;
        }
    };
    assert!(response.starts_with("HTTP/1.1 404"), "{response}");
    assert!(read_to_close(&mut held[14]).await.is_some(), "the newest one makes room");
}

#[tokio::test]
async fn client_gets_error_response_after_sending_refused_body() {
    let server = serve(Limits::default());
    let mut stream = server.connect(&["http/1.1"]).await.expect("connected");
    let put = format!(
        "PUT /v1/kv/a HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {}\r\ncontent-length: 8000000\r\n\r\n",
        token(Role::Write)
    );
    stream.write_all(put.as_bytes()).await.expect("written");
    stream.write_all(&value_with_length(8_000_000)).await.expect("all of it is taken");
    let response = read_response(&mut stream).await;
    assert!(response.starts_with("HTTP/1.1 413 Payload Too Large"), "{response}");
    // Otherwise a proxy that stopped halfway would have its next request taken for the rest of this body.
    assert!(response.contains("connection: close"), "{response}");
    assert!(read_to_close(&mut stream).await.is_some());

    let mut client = server.h2().await;
    for expects in [false, true] {
        let mut request = h2_request("PUT /v1/kv/a", value_with_length(8_000_000));
        if expects {
            request.headers_mut().insert(http::header::EXPECT, http::HeaderValue::from_static("100-continue"));
        }
        let refused = client.send_request(request).await.expect("an answer");
        assert_eq!(status_and_body(refused).await.0, 413, "{expects}");
    }
}

#[tokio::test]
async fn expect_continue_gets_100_or_an_early_error() {
    async fn check(length: usize, expected: &str) {
        let server = serve(Limits::default());
        let mut stream = server.connect(&["http/1.1"]).await.expect("connected");
        let head = format!(
            "PUT /v1/kv/a HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {}\r\nexpect: 100-continue\r\ncontent-length: {length}\r\n\r\n",
            token(Role::Write)
        );
        stream.write_all(head.as_bytes()).await.expect("written");
        assert!(read_response(&mut stream).await.starts_with(expected), "{expected}");
    }
    check(5, "HTTP/1.1 100 Continue\r\n\r\n").await;
    check(1024 * 1024 + 1, "HTTP/1.1 413 Payload Too Large").await;
}

/// Sends an HTTP/2 PUT whose body waits for `100 Continue`, and returns all statuses received.
async fn put_with_expect_continue(server: &TestServer, path: &str, length: usize, agent: &str) -> Vec<u16> {
    let stream = server.connect(&["h2"]).await.expect("connected");
    let (client, connection) = h2::client::handshake(stream).await.expect("h2");
    server.tasks.spawn("h2 connection", async { drop(connection.await) });
    let mut client = client.ready().await.expect("ready");
    let mut request = h2_request(&format!("PUT {path}"), Bytes::new()).map(drop);
    let announced = length.to_string();
    for (name, value) in [("expect", "100-continue"), ("content-length", &*announced), ("user-agent", agent)] {
        request.headers_mut().insert(name, value.parse().expect("a value"));
    }
    let (mut response, mut body) = client.send_request(request, false).expect("sent");
    let informational = std::future::poll_fn(|cx| response.poll_informational(cx)).await;
    let mut statuses: Vec<u16> =
        informational.map(|informational| informational.expect("an answer").status().as_u16()).into_iter().collect();
    if !statuses.is_empty() {
        body.send_data(value_with_length(length), true).expect("sent");
    }
    statuses.push(response.await.expect("an answer").status().as_u16());
    statuses
}

#[tokio::test]
async fn expect_continue_works_over_h2() {
    let server = serve(Limits::default());
    let java = "Java-http-client/17.0.15";
    for (path, length, agent, expected) in [
        ("/v1/kv/a", 5, "curl/8", &[100, 201][..]),
        ("/v1/kv/a", 2 << 20, "curl/8", &[413]),
        ("/v1/kv/a?x=1", 5, "curl/8", &[400]),
        // This client would hang on an error that arrives before its upload.
        ("/v1/kv/a", 2 << 20, java, &[100, 413]),
        ("/v1/kv/a?x=1", 5, java, &[100, 400]),
        ("/v1/kv/a", 5, java, &[100, 204]),
        ("/v1/kv/a?x=1", 5, "Java-http-client/21.0.2", &[400]),
    ] {
        let reported = put_with_expect_continue(&server, path, length, agent).await;
        assert_eq!(reported, expected, "{path} {length} {agent}");
    }
}

#[tokio::test]
async fn oversized_h2_headers_get_a_problem_response() {
    let server = serve(Limits::default());
    let mut client = server.h2().await;
    let path = format!("GET /v1/kv?prefix={}", "y".repeat(20_000));
    let (status, body) =
        status_and_body(client.send_request(h2_request(&path, Bytes::new())).await.expect("an answer")).await;
    let problem: Problem = serde_json::from_slice(&body).expect("a problem");
    assert_eq!((status, problem.status), (431, 431));
}

#[tokio::test]
async fn a_head_request_has_the_length_and_no_body() {
    let server = serve(Limits::default());
    let mut stream = server.connect(&["http/1.1"]).await.expect("connected");
    stream.write_all(b"HEAD /livez HTTP/1.1\r\nhost: x\r\n\r\n").await.expect("written");
    let response = read_response(&mut stream).await;
    assert!(response.contains("content-length: 2\r\n") && response.ends_with("\r\n\r\n"), "{response}");
}

#[tokio::test]
async fn a_body_too_large_is_refused_before_it_is_sent() {
    let server = serve(Limits::default());
    let mut stream = server.connect(&["http/1.1"]).await.expect("connected");
    let head = format!(
        "PUT /v1/kv/a HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {}\r\ncontent-length: 1048577\r\n\r\n",
        token(Role::Write)
    );
    stream.write_all(head.as_bytes()).await.expect("written");
    assert!(read_response(&mut stream).await.starts_with("HTTP/1.1 413 Payload Too Large"));
}

/// Requests `/livez`, and returns whether the response has `connection: close`.
async fn probe_announces_close(stream: &mut TlsStream<TcpStream>) -> bool {
    stream.write_all(b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n").await.expect("written");
    let response = read_response(stream).await;
    assert!(response.starts_with("HTTP/1.1 200 OK"), "{response:?}");
    response.contains("connection: close\r\n")
}

#[tokio::test]
async fn shutdown_closes_idle_connection_after_grace_period() {
    let server = serve(Limits { idle_grace: Duration::from_millis(10), ..Limits::default() });
    let mut idle = server.connect(&["http/1.1"]).await.expect("connected");
    assert!(!probe_announces_close(&mut idle).await);
    assert_eq!(server.stop().await, 0);
    assert_eq!(read_to_close(&mut idle).await.as_deref(), Some(&b""[..]));
    let refused = server.connect(&["http/1.1"]).await.expect_err("the port is closed");
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
}

#[tokio::test]
async fn shutdown_sends_a_last_response_with_connection_close() {
    // With this grace period, an idle connection would outlast the test.
    let server = serve(Limits { idle_grace: Duration::from_secs(60), ..Limits::default() });
    let mut busy = server.connect(&["http/1.1"]).await.expect("connected");
    assert!(!probe_announces_close(&mut busy).await);
    let client = async {
        server.tasks.stopping().await;
        // The connection may notice the shutdown one response later.
        while !probe_announces_close(&mut busy).await {}
        assert_eq!(read_to_close(&mut busy).await.as_deref(), Some(&b""[..]));
    };
    let (left, ()) = tokio::join!(server.stop(), client);
    assert_eq!(left, 0);
}

#[tokio::test]
async fn shutdown_serves_connections_in_the_backlog() {
    let listener = listener::bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
    let address = listener.local_addr().expect("bound");
    let mut waiting = Vec::new();
    for _ in 0..8 {
        waiting.push(TcpStream::connect(address).await.expect("the system connects them"));
    }
    let server =
        serve_on(listener, Limits { idle_grace: Duration::from_secs(60), ..Limits::default() }, super::AMPLE_MEMORY);
    let clients = async {
        server.tasks.stopping().await;
        for stream in waiting {
            let mut stream = server.handshake(stream, &["http/1.1"]).await.expect("it was accepted");
            while !probe_announces_close(&mut stream).await {}
        }
    };
    let (left, ()) = tokio::join!(server.stop(), clients);
    assert_eq!(left, 0);
}

#[tokio::test]
async fn draining_node_disconnects_each_client_once() {
    let server = serve(Limits::default());
    let mut before = server.connect(&["http/1.1"]).await.expect("connected");
    assert!(!probe_announces_close(&mut before).await);
    server.node.state.lock().draining = true;
    assert!(probe_announces_close(&mut before).await);
    let mut reconnected = server.connect(&["http/1.1"]).await.expect("it still serves");
    assert!(!probe_announces_close(&mut reconnected).await && !probe_announces_close(&mut reconnected).await);
}

#[tokio::test]
async fn batch_of_the_client_fails_with_the_outcome_of_all_its_writes() {
    let server = serve(Limits::default());
    server.node.state.lock().unavailable = vec!["down".to_owned()];
    let client = server.client(Role::Write);
    let get = |key: &str| BatchOperation::Get { key: key.to_owned() };
    let delete = |key: &str| BatchOperation::Delete { key: key.to_owned(), if_match: None, operation: None };

    for (operations, expected) in [
        (vec![get("absent"), delete("up"), delete("%")], None),
        (vec![get("absent"), get("%")], Some(Outcome::NotApplied)),
        (vec![get("absent"), delete("down")], Some(Outcome::NotApplied)),
        (vec![delete("up"), get("down")], Some(Outcome::Unknown)),
    ] {
        let request = BatchRequest { operations };
        let result = client.batch(&request, Options::default()).await;
        assert_eq!(result.err().map(|error| error.outcome()), expected, "{request:?}");
        assert!(client.batch_results(&request, Options::default()).await.is_ok(), "{request:?}");
    }
}

#[tokio::test]
async fn typed_client_calls_key_view_and_admin_routes() {
    let server = serve(Limits::default());
    let client = server.client(Role::Admin);
    let key = b"a/../\0\xff ?&%";
    let created = client.put(key, Bytes::from_static(b"v1"), &PutOptions::default()).await.expect("put");
    assert_eq!((created.created, created.replicas_acked, created.zones_acked, created.epoch), (true, 2, 2, 7));
    let put =
        PutOptions { content_type: Some("t/x".to_owned()), ttl: Some(Duration::from_secs(5)), ..PutOptions::default() };
    assert!(!client.put(key, Bytes::from_static(b"v2"), &put).await.expect("put").created);
    let found = client.get(key, Options::default()).await.expect("get").expect("found");
    assert_eq!((&*found.value, found.content_type.as_deref(), &*found.etag), (&b"v2"[..], Some("t/x"), "\"2-a-0\""));
    let page =
        client.list(&ListQuery { prefix: b"a/".to_vec(), values: true, ..ListQuery::default() }).await.expect("list");
    assert_eq!(page.items.len(), 1);
    client.delete(key, Options::default()).await.expect("delete");
    assert_eq!(client.get(key, Options::default()).await.expect("get"), None);
    assert!(matches!(client.get(b"..", Options::default()).await, Err(Error::KeyNotSendable)));

    let batch = BatchRequest { operations: vec![BatchOperation::Get { key: "..".to_owned() }] };
    assert_eq!(client.batch(&batch, Options::default()).await.expect("batch").results[0].status, 404);
    assert_eq!(client.cluster().await.expect("cluster").this_node.pid, 42);
    assert_eq!(client.ring().await.expect("ring").partitions, 2);
    assert_eq!(client.nodes().await.expect("nodes").len(), 3);
    assert_eq!(client.partitions().await.expect("partitions").quorum, 2);
    assert_eq!(client.explain(b"a", Options::default()).await.expect("explain").partition, 113);
    assert_eq!(client.version().await.expect("version").name, "kvnode");
    assert!(client.livez().await.expect("livez").ok && client.metrics().await.expect("metrics").contains("kvnode_"));
    assert!(client.set_draining(true).await.expect("drain").draining);
    let ready = client.readyz().await.expect("readyz");
    assert!(!ready.ok && ready.text.contains("[-]draining"), "{}", ready.text);
    let act = BootstrapRequest { nodes: ["a", "b", "c"].map(str::to_owned).to_vec(), replicas: 3, partitions: 256 };
    assert_eq!(client.bootstrap(&act).await.expect("bootstrap").epoch, 1);
    let lease = LeaseRequest { id: "roll".to_owned(), holder: "a test".to_owned(), seconds: 60 };
    assert!(client.lease(&lease).await.expect("lease").granted);
}

#[tokio::test]
async fn the_client_waits_out_a_rate_limit() {
    use crate::api::tokens::{Terms, Tokens};
    let server = serve(Limits::default());
    let limit =
        |entry: &crate::api::tokens::Entry| entry.clone().with_terms(Terms::new(None, std::num::NonZeroU32::new(1)));
    let limited = Tokens::new(super::tokens().entries().iter().map(limit).collect(), Default::default());
    server.api.shared.access.replace_tokens(limited);
    let (client, options) = (server.client(Role::Write), PutOptions::default());
    let put = || client.put(b"k", Bytes::from_static(b"v"), &options);
    let (first, second) = tokio::join!(put(), put());
    assert!(first.is_ok() && second.is_ok(), "{first:?} {second:?}");
    let metrics = server.client(Role::Admin).metrics().await.expect("not limited");
    assert!(metrics.contains("kvnode_shed_requests_total{reason=\"rate\"} 1"), "{metrics}");
}

#[tokio::test]
async fn client_fails_over_only_when_a_retry_is_safe() {
    let (first, second) = (serve(Limits::default()), serve(Limits::default()));
    let dead = listener::bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
    let refused = dead.local_addr().expect("bound");
    drop(dead);
    let endpoints = [refused, first.address, second.address].map(|address| format!("https://{address}"));
    let ca_pem = format!("{}{}", first.ca_pem, second.ca_pem).into_bytes();
    let config = Config::new(endpoints.to_vec(), ca_pem.clone(), Some(token(Role::Admin)));
    let client = Client::new(&config).expect("a client");
    let options = PutOptions::default();
    let put = || client.put(b"k", Bytes::from_static(b"v"), &options);

    assert!(put().await.expect("the first that lives").created);
    assert!(first.node.state.lock().last_consistency == "quorum");
    first.node.state.lock().failure = Some((FailureKind::QuorumUnavailable, false));
    assert!(put().await.expect("the second node").created);
    second.node.state.lock().failure = Some((FailureKind::Deadline, true));
    let unknown = put().await.expect_err("not repeated");
    assert_eq!(unknown.outcome(), Outcome::Unknown);
    assert_eq!(unknown.problem().map(|problem| problem.status), Some(504));
    first.node.state.lock().failure = None;
    assert!(client.get(b"k", Options::default()).await.expect("a read is repeated").is_some());

    // The first attempt may have been applied, whatever error the retry gets.
    let repeating =
        Config { repeat_unknown_writes: true, ..Config::new(endpoints.to_vec(), ca_pem, Some(token(Role::Admin))) };
    for refused in [FailureKind::QuorumUnavailable, FailureKind::DiskFull] {
        let client = Client::new(&repeating).expect("a client");
        first.node.state.lock().failure = Some((FailureKind::Deadline, true));
        second.node.state.lock().failure = Some((refused, false));
        let outcome = client.put(b"k", Bytes::from_static(b"v"), &options).await.map_err(|error| error.outcome());
        assert_eq!(outcome.err(), Some(Outcome::Unknown), "{refused:?}");
    }
    (first.node.state.lock().failure, second.node.state.lock().failure) = (None, None);

    let alone = client.each_endpoint();
    assert!(matches!(alone[0].version().await, Err(Error::Unreachable { attempts }) if attempts.len() == 1));
    assert!(alone[2].version().await.is_ok());
}
