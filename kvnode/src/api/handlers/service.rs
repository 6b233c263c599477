//! The API as one function from request to response, independent of the connection.
//!
//! Checks run in this order: path and method, headers, role, the token's connections and rate, size and shape, then its
//! share of memory and of the operations in flight. A rejected request therefore costs little, and a slow upload does
//! not count as an operation in flight. Probes, and an admin's requests other than those on keys, skip every limit.

use std::fmt::Display;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Body;
use kvnode_api::headers::{KV_REPLICA, KV_TIME};
use tracing::field::display;

use super::action::ApiAction;
use super::headers::{self, RequestIds};
pub(crate) use super::state::Api;
use super::{batch, cluster, conditional, events, health, kv, list, load, probes, relay, repair, ring, scope, ui};
use crate::admission::{AdmissionRefusal, AdmissionTicket, OPERATION_WORK, RequestCost, TokenAccount};
use crate::api::body::RequestBody;
use crate::api::limits::{DEFAULT_TIMEOUT, MAX_LEASE_BYTES, REQUEST_OVERHEAD_BYTES, UNREAD_TIMEOUT};
use crate::api::outbox::OutboxFull;
use crate::api::problem::{ApiError, NOT_AUTHENTICATED, OVERLOADED, RATE_LIMITED};
pub(crate) use crate::api::response::HttpResponse;
use crate::api::response::header_value;
use crate::api::session::ConnectionSession;
use crate::api::tokens::{Grant, Role};
use crate::metrics::Operation;
use crate::node::service::NodeService;
use crate::runtime::clock;

/// How long a refusal for a limit or a wrong token is held back. A client that retries at once would otherwise take the
/// CPU time that the limit is there to protect.
const REFUSAL_DELAY: Duration = Duration::from_millis(25);
/// The memory reserved for a cluster view, sized for 4096 partitions.
const VIEW_BYTES: usize = 1 << 20;
/// The work of a cluster view, which examines every partition even if its response is short.
const VIEW_WORK: usize = 16 * OPERATION_WORK;

/// The admission state of an authorized request.
struct Caller {
    ticket: AdmissionTicket,
    rate: Option<NonZeroU32>,
    /// Whether the request skips every limit.
    is_exempt: bool,
}

/// The account and the rights of a request's token.
struct TokenGrant {
    account: Arc<TokenAccount>,
    role: Role,
    rate: Option<NonZeroU32>,
    /// `None` if the role holds for all keys.
    limiting_grants: Option<Arc<[Grant]>>,
}

impl<S: NodeService> Api<S> {
    /// Returns a number that changes when the open connections must end.
    pub(in crate::api) fn connection_generation(&self) -> u64 {
        self.shared.access.generation()
    }

    /// Handles one request. It never fails, because errors are responses too. The caller must drain any unread body.
    pub(in crate::api) async fn respond<B>(&self, request: Request<B>, session: &ConnectionSession) -> HttpResponse
    where
        B: Body<Data = Bytes> + Unpin + Send,
        B::Error: Display,
    {
        let (parts, body) = request.into_parts();
        self.respond_to(parts, &mut body.map_err(|error| error.to_string()), session).await
    }

    /// Handles a request that a peer relayed, with the same checks as any other. Returns `None` if the message is
    /// malformed or the node has no room for another client.
    pub(crate) async fn respond_to_relayed(&self, message: &[u8]) -> Option<Bytes> {
        let (request, client) = relay::decode_request(message)?;
        let session = self.connect(client)?;
        Some(relay::encode_response(self.respond(request, &session).await).await)
    }

    /// Routes, validates and dispatches a request. It then adds the common response headers and records the metrics.
    async fn respond_to(&self, mut parts: Parts, body: RequestBody<'_>, session: &ConnectionSession) -> HttpResponse {
        let started = clock::monotonic_now();
        let is_head = parts.method == Method::HEAD;
        let query_check = super::plus_sign::decode(&mut parts.uri);
        super::key_in_query::move_to_path(&mut parts.uri);
        let resolved = ApiAction::resolve(&parts.method, parts.uri.path());
        let (mut ids, header_check) = headers::validate(&parts, resolved.as_ref().ok().copied());
        let client = self.shared.access.client_of(session.peer, &parts.headers);
        ids.client = Some(client);

        let mut replica_header = None;
        let (operation, result) = match (resolved, header_check.and(query_check)) {
            (Ok(action), Ok(())) => {
                super::auth::convert_basic_to_bearer(action, &mut parts.headers);
                let audit = self.shared.audit.begin(&self.shared.access, action, &mut parts, client);
                let result = self.dispatch(action, parts, body, started, session, &mut replica_header).await;
                (action.operation(), audit.finish(result))
            }
            (Ok(action), Err(refused)) => (action.operation(), Err(refused)),
            (Err(refused), _) => (Operation::Other, Err(refused)),
        };

        // These refusals are delayed, so that a client that retries at once cannot use up the node's CPU time.
        let should_delay = result
            .as_ref()
            .is_err_and(|refused| matches!(refused.kind(), OVERLOADED | RATE_LIMITED | NOT_AUTHENTICATED));
        if should_delay {
            Box::pin(clock::sleep(REFUSAL_DELAY)).await;
        }

        let mut response =
            result.unwrap_or_else(|refused| session.track_unreserved(self.error_response(operation, refused, &ids)));
        if is_head {
            response = strip_body(response);
        }

        let now = clock::monotonic_now();
        response.headers_mut().insert(KV_TIME, self.shared.time.at(now, || self.node.now_micros()));
        if let Some(replica_header) = replica_header {
            response.headers_mut().insert(KV_REPLICA, replica_header);
        }

        let took = now.saturating_duration_since(started);
        self.shared.metrics.answered(operation, response.status().as_u16(), took);
        self.shared.slow.observe(operation, response.status(), started, took, &ids);
        if !matches!(operation, Operation::Probe | Operation::View) {
            response.headers_mut().insert(SERVER_TIMING, server_timing(took));
        }
        ids.echo_in(response.headers_mut());
        response
    }

    /// Authorizes a request and calls its handler. The value of `Kv-Replica` is returned through `replica_header`,
    /// because error responses carry it too.
    async fn dispatch(
        &self,
        action: ApiAction,
        mut parts: Parts,
        body: RequestBody<'_>,
        started: Instant,
        session: &ConnectionSession,
        replica_header: &mut Option<HeaderValue>,
    ) -> Result<HttpResponse, ApiError> {
        // A request that renews or releases a lock gets priority over the token's other requests.
        let is_lock_upkeep = is_lease_request(action, &parts, body.size_hint().upper());
        let mut caller = self.authorize_caller(action, &mut parts, is_lock_upkeep, session)?;
        // A batch is checked later, because its idempotency keys are in its body.
        if action.is_on_keys() && !matches!(action, ApiAction::Batch) {
            super::restore::require_open(self, action, &parts, super::idempotency_key::is_in(&parts.headers))?;
        }
        *replica_header = super::locate::replica_header(&self.node, action, &parts);
        // This gate has no limit. It only counts the key requests in flight.
        let _in_flight = if action.is_on_keys() { self.shared.requests.enter(1) } else { None };

        match action {
            ApiAction::List if events::is_watch_request(&parts) => {
                Box::pin(events::watch(self, &parts, caller.ticket, session)).await
            }
            ApiAction::Get | ApiAction::List => {
                self.read_with_backpressure(action, &parts, started, caller.ticket, session).await
            }
            ApiAction::Write if parts.method == Method::POST => {
                Box::pin(super::update::post(self, &parts, body, &mut caller.ticket)).await
            }
            ApiAction::Write => kv::put(self, &parts, body, started, &mut caller.ticket).await,
            ApiAction::Delete => kv::delete(self, &parts, started, &mut caller.ticket).await,
            // Boxed, so that rare routes do not enlarge the future of every request.
            ApiAction::Batch => Box::pin(batch::batch(self, &parts, body, caller.ticket, caller.rate, session)).await,
            ApiAction::Terraform(state_action) => {
                Box::pin(super::terraform::respond(self, state_action, &parts, body, caller.ticket, session)).await
            }
            _ => Box::pin(self.dispatch_non_key_route(action, &mut parts, body, caller, session)).await,
        }
    }

    /// Requires a token with the role. Without a required role, or with authentication off, the caller gets the
    /// anonymous account with the admin role, so that nothing is restricted.
    fn authenticate(&self, required_role: Option<Role>, parts: &Parts) -> Result<TokenGrant, ApiError> {
        let accounts = &self.shared.accounts;
        let anonymous = || TokenGrant {
            account: Arc::clone(&accounts.anonymous),
            role: Role::Admin,
            rate: None,
            limiting_grants: None,
        };
        let Some(required_role) = required_role else { return Ok(anonymous()) };

        let grant = self.shared.access.authorize(required_role, &parts.headers, |tokens, position| {
            let token = &tokens.all()[position];
            TokenGrant {
                account: accounts.for_token(tokens, position),
                role: token.role,
                rate: token.terms.rate,
                limiting_grants: token.limiting_grants.clone(),
            }
        })?;
        Ok(grant.unwrap_or_else(anonymous))
    }

    /// Checks the token's grants, and its limits on connections and rate. `is_lock_upkeep` marks the renewal
    /// or release of a lock, which has an account of its own so that the token's other requests cannot starve it.
    fn authorize_caller(
        &self,
        action: ApiAction,
        parts: &mut Parts,
        is_lock_upkeep: bool,
        session: &ConnectionSession,
    ) -> Result<Caller, ApiError> {
        let is_open_metrics = action == ApiAction::Metrics && self.shared.access.metrics_are_open();
        let required_role = if is_open_metrics { None } else { action.role() };
        let knows_tokens = self.node.knows_tokens();
        let grant = self.authenticate(required_role, parts);
        if !knows_tokens && parts.headers.contains_key(header::AUTHORIZATION) {
            // Without a ring, keys are refused later with an error that says so.
            let serves_keys = action.is_on_keys() && self.node.is_closed().is_some();
            if grant.is_err() || serves_keys || action == ApiAction::ExportTokens {
                return Err(super::auth::incomplete_tokens_error(may_have_idempotency_key(action, Role::Write, parts)));
            }
            parts.extensions.insert(super::auth::UnconfirmedToken);
        }
        let mut grant = grant?;
        grant.account.count_request();

        scope::keep_role(action, parts, grant.role);
        if let Some(grants) = grant.limiting_grants.take() {
            scope::check_request(action, parts, grants)?;
        }

        // A retry may repeat a write that took effect, so its refusal must not claim "not applied".
        let role = grant.role;
        self.apply_token_limits(action, required_role, grant, is_lock_upkeep, session).map_err(|refused| {
            conditional::adjust_overload_outcome(may_have_idempotency_key(action, role, parts), refused)
        })
    }

    /// Enforces the token's share of connections and its rate, and chooses the account that pays for the request.
    ///
    /// The renewal or release of a lock (`is_lock_upkeep`) is paid by a separate account and passes both limits, unless
    /// such requests exceed their own rate. `required_role` is `None` on a public route, which claims no connection.
    fn apply_token_limits(
        &self,
        action: ApiAction,
        required_role: Option<Role>,
        grant: TokenGrant,
        is_lock_upkeep: bool,
        session: &ConnectionSession,
    ) -> Result<Caller, ApiError> {
        let TokenGrant { account, role, rate, .. } = grant;
        // Views and admin requests of operators and monitoring must get through to an overloaded node.
        let is_exempt = !action.is_on_keys() && matches!(role, Role::Admin | Role::Metrics);
        let lock_account = if is_lock_upkeep { account.admit_lease(rate, clock::monotonic_now()) } else { None };

        // A connection beyond the token's share ends after this response, but may still renew or release a lock.
        let exceeds_connection_share = required_role.is_some() && !session.connection.claim(&account);
        if exceeds_connection_share && !is_exempt {
            session.end();
        }
        if is_exempt || lock_account.is_some() {
            return Ok(Caller { ticket: AdmissionTicket::new(lock_account.unwrap_or(account)), rate, is_exempt });
        }

        if exceeds_connection_share {
            return Err(self.shared.shed(&account, AdmissionRefusal::Connections));
        }
        // A batch counts its operations once it has been read.
        if action != ApiAction::Batch {
            self.shared.limit_rate(&account, rate, 1)?;
        }
        Ok(Caller { ticket: AdmissionTicket::new(account), rate, is_exempt })
    }

    /// Runs a get or a listing. If unread responses leave no room for the result, it is dropped and read again later.
    async fn read_with_backpressure(
        &self,
        action: ApiAction,
        parts: &Parts,
        started: Instant,
        mut ticket: AdmissionTicket,
        session: &ConnectionSession,
    ) -> Result<HttpResponse, ApiError> {
        let mut now = started;
        let outbox = &session.outbox;
        loop {
            let response = match action {
                ApiAction::Get => kv::get(self, parts, now, &mut ticket).await?,
                _ => Box::pin(list::list(self, parts, now, &mut ticket)).await?,
            };
            let response = if parts.method == Method::HEAD { strip_body(response) } else { response };

            let OutboxFull { length } = match outbox.room_for(&response) {
                Ok(()) => return Ok(outbox.track_reserved(response, ticket)),
                Err(no_room) => no_room,
            };

            drop(response);
            // While it waits, the request is not an operation in flight, and holds only memory for its head and task.
            ticket.finish();
            ticket.hold(REQUEST_OVERHEAD_BYTES);
            if !outbox.wait_for_room(length, started + UNREAD_TIMEOUT).await {
                return Err(self.shared.unread_responses_error());
            }
            now = clock::monotonic_now();
        }
    }

    /// Handles a view, probe or admin request, here or on the node that it names. Unless the caller is exempt from the
    /// limits, as admins and probes are, the request is charged like a view of the cluster.
    async fn dispatch_non_key_route(
        &self,
        action: ApiAction,
        parts: &mut Parts,
        body: RequestBody<'_>,
        Caller { mut ticket, is_exempt, .. }: Caller,
        session: &ConnectionSession,
    ) -> Result<HttpResponse, ApiError> {
        if !is_exempt {
            let now = clock::monotonic_now();
            self.shared.reserve(&mut ticket, VIEW_BYTES, now + DEFAULT_TIMEOUT).await?;
            ticket.add_work(VIEW_WORK);
            self.shared.start_operation(&mut ticket, RequestCost::Bulk, now, now + DEFAULT_TIMEOUT).await?;
        }
        let response = match relay::take_target(self, action, parts)? {
            Some(target) => relay::send(self, &target, parts, body, session.peer).await,
            None => self.handle_non_key_route(action, parts, body).await,
        }?;
        if is_exempt {
            return Ok(session.track_unreserved(response));
        }
        session.outbox.room_for(&response).map_err(|_| self.shared.unread_responses_error())?;
        Ok(session.outbox.track_reserved(response, ticket))
    }

    async fn handle_non_key_route(
        &self,
        action: ApiAction,
        parts: &Parts,
        body: RequestBody<'_>,
    ) -> Result<HttpResponse, ApiError> {
        match action {
            ApiAction::Bootstrap => cluster::bootstrap(self, parts, body).await,
            ApiAction::Open => super::restore::open(self, parts).await,
            ApiAction::Drain => cluster::drain(self, parts),
            ApiAction::Undrain => cluster::undrain(self, parts),
            ApiAction::ForceRecovery => ring::force_recovery(self, parts, body).await,
            ApiAction::ChangeRing => ring::change(self, parts, body).await,
            ApiAction::Repair => repair::repair(self, parts),
            ApiAction::Compact => repair::compact(self, parts),
            ApiAction::Reclaim => repair::reclaim(self, parts),
            ApiAction::ReclaimProgress => repair::reclaim_progress(self, parts),
            ApiAction::Lease => cluster::lease(self, parts, body).await,
            ApiAction::RecordBackup => super::backup::record(self, parts, body).await,
            ApiAction::ListTokens => super::tokens::list(self, parts).await,
            ApiAction::ChangeTokens => super::tokens::change(self, parts, body).await,
            ApiAction::ExportTokens => super::tokens::export(self, parts).await,
            ApiAction::Cluster => cluster::cluster(self, parts),
            ApiAction::Health => health::health(self, parts).await,
            ApiAction::Ring => cluster::ring(self, parts),
            ApiAction::RingHistory => ring::history(self, parts).await,
            ApiAction::Load => load::load(self, parts),
            ApiAction::Nodes => cluster::nodes(self, parts),
            ApiAction::Partitions => cluster::partitions(self, parts),
            ApiAction::Livez => probes::livez(self, parts),
            ApiAction::Readyz => probes::readyz(self, parts),
            ApiAction::Metrics => probes::metrics(self, parts),
            ApiAction::Version => probes::version(parts),
            ApiAction::OpenApi => probes::openapi(parts),
            ApiAction::Dashboard => {
                ui::serve_file(parts.uri.path(), ui::DashboardHost::Node).ok_or_else(ApiError::no_such_resource)
            }
            // `dispatch` handles the actions on keys, so they never arrive here.
            ApiAction::Get
            | ApiAction::List
            | ApiAction::Write
            | ApiAction::Delete
            | ApiAction::Batch
            | ApiAction::Terraform(_) => Err(ApiError::no_such_resource()),
        }
    }

    fn error_response(&self, operation: Operation, refused: ApiError, ids: &RequestIds) -> HttpResponse {
        let number = self.shared.failed_requests.fetch_add(1, Ordering::Relaxed);
        let instance = format!("urn:kvstore:request:{:08x}-{number}", self.shared.run_id);
        let status = refused.kind().status.as_u16();
        let [request_id, traceparent] = ids.log_fields();
        let operation = operation.name();
        let kind = refused.kind().name;
        let client = ids.client.map(display);
        tracing::debug!(instance, operation, status, kind, client, request_id, traceparent, "request refused");
        refused.into_response(instance)
    }
}

/// Whether a request asks for the priority of a lease, and has the shape of a renewal, a release or the read before one.
fn is_lease_request(action: ApiAction, parts: &Parts, body_bytes: Option<u64>) -> bool {
    let is_small_replacement =
        || parts.headers.contains_key(header::IF_MATCH) && body_bytes.is_some_and(|it| it <= MAX_LEASE_BYTES as u64);
    kv::asks_for_lease_priority(parts)
        && match action {
            ApiAction::Get => true,
            ApiAction::Write | ApiAction::Delete => is_small_replacement(),
            _ => false,
        }
}

fn may_have_idempotency_key(action: ApiAction, role: Role, parts: &Parts) -> bool {
    match action {
        ApiAction::Write | ApiAction::Delete => super::idempotency_key::is_in(&parts.headers),
        // The batch has not been read yet, and any write in it may have one.
        ApiAction::Batch => role >= Role::Write,
        _ => false,
    }
}

/// Strips the body from a response to HEAD, and keeps its length. In HTTP/2, no lower layer does this.
fn strip_body(response: HttpResponse) -> HttpResponse {
    let (mut head, body) = response.into_parts();
    let has_length = !matches!(head.status, StatusCode::NOT_MODIFIED | StatusCode::NO_CONTENT);
    if has_length && let Some(length) = body.size_hint().exact() {
        head.headers.entry(header::CONTENT_LENGTH).or_insert(HeaderValue::from(length));
    }
    Response::from_parts(head, Full::default())
}

const SERVER_TIMING: header::HeaderName = header::HeaderName::from_static("server-timing");

/// Formats `total;dur=<milliseconds>` without floating point, which is slow to format.
fn server_timing(took: Duration) -> HeaderValue {
    let micros = took.as_micros();
    header_value(format!("total;dur={}.{:03}", micros / 1000, micros % 1000))
}
