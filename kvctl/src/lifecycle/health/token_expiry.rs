//! The warnings of `kvctl doctor` for tokens that have expired or soon will, and for a lost admin token.
//!
//! They come from the cluster's token file on this machine. A token without an expiry gets no line.

use kvnode_api::tokens::{TokenDefinition, TokenOwner, format_rotation_command};
use kvnode_runtime::clock;

use super::check::{CheckGrade, DoctorCheck};
use crate::state::{ClusterDir, secrets};

/// Returns a warning for each expired or expiring token. The state checks report an unreadable file.
pub(crate) fn doctor_checks(dir: &ClusterDir) -> Vec<DoctorCheck> {
    let now = clock::wall_seconds();
    let lost = secrets::check_admin_token(dir).err().map(|error| {
        DoctorCheck::new("admin token", CheckGrade::Warning, error.to_string()).with_fix(secrets::LOST_ADMIN_TOKEN_HINT)
    });
    let tokens = secrets::read_token_file(dir).unwrap_or_default().accepted();
    tokens.iter().filter_map(|stored| check(&stored.token, stored.owner, now)).chain(lost).collect()
}

/// Warns of a token that has expired or soon will.
fn check(token: &TokenDefinition, owner: TokenOwner, now: u64) -> Option<DoctorCheck> {
    let name = &token.name;
    let terms = token.terms();
    if !terms.is_expired(now) && !terms.expires_soon(now) {
        return None;
    }

    let at = terms.expiry_text()?;
    let verb = if terms.is_expired(now) { "expired" } else { "expires" };
    // A `.previous` token has already been replaced by a rotation, so it only needs to be removed.
    let fix = match owner {
        _ if token.is_previous() => format!("kvctl token revoke {name}"),
        TokenOwner::Declared => {
            format!(
                "copy only the new `hash` and `expires` to its entry in cluster.yaml: {}",
                format_rotation_command(name, true)
            )
        }
        TokenOwner::Commands | TokenOwner::System => format_rotation_command(name, false),
    };
    Some(DoctorCheck::new(format!("token {name}"), CheckGrade::Warning, format!("{verb} at {at}")).with_fix(fix))
}

#[cfg(test)]
mod tests {
    use kvnode_api::tokens::{Terms, TokenHash};

    use super::*;

    #[test]
    fn a_token_is_warned_of_shortly_before_its_expiry_and_after_it() {
        let entry = TokenDefinition::new("app", TokenHash::of(b"secret"), Vec::new(), Terms::default());
        assert_eq!(check(&entry, TokenOwner::Commands, u64::MAX), None);
        let entry = TokenDefinition { expires_at: Some(1_700_000_000), ..entry };
        let found = [0, 1_699_999_999, 1_700_000_000]
            .map(|now| check(&entry, TokenOwner::Commands, now).map(|check| check.found));
        let at = |verb| Some(format!("{verb} at 2023-11-14T22:13:20Z"));
        assert_eq!(found, [None, at("expires"), at("expired")]);
    }
}
