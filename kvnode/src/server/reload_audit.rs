//! Writes to the audit log what a reload of the credentials changed.
//!
//! A file shows what changed, but not who changed it. Changes made while the node is stopped are not seen. Only names
//! are logged, never a token's hash or prefix.

use std::collections::BTreeMap;

use kvnode_api::times;

use crate::api::audit::TARGET;
use crate::api::tokens::AcceptedToken;

/// Maximum number of token names in one audit line.
const NAMES_PER_LINE: usize = 20;
/// Value of the audit field `token`, which for a request holds the token's name.
const ACTOR: &str = "(reload)";

pub(super) fn log_change(action: &str, detail: &str) {
    tracing::info!(target: TARGET, action, token = ACTOR, outcome = "ok", detail, "audit");
}

pub(super) fn log_refusal(reason: &str) {
    tracing::error!(error = reason, "reload refused; the previous file stays in force");
    tracing::info!(target: TARGET, action = "reload", token = ACTOR, outcome = "failed", reason, "audit");
}

pub(super) fn log_certificate(action: &str, pem: &str) {
    let seconds = certificates::expiry(pem).unwrap_or_default().unsigned_abs();
    log_change(action, &format!("expires at {}", times::moment(seconds.saturating_mul(1_000_000)).unwrap_or_default()));
}

/// Logs the names of the tokens that were added, changed and removed.
pub(super) fn log_tokens(old: &[AcceptedToken], new: &[AcceptedToken]) {
    let old: BTreeMap<_, _> = old.iter().map(|token| (token.name.as_str(), token)).collect();
    let new: BTreeMap<_, _> = new.iter().map(|token| (token.name.as_str(), token)).collect();

    let mut added = Vec::new();
    let mut changed = Vec::new();
    for (name, token) in &new {
        match old.get(name).map(|before| describe_token_changes(before, token)) {
            None => added.push(format!("{name} ({})", token.role)),
            Some(changes) if !changes.is_empty() => changed.push(format!("{name} ({changes})")),
            Some(_) => {}
        }
    }
    let removed = old.into_keys().filter(|name| !new.contains_key(name)).map(str::to_owned).collect();
    for (action, names) in [("token-add", added), ("token-change", changed), ("token-remove", removed)] {
        names.chunks(NAMES_PER_LINE).for_each(|names| log_change(action, &names.join(", ")));
    }
}

fn describe_token_changes(old: &AcceptedToken, new: &AcceptedToken) -> String {
    let role = format!("role {} to {}", old.role, new.role);
    let parts = [
        (old.hash != new.hash, "secret"),
        (old.role != new.role, role.as_str()),
        (old.limiting_grants != new.limiting_grants, "prefix"),
        (old.terms.expires_at != new.terms.expires_at, "expiry"),
        (old.terms.rate != new.terms.rate, "rate"),
        (old.terms.is_unpaced != new.terms.is_unpaced, "pacing"),
    ];
    parts.iter().filter(|(differs, _)| *differs).map(|(_, part)| *part).collect::<Vec<_>>().join(" and ")
}
