//! Tests of the API against a fake node: `sockets` over TLS, `openapi` for the description, all others in process.
//!
//! This file has the shared helpers: tokens of each role, and in-process requests to a fake three-node cluster.

mod access;
mod batches;
mod dashboard;
mod events;
mod fairness;
mod fake;
mod gateway;
mod health;
mod internal_keys;
mod listings;
mod openapi;
mod operation;
mod requests;
mod retries;
mod sockets;
mod terraform;

use std::net::Ipv4Addr;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full};

use self::fake::FakeNode;
use super::handlers::auth::AccessPolicy;
use super::handlers::service::Api;
use super::limits::Limits;
use super::session::ConnectionSession;
use super::tokens::{Entry, Role, Token, Tokens};
use crate::admission::NodeCapacity;
use crate::metrics::Metrics;

/// A header value that makes `send_request` omit the header.
const OMIT_HEADER: &str = "-";

fn token(role: Role) -> String {
    Token::from_random(role, [role as u8; 32]).secret_text().to_owned()
}

/// Returns a write token that is limited to the prefix `shop/`.
fn limited_token() -> Token {
    Token::from_random(Role::Write, [9; 32])
}

/// A file with one token of each role, and the limited one.
fn tokens() -> Tokens {
    let line = |role: Role| {
        let entry = Entry { role, name: format!("{role}er"), hash: Token::from_random(role, [role as u8; 32]).hash() };
        format!("{}\n", entry.line())
    };
    let limited = Entry { role: Role::Write, name: "shop@shop/".to_owned(), hash: limited_token().hash() };
    Tokens::parse(&format!("{}{}\n", Role::ALL.map(line).concat(), limited.line())).expect("valid tokens")
}

const AMPLE_MEMORY: usize = 256 << 20;
const AMPLE_OPERATIONS: usize = 1024;

fn api(node: &FakeNode, limits: Limits) -> Api<FakeNode> {
    api_with_access(node, AccessPolicy::with_tokens(tokens(), false), limits)
}

fn api_with_access(node: &FakeNode, access: AccessPolicy, limits: Limits) -> Api<FakeNode> {
    Api::new(node.clone(), NodeCapacity::new(AMPLE_MEMORY, AMPLE_OPERATIONS), access, limits, Metrics::new(), 0xabc)
}

/// Builds an API whose requests share this much memory and this many operations.
fn api_within(node: &FakeNode, limits: Limits, memory: usize, operations: usize) -> Api<FakeNode> {
    let (access, capacity) = (AccessPolicy::with_tokens(tokens(), false), NodeCapacity::new(memory, operations));
    Api::new(node.clone(), capacity, access, limits, Metrics::new(), 0xabc)
}

/// Creates the session of a new client connection.
fn session(api: &Api<FakeNode>) -> Arc<ConnectionSession> {
    api.connect(Ipv4Addr::LOCALHOST.into()).expect("room for a connection")
}

/// A fully read response.
struct TestResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

impl TestResponse {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Formats the given headers, one per line.
    fn headers(&self, names: &[&str]) -> String {
        let line = |name: &&str| {
            let value = self.headers.get(*name).map_or("absent", |value| value.to_str().expect("a text header"));
            format!("{name}: {value}")
        };
        names.iter().map(line).collect::<Vec<_>>().join("\n")
    }

    /// Formats the status, type, outcome and detail of a problem as one line.
    fn problem(&self) -> String {
        let problem: super::types::Problem = serde_json::from_slice(&self.body).expect("a problem");
        assert_eq!(problem.status, self.status.as_u16());
        assert_eq!(self.headers["content-type"], "application/problem+json");
        assert!(problem.instance.is_some_and(|instance| instance.starts_with("urn:kvstore:request:00000abc-")));
        let name = problem.kind.trim_start_matches("urn:kvstore:error:");
        format!("{} {name} {:?}: {}", problem.status, problem.outcome, problem.detail)
    }
}

/// Sends a request in process, with the admin token unless an Authorization header is given.
async fn send_request(
    api: &Api<FakeNode>,
    line: &str,
    headers: &[(&str, &str)],
    body: impl Into<Bytes>,
) -> TestResponse {
    let (method, target) = line.split_once(' ').expect("a method and a target");
    let mut request = Request::builder().method(method).uri(target);
    if !headers.iter().any(|(name, _)| *name == "authorization") {
        request = request.header("authorization", format!("Bearer {}", token(Role::Admin)));
    }
    if !headers.iter().any(|(name, _)| *name == "host") {
        request = request.header("host", "node");
    }
    for (name, value) in headers.iter().filter(|(_, value)| *value != OMIT_HEADER) {
        request = request.header(*name, *value);
    }
    let request = request.body(Full::new(body.into())).expect("a request");
    let (parts, body) = api.respond(request, &session(api)).await.into_parts();
    let body = body.collect().await.expect("a body in memory").to_bytes();
    TestResponse { status: parts.status, headers: parts.headers, body }
}

/// Sends a request to a fresh node, and asserts that it fails with the `expected` problem.
async fn assert_problem(line: &str, headers: &[(&str, &str)], body: impl Into<Bytes>, expected: &str) {
    let response = send_request(&api(&FakeNode::default(), Limits::default()), line, headers, body).await;
    assert_eq!(response.problem(), expected, "{line}");
}
