//! Enforces prefix-limited tokens: a request stays within the token's prefix or is rejected as a whole.
//!
//! The check runs after the role check and before any work. Handlers are unaware of it, so keys are parsed a second
//! time here; only requests with limited tokens pay for that. Views, probes and metrics expose no keys, so only the
//! role matters for them.

use http::request::Parts;

use super::action::ApiAction;
use super::{auth, events, kv, list, terraform};
use crate::api::key_text;
use crate::api::problem::{ApiError, FORBIDDEN};
use crate::api::types::BatchOperation;

/// The token's key prefix, stored in the request's extensions.
#[derive(Clone)]
struct TokenPrefix(Vec<u8>);

/// Rejects a request that reaches outside the token's key prefix.
pub(super) fn check_request(action: ApiAction, parts: &mut Parts, prefix: Vec<u8>) -> Result<(), ApiError> {
    let inside = match action {
        ApiAction::Get | ApiAction::Write | ApiAction::Delete => {
            kv::key_from_path(parts)?.as_bytes().starts_with(&prefix)
        }
        ApiAction::List if events::is_watch_request(parts) => events::watched_prefix(parts)?.starts_with(&prefix),
        ApiAction::List => {
            let (_format, range) = list::parse_parameters(parts.uri.query())?;
            range.is_within(&prefix)
        }
        ApiAction::Terraform(_) => terraform::state_key_from_path(parts)?.as_bytes().starts_with(&prefix),
        // A backup made with such a token cannot cover all keys.
        ApiAction::RecordBackup => false,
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
        | ApiAction::Livez
        | ApiAction::Readyz
        | ApiAction::Metrics
        | ApiAction::Version
        | ApiAction::OpenApi
        | ApiAction::Dashboard => true,
    };

    if !inside {
        let refused = outside_prefix_error(&prefix);
        let hint = || format!("list them with ?prefix={}", key_text::encode(&prefix));
        return Err(if action == ApiAction::List { refused.with_hint(hint()) } else { refused });
    }

    // `check_batch` finds the prefix here.
    parts.extensions.insert(TokenPrefix(prefix));
    Ok(())
}

fn outside_prefix_error(prefix: &[u8]) -> ApiError {
    ApiError::new(FORBIDDEN, format!("the token is only for keys that begin with {}", key_text::encode(prefix)))
        .with_header(http::header::WWW_AUTHENTICATE, auth::INSUFFICIENT_SCOPE_CHALLENGE)
}

/// Rejects a batch if any of its keys is outside the token's prefix.
pub(super) fn check_batch(parts: &Parts, operations: &[BatchOperation]) -> Result<(), ApiError> {
    let Some(TokenPrefix(prefix)) = parts.extensions.get() else { return Ok(()) };
    // An invalid key fails only its own operation, as in any batch.
    let is_outside = |key: &str| kv::parse_key(key).is_ok_and(|key| !key.as_bytes().starts_with(prefix));
    if operations.iter().any(|operation| is_outside(operation_key(operation))) {
        Err(outside_prefix_error(prefix))
    } else {
        Ok(())
    }
}

pub(super) fn operation_key(operation: &BatchOperation) -> &str {
    match operation {
        BatchOperation::Get { key }
        | BatchOperation::Put { key, .. }
        | BatchOperation::Renew { key, .. }
        | BatchOperation::Delete { key, .. } => key,
    }
}
