//! Enforces prefix-limited tokens: a request stays within the token's grants or is rejected as a whole.
//!
//! The check runs after the role check and before any work. Handlers are unaware of it, so keys are parsed a second
//! time here; only requests with limited tokens pay for that. Views, probes and metrics expose no keys, so only the
//! role matters for them.

use std::sync::Arc;

use http::request::Parts;

use super::action::ApiAction;
use super::{auth, events, kv, list, terraform};
use crate::api::key_text;
use crate::api::problem::{ApiError, FORBIDDEN};
use crate::api::tokens::{Grant, Role, allows, allows_key};
use crate::api::types::BatchOperation;

/// The token's grants, stored in the request's extensions.
#[derive(Clone)]
struct TokenGrants(Arc<[Grant]>);

/// The role of a token that may not write, stored in the request's extensions.
#[derive(Clone)]
struct ReadOnlyRole(Role);

/// Rejects a request that none of the token's grants covers.
pub(super) fn check_request(action: ApiAction, parts: &mut Parts, grants: Arc<[Grant]>) -> Result<(), ApiError> {
    let role = action.role().unwrap_or(Role::Read);
    let inside = match action {
        ApiAction::Get | ApiAction::Write | ApiAction::Delete => {
            allows_key(&grants, role, kv::key_from_path(parts)?.as_bytes())
        }
        ApiAction::List if events::is_watch_request(parts) => {
            allows_key(&grants, role, &events::watched_prefix(parts)?)
        }
        ApiAction::List => {
            let (_format, range) = list::parse_parameters(parts.uri.query())?;
            allows(&grants, role, |prefix| prefix.is_empty() || range.is_within(prefix))
        }
        ApiAction::Terraform(_) => allows_key(&grants, role, terraform::state_key_from_path(parts)?.as_bytes()),
        // These are for a backup of all keys.
        ApiAction::RecordBackup | ApiAction::ExportTokens => allows(&grants, role, <[u8]>::is_empty),
        // A batch is checked once its body has been read. The others expose no keys, or need the admin role.
        ApiAction::Batch
        | ApiAction::Cluster
        | ApiAction::Health
        | ApiAction::Ring
        | ApiAction::RingHistory
        | ApiAction::Load
        | ApiAction::Nodes
        | ApiAction::Partitions
        | ApiAction::Bootstrap
        | ApiAction::Open
        | ApiAction::Drain
        | ApiAction::Undrain
        | ApiAction::ChangeRing
        | ApiAction::ForceRecovery
        | ApiAction::Repair
        | ApiAction::Compact
        | ApiAction::Reclaim
        | ApiAction::ReclaimProgress
        | ApiAction::Lease
        | ApiAction::ListTokens
        | ApiAction::ChangeTokens
        | ApiAction::Livez
        | ApiAction::Readyz
        | ApiAction::Metrics
        | ApiAction::Version
        | ApiAction::OpenApi
        | ApiAction::Dashboard => true,
    };

    if !inside {
        let refused = outside_prefix_error(&grants, role);
        let hint = || format!("list them with ?prefix={}", key_text::encode(&grants[0].prefix));
        return Err(if action == ApiAction::List { refused.with_hint(hint()) } else { refused });
    }

    // `check_batch` finds the grants here.
    if action == ApiAction::Batch {
        parts.extensions.insert(TokenGrants(grants));
    }
    Ok(())
}

fn outside_prefix_error(grants: &[Grant], role: Role) -> ApiError {
    let sufficient = grants.iter().filter(|grant| grant.role >= role);
    let prefixes = Vec::from_iter(sufficient.map(|grant| key_text::encode(&grant.prefix))).join(" or ");
    let only_reads_some = grants.iter().any(|grant| grant.role < role);
    let limit = if only_reads_some { "may write only" } else { "is only for" };
    ApiError::new(FORBIDDEN, format!("the token {limit} keys that begin with {prefixes}"))
        .with_header(http::header::WWW_AUTHENTICATE, auth::INSUFFICIENT_SCOPE_CHALLENGE)
}

/// Keeps the token's role for [`check_batch`]. A request sees one version of its token, even if that changes while the
/// body arrives.
pub(super) fn keep_role(action: ApiAction, parts: &mut Parts, role: Role) {
    if action == ApiAction::Batch && role < Role::Write {
        parts.extensions.insert(ReadOnlyRole(role));
    }
}

/// Rejects a batch if the token's role or grants do not cover one of its operations.
pub(super) fn check_batch(parts: &Parts, operations: &[BatchOperation]) -> Result<(), ApiError> {
    if let Some(ReadOnlyRole(held)) = parts.extensions.get()
        && operations.iter().any(is_write)
    {
        return Err(auth::forbidden(Role::Write, *held));
    }

    let Some(TokenGrants(grants)) = parts.extensions.get() else { return Ok(()) };
    for operation in operations {
        let role = if is_write(operation) { Role::Write } else { Role::Read };
        // An invalid key fails only its own operation, as in any batch.
        if kv::parse_key(operation_key(operation)).is_ok_and(|key| !allows_key(grants, role, key.as_bytes())) {
            return Err(outside_prefix_error(grants, role));
        }
    }
    Ok(())
}

pub(super) fn is_write(operation: &BatchOperation) -> bool {
    !matches!(operation, BatchOperation::Get { .. })
}

pub(super) fn operation_key(operation: &BatchOperation) -> &str {
    match operation {
        BatchOperation::Get { key }
        | BatchOperation::Put { key, .. }
        | BatchOperation::Renew { key, .. }
        | BatchOperation::Delete { key, .. } => key,
    }
}
