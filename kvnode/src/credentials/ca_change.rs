//! Distinguishes the renewal or rotation of a CA from its replacement by an unrelated one, which locks out every client.
//!
//! `make-credentials` and a running node refuse such a replacement unless the operator asks for it. A rotation is never
//! one, because each of its steps keeps a CA of the step before.

use std::path::Path;

use certificates::lifetime::CertificateFacts;

use super::{CredentialPaths, Error, now_seconds, read_public};

/// Whether the bundle `new` has no key of `old`. An `old` without a valid CA has no client to lose.
pub(crate) fn is_unrelated(old: &str, new: &str, now: i64) -> bool {
    let old: Vec<_> = CertificateFacts::all(old).collect();
    let keeps_key = CertificateFacts::all(new).any(|ca| old.iter().any(|known| known.has_key_of(&ca)));
    !keeps_key && old.iter().any(|ca| ca.not_after >= now)
}

/// Refuses to replace a node's files in `out` if the directory `authority` does not have their CA. An `out` without
/// a valid CA may always be replaced, because it has no clients to lock out.
pub(crate) fn check_same_ca(authority: &Path, out: &Path) -> Result<(), Error> {
    let read_ca_or_empty = |dir: &Path| {
        let file = CredentialPaths::own(dir).credentials.ca_file;
        if file.exists() { read_public("the CA certificate", &file) } else { Ok(String::new()) }
    };
    let old_ca = read_ca_or_empty(out)?;
    let new_ca = read_ca_or_empty(authority)?;
    let locks_out_clients = is_unrelated(&old_ca, &new_ca, now_seconds());
    if !locks_out_clients {
        return Ok(());
    }

    let authority = std::path::absolute(authority).unwrap_or_else(|_| authority.to_owned());
    Err(Error::Content {
        what: "the CA directory",
        path: authority,
        problem: format!(
            "it does not have the CA of the credentials in {}, and nothing was changed; name the cluster's directory \
             with --authority, or add --replace-ca, after which every client needs the new CA and a new token",
            out.display()
        ),
    })
}

#[cfg(test)]
mod tests {
    use certificates::{CertificateAuthority, DEFAULT_CA_VALIDITY};

    use super::*;

    #[test]
    fn only_a_bundle_without_any_valid_old_key_is_unrelated() {
        let [ours, theirs] = [(); 2].map(|()| CertificateAuthority::create("ca", DEFAULT_CA_VALIDITY).expect("made"));
        let extended = ours.extend(DEFAULT_CA_VALIDITY).expect("extended");
        let [old, new, renewed] = [&ours, &theirs, &extended].map(|ca| ca.issued().certificate_pem.as_str());
        let both = format!("{old}{new}");
        let expiry = ours.facts().not_after;
        for (from, to, expected) in
            [(old, new, true), (old, "", true), (old, renewed, false), (old, &both, false), (&both, new, false)]
        {
            assert_eq!(is_unrelated(from, to, expiry), expected);
        }
        assert!(!is_unrelated(old, new, expiry + 1) && !is_unrelated("", new, expiry));
    }
}
