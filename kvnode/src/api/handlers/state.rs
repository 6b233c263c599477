//! The API state that every handler receives, and the admission steps that handlers call.
//!
//! It imports no handler. `service` adds the function from request to response.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use http::{HeaderValue, header};

use super::accounts::Accounts;
use super::audit::AuditLog;
use super::auth::AccessPolicy;
use super::issue_time::TimeHeader;
use super::slow::SlowLog;
use crate::admission::{AdmissionRefusal, AdmissionTicket, ConnectionTable, NodeCapacity, RequestCost, TokenAccount};
use crate::api::limits::{Gate, Limits, MAX_BATCHED_OPERATIONS, REQUEST_OVERHEAD_BYTES};
use crate::api::outbox::Outbox;
use crate::api::problem::{ApiError, RATE_LIMITED};
use crate::api::session::ConnectionSession;
use crate::metrics::{MetricSample, Metrics};
use crate::node::service::NodeService;
use crate::runtime::log::dropped_lines;
use crate::runtime::{clock, expiry};

/// The API of one node. Cheap to clone; clones share limits and metrics.
#[derive(Clone)]
pub(crate) struct Api<S> {
    pub(in crate::api) node: S,
    pub(in crate::api) shared: Arc<ApiState>,
}

/// The state that all requests share.
pub(in crate::api) struct ApiState {
    pub(in crate::api) access: AccessPolicy,
    pub(in crate::api) limits: Limits,
    pub(in crate::api) metrics: Metrics,
    pub(in crate::api) capacity: Arc<NodeCapacity>,
    pub(super) accounts: Accounts,
    connections: Arc<ConnectionTable>,
    /// Counts key requests from their head to their response. This gate and the next two have no limit.
    pub(super) requests: Gate,
    /// Counts the bytes of large request bodies.
    pub(in crate::api) bodies: Gate,
    /// Bytes of responses that clients have not read yet.
    pub(in crate::api) unsent_responses: Gate,
    /// One permit for each operation of a large batch in flight.
    pub(super) batched: tokio::sync::Semaphore,
    pub(super) time: TimeHeader,
    pub(super) slow: SlowLog,
    pub(super) audit: AuditLog,
    /// A random number for this process, so that request ids differ between restarts.
    pub(super) run_id: u32,
    pub(super) failed_requests: AtomicU64,
}

impl<S: NodeService> Api<S> {
    /// Creates the API. `run_id` is a random number that makes the ids of failed requests unique across restarts.
    #[must_use]
    pub(crate) fn new(
        node: S,
        capacity: Arc<NodeCapacity>,
        access: AccessPolicy,
        limits: Limits,
        metrics: Metrics,
        run_id: u32,
    ) -> Self {
        let shared = Arc::new(ApiState {
            access,
            accounts: Accounts::new(&capacity),
            capacity,
            connections: ConnectionTable::new(limits.max_connections, limits.idle_grace),
            // These three gates only count. `capacity` enforces the limits.
            requests: Gate::new(usize::MAX),
            bodies: Gate::new(usize::MAX),
            unsent_responses: Gate::new(usize::MAX),
            batched: tokio::sync::Semaphore::new(MAX_BATCHED_OPERATIONS),
            audit: AuditLog::default(),
            time: TimeHeader::default(),
            slow: SlowLog::new(limits.slow_request),
            limits,
            metrics,
            run_id,
            failed_requests: AtomicU64::new(0),
        });
        Self { node, shared }
    }

    /// Admits a new connection, or returns `None` if the node has no room for it.
    pub(in crate::api) fn connect(&self, peer: IpAddr) -> Option<Arc<ConnectionSession>> {
        let shared = &self.shared;
        let Some(connection) = shared.connections.admit(peer, clock::monotonic_now()) else {
            shared.metrics.shed(AdmissionRefusal::Connections.name());
            return None;
        };
        let anonymous = Arc::clone(&shared.accounts.anonymous);
        Some(Arc::new(ConnectionSession::new(peer, connection, Outbox::new(&shared.unsent_responses), anonymous)))
    }
}

impl ApiState {
    /// Reserves memory for a request with `bytes` of data.
    pub(super) async fn reserve(
        &self,
        ticket: &mut AdmissionTicket,
        bytes: usize,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let reserved = ticket.reserve(REQUEST_OVERHEAD_BYTES + bytes, deadline).await;
        reserved.map_err(|refusal| self.shed(ticket.account(), refusal))
    }

    /// Admits the request as an operation in flight, waiting until `deadline` at most.
    pub(super) async fn start_operation(
        &self,
        ticket: &mut AdmissionTicket,
        work: RequestCost,
        now: Instant,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let started = ticket.start(work, now, deadline).await;
        started.map_err(|refusal| self.shed(ticket.account(), refusal))
    }

    /// Charges `operations` against the token's rate limit, if it has one.
    pub(super) fn limit_rate(
        &self,
        account: &TokenAccount,
        rate: Option<NonZeroU32>,
        operations: usize,
    ) -> Result<(), ApiError> {
        let Some(rate) = rate else { return Ok(()) };
        let Err(wait) = account.take_rate(rate, clock::monotonic_now()) else {
            // The first operation was admitted and charged. The others are charged without a check.
            account.add_to_rate(rate, operations.saturating_sub(1));
            return Ok(());
        };

        self.count_refusal(account, AdmissionRefusal::Rate);
        // Rounded up, so that the retry is not too early.
        let seconds = (wait + Duration::from_nanos(999_999_999)).as_secs();
        Err(ApiError::new(RATE_LIMITED, format!("the token is limited to {rate} requests per second on each node"))
            .with_header(header::RETRY_AFTER, HeaderValue::from(seconds))
            .with_hint(format!("try again in {seconds} s, or ask for a token with a higher --rate")))
    }

    /// Counts and returns the error for a token that has used up its share of a resource.
    pub(super) fn shed(&self, account: &TokenAccount, refusal: AdmissionRefusal) -> ApiError {
        self.count_refusal(account, refusal);
        ApiError::overloaded(match refusal {
            AdmissionRefusal::Requests | AdmissionRefusal::Rate => {
                "the token has its share of the node's operations in flight"
            }
            AdmissionRefusal::Memory => "the token's requests and unread responses fill its share of the node's memory",
            AdmissionRefusal::Paced => {
                "the request waited too long behind the token's other requests; send fewer at once"
            }
            AdmissionRefusal::Connections => "the token has its share of the node's connections",
            AdmissionRefusal::Watchers => "the token has its share of the node's watchers, or of the memory for them",
        })
    }

    fn count_refusal(&self, account: &TokenAccount, refusal: AdmissionRefusal) {
        self.metrics.shed(refusal.name());
        account.count_refusal(refusal);
    }

    /// Counts and returns the error for a connection with too many unread responses.
    pub(super) fn unread_responses_error(&self) -> ApiError {
        self.metrics.shed("answers");
        ApiError::overloaded("responses that the client has not read fill the memory of this connection")
    }

    /// Returns the metrics of admission control and of each token, the dropped log lines and the certificate's expiry.
    pub(super) fn samples(&self) -> Vec<MetricSample> {
        let to_f64 = |count: usize| as_f64(count as u64);
        let (used_bytes, budget_bytes) = self.capacity.memory();
        let transfers = self.capacity.transfer_bytes();
        let window = self.capacity.window().unwrap_or_default();

        let mut samples = vec![
            MetricSample::gauge("inflight_requests", "Operations in flight", to_f64(self.capacity.requests())),
            MetricSample::gauge("connections", "Open client connections", to_f64(self.connections.count())),
            MetricSample::gauge("request_memory_bytes", "Bytes of request data held or reserved", to_f64(used_bytes)),
            MetricSample::gauge("request_memory_limit_bytes", "The budget for request data", to_f64(budget_bytes)),
            MetricSample::gauge("transfer_memory_bytes", "Bytes of that budget that transfers hold", to_f64(transfers)),
            MetricSample::gauge(
                "pacing_window",
                "Requests that a busy token may run at once; 0 without pacing",
                window,
            ),
            MetricSample::gauge("request_body_bytes", "Bytes of large bodies held", to_f64(self.bodies.count())),
            MetricSample::gauge(
                "answer_bytes",
                "Bytes of responses that clients have not read",
                to_f64(self.unsent_responses.count()),
            ),
            MetricSample::counter(
                "log_lines_dropped",
                "Log lines dropped because the output was too slow",
                as_f64(dropped_lines()),
            ),
        ];

        if let Some(end) = expiry::certificate_expiry() {
            let help = "When the certificate of this node expires, in seconds since 1970";
            samples.push(MetricSample::gauge("certificate_end_seconds", help, as_f64(end.unsigned_abs())));
        }
        samples.extend(self.token_samples());
        samples
    }

    /// Returns the per-token metrics. A token that has made no request reports only its expiry.
    fn token_samples(&self) -> Vec<MetricSample> {
        let mut samples = Vec::new();
        for (name, terms, account) in self.accounts.all(self.access.tokens().as_ref()) {
            let mut add = |sample: MetricSample| samples.push(sample.with("token", name.as_str()));
            if let Some(at) = terms.expires_at {
                add(MetricSample::gauge(
                    "token_expiry_seconds",
                    "When a token expires, in seconds since 1970",
                    as_f64(at),
                ));
            }

            let usage = account.usage();
            if usage.requests == 0 {
                continue;
            }

            add(MetricSample::counter("token_requests", "Requests of a token", as_f64(usage.requests)));
            for (name, help, count) in [
                ("token_inflight_requests", "Operations of a token in flight", usage.in_flight),
                ("token_memory_bytes", "Bytes of request data that a token holds or has reserved", usage.bytes),
                ("token_watchers", "Open watches of a token", usage.watchers),
                ("token_connections", "Open connections of a token", self.connections.held_by(&account)),
            ] {
                add(MetricSample::gauge(name, help, as_f64(count as u64)));
            }

            for (refusal, count) in
                AdmissionRefusal::ALL.into_iter().zip(usage.refusals).filter(|(_, count)| *count > 0)
            {
                let help = "Requests of a token that were refused at a limit";
                add(MetricSample::counter("token_shed_requests", help, as_f64(count)).with("reason", refusal.name()));
            }
        }
        samples
    }
}

/// Converts a count to a float, exactly up to 2^53.
#[expect(clippy::cast_precision_loss, reason = "Prometheus has only floating-point values")]
fn as_f64(count: u64) -> f64 {
    count as f64
}
