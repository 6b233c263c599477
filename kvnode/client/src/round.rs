//! One pass over the endpoints. The next attempt starts when one fails, or beside one that stays silent (hedging).
//!
//! An attempt ends with the head of its response, so a large body is never requested twice. Every result and every
//! silence goes into the client's endpoint table, even if the caller drops the call.
//!
//! A single URL may be a load balancer that picks a node for each connection. If it is silent, the round therefore
//! closes its idle connections and tries it again.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use http::header;
use kvnode_api::headers::{KV_EPOCH, KV_ISSUED, KV_LOCATE, KV_REPLICA, KV_SESSION};

use super::Client;
use super::call::{ApiCall, AttemptError};
use super::endpoints::{Endpoint, EndpointOrder, MAX_HEDGE_DELAY, MIN_HEDGE_DELAY, UNKNOWN_EPOCH};
use super::error::root_cause;
use super::pools::{CONNECT_TIMEOUT, PoolKind};
use crate::clock;

/// Longer than the second for which a node counts keys.
const BULK_HEDGE_DELAY: Duration = Duration::from_millis(1500);
/// An endpoint is not blamed if the caller gives up sooner than this.
const MIN_SILENCE: Duration = Duration::from_millis(20);
/// A small call makes this many further attempts at a silent URL, because a new connection may reach the same node.
const SPARE_ATTEMPTS: usize = 2;
const BULK_SPARE_ATTEMPTS: usize = 1;

type ResponseHead = Result<reqwest::Response, AttemptError>;

pub(super) struct Round<'a> {
    client: &'a Client,
    target: &'a str,
    call: &'a ApiCall,
    deadline: Instant,
    untried: VecDeque<Endpoint>,
    /// Whether all endpoints have the same URL, which may then be tried again.
    may_reconnect: bool,
    reconnects_left: usize,
    hedge_delay: Duration,
    hedge_at: Option<Instant>,
    attempts: FuturesUnordered<BoxFuture<'a, (usize, ResponseHead)>>,
    /// The endpoint and start of each running attempt, by its number.
    pending: BTreeMap<usize, (Endpoint, Instant)>,
    has_response: bool,
}

impl<'a> Round<'a> {
    /// Orders the endpoints and chooses the hedge delay. A bulk call, such as a listing or a large value, gets its own
    /// delay and fewer reconnects, because even a healthy node may take long over it.
    pub(super) fn new(client: &'a Client, target: &'a str, call: &'a ApiCall, deadline: Instant) -> Self {
        let key = client.key_to_locate(call);
        let untried = VecDeque::from(client.table().ordered_for(client.order, key));
        let has_single_url = untried.iter().all(|endpoint| endpoint.url == untried[0].url);
        let may_reconnect = client.may_use_any_node && has_single_url;

        let delay = if call.is_bulk() { BULK_HEDGE_DELAY } else { client.table().hedge_delay() };
        let hedge_delay = if may_reconnect && untried.len() == 1 {
            // A hedge could only reconnect to the same endpoint, so it waits at least the longest usual delay.
            delay.max(MAX_HEDGE_DELAY)
        } else {
            // Most of the timeout must be left for the other endpoints.
            delay.min(client.timeout / 4)
        };

        Self {
            client,
            target,
            call,
            deadline,
            untried,
            may_reconnect,
            reconnects_left: if call.is_bulk() { BULK_SPARE_ATTEMPTS } else { SPARE_ATTEMPTS },
            hedge_delay,
            hedge_at: None,
            attempts: FuturesUnordered::new(),
            pending: BTreeMap::new(),
            has_response: false,
        }
    }

    /// Starts an attempt on the next untried endpoint, and returns the first attempt to end. It hedges whenever
    /// `hedge_at` passes meanwhile. Returns `None` once no attempt is left.
    pub(super) async fn next_result(&mut self) -> Option<(Endpoint, ResponseHead)> {
        if let Some(endpoint) = self.untried.pop_front() {
            self.launch(endpoint);
        }

        let (number, head) = loop {
            let Some(hedge_at) = self.hedge_at else { break self.attempts.next().await? };
            match clock::until(hedge_at, self.attempts.next()).await {
                Some(ended) => break ended?,
                None => self.hedge(),
            }
        };

        let (endpoint, started) = self.pending.remove(&number)?;
        self.record_result(&endpoint, started, &head);
        Some((endpoint, head))
    }

    /// Updates the endpoint table with the result of an attempt, and may queue a new connection after a timeout.
    fn record_result(&mut self, endpoint: &Endpoint, started: Instant, head: &ResponseHead) {
        let now = clock::monotonic_now();
        let is_unavailable = |response: &reqwest::Response| matches!(response.status().as_u16(), 502..=504);
        match head {
            Ok(response) if !is_unavailable(response) => {
                let epoch = response.headers().get(KV_EPOCH).and_then(|value| value.to_str().ok()?.parse().ok());
                self.client.table().record_response(endpoint, now - started, epoch.unwrap_or(UNKNOWN_EPOCH));

                let replica = response.headers().get(KV_REPLICA).and_then(|value| value.to_str().ok());
                if let Some((key, address)) = self.client.key_to_locate(self.call).zip(replica) {
                    self.client.table().record_replica(key, address);
                }
                self.has_response = true;
            }
            // The connection timed out. Behind a load balancer, a new one may reach another node.
            Err(AttemptError::NotSent(_)) if now >= started + CONNECT_TIMEOUT => {
                self.client.table().record_failure(endpoint, now);
                // An attempt that the deadline cuts short would make the outcome of a write unknown.
                let has_time_to_reconnect = now + CONNECT_TIMEOUT + MIN_HEDGE_DELAY < self.deadline;
                if self.may_reconnect && self.untried.is_empty() && has_time_to_reconnect {
                    self.untried.push_back(self.replacement_for(endpoint));
                }
            }
            Err(AttemptError::Lost(_)) if now >= self.deadline => self.record_silence(endpoint, started),
            // An attempt that began after the deadline was never sent, so its endpoint is not blamed.
            _ if started >= self.deadline => {}
            _ => self.client.table().record_failure(endpoint, now),
        }
    }

    pub(super) fn stop_launching(&mut self) {
        self.untried.clear();
        self.may_reconnect = false;
    }

    /// Records that the latest attempt is silent, and starts another beside it if the call is safe to repeat.
    fn hedge(&mut self) {
        const HEDGE_DELAY_GROWTH: u32 = 3;

        self.hedge_at = None;
        let Some((silent, started)) = self.pending.values().next_back().cloned() else { return };
        self.record_silence(&silent, started);
        if !self.client.may_hedge(self.call) {
            return;
        }

        if let Some(endpoint) = self.untried.pop_front() {
            // The next hedge waits longer: a second silent node suggests an overload, which more attempts make worse.
            self.hedge_delay *= HEDGE_DELAY_GROWTH;
            self.launch(endpoint);
        } else if self.may_reconnect && self.reconnects_left > 0 {
            self.reconnects_left -= 1;
            self.launch(self.replacement_for(&silent));
        }
    }

    fn record_silence(&self, endpoint: &Endpoint, started: Instant) {
        self.client.table().record_failure(endpoint, clock::monotonic_now());
        if self.may_reconnect {
            self.client.credentials.pools().close_older_than(endpoint, started);
        }
    }

    /// Returns the silent endpoint itself, unless a lookup has found other addresses since the round began.
    fn replacement_for(&self, silent: &Endpoint) -> Endpoint {
        let table = self.client.table();
        let mut endpoints = table.ordered(self.client.order).into_iter();
        // A connection to the bare name went to its first address.
        endpoints.rfind(|endpoint| table.failed_at(endpoint).is_none()).unwrap_or_else(|| silent.clone())
    }

    /// Starts an attempt on `endpoint`, and restarts the hedge timer.
    fn launch(&mut self, endpoint: Endpoint) {
        let Self { client, target, call, deadline, .. } = *self;
        let now = clock::monotonic_now();
        // The number matches the attempt's result to its entry in `pending`, where the latest attempt sorts last.
        let number = self.pending.keys().next_back().map_or(0, |last| last + 1);

        let destination = endpoint.clone();
        self.attempts
            .push(Box::pin(async move { (number, client.attempt(&destination, target, call, deadline).await) }));
        self.pending.insert(number, (endpoint, now));
        self.hedge_at = Some(now + self.hedge_delay);
    }
}

impl Drop for Round<'_> {
    /// Marks the endpoints of abandoned attempts as failed. Otherwise a caller that always gives up early would meet
    /// the same silent endpoint every time.
    fn drop(&mut self) {
        if self.has_response {
            return;
        }

        let now = clock::monotonic_now();
        for (endpoint, started) in self.pending.values() {
            let silence = now - *started;
            // Both branches move the endpoint last, but only a long silence may also close its idle connections.
            if silence >= MIN_HEDGE_DELAY {
                self.record_silence(endpoint, *started);
            } else if silence >= MIN_SILENCE {
                self.client.table().record_failure(endpoint, now);
            }
        }
    }
}

impl Client {
    /// Without an issue time, a node could apply the abandoned attempt of a write much later.
    pub(super) fn may_hedge(&self, call: &ApiCall) -> bool {
        let has_time = || self.cluster_time().seconds_at(clock::monotonic_now()).is_some();
        call.method == http::Method::GET
            || call.reads_keys()
            || (call.is_idempotent() && self.issue_time.is_some() && has_time())
    }

    /// Returns the encoded key of a call that may go straight to a replica. It must be hedged soon, or one hung node
    /// would hold up every client. Locks keep their connection, and an explicit order of endpoints stands.
    fn key_to_locate<'a>(&self, call: &'a ApiCall) -> Option<&'a str> {
        let key = call.path_and_query.strip_prefix("/v1/kv/")?.split('?').next()?;
        let may_choose = matches!((self.order, self.pool), (EndpointOrder::Random(_), PoolKind::Application));
        (may_choose && !call.is_bulk() && self.may_hedge(call)).then_some(key)
    }

    /// Sends one request, and waits for the head of its response.
    pub(super) async fn attempt(
        &self,
        endpoint: &Endpoint,
        target: &str,
        call: &ApiCall,
        deadline: Instant,
    ) -> ResponseHead {
        let now = clock::monotonic_now();
        if now >= deadline {
            return Err(AttemptError::NotSent("the deadline had already passed".to_owned()));
        }

        // All attempts of a write carry the same issue time, so that nodes apply it at most once. This attempt is
        // counted before it is sent, because the future may be dropped at any time.
        let issue_seconds =
            self.issue_time.as_ref().and_then(|time| time.begin_attempt(self.cluster_time().seconds_at(now)));
        let asks_for_replica = self.key_to_locate(call).is_some();
        let sending = self.credentials.send(self.pool, &call.method, endpoint, target, |request| {
            complete_request(request, call, issue_seconds, asks_for_replica)
        });

        match clock::until(deadline, sending).await {
            Some(Ok(response)) => Ok(response),
            Some(Err(error)) if error.is_connect() || error.is_builder() => {
                // The request never left this machine, so it does not count after all.
                if let Some(issue_time) = &self.issue_time {
                    issue_time.retract_attempt();
                }
                Err(AttemptError::NotSent(self.credentials.describe(&error)))
            }
            Some(Err(error)) => Err(AttemptError::Lost(root_cause(&error))),
            None => Err(AttemptError::timed_out()),
        }
    }
}

/// Adds the headers and the body of `call`. `issue_seconds` is the cluster's time when a write was first sent, if it is
/// known. With `asks_for_replica`, the node is asked to name a replica of the key in its response.
fn complete_request(
    mut request: reqwest::RequestBuilder,
    call: &ApiCall,
    issue_seconds: Option<u64>,
    asks_for_replica: bool,
) -> reqwest::RequestBuilder {
    if asks_for_replica {
        request = request.header(KV_LOCATE, "true");
    }
    if let Some(content_type) = &call.content_type {
        request = request.header(header::CONTENT_TYPE, content_type);
    }
    if let Some(issue_seconds) = issue_seconds {
        request = request.header(KV_ISSUED, issue_seconds);
    }
    for (name, value) in &call.headers {
        // Nodes reject a session without an issue time.
        if *name == KV_SESSION && issue_seconds.is_none() {
            continue;
        }
        request = request.header(name, value);
    }
    if let Some(body) = &call.body {
        request = request.body(body.clone());
    }
    request
}
