//! Enforces prefix-limited tokens: a request stays within the token's prefix or is rejected as a whole.
//!
//! The check runs after the role check and before any work. Handlers are unaware of it, so keys are parsed a second
//! time here; only requests with limited tokens pay for that. Views, probes and metrics expose no keys, so only the role
//! matters for them.

use http::request::Parts;

use super::action::Action;
use super::{auth, events, kv, list, terraform};
use crate::api::key_text;
use crate::api::problem::{FORBIDDEN, Refused};
use crate::api::types::BatchOperation;

/// What all keys of a request must begin with; travels with its head.
#[derive(Clone)]
struct Prefix(Vec<u8>);

/// Keeps a request to the keys that its token is for.
pub(super) fn limit(action: Action, parts: &mut Parts, prefix: Vec<u8>) -> Result<(), Refused> {
    let inside = match action {
        Action::Get | Action::Put | Action::Delete => kv::key_of(parts)?.as_bytes().starts_with(&prefix),
        Action::List if events::is_asked(parts) => events::prefix_of(parts)?.starts_with(&prefix),
        Action::List => list::parameters(parts.uri.query())?.1.is_within(&prefix),
        Action::Terraform(_) => terraform::key_of(parts)?.as_bytes().starts_with(&prefix),
        // A backup with such a token is never of all keys.
        Action::RecordBackup => false,
        // A batch is judged once its body is there; the others tell nothing of keys, or the role keeps them.
        Action::Batch
        | Action::Cluster
        | Action::Health
        | Action::Ring
        | Action::RingHistory
        | Action::Load
        | Action::Nodes
        | Action::Partitions
        | Action::Bootstrap
        | Action::Drain
        | Action::Undrain
        | Action::ChangeRing
        | Action::ForceRecovery
        | Action::Repair
        | Action::Compact
        | Action::Reclaim
        | Action::ReclaimProgress
        | Action::Lease
        | Action::Livez
        | Action::Readyz
        | Action::Metrics
        | Action::Version
        | Action::OpenApi
        | Action::Page => true,
    };
    if !inside {
        let refused = outside(&prefix);
        let hint = || format!("list them with ?prefix={}", key_text::encode(&prefix));
        return Err(if action == Action::List { refused.with_hint(hint()) } else { refused });
    }
    parts.extensions.insert(Prefix(prefix));
    Ok(())
}

fn outside(prefix: &[u8]) -> Refused {
    Refused::new(FORBIDDEN, format!("the token is only for keys that begin with {}", key_text::encode(prefix)))
        .with_header(http::header::WWW_AUTHENTICATE, auth::BEYOND_SCOPE)
}

/// Keeps the operations of a batch to the keys that its token is for.
pub(super) fn limit_batch(parts: &Parts, operations: &[BatchOperation]) -> Result<(), Refused> {
    let Some(Prefix(prefix)) = parts.extensions.get() else { return Ok(()) };
    // A key that is none fails by itself, as in every batch.
    let beyond = |key: &str| kv::parse_key(key).is_ok_and(|key| !key.as_bytes().starts_with(prefix));
    if operations.iter().any(|operation| beyond(key_of(operation))) { Err(outside(prefix)) } else { Ok(()) }
}

fn key_of(operation: &BatchOperation) -> &str {
    match operation {
        BatchOperation::Get { key }
        | BatchOperation::Put { key, .. }
        | BatchOperation::Renew { key, .. }
        | BatchOperation::Delete { key, .. } => key,
    }
}
