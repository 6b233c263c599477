//! API errors as RFC 9457 problem documents: the table of all kinds, and the mapping from the node's failures.
//!
//! Status 503 always means `not_applied`, so a client that looks only at the status may retry. Details never contain
//! keys or values.

use std::borrow::Cow;

use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode, header};
use http_body_util::Full;
use kvnode_api::put::InvalidPut;

use super::types::{Outcome, Problem};
use crate::node::operation::{FailedOperation, FailureKind};

pub(super) const CONTENT_TYPE: &str = "application/problem+json";

/// A problem type, with its HTTP status and title.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ApiErrorKind {
    /// The last segment of the `type` URN.
    pub(super) name: &'static str,
    pub(super) status: StatusCode,
    pub(super) title: &'static str,
}

macro_rules! kinds {
    ($($constant:ident = $name:literal, $status:ident, $title:literal;)*) => {
        $(pub(super) const $constant: ApiErrorKind = ApiErrorKind { name: $name, status: StatusCode::$status, title: $title };)*
        #[cfg(test)]
        const ALL: &[ApiErrorKind] = &[$($constant),*];
    };
}

kinds! {
    INVALID_KEY = "invalid-key", BAD_REQUEST, "The key is not valid";
    INVALID_QUERY = "invalid-query", BAD_REQUEST, "The query is not valid";
    INVALID_BODY = "invalid-body", BAD_REQUEST, "The body is not valid";
    INVALID_HEADER = "invalid-header", BAD_REQUEST, "A header is not valid";
    CONDITIONAL_WRITE = "conditional-write", BAD_REQUEST, "The write condition is not valid";
    UNKNOWN_CODING = "unknown-transfer-coding", NOT_IMPLEMENTED, "The transfer encoding is not supported";
    UNSUPPORTED_CODING = "unsupported-coding", UNSUPPORTED_MEDIA_TYPE, "The content encoding is not supported here";
    EXPECTATION = "expectation-failed", EXPECTATION_FAILED, "The expectation cannot be met";
    PRECONDITION_FAILED = "precondition-failed", PRECONDITION_FAILED, "The precondition failed";
    MALFORMED = "malformed-request", BAD_REQUEST, "The request is malformed";
    HEAD_TOO_LARGE = "head-too-large", REQUEST_HEADER_FIELDS_TOO_LARGE, "The path and headers are too large";
    NOT_AUTHENTICATED = "not-authenticated", UNAUTHORIZED, "A valid token is required";
    FORBIDDEN = "forbidden", FORBIDDEN, "The token does not permit this operation";
    NO_SUCH_RESOURCE = "no-such-resource", NOT_FOUND, "There is no such resource";
    KEY_ABSENT = "key-absent", NOT_FOUND, "The key does not exist";
    METHOD_NOT_ALLOWED = "method-not-allowed", METHOD_NOT_ALLOWED, "The method is not allowed for this resource";
    BODY_TIMEOUT = "body-timeout", REQUEST_TIMEOUT, "The body did not arrive in time";
    NOT_A_NUMBER = "not-a-number", CONFLICT, "The value is not a number";
    OVERFLOW = "overflow", CONFLICT, "The result is out of range";
    STALE_REQUEST = "stale-request", CONFLICT, "The issue time of the request is out of range";
    NEEDS_VOTE = "needs-vote", CONFLICT, "The key cannot be restored without a vote";
    RING_CONFLICT = "ring-conflict", CONFLICT, "The request conflicts with the state of the ring";
    TOKEN_CONFLICT = "token-conflict", CONFLICT, "The request conflicts with the cluster's tokens";
    RING_BUSY = "ring-moved-on", CONFLICT, "Another ring change is in progress";
    RING_RISK = "ring-risk", CONFLICT, "The change would reduce fault tolerance";
    LOCK_NOT_HELD = "lock-not-held", CONFLICT, "The request does not hold the lock of the Terraform state";
    STALE_STATE = "stale-state", CONFLICT, "A newer Terraform state has been written";
    NOT_A_STATE = "not-a-state", CONFLICT, "The stored value is not a Terraform state";
    TOO_LARGE = "too-large", PAYLOAD_TOO_LARGE, "The body is too large";
    OPERATION_REUSED = "operation-reused", UNPROCESSABLE_ENTITY, "The idempotency key belongs to another request";
    RATE_LIMITED = "rate-limited", TOO_MANY_REQUESTS, "The token has exceeded its rate limit";
    OVERLOADED = "overloaded", SERVICE_UNAVAILABLE, "The node is overloaded";
    QUORUM_UNAVAILABLE = "quorum-unavailable", SERVICE_UNAVAILABLE, "Not enough replicas responded";
    STORE_FAILED = "store-failed", SERVICE_UNAVAILABLE, "Storage failed on too many replicas";
    NODE_UNREACHABLE = "node-unreachable", SERVICE_UNAVAILABLE, "The named node cannot be reached";
    NO_RING = "no-ring", SERVICE_UNAVAILABLE, "The node has not joined a ring yet";
    TOKENS_INCOMPLETE = "tokens-incomplete", SERVICE_UNAVAILABLE, "The node has not learned the cluster's tokens yet";
    RESTORING = "restoring", SERVICE_UNAVAILABLE, "The cluster is being restored";
    RING_CHANGED = "ring-changed", SERVICE_UNAVAILABLE, "The ring changed during the request";
    WRONG_CLOCK = "wrong-clock", SERVICE_UNAVAILABLE, "The node's clock is wrong";
    NOT_AGREED = "not-agreed", SERVICE_UNAVAILABLE, "The nodes did not agree on a ring";
    DEADLINE = "deadline", GATEWAY_TIMEOUT, "The request timed out";
    RING_UNCONFIRMED = "ring-unconfirmed", GATEWAY_TIMEOUT, "The ring may or may not have been formed";
    UNCONFIRMED = "unconfirmed", GATEWAY_TIMEOUT, "Not enough replicas confirmed the write";
    FORGOTTEN = "forgotten", GATEWAY_TIMEOUT, "The outcome of an earlier attempt is not known";
    DISK_FULL = "disk-full", INSUFFICIENT_STORAGE, "The disks of too many replicas are full";
    NOT_KEPT = "not-kept", INSUFFICIENT_STORAGE, "The node could not persist the change";
}

/// An error that will become a problem response. It is boxed to keep `Result` small on the success path.
#[derive(Debug)]
pub(super) struct ApiError(Box<ApiErrorDetails>);

#[derive(Debug)]
struct ApiErrorDetails {
    kind: ApiErrorKind,
    detail: Cow<'static, str>,
    hint: Option<Cow<'static, str>>,
    outcome: Outcome,
    required: Option<usize>,
    received: Option<usize>,
    epoch: Option<u64>,
    /// A header that the status calls for, for example `Allow`.
    header: Option<(header::HeaderName, HeaderValue)>,
}

impl ApiError {
    pub(super) fn new(kind: ApiErrorKind, detail: impl Into<Cow<'static, str>>) -> Self {
        Self(Box::new(ApiErrorDetails {
            kind,
            detail: detail.into(),
            hint: None,
            outcome: Outcome::NotApplied,
            required: None,
            received: None,
            epoch: None,
            header: None,
        }))
    }

    pub(super) fn with_hint(mut self, hint: impl Into<Cow<'static, str>>) -> Self {
        self.0.hint = Some(hint.into());
        self
    }

    pub(super) fn with_header(mut self, name: header::HeaderName, value: HeaderValue) -> Self {
        self.0.header = Some((name, value));
        self
    }

    pub(super) fn with_outcome(mut self, outcome: Outcome) -> Self {
        self.0.outcome = outcome;
        self
    }

    pub(super) fn with_epoch(mut self, epoch: u64) -> Self {
        self.0.epoch = Some(epoch);
        self
    }

    /// Returns the attached ETag, for batch results, which have no headers.
    pub(super) fn etag(&self) -> Option<String> {
        let (_, value) = self.0.header.as_ref().filter(|(name, _)| *name == header::ETAG)?;
        value.to_str().ok().map(str::to_owned)
    }

    pub(super) fn detail(&self) -> &str {
        &self.0.detail
    }

    pub(super) fn outcome(&self) -> Outcome {
        self.0.outcome
    }

    pub(super) fn kind(&self) -> ApiErrorKind {
        self.0.kind
    }

    pub(super) fn no_such_resource() -> Self {
        Self::new(NO_SUCH_RESOURCE, "unknown path")
            .with_hint("the dashboard is at /ui/, and GET /openapi.json lists all paths")
    }

    /// Creates a 405 with its `Allow` header.
    pub(super) fn method_not_allowed(method: &Method, allow: &'static str) -> Self {
        Self::new(METHOD_NOT_ALLOWED, format!("{method} is not one of {allow}"))
            .with_header(header::ALLOW, HeaderValue::from_static(allow))
    }

    /// Creates a 503 for a limit of this node that was reached.
    pub(super) fn overloaded(what: &'static str) -> Self {
        Self::new(OVERLOADED, what).with_hint("try again in a second, or on another node")
    }

    /// Converts a failed operation. A failed read always has the outcome `not_applied`.
    pub(super) fn from_failed(failed: &FailedOperation, is_read: bool) -> Self {
        let may_be_applied = failed.failure.may_be_applied && !is_read;
        let required = usize::from(failed.failure.required);
        let received = usize::from(failed.failure.received);
        let kind = api_error_kind(failed.failure.kind, may_be_applied);
        let mut refused = Self::new(kind, failure_detail(failed, required, received)).with_epoch(failed.epoch.0);
        refused.0.outcome = if may_be_applied { Outcome::Unknown } else { Outcome::NotApplied };
        // `required` is 0 if the failure did not come from counting the replicas' responses.
        if required > 0 {
            refused.0.required = Some(required);
            refused.0.received = Some(received);
        }
        refused.with_hint(error_hint(kind, may_be_applied))
    }

    /// Builds the problem document, for a response body or a batch result.
    pub(super) fn into_problem(self, instance: Option<String>) -> Problem {
        Problem {
            kind: format!("urn:kvstore:error:{}", self.0.kind.name),
            title: self.0.kind.title.to_owned(),
            status: self.0.kind.status.as_u16(),
            detail: self.0.detail.into_owned(),
            instance,
            outcome: self.0.outcome,
            required: self.0.required,
            received: self.0.received,
            epoch: self.0.epoch,
            hint: self.0.hint.map(Cow::into_owned),
        }
    }

    pub(super) fn into_response(mut self, instance: String) -> Response<Full<Bytes>> {
        let status = self.0.kind.status;
        let header = self.0.header.take();
        let epoch = self.0.epoch;
        let body = serde_json::to_vec(&self.into_problem(Some(instance))).expect("invariant: a problem serializes");
        let mut response = Response::new(Full::new(Bytes::from(body)));
        *response.status_mut() = status;

        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if status == StatusCode::SERVICE_UNAVAILABLE {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if let Some(epoch) = epoch {
            headers.insert(super::KV_EPOCH, HeaderValue::from(epoch));
        }
        if let Some((name, value)) = header {
            // An ETag is also sent as `Kv-Version`, if it converts to a version.
            if name == header::ETAG
                && let Some(version) = value.to_str().ok().and_then(kvnode_api::version::of_etag)
                && let Ok(version) = HeaderValue::try_from(version)
            {
                headers.insert(kvnode_api::headers::KV_VERSION, version);
            }
            headers.insert(name, value);
        }
        response
    }
}

impl From<InvalidPut> for ApiError {
    fn from(error: InvalidPut) -> Self {
        let kind = match error {
            InvalidPut::Base64(_) | InvalidPut::Expired => INVALID_BODY,
            InvalidPut::TooLarge { .. } => TOO_LARGE,
            InvalidPut::Media(_) => INVALID_HEADER,
            InvalidPut::Ttl(_) => INVALID_QUERY,
        };
        Self::new(kind, error.to_string())
    }
}

fn api_error_kind(kind: FailureKind, may_be_applied: bool) -> ApiErrorKind {
    match kind {
        FailureKind::Deadline => DEADLINE,
        FailureKind::DiskFull => DISK_FULL,
        // The kinds below report that nothing was applied, so a write that may have been must not get them.
        _ if may_be_applied => UNCONFIRMED,
        FailureKind::QuorumUnavailable => QUORUM_UNAVAILABLE,
        FailureKind::Overloaded => OVERLOADED,
        FailureKind::StoreFailed => STORE_FAILED,
        FailureKind::NoRing => NO_RING,
        FailureKind::NotReplica => RING_CHANGED,
        FailureKind::WrongClock => WRONG_CLOCK,
    }
}

fn failure_detail(failed: &FailedOperation, required: usize, received: usize) -> Cow<'static, str> {
    match failed.failure.kind {
        FailureKind::NoRing => Cow::Borrowed("this node has no ring, so it cannot locate the key's replicas"),
        FailureKind::NotReplica => Cow::Borrowed("the nodes are switching to a new ring epoch"),
        FailureKind::WrongClock => {
            Cow::Borrowed("the other nodes do not confirm this node's clock, so it cannot set an expiry time")
        }
        // No responses were required, so the coordinator refused the operation before it asked the replicas.
        FailureKind::Overloaded if required == 0 => {
            Cow::Borrowed("the replica that coordinates this key has more work than it can finish in time")
        }
        FailureKind::Deadline if required == 0 => {
            Cow::Borrowed("the replicas did not finish the request in time; they are slow, or busy with other requests")
        }
        _ => {
            let total = failed.replicas_total;
            let of_partition =
                failed.partition.map(|partition| format!(" of partition {partition}")).unwrap_or_default();
            let verb = if required == 1 { "is" } else { "are" };
            Cow::Owned(format!("{received} of {total} replicas{of_partition} responded, {required} {verb} needed"))
        }
    }
}

pub(super) const NO_RING_HINT: &str = "form the ring once: run 'kvctl cluster up', or without kvctl restart one node with \
    the names of all, as in 'kvnode --bootstrap a1,b1,c1'";

fn error_hint(kind: ApiErrorKind, may_be_applied: bool) -> &'static str {
    match kind {
        NO_RING => NO_RING_HINT,
        DISK_FULL => "free some space on the nodes' data volumes, or delete keys that you no longer need under /v1/kv",
        STORE_FAILED => "check the nodes' logs: kvctl logs",
        WRONG_CLOCK => "use another node, and correct this node's clock; writes without a ttl are still accepted",
        RING_CHANGED | OVERLOADED => "try again in a second, or on another node",
        _ if may_be_applied => kvnode_api::types::UNKNOWN_OUTCOME_ADVICE,
        _ => "try again later, or see 'kvctl cluster status'",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::operation::OperationFailure;
    use protocol::id::{EpochNumber, PartitionId};

    fn check(kind: FailureKind, may_be_applied: bool, is_read: bool, expected: (u16, &str, Outcome)) {
        let failed = FailedOperation {
            failure: OperationFailure { kind, may_be_applied, required: 2, received: 1 },
            epoch: EpochNumber(4),
            partition: Some(PartitionId(113)),
            replicas_total: 3,
        };
        let problem = ApiError::from_failed(&failed, is_read).into_problem(None);
        let name = problem.kind.trim_start_matches("urn:kvstore:error:");
        assert_eq!((problem.status, name, problem.outcome), expected, "{kind:?}");
    }

    #[test]
    fn a_503_always_means_not_applied() {
        use FailureKind::{
            Deadline, DiskFull, NoRing, NotReplica, Overloaded, QuorumUnavailable, StoreFailed, WrongClock,
        };
        use Outcome::{NotApplied, Unknown};
        check(QuorumUnavailable, false, false, (503, "quorum-unavailable", NotApplied));
        check(QuorumUnavailable, true, false, (504, "unconfirmed", Unknown));
        check(QuorumUnavailable, true, true, (503, "quorum-unavailable", NotApplied));
        check(Deadline, true, false, (504, "deadline", Unknown));
        check(Deadline, true, true, (504, "deadline", NotApplied));
        check(Overloaded, false, false, (503, "overloaded", NotApplied));
        check(Overloaded, true, false, (504, "unconfirmed", Unknown));
        check(DiskFull, false, false, (507, "disk-full", NotApplied));
        check(DiskFull, true, false, (507, "disk-full", Unknown));
        check(StoreFailed, true, false, (504, "unconfirmed", Unknown));
        check(NoRing, false, false, (503, "no-ring", NotApplied));
        check(NotReplica, false, false, (503, "ring-changed", NotApplied));
        check(WrongClock, false, false, (503, "wrong-clock", NotApplied));
    }

    #[test]
    fn names_are_unique() {
        for (index, kind) in ALL.iter().enumerate() {
            assert!(ALL[..index].iter().all(|other| other.name != kind.name), "{}", kind.name);
        }
    }
}
