//! What a token may do: one or more grants, each a role on the keys with a prefix.
//!
//! A request needs one grant that covers it. Grants are never combined to cover a range.

use std::fmt;

use protocol::key::Key;
use serde::{Deserialize, Serialize};

use super::Role;
use crate::key_text;

/// The maximum number of grants of one token.
pub const MAX_GRANTS: usize = 16;
/// The longest prefix, percent-encoded. A token's line must fit into one parameter in AWS, which has 4 KiB.
const MAX_ENCODED_PREFIX_BYTES: usize = 3 * Key::MAX_BYTES;
/// The characters that separate a role from its prefix.
const SEPARATORS: [char; 2] = [':', '='];

/// A role on the keys with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Grant {
    /// The role on those keys.
    pub role: Role,
    /// Percent-encoded, and absent for all keys. Only the roles `read` and `write` take one.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "percent_encoded")]
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub prefix: Vec<u8>,
}

impl Grant {
    /// Parses `ROLE`, `ROLE:PREFIX` or `ROLE=PREFIX`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (role, prefix) = match text.split_once(SEPARATORS) {
            // An unset shell variable must not widen a token to all keys.
            Some((_, "")) => return Err("the prefix is empty; for all keys, leave out the colon".to_owned()),
            Some(parts) => parts,
            None => (text, ""),
        };
        let role = Role::from_name(role).ok_or("expected read:PREFIX, write:PREFIX, or a role for all keys")?;
        Ok(Self { role, prefix: prefix.into() })
    }

    /// Parses a grant that a person has written. A prefix that looks like a mistake needs the form `ROLE=PREFIX`.
    pub fn parse_checked(text: &str) -> Result<Self, String> {
        let grant = Self::parse(text)?;
        let role = grant.role.name();
        match text[role.len()..].strip_prefix(':').and_then(find_prefix_mistake) {
            Some(mistake) => Err(format!("{mistake}; if the keys do begin with this text, write {role}=PREFIX")),
            None => Ok(grant),
        }
    }
}

impl fmt::Display for Grant {
    /// Writes the grant as [`Grant::parse_checked`] reads it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = String::from_utf8_lossy(&self.prefix);
        let separator = match find_prefix_mistake(&prefix) {
            _ if prefix.is_empty() => "",
            Some(_) => "=",
            None => ":",
        };
        write!(f, "{}{separator}{prefix}", self.role)
    }
}

/// Explains why a prefix is probably not what its author meant.
#[must_use]
pub fn find_prefix_mistake(prefix: &str) -> Option<&'static str> {
    let is_grant = |word: &str| word.split(SEPARATORS).next().and_then(Role::from_name).is_some_and(Role::takes_prefix);
    let mut later_words = prefix.split(|letter: char| letter == ',' || letter.is_whitespace()).skip(1);

    if prefix.contains('*') {
        Some("a prefix has no wildcards, and already covers all keys that begin with it, so leave out the `*`")
    } else if later_words.any(is_grant) || prefix.contains("/,") {
        Some("this looks like two grants, and each needs its own --allow, or its own item in the list")
    } else {
        None
    }
}

/// Whether one grant has at least `role`, and a prefix that `covers` accepts.
pub fn allows(grants: &[Grant], role: Role, covers: impl Fn(&[u8]) -> bool) -> bool {
    grants.iter().any(|grant| grant.role >= role && covers(&grant.prefix))
}

/// Whether one grant has at least `role` on a key, and so on all keys that begin with it.
#[must_use]
pub fn allows_key(grants: &[Grant], role: Role, key: &[u8]) -> bool {
    allows(grants, role, |prefix| key.starts_with(prefix))
}

/// Checks that one token can have these grants.
pub fn check_grants(grants: &[Grant]) -> Result<(), String> {
    if !(1..=MAX_GRANTS).contains(&grants.len()) {
        return Err(format!("a token has 1 to {MAX_GRANTS} grants"));
    }
    if let Some(Grant { role, prefix }) = grants.iter().find(|grant| !grant.role.takes_prefix())
        && (grants.len() > 1 || !prefix.is_empty())
    {
        return Err(format!("the role {role} takes neither a prefix nor another grant"));
    }

    let encoded_bytes: usize = grants.iter().map(|grant| key_text::encode(&grant.prefix).len()).sum();
    if grants.iter().any(|grant| grant.prefix.len() > Key::MAX_BYTES) || encoded_bytes > MAX_ENCODED_PREFIX_BYTES {
        return Err(format!(
            "a prefix has at most {} bytes, and all of a token's at most {MAX_ENCODED_PREFIX_BYTES} when percent-encoded",
            Key::MAX_BYTES
        ));
    }
    Ok(())
}

mod percent_encoded {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    use crate::key_text;

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&key_text::encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(deserializer)?;
        key_text::decode(text.as_bytes()).map(std::borrow::Cow::into_owned).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_doubtful_prefix_needs_the_equals_sign_and_every_grant_reads_back() {
        let plain = ["app/", "a:b", "a=b", "a,b", "my app/", "read", "write:a", "site admin", "a/ reader"];
        let doubtful = ["app/*", "*", "a/*/b", "a/,write:b/", "a/,b/", "a, read", "a/ write:b/", "a/ - read=b/"];
        for prefix in plain.into_iter().chain(doubtful) {
            let grant = Grant { role: Role::Write, prefix: prefix.into() };
            let with_colon = Grant::parse_checked(&format!("write:{prefix}"));
            assert_eq!(with_colon.ok(), plain.contains(&prefix).then(|| grant.clone()), "{prefix}");
            assert_eq!(Grant::parse_checked(&format!("write={prefix}")).as_ref(), Ok(&grant));
            assert_eq!(Grant::parse_checked(&grant.to_string()), Ok(grant));
        }
    }
}
