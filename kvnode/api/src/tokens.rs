//! Bearer tokens and the format of the file that stores their hashes. The caller supplies randomness and file I/O.
//!
//! A token is `kv_<role>_<43 base64url characters>`. It has 256 random bits, so plain SHA-256 is a safe way to store
//! it; a slow hash would only add cost to every request. The file has one line `role name sha256-hex` per token and
//! never contains a token. Blank lines and comments (`#`) are skipped.
//!
//! A name such as `shop@shop/` limits a token to keys that begin with `shop/`. [`Terms`] may follow the hash.
//!
//! A node accepts the tokens of its file and those that the cluster keeps (`registry`), except the revoked ones.
//! `change` has the rules for changing the latter, and `accepted` the lookup of a request's token.

mod accepted;
mod change;
mod documents;
mod grants;
mod registry;
mod terms;

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use protocol::key::Key;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub use self::accepted::{AcceptedToken, AcceptedTokens};
pub use self::change::{
    EffectKind, TokenChange, TokenDecision, TokenEdit, TokenEffect, TokenFacts, TokenRefusal, find_generations,
};
pub use self::documents::{TokenChangeDocument, TokenListDocument, TokenNodes, TokenUse};
pub use self::grants::{Grant, MAX_GRANTS, allows, allows_key, check_grants, find_prefix_mistake};
pub use self::registry::{MAX_REGISTRY_BYTES, StoredToken, TokenDefinition, TokenOwner, TokenRegistry};
pub use self::terms::{EXPIRY_NOTICE, MAX_RATE, Terms, parse_date, parse_expiry, parse_pacing, parse_rate};
use super::key_text;

/// The maximum number of tokens in one file: one for each application of a large company.
pub const MAX_TOKENS: usize = 1024;
/// Leaves room for the temporary token that root on a machine may add to its node's file.
const MAX_LINES: usize = MAX_TOKENS + 1;
/// The maximum length of a token name in characters, excluding any key prefix.
pub const MAX_NAME: usize = 63;

/// The first line of a file that [`Tokens::to_text`] wrote.
const HEADER: &str = "# role name sha256-of-the-token; to change these, use kvctl token\n";
/// The first line of a file that kvctl or the chart wrote up to release 0.8.0. Only in such a file, the line of a token
/// may begin with one of the following markers.
const MARKED_HEADER: &str = "# role name sha256-of-the-token; made by kvctl token\n";
const PREFIX_MARKER: &str = "# ";
const EXTRA_MARKER: &str = "#+ ";
const TERMS_MARKER: &str = "#: ";

/// Whether a token file is one in which commenting out a line may not revoke its token.
#[doc(hidden)]
#[must_use]
pub fn has_marked_lines(text: &str) -> bool {
    text.lines().any(|line| line.trim() == MARKED_HEADER.trim())
}

/// The line that makes a ring start closed if a node forms it by itself. The token file is the one file that kvctl can
/// change on any machine before its node first starts.
#[doc(hidden)]
pub const CLOSED_START_MARK: &str = "# a new ring waits for its restore\n";

#[doc(hidden)]
#[must_use]
pub fn has_closed_start_mark(text: &str) -> bool {
    text.lines().any(|line| line.trim() == CLOSED_START_MARK.trim())
}

/// The line that makes all tokens of a file the system's. A comment, because release 0.9.0 refuses an unknown term.
#[doc(hidden)]
pub const CHART_MARK: &str = "# the Helm chart owns these tokens\n";

/// The tokens that scripts on an AWS instance add to its own file: for kvctl's commands, and for scheduled jobs.
#[doc(hidden)]
pub const MACHINE_TOKENS: [&str; 2] = ["root-of-this-machine", "jobs-of-this-machine"];
/// The admin token that `cluster up` makes for its context.
#[doc(hidden)]
pub const KVCTL_TOKEN: &str = "kvctl";
/// The read token of the playbooks.
#[doc(hidden)]
pub const PLAYBOOKS_TOKEN: &str = "playbooks";
/// The token with which Prometheus on the instances in AWS scrapes the nodes.
#[doc(hidden)]
pub const PROMETHEUS_TOKEN: &str = "prometheus-on-nodes";

/// The suffix that names a token's older secret.
#[doc(hidden)]
pub const PREVIOUS_SUFFIX: &str = ".previous";

/// The permissions of a token. Each role includes those listed before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// May read `/metrics`, but no keys.
    Metrics,
    /// May read keys and cluster views.
    Read,
    /// May write and delete keys.
    Write,
    /// May use all operations, including the admin routes.
    Admin,
}

impl Role {
    /// All roles, least privileged first.
    pub const ALL: [Self; 4] = [Self::Metrics, Self::Read, Self::Write, Self::Admin];

    /// Returns the role's name, as used in tokens, files and errors.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Metrics => "metrics",
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }

    /// Whether a token of this role can be limited to a key prefix.
    #[must_use]
    pub fn takes_prefix(self) -> bool {
        matches!(self, Self::Read | Self::Write)
    }

    /// Parses the result of [`Role::name`].
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.name() == name)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A secret bearer token.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(String);

impl Token {
    /// Creates a token from 32 bytes, which must come from a cryptographic random source.
    #[must_use]
    pub fn from_random(role: Role, random: [u8; 32]) -> Self {
        Self(format!("kv_{role}_{}", URL_SAFE_NO_PAD.encode(random)))
    }

    /// Returns the secret to give to the token's user. Never log it.
    #[must_use]
    pub fn secret_text(&self) -> &str {
        &self.0
    }

    /// Returns the hash that servers store instead of the token.
    #[must_use]
    pub fn hash(&self) -> TokenHash {
        TokenHash::of(self.0.as_bytes())
    }
}

impl fmt::Debug for Token {
    /// Formats the token without its secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

/// SHA-256 of a token's text.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct TokenHash([u8; 32]);

impl TokenHash {
    /// Hashes the bytes that a client presented as its token.
    #[must_use]
    pub fn of(presented: &[u8]) -> Self {
        Self(Sha256::digest(presented).into())
    }

    /// Parses a token hash from 64 hexadecimal digits.
    #[must_use]
    pub fn from_hex(text: &str) -> Option<Self> {
        let mut hash = [0; 32];
        hex::decode_to_slice(text, &mut hash).ok()?;
        Some(Self(hash))
    }
}

impl From<TokenHash> for String {
    fn from(hash: TokenHash) -> Self {
        hash.to_string()
    }
}

impl TryFrom<String> for TokenHash {
    type Error = LineError;

    fn try_from(text: String) -> Result<Self, LineError> {
        Self::from_hex(&text).ok_or(LineError::Hash)
    }
}

impl fmt::Display for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash(…)")
    }
}

/// One token in the token file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The token's role.
    pub role: Role,
    /// The owner's name: 1 to 63 of a-z, A-Z, 0-9, `.`, `_` and `-`, unique in the file. It may be followed by `@` and
    /// a percent-encoded key prefix, and then by a space and the terms. [`Entry::owner`], [`Entry::prefix`] and
    /// [`Entry::terms`] return the parts. They share one field, so code that copies an entry keeps all its limits.
    pub name: String,
    /// The SHA-256 of the token.
    pub hash: TokenHash,
}

impl Entry {
    /// Creates an entry that is limited to keys under `prefix`. An empty prefix allows all keys.
    #[must_use]
    pub fn limited(role: Role, owner: &str, prefix: &[u8], hash: TokenHash) -> Self {
        let prefix = if prefix.is_empty() { String::new() } else { format!("@{}", key_text::encode(prefix)) };
        Self { role, name: format!("{owner}{prefix}"), hash }
    }

    /// Replaces the token's terms: its expiry time, rate limit and pacing.
    #[must_use]
    pub fn with_terms(self, terms: Terms) -> Self {
        Self { name: format!("{}{terms}", self.name_and_terms().0), ..self }
    }

    /// Returns the name without the key prefix and terms.
    #[must_use]
    pub fn owner(&self) -> &str {
        self.name.split_once(['@', ' ']).map_or(&self.name, |(owner, _)| owner)
    }

    /// Returns the token's expiry, rate and pacing. Unparsable terms count as expired, never as unlimited.
    #[must_use]
    pub fn terms(&self) -> Terms {
        Terms::parse(self.name_and_terms().1.split_ascii_whitespace()).unwrap_or(Terms::new(Some(0), None))
    }

    /// Formats the entry's line, without a newline.
    #[must_use]
    pub fn line(&self) -> String {
        let (name, terms) = self.name_and_terms();
        format!("{} {name} {}{terms}", self.role, self.hash)
    }

    /// Splits `name` into the owner with its key prefix, and the terms with their leading space.
    fn name_and_terms(&self) -> (&str, &str) {
        self.name.split_at(self.name.find(' ').unwrap_or(self.name.len()))
    }

    /// Returns the key prefix that the token is limited to, or `None` if it covers all keys.
    #[must_use]
    pub fn prefix(&self) -> Option<Cow<'_, [u8]>> {
        let (_, text) = self.name_and_terms().0.split_once('@')?;
        // An entry that was built in code may have an invalid escape. Take it literally, never as unlimited.
        Some(key_text::decode(text.as_bytes()).unwrap_or(Cow::Borrowed(text.as_bytes())))
    }
}

/// An error in a token file. The whole file is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct ParseError {
    /// The one-based number of the invalid line in the token file.
    pub line: usize,
    /// The reason that the line is invalid.
    pub reason: LineError,
}

/// The reason that a line of a token file is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    /// The line has fewer than three words.
    #[error("expected three words, role name sha256-hex, found {found}")]
    Words {
        /// The number of words found.
        found: usize,
    },
    /// The role is unknown.
    #[error("the role must be metrics, read, write or admin")]
    Role,
    /// The name is empty, too long or has invalid characters.
    #[error("the name must have 1 to {MAX_NAME} of a-z, A-Z, 0-9, '.', '_', '-'")]
    Name,
    /// A line of kvctl's copy of the registry is malformed.
    #[error("kvctl's copy of the cluster's tokens is damaged here; restore the file, or delete this line")]
    Copy,
    /// The key prefix is empty, too long or badly encoded.
    #[error("the key prefix after '@' must have 1 to {} bytes, percent-encoded as in a path", Key::MAX_BYTES)]
    Prefix,
    /// A key prefix was given for a role other than `read` or `write`.
    #[error("only the roles read and write can be limited to a prefix")]
    LimitedRole,
    /// An earlier line has the same name.
    #[error("the name {name} is used on line {line} too")]
    DuplicateName {
        /// The duplicate name.
        name: String,
        /// The number of the line that first uses the token name.
        line: usize,
    },
    /// The hash is not 64 hexadecimal digits.
    #[error("the hash must be 64 hexadecimal digits (the SHA-256 of the token, never the token itself)")]
    Hash,
    /// The file has more than [`MAX_TOKENS`] tokens.
    #[error("more than {MAX_TOKENS} tokens")]
    TooMany,
    /// A word after the hash is not a valid term. The message does not quote it, since it may be a token.
    #[error(
        "the hash may be followed by expires=2030-01-31T12:00:00Z, rate=100 (1 to {MAX_RATE}) and pacing=off, each once"
    )]
    Terms,
}

/// The content of a token file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tokens {
    entries: Vec<Entry>,
    /// kvctl's copy of what the cluster keeps. Other files have none.
    registry: TokenRegistry,
    has_chart_mark: bool,
}

impl Tokens {
    /// Creates a file's content, without the lines that `registry` has revoked.
    #[must_use]
    pub fn new(mut entries: Vec<Entry>, registry: TokenRegistry) -> Self {
        entries.retain(|entry| !registry.is_revoked(entry.hash));
        Self { entries, registry, has_chart_mark: false }
    }

    /// Parses a token file. One invalid line rejects the whole file.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        let mut file = Self::default();
        let mut line_by_owner: HashMap<String, usize> = HashMap::new();
        let has_markers = has_marked_lines(text);
        for (content, line) in text.lines().map(str::trim).zip(1..) {
            let content = if has_markers { strip_markers(content) } else { content };
            if content.is_empty() || content.starts_with('#') {
                file.has_chart_mark |= content == CHART_MARK.trim();
                file.registry.read_comment(content).map_err(|reason| ParseError { line, reason })?;
                continue;
            }

            let entry = parse_line(content).map_err(|reason| ParseError { line, reason })?;
            if let Some(first) = line_by_owner.insert(entry.owner().to_owned(), line) {
                let reason = LineError::DuplicateName { name: entry.owner().to_owned(), line: first };
                return Err(ParseError { line, reason });
            }
            if file.entries.len() == MAX_LINES {
                return Err(ParseError { line, reason: LineError::TooMany });
            }
            file.entries.push(entry);
        }

        // A file that was edited by hand may have a token twice, or beside its revocation.
        file.registry = file.registry.merged(&TokenRegistry::default());
        Ok(file)
    }

    /// Formats the file, which has no marked lines.
    #[must_use]
    pub fn to_text(&self) -> String {
        let lines: String = self.entries.iter().map(|entry| format!("{}\n", entry.line())).collect();
        let mark = if self.has_chart_mark { CHART_MARK } else { "" };
        format!("{HEADER}{mark}{lines}{}", self.registry.to_lines())
    }

    /// The entries, in the order of the file.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The copy of the registry that the file carries.
    #[must_use]
    pub fn registry(&self) -> &TokenRegistry {
        &self.registry
    }

    /// Returns the tokens that a node accepts if it knows only this file.
    #[must_use]
    pub fn accepted(&self) -> Vec<StoredToken> {
        self.accepted_with(&self.registry)
    }

    /// Returns the tokens that a node accepts if it has this file and this copy of the registry.
    #[must_use]
    pub fn accepted_with(&self, registry: &TokenRegistry) -> Vec<StoredToken> {
        let mut accepted = registry.with_file(&self.entries);
        registry::assign_lines_to_system(&mut accepted, |_| self.has_chart_mark);
        accepted
    }

    /// Returns the line of a token.
    #[must_use]
    pub fn entry_of(&self, token: &[u8]) -> Option<&Entry> {
        let hash = TokenHash::of(token);
        self.entries.iter().rfind(|entry| entry.hash == hash)
    }
}

/// Whether a comment is really the line of a token with a key prefix. No ordinary comment has that shape.
fn is_prefix_token_line(rest: &str) -> bool {
    let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
    matches!(fields.as_slice(), [_, name, hash] if name.contains('@') && TokenHash::from_hex(hash).is_some())
}

/// Whether a comment has the hash of a token as its third word.
fn has_hash(rest: &str) -> bool {
    rest.split_ascii_whitespace().nth(2).and_then(TokenHash::from_hex).is_some()
}

/// Returns the command that makes a token's next secret.
#[doc(hidden)]
#[must_use]
pub fn format_rotation_command(name: &str, is_declared: bool) -> String {
    if is_declared {
        format!("kvctl token generate {name} --expires 90d --out {name}.new.token")
    } else {
        format!("kvctl token rotate {name} --expires 90d")
    }
}

/// Whether a text is a valid token name, without a key prefix.
#[must_use]
pub fn is_name(text: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    (1..=MAX_NAME).contains(&text.len()) && text.bytes().all(plain)
}

/// Removes the markers with which earlier releases made an entry look like a comment.
fn strip_markers(line: &str) -> &str {
    let line = line.strip_prefix(EXTRA_MARKER).unwrap_or(line);
    // An ordinary comment can begin like the next two markers, so they count only before a token's fields.
    let line = line.strip_prefix(TERMS_MARKER).filter(|rest| has_hash(rest)).unwrap_or(line);
    line.strip_prefix(PREFIX_MARKER).filter(|rest| is_prefix_token_line(rest)).unwrap_or(line)
}

fn parse_line(content: &str) -> Result<Entry, LineError> {
    let fields: Vec<&str> = content.split_ascii_whitespace().collect();
    let &[role, name, hash, ref terms @ ..] = fields.as_slice() else {
        return Err(LineError::Words { found: fields.len() });
    };

    let role = Role::from_name(role).ok_or(LineError::Role)?;
    let (owner, prefix) = name.split_once('@').map_or((name, None), |(owner, prefix)| (owner, Some(prefix)));
    if !is_name(owner) {
        return Err(LineError::Name);
    }
    let hash = TokenHash::from_hex(hash).ok_or(LineError::Hash)?;

    if let Some(prefix) = prefix {
        let bytes = key_text::decode(prefix.as_bytes()).map_err(|_| LineError::Prefix)?;
        if !(1..=Key::MAX_BYTES).contains(&bytes.len()) {
            return Err(LineError::Prefix);
        }
        if !role.takes_prefix() {
            return Err(LineError::LimitedRole);
        }
    }

    let terms = Terms::parse(terms.iter().copied()).ok_or(LineError::Terms)?;
    Ok(Entry { role, name: name.to_owned(), hash }.with_terms(terms))
}

#[cfg(test)]
mod tests;
