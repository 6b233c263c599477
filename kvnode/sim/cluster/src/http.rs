//! A minimal HTTP/1.1 client over the simulated network, with one connection per request.
//!
//! It distinguishes a request that was never sent from one that got no response, because only the second may have been
//! applied. Every error response is checked against guarantee 5.

use std::fmt::{self, Display, Write as _};
use std::time::Duration;

use kvnode_api::types::{Outcome, Problem};
use kvsim_world::net::TcpStream;
use kvsim_world::time::{self, Instant};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::history::WriteId;
use crate::nodes::API_PORT;
use crate::run::{Rule, Sim};
use crate::{failing_nodes, promptness, tokens};

/// Three times the daemon's default deadline of an operation.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);
/// The number of conditional writes whose results a proposal lists.
const LISTED_WRITES: usize = 8;

#[derive(Debug, Clone, Default)]
pub(crate) struct SimRequest {
    /// The method and the target, as in `GET /v1/ring`.
    pub(crate) line: String,
    headers: String,
    body: String,
    /// The time at which the network discards the request if no node has read it.
    pub(crate) expires_at: Option<Instant>,
    pub(crate) forgetting: Forgetting,
}

/// The cases in which a healthy cluster need not distinguish a request from its earlier attempts.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Forgetting {
    #[default]
    Never,
    /// Once more writes have followed this value than a proposal lists: the request has its ETag and no issue time.
    LongAfter(WriteId),
    Allowed,
}

#[derive(Debug, Clone)]
pub(crate) struct SimResponse {
    pub(crate) status: u16,
    head: String,
    pub(crate) body: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SendFailure {
    NotSent,
    NoResponse,
}

impl SimRequest {
    pub(crate) fn new(line: impl Into<String>) -> Self {
        Self { line: line.into(), ..Self::default() }
    }

    pub(crate) fn header(mut self, name: &str, value: &str) -> Self {
        write!(self.headers, "{name}: {value}\r\n").expect("a string accepts every write");
        self
    }

    /// Replaces the admin token that every request has in a plan with tokens.
    pub(crate) fn token(self, secret: &str) -> Self {
        self.header("authorization", &format!("Bearer {secret}"))
    }

    pub(crate) fn body(self, body: String) -> Self {
        Self { body, ..self }
    }

    pub(crate) fn json(self, body: &serde_json::Value) -> Self {
        self.header("content-type", "application/json").body(body.to_string())
    }

    pub(crate) fn is_update(&self) -> bool {
        self.line.contains("?op=") || self.line.contains("keep_ttl")
    }

    /// Whether a write has neither a condition nor the form of an update.
    pub(crate) fn is_plain(&self) -> bool {
        !self.is_update() && !self.headers.contains("match: ")
    }

    /// Whether two writes of one key differ in more than their query.
    pub(crate) fn differs_from(&self, other: &Self) -> bool {
        self.line.split('?').next() != other.line.split('?').next()
            || self.headers != other.headers
            || self.body != other.body
    }

    pub(crate) fn may_be_forgotten(&self, sim: &Sim) -> bool {
        match self.forgetting {
            Forgetting::Never => false,
            Forgetting::LongAfter(value) => sim.history.borrow().writes_after(value) > LISTED_WRITES,
            Forgetting::Allowed => true,
        }
    }

    /// Connects and sends the request.
    pub(crate) async fn open(&self, sim: &Sim, node: usize) -> Result<TcpStream, SendFailure> {
        let address = format!("{}:{API_PORT}", sim.nodes.get(node).host.ip());
        let connecting = time::until(time::now() + Duration::from_secs(1), TcpStream::connect(&address));
        let mut stream = connecting.await.and_then(Result::ok).ok_or(SendFailure::NotSent)?;
        let lacks_token = sim.plan.has_tokens && !self.headers.contains("authorization: ");
        let with_token = lacks_token.then(|| self.clone().token(tokens::ROOT_SECRET));
        let Self { line, headers, body, expires_at, .. } = with_token.as_ref().unwrap_or(self);
        expires_at.iter().for_each(|at| stream.expire_at(*at));
        let length = body.len();
        let text = format!(
            "{line} HTTP/1.1\r\nhost: sim\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n{body}"
        );
        stream.write_all(text.as_bytes()).await.map_err(|_| SendFailure::NoResponse)?;
        Ok(stream)
    }

    pub(crate) async fn send(&self, sim: &Sim, node: usize) -> Result<SimResponse, SendFailure> {
        self.send_within(sim, node, RESPONSE_TIMEOUT).await
    }

    pub(crate) async fn send_within(
        &self,
        sim: &Sim,
        node: usize,
        timeout: Duration,
    ) -> Result<SimResponse, SendFailure> {
        let began = time::now();
        let result = self.exchange(sim, node, timeout).await;
        if self.expires_at.is_none_or(|at| time::now() < at) {
            promptness::check(sim, node, self, began, &result);
            failing_nodes::record(sim, node, self, began, &result);
        }
        result
    }

    async fn exchange(&self, sim: &Sim, node: usize, timeout: Duration) -> Result<SimResponse, SendFailure> {
        let mut stream = self.open(sim, node).await?;
        let mut bytes = Vec::with_capacity(1024);
        time::until(time::now() + timeout, stream.read_to_end(&mut bytes)).await;
        let response = SimResponse::parse(&bytes).ok_or(SendFailure::NoResponse)?;
        if response.status == 503 && response.json::<Problem>().is_some_and(|it| it.outcome != Outcome::NotApplied) {
            sim.fail(Rule::HonestErrors, format!("{} got a 503 that is not not_applied: {}", self.line, response.body));
        }
        if matches!(response.status, 400 | 405 | 415 | 500) {
            sim.fail(Rule::NoCrash, format!("{} got {}: {}", self.line, response.status, response.body));
        }
        Ok(response)
    }

    /// Sends the request and parses the JSON body. Returns `None` on any failure.
    pub(crate) async fn fetch<T: DeserializeOwned>(&self, sim: &Sim, node: usize) -> Option<T> {
        self.send(sim, node).await.ok().filter(|response| response.status < 300)?.json()
    }
}

impl Display for SimRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} [{}]", self.line, self.headers.trim_end().replace("\r\n", ", "))
    }
}

impl Display for SimResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.json::<Problem>().map_or_else(|| self.body.clone(), |problem| problem.kind);
        write!(f, "{} {} {text}", self.status, self.header("etag").unwrap_or("-"))
    }
}

impl SimResponse {
    /// Whether the request succeeded, or was refused because of the key's value.
    pub(crate) fn is_decided(&self) -> bool {
        matches!(self.status, 200..300 | 404 | 412)
    }

    pub(crate) fn is_not_applied(&self) -> bool {
        self.json::<Problem>().is_some_and(|problem| problem.outcome == Outcome::NotApplied)
    }

    /// Parses an HTTP response. Returns `None` if it is incomplete.
    fn parse(bytes: &[u8]) -> Option<Self> {
        let (head, body) = str::from_utf8(bytes).ok()?.split_once("\r\n\r\n")?;
        let response = Self { status: head.get(9..12)?.parse().ok()?, head: head.to_owned(), body: body.to_owned() };
        let length = response.header("content-length").map_or(Some(0), |length| length.parse().ok())?;
        (body.len() == length).then_some(response)
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    pub(crate) fn json<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_str(&self.body).ok()
    }
}
