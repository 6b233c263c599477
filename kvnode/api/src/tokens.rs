//! Bearer tokens and the format of the file that stores their hashes. The caller supplies randomness and file I/O.
//!
//! A token is `kv_<role>_<43 base64url characters>`. It has 256 random bits, so plain SHA-256 is a safe way to store
//! it; a slow hash would only add cost to every request. The file has one line `role name sha256-hex` per token and
//! never contains a token. Blank lines and comments (`#`) are skipped.
//!
//! A name such as `shop@shop/` limits a token to keys that begin with `shop/`. [`Terms`] may follow the hash.
//!
//! Earlier releases reject a whole file if they cannot parse one line. [`text`] therefore marks each newer kind of
//! entry so that it looks like a comment to them: `# ` for a prefix, `#: ` for terms, and `#+ ` for the role `metrics`
//! and for lines after the 255th (release 0.1.0 accepts 256 tokens, and a machine may add one). The marks are optional.

mod terms;

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use protocol::key::Key;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

pub use self::terms::{EXPIRY_NOTICE, MAX_RATE, Terms, parse_expiry, parse_pacing, parse_rate};
use super::key_text;

/// The maximum number of tokens in one file: one for each application of a large company.
pub const MAX_TOKENS: usize = 1024;
/// Leaves room for the temporary token that root on a machine may add to its node's file.
const MAX_LINES: usize = MAX_TOKENS + 1;
/// The number of unmarked token lines. Release 0.1.0 rejects a file with more than 256, including root's token.
const MAX_UNMARKED_LINES: usize = 255;
/// The maximum length of a token name in characters, excluding any key prefix.
pub const MAX_NAME: usize = 63;
/// The line marker for a token that is limited to a key prefix.
const PREFIX_MARKER: &str = "# ";
/// The line marker for a token beyond [`MAX_UNMARKED_LINES`], or with the role `metrics`.
const EXTRA_MARKER: &str = "#+ ";
/// The line marker for a token with terms. Release 0.2.0 skips such a line, and so refuses the token.
const TERMS_MARKER: &str = "#: ";

/// The first line of a file that [`text`] wrote.
#[doc(hidden)]
pub const HEADER: &str = "# role name sha256-of-the-token; made by kvctl token\n";
/// The line that makes a ring start closed if a node forms it by itself. The token file is the one file that kvctl can
/// change on any machine before its node first starts.
#[doc(hidden)]
pub const CLOSED_START_MARK: &str = "# a new ring waits for its restore\n";

#[doc(hidden)]
#[must_use]
pub fn has_closed_start_mark(text: &str) -> bool {
    text.lines().any(|line| line.trim() == CLOSED_START_MARK.trim())
}

/// The suffix that a rotation adds to the old token's name.
#[doc(hidden)]
pub const PREVIOUS_SUFFIX: &str = ".previous";

/// The permissions of a token. Each role includes those listed before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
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
#[derive(Clone, Copy, PartialEq, Eq)]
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

    /// Formats the entry's line, without a marker for earlier releases and without a newline.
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

    /// Returns the marker that hides this line from earlier releases, if they could not parse it.
    fn line_marker(&self) -> Option<&'static str> {
        let (name, terms) = self.name_and_terms();
        if !terms.is_empty() {
            Some(TERMS_MARKER)
        } else if name.contains('@') {
            Some(PREFIX_MARKER)
        } else if self.role == Role::Metrics {
            Some(EXTRA_MARKER)
        } else {
            None
        }
    }
}

impl fmt::Display for Entry {
    /// Writes the entry as a token file line, with its marker but without a newline.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.line_marker().unwrap_or_default(), self.line())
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
    /// No longer returned: a token with a key prefix is now allowed on an unmarked line.
    #[error("a name with a prefix, such as shop@shop/, must be on a line that begins with '# '")]
    NotSkipped,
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

/// Formats a token file, marking the entries that earlier releases must skip.
#[must_use]
pub fn text(entries: &[Entry]) -> String {
    let mut unmarked_count = 0;
    let mut lines = HEADER.to_owned();
    for entry in entries {
        // An entry prints its own marker. Those without one are marked here once there are too many for release 0.1.0.
        if entry.line_marker().is_none() {
            unmarked_count += 1;
            if unmarked_count > MAX_UNMARKED_LINES {
                lines.push_str(EXTRA_MARKER);
            }
        }
        lines.push_str(&format!("{entry}\n"));
    }
    lines
}

/// The tokens that a node accepts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tokens {
    entries: Vec<Entry>,
    /// The parsed terms of each entry, so that requests need no parsing.
    terms: Vec<Terms>,
    /// Entry indexes by the first byte of their hash, so that a request is not compared with every token.
    by_first_hash_byte: BTreeMap<u8, Vec<usize>>,
}

impl Tokens {
    /// Parses a token file. One invalid line rejects the whole file.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut line_by_owner: HashMap<String, usize> = HashMap::new();
        let mut by_first_hash_byte: BTreeMap<u8, Vec<usize>> = BTreeMap::new();
        for (index, content) in text.lines().enumerate() {
            let content = strip_markers(content.trim());
            if content.is_empty() || content.starts_with('#') {
                continue;
            }

            let line = index + 1;
            let entry = parse_line(content).map_err(|reason| ParseError { line, reason })?;
            if let Some(first) = line_by_owner.insert(entry.owner().to_owned(), line) {
                let reason = LineError::DuplicateName { name: entry.owner().to_owned(), line: first };
                return Err(ParseError { line, reason });
            }
            if entries.len() == MAX_LINES {
                return Err(ParseError { line, reason: LineError::TooMany });
            }

            by_first_hash_byte.entry(entry.hash.0[0]).or_default().push(entries.len());
            entries.push(entry);
        }

        Ok(Self { terms: entries.iter().map(Entry::terms).collect(), entries, by_first_hash_byte })
    }

    /// The entries, in the order of the file.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The terms of the entries, in the same order.
    #[must_use]
    pub fn terms(&self) -> &[Terms] {
        &self.terms
    }

    /// Looks up a presented token. The timing leaks at most the first byte of a hash, which does not help to find a
    /// token.
    #[must_use]
    pub fn entry_of(&self, presented: &[u8]) -> Option<&Entry> {
        self.position_of(presented).map(|position| &self.entries[position])
    }

    /// Like [`Tokens::entry_of`], but returns the index into [`Tokens::entries`].
    #[must_use]
    pub fn position_of(&self, presented: &[u8]) -> Option<usize> {
        let hash = TokenHash::of(presented);
        // Every candidate is compared in constant time, so the timing reveals at most the first byte of a hash.
        let mut found = None;
        for position in self.by_first_hash_byte.get(&hash.0[0]).into_iter().flatten() {
            let entry = &self.entries[*position];
            if bool::from(entry.hash.0.ct_eq(&hash.0)) {
                found = Some(*position);
            }
        }
        found
    }
}

/// Returns the names of the tokens whose lines look like plain comments, but are valid.
#[doc(hidden)]
pub fn commented_names(text: &str) -> impl Iterator<Item = &str> {
    let comments = text.lines().filter_map(|line| line.trim().strip_prefix(PREFIX_MARKER));
    comments
        .filter(|rest| is_prefix_token_line(rest))
        .filter_map(|rest| rest.split_ascii_whitespace().nth(1)?.split('@').next())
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

/// Whether a text is a valid token name, without a key prefix.
#[must_use]
pub fn is_name(text: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    (1..=MAX_NAME).contains(&text.len()) && text.bytes().all(plain)
}

/// Removes the markers that make an entry look like a comment to earlier releases.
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
