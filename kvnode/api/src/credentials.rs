//! A node's report on the credentials that it has loaded. It holds no secret.
//!
//! Nodes exchange it for the health model. kvctl compares the fingerprints with those of its own files, to learn when a
//! change is in force.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::tokens::{Entry, MACHINE_TOKENS};

const FINGERPRINT_BYTES: usize = 8;

/// The names of the credentials, in reports and as the metric label `file`.
pub const CA: &str = "ca";
pub const CERTIFICATE: &str = "certificate";
pub const API_CERTIFICATE: &str = "api-certificate";
pub const KEYRING: &str = "keyring";
pub const TOKENS: &str = "tokens";

/// The period in which a certificate is valid, in Unix seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Validity {
    pub not_before: i64,
    pub not_after: i64,
}

/// The credentials in force on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CredentialReport {
    /// The fingerprint of each credential, by name.
    pub fingerprints: BTreeMap<String, String>,
    /// The validity of each certificate, by name. Of the CAs, it is the one that issued the node's certificate.
    pub validities: BTreeMap<String, Validity>,
    /// Whether the node also trusts a CA that expires later, as during a rotation.
    pub trusts_newer_ca: bool,
    /// The reason that the current files of a credential are not in force, by name.
    pub refused: BTreeMap<String, String>,
    /// Seconds since a fingerprint changed.
    pub unchanged_seconds: u64,
    /// The ids of the peers that were recently refused for lack of a common gossip key.
    pub peers_without_common_key: Vec<String>,
    /// The expiry of every token, by name. It is too large to send, so each node assesses its own list.
    #[serde(skip)]
    pub token_expiries: BTreeMap<String, Option<u64>>,
    /// The names among them that a file declares.
    #[serde(skip)]
    pub declared_tokens: BTreeSet<String>,
    /// The size of the node's copy of the token registry.
    #[serde(skip)]
    pub token_registry_bytes: usize,
}

/// Identifies the text of a file without revealing it. White space is ignored, because delivery may change it.
#[must_use]
pub fn fingerprint(text: &str) -> String {
    let mut hash = Sha256::new_with_prefix(b"kvstore credential fingerprint");
    text.split_ascii_whitespace().for_each(|word| hash.update(word));
    hex::encode(&hash.finalize()[..FINGERPRINT_BYTES])
}

/// Identifies a token list, whatever its order and comments.
#[must_use]
pub fn token_fingerprint(entries: &[Entry]) -> String {
    let mut lines: Vec<String> =
        entries.iter().filter(|entry| !MACHINE_TOKENS.contains(&entry.owner())).map(Entry::line).collect();
    lines.sort_unstable();
    fingerprint(&lines.join(";"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tokens::{Role, Token, Tokens};

    #[test]
    fn token_fingerprint_ignores_only_machine_tokens() {
        let of = |names: &[&str]| {
            let line = |(name, seed)| format!("read {name} {}\n", Token::from_random(Role::Read, [seed; 32]).hash());
            let text: String = names.iter().zip(0..).map(line).collect();
            token_fingerprint(Tokens::parse(&text).expect("a token list").entries())
        };
        assert_eq!(of(&["shop"]), of(&["shop", "root-of-this-machine", "jobs-of-this-machine"]));
        assert_ne!(of(&["shop"]), of(&["shop", "jobs"]));
    }
}
