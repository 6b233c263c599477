//! The warnings of `kvctl doctor` for tokens that have expired or soon will, and for a lost admin token.
//!
//! They come from the cluster's token file on this machine. A token without an expiry gets no line.

use kvnode_api::tokens::Entry;
use kvnode_runtime::clock;

use super::check::{CheckGrade, DoctorCheck};
use crate::state::{ClusterDir, secrets};

/// Returns a warning for each expired or expiring token. The state checks report an unreadable file.
pub(crate) fn doctor_checks(dir: &ClusterDir) -> Vec<DoctorCheck> {
    let now = clock::wall_seconds();
    let lost = secrets::check_admin_token(dir).err().map(|error| {
        DoctorCheck::new("admin token", CheckGrade::Warning, error.to_string()).with_fix(secrets::LOST_ADMIN_TOKEN_HINT)
    });
    secrets::read_tokens(dir).unwrap_or_default().iter().filter_map(|entry| check(entry, now)).chain(lost).collect()
}

/// Warns of a token that has expired or soon will.
fn check(entry: &Entry, now: u64) -> Option<DoctorCheck> {
    let name = entry.owner();
    let terms = entry.terms();
    if !terms.is_expired(now) && !terms.expires_soon(now) {
        return None;
    }

    let at = terms.expiry_text()?;
    let verb = if terms.is_expired(now) { "expired" } else { "expires" };
    // A `.previous` token has already been replaced by a rotation, so it only needs to be removed.
    let fix = if name.ends_with(".previous") {
        format!("kvctl token revoke {name}")
    } else {
        format!("kvctl token rotate {name} --expires 90d")
    };
    Some(DoctorCheck::new(format!("token {name}"), CheckGrade::Warning, format!("{verb} at {at}")).with_fix(fix))
}

#[cfg(test)]
mod tests {
    use kvnode_api::tokens::{Role, Terms, TokenHash};

    use super::*;

    #[test]
    fn a_token_is_warned_of_shortly_before_its_expiry_and_after_it() {
        let entry = Entry::limited(Role::Read, "app", b"", TokenHash::of(b"secret"));
        assert_eq!(check(&entry, u64::MAX), None);
        let entry = entry.with_terms(Terms::new(Some(1_700_000_000), None));
        let found = [0, 1_699_999_999, 1_700_000_000].map(|now| check(&entry, now).map(|check| check.found));
        let at = |verb| Some(format!("{verb} at 2023-11-14T22:13:20Z"));
        assert_eq!(found, [None, at("expires"), at("expired")]);
    }
}
