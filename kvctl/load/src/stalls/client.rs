//! Reads and writes counters through one node, and reconnects after a broken connection.
//!
//! Nodes handle a write differently if it has idempotency headers. So every second conditional write or increment has
//! them, as from the client libraries, and the rest have none, as from curl.

use std::time::Instant;

use bytes::Bytes;
use http::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use kvnode_api::headers::{KV_ISSUED, KV_OPERATION, KV_SEQUENCE, KV_SESSION, KV_TIME};
use kvnode_runtime::clock;

use crate::connection::{Connection, LoadFailure, LoadTarget};

type Header = (HeaderName, HeaderValue);

pub(super) struct CounterClient<'a> {
    target: &'a LoadTarget,
    connection: Option<Connection>,
    session: u64,
    sequence: u64,
    /// The last `Kv-Time`, and when it arrived.
    node_time: Option<(u64, Instant)>,
}

impl<'a> CounterClient<'a> {
    pub(super) fn new(target: &'a LoadTarget) -> Self {
        Self { target, connection: None, session: rand::random(), sequence: 0, node_time: None }
    }

    /// Returns the count and its ETag. A missing key counts as zero.
    pub(super) async fn read(&mut self, path: &str) -> Result<(u64, Option<HeaderValue>), LoadFailure> {
        let (mut headers, body) = match self.send(Method::GET, path, Vec::new(), Bytes::new()).await {
            Err(LoadFailure::Status(404)) => return Ok((0, None)),
            response => response?,
        };
        let count = str::from_utf8(&body).ok().and_then(|text| text.parse().ok());
        Ok((count.ok_or(LoadFailure::WrongValue)?, headers.remove(ETAG)))
    }

    pub(super) async fn put(&mut self, path: &str, count: u64) -> Result<(), LoadFailure> {
        self.send(Method::PUT, path, Vec::new(), count.to_string().into()).await.map(drop)
    }

    pub(super) async fn delete(&mut self, path: &str) -> Result<(), LoadFailure> {
        self.send(Method::DELETE, path, Vec::new(), Bytes::new()).await.map(drop)
    }

    /// Writes `count` if the key still has `etag`, or is absent if `etag` is `None`. Returns whether it was written.
    pub(super) async fn compare_and_set(
        &mut self,
        path: &str,
        etag: Option<HeaderValue>,
        count: u64,
    ) -> Result<bool, LoadFailure> {
        let mut headers = self.next_idempotency_headers(|session, number| {
            [(KV_OPERATION, format!("{session:x}-{number}")), (KV_SESSION, format!("{session:x}:{number}"))]
        });
        headers.push(etag.map_or((IF_NONE_MATCH, HeaderValue::from_static("*")), |etag| (IF_MATCH, etag)));
        match self.send(Method::PUT, path, headers, count.to_string().into()).await {
            Err(LoadFailure::Status(status)) if status == StatusCode::PRECONDITION_FAILED => Ok(false),
            response => response.map(|_| true),
        }
    }

    pub(super) async fn increment(&mut self, path: &str) -> Result<(), LoadFailure> {
        let headers = self.next_idempotency_headers(|session, number| {
            [(KV_OPERATION, format!("{session:x}")), (KV_SEQUENCE, number.to_string())]
        });
        self.send(Method::POST, &format!("{path}?op=increment"), headers, Bytes::new()).await.map(drop)
    }

    /// Returns the idempotency headers of the next write; every second write gets none. `id_headers` formats the
    /// session and the sequence number.
    fn next_idempotency_headers(&mut self, id_headers: fn(u64, u64) -> [(HeaderName, String); 2]) -> Vec<Header> {
        self.sequence += 1;
        if self.sequence.is_multiple_of(2) {
            return Vec::new();
        }

        // `Kv-Issued` is a time on the node's clock, which is unknown until a response has reported it.
        let Some((node_seconds, received_at)) = self.node_time else { return Vec::new() };
        let issued = node_seconds.saturating_add((clock::monotonic_now() - received_at).as_secs());
        let headers = id_headers(self.session, self.sequence).into_iter().chain([(KV_ISSUED, issued.to_string())]);
        headers.map(|(name, value)| (name, value.parse().expect("invariant: the value is ASCII"))).collect()
    }

    /// Sends a request, and notes the node's clock from the response. The connection is kept only if a response came.
    async fn send(
        &mut self,
        method: Method,
        path: &str,
        headers: Vec<Header>,
        body: Bytes,
    ) -> Result<(HeaderMap, Bytes), LoadFailure> {
        let mut connection = self.connect().await?;
        let (status, headers, body) = connection.exchange_with_all(method, path, headers, body).await?;
        self.connection = Some(connection);
        let seconds = headers.get(KV_TIME).and_then(|value| value.to_str().ok()?.parse().ok());
        self.node_time = seconds.map(|seconds| (seconds, clock::monotonic_now()));
        if status.is_success() { Ok((headers, body)) } else { Err(LoadFailure::Status(status.as_u16())) }
    }

    async fn connect(&mut self) -> Result<Connection, LoadFailure> {
        if let Some(mut connection) = self.connection.take()
            && connection.is_open().await
        {
            return Ok(connection);
        }
        Connection::open(self.target).await
    }
}
