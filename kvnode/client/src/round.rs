//! One pass over the endpoints. The next attempt starts when one fails, or beside one that stays silent (hedging).
//!
//! An attempt ends with the head of its response, so a large body is never requested twice. Every result and every
//! silence goes into the client's endpoint table, even if the caller drops the call.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use http::header;
use kvnode_api::headers::{KV_EPOCH, KV_ISSUED, KV_LOCATE, KV_REPLICA, KV_SESSION};

use super::Client;
use super::call::{ApiCall, AttemptError};
use super::credentials::PoolKind;
use super::endpoints::{EndpointOrder, MAX_HEDGE_DELAY};
use super::error::root_cause;
use crate::clock;

/// Longer than the second for which a node counts keys.
const BULK_HEDGE_DELAY: Duration = Duration::from_millis(1500);
/// An endpoint is not blamed if the caller gives up sooner than this.
const MIN_SILENCE: Duration = Duration::from_millis(20);

type ResponseHead = Result<reqwest::Response, AttemptError>;

pub(super) struct Round<'a> {
    client: &'a Client,
    target: &'a str,
    call: &'a ApiCall,
    deadline: Instant,
    untried: VecDeque<String>,
    /// A single endpoint may be a load balancer, where a second connection reaches another node.
    spare: Option<String>,
    hedge_delay: Duration,
    hedge_at: Option<Instant>,
    attempts: FuturesUnordered<BoxFuture<'a, (usize, ResponseHead)>>,
    /// The endpoint and start of each running attempt, by its number.
    pending: BTreeMap<usize, (String, Instant)>,
    has_response: bool,
}

impl<'a> Round<'a> {
    pub(super) fn new(client: &'a Client, target: &'a str, call: &'a ApiCall, deadline: Instant) -> Self {
        let key = client.key_to_locate(call);
        let untried = VecDeque::from(client.table().ordered_for(client.order, key));
        let spare = untried.front().filter(|_| untried.len() == 1 && client.may_be_balanced).cloned();
        let delay = if call.is_bulk() { BULK_HEDGE_DELAY } else { client.table().hedge_delay() };
        let hedge_delay = if spare.is_some() { delay.max(MAX_HEDGE_DELAY) } else { delay.min(client.timeout / 4) };
        let (attempts, pending, hedge_at, has_response) = (FuturesUnordered::new(), BTreeMap::new(), None, false);
        Self { client, target, call, deadline, untried, spare, hedge_delay, hedge_at, attempts, pending, has_response }
    }

    /// Starts an attempt, and returns the endpoint and result of the next one that ends.
    pub(super) async fn next_result(&mut self) -> Option<(String, ResponseHead)> {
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
        let ((endpoint, started), now) = (self.pending.remove(&number)?, clock::monotonic_now());
        match &head {
            Ok(response) if !matches!(response.status().as_u16(), 502..=504) => {
                let epoch = response.headers().get(KV_EPOCH).and_then(|value| value.to_str().ok()?.parse().ok());
                self.client.table().record_response(&endpoint, now - started, epoch.unwrap_or(0));
                let replica = response.headers().get(KV_REPLICA).and_then(|value| value.to_str().ok());
                if let Some((key, address)) = self.client.key_to_locate(self.call).zip(replica) {
                    self.client.table().record_replica(key, address);
                }
                self.has_response = true;
            }
            _ if started < self.deadline => self.client.table().record_failure(&endpoint, now),
            _ => {}
        }
        Some((endpoint, head))
    }

    pub(super) fn stop_launching(&mut self) {
        (self.untried, self.spare) = (VecDeque::new(), None);
    }

    fn hedge(&mut self) {
        // Two silent nodes suggest an overload, which a third attempt would make worse.
        (self.hedge_at, self.hedge_delay) = (None, 3 * self.hedge_delay);
        if let Some((silent, _)) = self.pending.values().next_back() {
            self.client.table().record_failure(silent, clock::monotonic_now());
        }
        if self.client.may_hedge(self.call)
            && let Some(endpoint) = self.untried.pop_front().or_else(|| self.spare.take())
        {
            self.launch(endpoint);
        }
    }

    fn launch(&mut self, endpoint: String) {
        let (client, call, deadline, now) = (self.client, self.call, self.deadline, clock::monotonic_now());
        let number = self.pending.keys().next_back().map_or(0, |last| last + 1);
        let url = format!("{endpoint}{}", self.target);
        self.attempts.push(Box::pin(async move { (number, client.attempt(&url, call, deadline).await) }));
        self.pending.insert(number, (endpoint, now));
        self.hedge_at = Some(now + self.hedge_delay);
    }
}

impl Drop for Round<'_> {
    /// A caller with a short deadline of its own would otherwise meet the same silent endpoint every time.
    fn drop(&mut self) {
        let now = clock::monotonic_now();
        for (endpoint, started) in self.pending.values() {
            if !self.has_response && now - *started >= MIN_SILENCE {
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
    pub(super) async fn attempt(&self, url: &str, call: &ApiCall, deadline: Instant) -> ResponseHead {
        let now = clock::monotonic_now();
        if now >= deadline {
            return Err(AttemptError::NotSent("the deadline had already passed".to_owned()));
        }
        let issued = self.issue_time.as_ref().and_then(|time| time.begin_attempt(self.cluster_time().seconds_at(now)));
        let locates = self.key_to_locate(call).is_some();
        let sending = self
            .credentials
            .send(self.pool, &call.method, url, |request| complete_request(request, call, issued, locates));
        match clock::until(deadline, sending).await {
            Some(Ok(response)) => Ok(response),
            Some(Err(error)) if error.is_connect() || error.is_builder() => {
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

fn complete_request(
    mut request: reqwest::RequestBuilder,
    call: &ApiCall,
    issued: Option<u64>,
    locates: bool,
) -> reqwest::RequestBuilder {
    if locates {
        request = request.header(KV_LOCATE, "true");
    }
    if let Some(content_type) = &call.content_type {
        request = request.header(header::CONTENT_TYPE, content_type);
    }
    if let Some(issued) = issued {
        request = request.header(KV_ISSUED, issued);
    }
    // Nodes reject a session without an issue time.
    for (name, value) in call.headers.iter().filter(|(name, _)| issued.is_some() || *name != KV_SESSION) {
        request = request.header(name, value);
    }
    call.body.clone().into_iter().fold(request, reqwest::RequestBuilder::body)
}
