//! The typed client behind a load balancer that fails requests itself and matches its rules on normalised paths.
//!
//! The load balancer is a TLS server that hands requests to the API in process, one connection at a time.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use kvclient::types::Outcome;
use kvclient::{Client, Config, Error, ListQuery, Options, PutOptions};
use parking_lot::Mutex;
use rustls::pki_types::PrivateKeyDer;
use tokio::net::TcpListener;

use super::fake::FakeNode;
use super::{api, limited_token, send_request, token};
use crate::api::limits::Limits;
use crate::api::service::Api;
use crate::api::tokens::Role;
use crate::api::{connection, key_text};
use crate::node::operation::FailureKind;

const VALUE: Bytes = Bytes::from_static(b"v");

/// The fault that the load balancer injects into one request.
#[derive(Clone, Copy)]
enum GatewayFault {
    /// The load balancer answers with this status and an HTML page.
    Status(u16),
    /// The request reaches a node that has no quorum.
    IsolatedNode,
}

struct Gateway {
    api: Api<FakeNode>,
    isolated: Api<FakeNode>,
    /// The faults for the next requests, in order.
    faults: Mutex<VecDeque<GatewayFault>>,
}

impl Gateway {
    fn fail(&self, faults: &[GatewayFault]) {
        *self.faults.lock() = faults.iter().copied().collect();
    }

    async fn respond(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
        let (parts, body) = request.into_parts();
        let body = body.collect().await.expect("a body").to_bytes();
        let page = |status| Ok(Response::builder().status(status).body("<html></html>".into()).expect("a response"));
        let fault = self.faults.lock().pop_front();
        let (api, target) = match fault {
            Some(GatewayFault::Status(status)) => return page(status),
            _ if !normalize_path(parts.uri.path()).starts_with("/v1/kv") => return page(404),
            Some(GatewayFault::IsolatedNode) => (&self.isolated, parts.uri.to_string()),
            None => (&self.api, parts.uri.to_string()),
        };
        let upstream = send_request(api, &format!("{} {target}", parts.method), &[], body).await;
        let mut response = Response::new(Full::new(upstream.body));
        (*response.status_mut(), *response.headers_mut()) = (upstream.status, upstream.headers);
        Ok(response)
    }
}

/// Decodes a path and resolves its dot segments, as nginx does before it matches a location.
fn normalize_path(path: &str) -> String {
    let decoded = key_text::decode(path.as_bytes()).expect("percent-encoded");
    let (text, mut segments) = (String::from_utf8_lossy(&decoded), Vec::new());
    for segment in text.split('/').filter(|segment| !matches!(*segment, "" | ".")) {
        if segment == ".." {
            segments.pop();
        } else {
            segments.push(segment);
        }
    }
    format!("/{}", segments.join("/"))
}

/// Runs a test with a load balancer and the config of a client that knows only its address.
async fn run_behind_gateway(test: impl AsyncFnOnce(&Gateway, Config)) {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).expect("a key");
    let tls = connection::tls_config(vec![made.cert.der().clone()], key).expect("they fit");
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
    let endpoint = format!("https://{}", listener.local_addr().expect("bound"));
    let isolated = FakeNode::default();
    isolated.state.lock().failure = Some((FailureKind::QuorumUnavailable, false));
    let [api, isolated] = [FakeNode::default(), isolated].map(|node| api(&node, Limits::default()));
    let gateway = Gateway { api, isolated, faults: Mutex::default() };
    let serve = async {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(stream) = acceptor.accept(stream).await else { continue };
            let service = hyper::service::service_fn(|request| gateway.respond(request));
            let mut http = hyper::server::conn::http1::Builder::new();
            let _client_may_hang_up = http.keep_alive(false).serve_connection(TokioIo::new(stream), service).await;
        }
    };
    let config = Config::new(vec![endpoint], made.cert.pem().into_bytes(), Some(token(Role::Admin)));
    tokio::select! {
        () = serve => panic!("the listener failed"),
        () = test(&gateway, config) => {}
    }
}

#[tokio::test]
async fn reads_are_retried_until_their_deadline() {
    run_behind_gateway(async |gateway, config| {
        let client = Client::new(&config).expect("a client");
        client.put(b"k", VALUE, &PutOptions::default()).await.expect("put");
        gateway.fail(&[
            GatewayFault::Status(502),
            GatewayFault::Status(503),
            GatewayFault::Status(504),
            GatewayFault::IsolatedNode,
        ]);
        assert_eq!(client.get(b"k", Options::default()).await.expect("get").map(|found| found.value), Some(VALUE));
        gateway.fail(&[GatewayFault::Status(502)]);
        assert_eq!(client.list(&ListQuery::default()).await.expect("list").items.len(), 1);
        // The 403 ends the watch, which shows that it was opened a second time.
        gateway.fail(&[GatewayFault::Status(502), GatewayFault::Status(403)]);
        let error = client.watch(b"", true).next_event().await.expect_err("refused");
        assert!(error.to_string().contains("403") && error.outcome() == Outcome::NotApplied, "{error}");

        gateway.fail(&[GatewayFault::Status(502); 100]);
        let hurried = Client::new(&Config { timeout: Duration::from_secs(1), ..config }).expect("a client");
        let error = hurried.get(b"k", Options::default()).await.expect_err("no node answers");
        assert!(error.to_string().contains("502") && error.outcome() == Outcome::NotApplied, "{error}");
        assert!(gateway.faults.lock().len() > 90, "attempts are paced");

        gateway.fail(&[GatewayFault::IsolatedNode]);
        let alone = client.each_endpoint().remove(0).get(b"k", Options::default()).await;
        assert!(matches!(alone, Err(Error::Refused { .. })), "the view of one node is not retried: {alone:?}");
    })
    .await;
}

#[tokio::test]
async fn writes_are_retried_only_on_request() {
    run_behind_gateway(async |gateway, config| {
        let client = Client::new(&config).expect("a client");
        for status in [502, 503, 504] {
            gateway.fail(&[GatewayFault::Status(status)]);
            let error = client.put(b"k", VALUE, &PutOptions::default()).await.expect_err("not repeated");
            assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
        }
        let repeating = Client::new(&Config { repeat_unknown_writes: true, ..config }).expect("a client");
        gateway.fail(&[GatewayFault::Status(502), GatewayFault::IsolatedNode]);
        let error = repeating.put(b"k", VALUE, &PutOptions::default()).await.expect_err("refused");
        assert_eq!(error.outcome(), Outcome::Unknown, "the first attempt may have been applied");
        gateway.fail(&[GatewayFault::Status(502), GatewayFault::Status(504)]);
        assert!(repeating.put(b"k", VALUE, &PutOptions::default()).await.expect("put").created);
    })
    .await;
}

#[tokio::test]
async fn keys_with_dot_segments_pass_the_load_balancer() {
    run_behind_gateway(async |_, config| {
        let client = Client::new(&config).expect("a client");
        let put = PutOptions { ttl: Some(Duration::from_secs(60)), ..PutOptions::default() };
        for key in [&b"../x"[..], b"a/../../../?&=", b"./x"] {
            assert!(client.put(key, VALUE, &put).await.expect("put").created);
            assert!(client.get(key, Options::default()).await.expect("get").is_some());
            let listed = client.list(&ListQuery::default()).await.expect("list").items;
            assert_eq!(Vec::from_iter(listed.into_iter().map(|item| item.key)), [key_text::encode(key)]);
            client.delete(key, Options::default()).await.expect("delete");
        }
    })
    .await;
}

#[tokio::test]
async fn a_key_in_the_query_obeys_the_tokens_prefix() {
    let api = api(&FakeNode::default(), Limits::default());
    let bearer = format!("Bearer {}", limited_token().secret_text());
    for (target, status) in [
        ("/v1/kv/?ttl=1s&key=shop/a?b", 201),
        ("/v1/kv/shop/a%3Fb", 204),
        ("/v1/kv/?key=other", 403),
        ("/v1/kv/?key=shop/a&key=other", 400),
        ("/v1/kv/shop/a?key=other", 400),
        ("/v1/kv/?key=", 400),
    ] {
        let upstream = send_request(&api, &format!("PUT {target}"), &[("authorization", &bearer)], "v").await;
        assert_eq!(upstream.status, status, "{target}: {}", upstream.text());
    }
}
