//! Renewals: give a value a new TTL without the client sending the value again.
//!
//! The node reads the value and writes it back on the condition that the key is unchanged. A renewal is therefore
//! linearizable with all other writes and never restores an older value. After a conflict it retries with the new
//! value. A renewal with an idempotency key is an atomic update instead, whose result the replicas store.

use http::header;
use protocol::key::Key;

use crate::api::handlers::idempotency_key::IdempotencyKey;
use crate::api::handlers::outcome::ConditionalOutcome;
use crate::api::handlers::state::Api;
use crate::api::handlers::{conditional, kv, outcome};
use crate::api::problem::{ApiError, DEADLINE, KEY_ABSENT};
use crate::api::response::header_value;
use crate::metrics::Operation;
use crate::node::operation::{CasCondition, ConditionalWrite, OperationOptions, PutValue, UpdateEffect, WriteReceipt};
use crate::node::service::NodeService;
use crate::runtime::clock;

/// The `If-Match` wildcard.
const ANY_ETAG: &str = "*";

pub(super) struct Renewed {
    pub(super) etag: String,
    pub(super) wrote: WriteReceipt,
}

/// Gives the value of `key` a new TTL, provided that it has a value and matches `if_match`. `standard_key` is
/// the request's `Idempotency-Key`, if it has one.
pub(super) async fn renew<S: NodeService>(
    api: &Api<S>,
    key: &str,
    ttl: &str,
    if_match: Option<&str>,
    standard_key: Option<IdempotencyKey>,
    options: OperationOptions,
) -> Result<Renewed, ApiError> {
    let key = kv::parse_key(key)?;
    let accepted_etags = if_match.unwrap_or(ANY_ETAG);
    let raw = conditional::RawConditions { if_match: Some(accepted_etags), ..conditional::RawConditions::default() };
    // Only an update uses the parsed condition, but an invalid one must be refused in either case.
    let condition = conditional::parse_condition(raw, options.consistency)?;
    if standard_key.is_none() {
        let wrote = read_and_rewrite(api, key, ttl, accepted_etags, options).await?;
        return Ok(Renewed { etag: outcome::format_etag(wrote.stamp), wrote });
    }

    // Only an update has a stored result, from which a retry is answered.
    let ttl = kvnode_api::put::parse_ttl(ttl, clock::wall_micros())?;
    let headers = conditional::UpdateHeaders { condition, name: None, issued: None, standard_key };
    let write = kv::prepare_update(api, headers, UpdateEffect::Renew, Some(ttl))?;
    let updated = api.node.update(key, write, options).await;
    let updated = updated.map_err(|failed| outcome::record_failure(api, Operation::Put, &failed))?;
    let etag = outcome::update_etag_or_error(updated.verdict, if_match);
    Ok(Renewed { etag: etag.map_err(|refused| refused.with_epoch(updated.wrote.epoch.0))?, wrote: updated.wrote })
}

/// Writes the current value back with a new TTL, and retries after conflicts until the deadline. A renewal counts as a
/// put in the metrics, even if it is its read that fails.
async fn read_and_rewrite<S: NodeService>(
    api: &Api<S>,
    key: Key,
    ttl: &str,
    accepted_etags: &str,
    options: OperationOptions,
) -> Result<WriteReceipt, ApiError> {
    while clock::monotonic_now() < options.deadline {
        // The TTL may be a timestamp, so each attempt computes the remaining time again.
        let ttl = kvnode_api::put::parse_ttl(ttl, clock::wall_micros())?;

        let got = api.node.get(key.clone(), options).await;
        let got = got.map_err(|failed| outcome::record_failure(api, Operation::Put, &failed))?;
        let Some((stamp, value)) = got.value else {
            let refused = ApiError::new(KEY_ABSENT, "it was never written, was deleted or has expired");
            return Err(refused.with_epoch(got.epoch.0));
        };

        let etag = outcome::format_etag(stamp);
        if !list_matches_etag(accepted_etags, &etag) {
            let refused =
                outcome::if_match_error("the key has a different value", outcome::has_weak_etag(accepted_etags))
                    .with_epoch(got.epoch.0);
            return Err(refused.with_header(header::ETAG, header_value(etag)));
        }

        let value = PutValue { bytes: value.bytes, content_type: value.content_type, ttl: Some(ttl) };
        let write = ConditionalWrite {
            condition: CasCondition::OneOf(vec![stamp]),
            id: None,
            issued: None,
            session: None,
            value: Some(value),
        };
        if let ConditionalOutcome::Applied(applied) = outcome::write_if(api, key.clone(), write, options).await? {
            return Ok(applied.receipt);
        }
    }

    Err(ApiError::new(DEADLINE, "concurrent writes kept changing the key")
        .with_hint("the key keeps the TTL that those writes set"))
}

/// Whether an `If-Match` list matches `etag`.
fn list_matches_etag(list: &str, etag: &str) -> bool {
    list == ANY_ETAG || list.split(',').any(|named| named.trim() == etag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn if_match_accepts_listed_strong_etags_and_wildcard() {
        assert!(list_matches_etag("*", "\"1-a-0\"") && list_matches_etag("\"2-a-0\", \"1-a-0\"", "\"1-a-0\""));
        assert!(!list_matches_etag("\"2-a-0\"", "\"1-a-0\"") && !list_matches_etag("W/\"1-a-0\"", "\"1-a-0\""));
    }
}
