//! The audit log: admin actions, bulk deletes and refused tokens, each with token name, client address and outcome.
//!
//! Lines go to the daemon's log under the target [`TARGET`]. Each kind has its own rate limit, so a flood of refused
//! requests cannot hide an admin action. The next line of a kind counts the lines that were left out. Secrets, values
//! and keys are never logged, and a prefix only as its hash.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::request::Parts;
use http::{HeaderValue, StatusCode, header};
use kvnode_api::headers::KV_DELETE_PREFIX;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use text_file::terminal::is_unsafe_char;

use super::action::{ApiAction, FIXED_ROUTES, StateAction};
use super::auth::AccessPolicy;
use crate::api::key_text;
use crate::api::problem::{ApiError, INVALID_HEADER};
use crate::api::response::HttpResponse;
use crate::api::tokens::Role;
use crate::api::types::{BatchOperation, BatchResult, Outcome};
use crate::metrics::Operation;
use crate::runtime::clock;

pub(crate) use kvnode_api::audit::TARGET;

/// The maximum burst of audit log lines of one kind.
const MAX_BURST_LINES: u32 = 100;
/// After a burst, each kind may write one line per interval: at most 70 lines a second in total.
const LINE_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum length of a logged text that comes from a request, in characters.
const MAX_TEXT_CHARS: usize = 512;

#[derive(Clone, Copy, PartialEq, Eq)]
enum AuditKind {
    Admin,
    /// An admin route that a lower role may call. It has its own limit, because such a token could flood it.
    Unprivileged,
    /// A batch that names the prefix it deletes.
    PrefixDelete,
    /// A batch with several deletes that names no prefix.
    BatchDelete,
    ForcedUnlock,
    StateDelete,
    Denied,
}

/// The rate limits of one node's audit log.
#[derive(Default)]
pub(super) struct AuditLog([Mutex<LineRateLimit>; 7]);

/// The generic cell rate algorithm, which is a token bucket in one timestamp.
#[derive(Default)]
struct LineRateLimit {
    /// The time at which the rate limit's token bucket is full again.
    full_at: Option<Instant>,
    suppressed: u64,
}

impl LineRateLimit {
    /// Returns the number of lines suppressed since the last one, or `None` if this one is suppressed too.
    fn admit(&mut self, now: Instant) -> Option<u64> {
        // This is a token bucket, stored as the time at which it is full again. Each line adds one interval to that.
        let full_at = self.full_at.map_or(now, |at| at.max(now)) + LINE_INTERVAL;
        if full_at > now + LINE_INTERVAL * MAX_BURST_LINES {
            self.suppressed += 1;
            return None;
        }
        self.full_at = Some(full_at);
        Some(std::mem::take(&mut self.suppressed))
    }
}

/// The audit data of a request. It is stored in the request's extensions, so that handlers can add to it.
struct AuditContext {
    token: String,
    client: IpAddr,
    line: Mutex<AuditLine>,
}

/// The parts of a line that become known while its request is handled.
#[derive(Clone, Default)]
struct AuditLine {
    /// None for a batch that is not known to delete several keys.
    kind: Option<AuditKind>,
    detail: Option<String>,
    prefix_sha256: Option<String>,
    /// Whether some deletes of a batch failed.
    is_partial: bool,
}

/// A request that may need an audit line. If the client disconnects and the request is dropped, the line is still
/// written, because the action may have been applied.
pub(super) struct AuditGuard<'a> {
    log: &'a AuditLog,
    access: &'a AccessPolicy,
    action: ApiAction,
    client: IpAddr,
    authorization: Option<HeaderValue>,
    /// Set for admin requests, batches, unlocks and state deletes, until their line is written.
    context: Option<Arc<AuditContext>>,
}

impl AuditLog {
    /// Starts tracking a request. This is cheap for unaudited requests, whose token is looked up only if it is denied.
    pub(super) fn begin<'a>(
        &'a self,
        access: &'a AccessPolicy,
        action: ApiAction,
        parts: &mut Parts,
        client: IpAddr,
    ) -> AuditGuard<'a> {
        let authorization = parts.headers.get(header::AUTHORIZATION).cloned();
        let kind = match action.operation() {
            Operation::Admin if action.role() == Some(Role::Admin) => Some(AuditKind::Admin),
            Operation::Admin => Some(AuditKind::Unprivileged),
            Operation::Batch if parts.headers.contains_key(KV_DELETE_PREFIX) => Some(AuditKind::PrefixDelete),
            _ if action == ApiAction::Terraform(StateAction::Delete) => Some(AuditKind::StateDelete),
            _ => None,
        };

        // Only the body shows whether a batch or an unlock needs a line, so their handlers set the kind later.
        let may_need_line = matches!(action, ApiAction::Batch | ApiAction::Terraform(StateAction::Unlock));
        let context = if kind.is_some() || may_need_line {
            let token = token_name(access, authorization.as_ref());
            let line = Mutex::new(AuditLine { kind, ..AuditLine::default() });
            let context = Arc::new(AuditContext { token, client, line });
            // The handler finds the context in the request's extensions, and adds its details to the line.
            parts.extensions.insert(Arc::clone(&context));
            Some(context)
        } else {
            None
        };

        AuditGuard { log: self, access, action, client, authorization, context }
    }
}

impl AuditGuard<'_> {
    /// Writes the line, if the request needs one, and passes the result on.
    pub(super) fn finish(mut self, result: Result<HttpResponse, ApiError>) -> Result<HttpResponse, ApiError> {
        let line = self.line();
        match (&result, line.kind) {
            (Err(refused), _) if matches!(refused.kind().status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                self.write(AuditKind::Denied, &line, "denied", Some(refused.kind().status), Some(self.reason(refused)));
            }
            (Err(refused), Some(kind)) => {
                let outcome = if refused.outcome() == Outcome::Unknown { "unknown" } else { "failed" };
                self.write(kind, &line, outcome, Some(refused.kind().status), Some(self.reason(refused)));
            }
            (Ok(response), Some(kind)) => {
                // The error of a relayed request arrives as a response. After a timeout (504) it may have taken effect.
                let outcome = match response.status().as_u16() {
                    504 => "unknown",
                    400.. => "failed",
                    _ if line.is_partial => "partial",
                    _ => "ok",
                };
                self.write(kind, &line, outcome, Some(response.status()), None);
            }
            (_, None) => {}
        }

        // Without the context, `drop` writes no second line.
        self.context = None;
        result
    }

    fn line(&self) -> AuditLine {
        self.context.as_ref().map(|context| context.line.lock().clone()).unwrap_or_default()
    }

    /// Returns the reason to log: only the problem type if the detail could quote a key, a value or a token's prefix.
    fn reason<'r>(&self, refused: &'r ApiError) -> &'r str {
        match refused.kind().status {
            StatusCode::UNAUTHORIZED => refused.detail(),
            status if status == StatusCode::FORBIDDEN || self.action.is_on_keys() => refused.kind().name,
            _ => refused.detail(),
        }
    }

    /// Logs the line, unless the rate limit for `limited_as` is used up.
    fn write(
        &self,
        limited_as: AuditKind,
        line: &AuditLine,
        outcome: &str,
        status: Option<StatusCode>,
        reason: Option<&str>,
    ) {
        let rate_limit = &self.log.0[limited_as as usize];
        let Some(suppressed) = rate_limit.lock().admit(clock::monotonic_now()) else { return };

        // A request that is logged only because it was denied has no context, so its token is looked up now.
        let token = match &self.context {
            Some(context) => context.token.clone(),
            None => token_name(self.access, self.authorization.as_ref()),
        };
        let action = match line.kind {
            Some(AuditKind::PrefixDelete) => "delete-prefix",
            Some(AuditKind::BatchDelete) => "delete-batch",
            Some(AuditKind::ForcedUnlock) => "force-unlock",
            Some(AuditKind::StateDelete) => "delete-state",
            _ => action_name(self.action),
        };
        let detail = line.detail.as_deref().map(sanitize);
        let reason = reason.map(sanitize);
        let status = status.map(|status| status.as_u16());
        let suppressed = (suppressed > 0).then_some(suppressed);
        let prefix_sha256 = line.prefix_sha256.as_deref();

        tracing::info!(
            target: TARGET, action, token, client = %self.client, outcome, status, detail, prefix_sha256, reason,
            suppressed, "audit"
        );
    }
}

impl Drop for AuditGuard<'_> {
    fn drop(&mut self) {
        let line = self.line();
        if let Some(kind) = line.kind {
            self.write(kind, &line, "unknown", None, Some("the client disconnected"));
        }
    }
}

/// Returns the token's name, or a placeholder in parentheses, which real names cannot contain.
fn token_name(access: &AccessPolicy, authorization: Option<&HeaderValue>) -> String {
    match authorization {
        Some(value) => access.owner_of(value).unwrap_or_else(|| "(unknown)".to_owned()),
        None => "(none)".to_owned(),
    }
}

/// The last segment of an admin route, otherwise the operation's label.
fn action_name(action: ApiAction) -> &'static str {
    let admin =
        FIXED_ROUTES.iter().find(|(_, fixed)| *fixed == action).and_then(|(path, _)| path.strip_prefix("/v1/admin/"));
    admin.unwrap_or_else(|| action.operation().name())
}

/// Truncates text from a client and replaces its control characters, so that it is safe for a terminal.
fn sanitize(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).map(|letter| if is_unsafe_char(letter) { '\u{fffd}' } else { letter }).collect()
}

/// Adds a description of the request to its audit line.
pub(super) fn describe(parts: &Parts, detail: impl FnOnce() -> String) {
    update_line(parts, |line| line.detail = Some(detail()));
}

/// Logs what a request has done to the tokens. These lines have no rate limit, because each change needs its author.
pub(super) fn log_token_changes(parts: &Parts, details: impl Iterator<Item = String>) {
    let Some(context) = parts.extensions.get::<Arc<AuditContext>>() else { return };
    for detail in details {
        let (action, token) = ("token-change", &context.token);
        tracing::info!(target: TARGET, action, token, client = %context.client, outcome = "ok", detail, "audit");
    }
}

/// Marks the unlock of a Terraform state as one that does not come from the holder.
pub(super) fn mark_forced_unlock(parts: &Parts, key: &[u8]) {
    update_line(parts, |line| line.kind = Some(AuditKind::ForcedUnlock));
    describe_key(parts, key);
}

/// Adds the hash of a key to the request's line.
pub(super) fn describe_key(parts: &Parts, key: &[u8]) {
    describe(parts, || format!("key_sha256 {}", hex::encode(Sha256::digest(key))));
}

fn update_line(parts: &Parts, change: impl FnOnce(&mut AuditLine)) {
    if let Some(context) = parts.extensions.get::<Arc<AuditContext>>() {
        change(&mut context.line.lock());
    }
}

/// Describes the caller of an audited request, as in `alice from 10.0.0.7`.
pub(super) fn describe_caller(parts: &Parts) -> String {
    let context = parts.extensions.get::<Arc<AuditContext>>();
    context.map(|context| format!("{} from {}", context.token, context.client)).unwrap_or_default()
}

/// The positions of the deletes in an audited batch.
pub(super) struct DeletePositions(Vec<usize>);

/// Marks a bulk delete for the audit log, and returns the positions of its deletes; `None` for any other batch. A bulk
/// delete has the `kv-delete-prefix` header or, because a client can omit that, deletes several keys.
///
/// # Errors
/// Fails if the batch does anything other than what its header claims, since the audit line would be false.
pub(super) fn mark_bulk_delete(
    parts: &Parts,
    operations: &[BatchOperation],
) -> Result<Option<DeletePositions>, ApiError> {
    let is_delete = |at: &usize| matches!(operations[*at], BatchOperation::Delete { .. });
    let deletes: Vec<usize> = (0..operations.len()).filter(is_delete).collect();
    let prefix_sha256 = match parts.headers.get(KV_DELETE_PREFIX) {
        Some(claimed) => Some(hex::encode(Sha256::digest(validate_claimed_prefix(claimed, operations)?))),
        None if deletes.len() < 2 => return Ok(None),
        None => None,
    };
    update_line(parts, |line| {
        line.kind.get_or_insert(AuditKind::BatchDelete);
        line.detail = Some(format!("{} keys", deletes.len()));
        line.prefix_sha256 = prefix_sha256;
    });
    Ok(Some(DeletePositions(deletes)))
}

fn validate_claimed_prefix(claimed: &HeaderValue, operations: &[BatchOperation]) -> Result<Vec<u8>, ApiError> {
    let is_inside = |prefix: &[u8], operation: &BatchOperation| {
        let BatchOperation::Delete { key, .. } = operation else { return false };
        key_text::decode(key.as_bytes()).is_ok_and(|key| key.starts_with(prefix))
    };
    if let Ok(prefix) = key_text::decode(claimed.as_bytes())
        && operations.iter().all(|operation| is_inside(&prefix, operation))
    {
        return Ok(prefix.to_vec());
    }
    let detail = "a batch with kv-delete-prefix may only delete keys with that prefix";
    Err(ApiError::new(INVALID_HEADER, detail).with_hint("leave the header out"))
}

/// Adds the results of a batch's deletes to its line.
pub(super) fn describe_deletes(parts: &Parts, DeletePositions(deletes): &DeletePositions, results: &[BatchResult]) {
    let deleted = deletes.iter().filter(|at| results.get(**at).is_some_and(|result| result.problem.is_none())).count();
    update_line(parts, |line| {
        line.detail = Some(format!("deleted {deleted} of {} keys", deletes.len()));
        line.is_partial = deleted < deletes.len();
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_lines_are_rate_limited_and_drops_are_counted() {
        let (mut limit, start) = (LineRateLimit::default(), clock::monotonic_now());
        assert_eq!((0..1000).filter_map(|_| limit.admit(start)).count(), 100);
        assert_eq!([limit.admit(start + LINE_INTERVAL), limit.admit(start + LINE_INTERVAL)], [Some(900), None]);
        let much_later = start + Duration::from_secs(3600);
        assert_eq!((0..1000).filter_map(|_| limit.admit(much_later)).count(), 100, "idle time saves up one burst");
    }

    #[test]
    fn text_from_clients_is_bounded_and_has_no_control_characters() {
        assert_eq!(sanitize("a\n\x1b[2Jb\u{202e}"), "a\u{fffd}\u{fffd}[2Jb\u{fffd}");
        assert_eq!(sanitize(&"x".repeat(5000)).len(), MAX_TEXT_CHARS);
    }
}
