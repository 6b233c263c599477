//! Bearer tokens and the format of the file that stores their hashes. The caller supplies randomness and file I/O.
//!
//! A token is `kv_<role>_<43 base64url characters>`. It has 256 random bits, so plain SHA-256 is a safe way to store
//! it; a slow hash would only add cost to every request. The file has one line `role name sha256-hex` per token and
//! never contains a token. Blank lines and comments (`#`) are skipped.
//!
//! A name such as `shop@shop/` limits a token to keys that begin with `shop/`. [`Terms`] may follow the hash.
//!
//! Earlier releases reject a whole file if they cannot parse one line. [`text`] therefore marks each newer kind of entry
//! so that it looks like a comment to them: `# ` for a prefix, `#: ` for terms, and `#+ ` for the role `metrics` and for
//! lines after the 255th (release 0.1.0 accepts 256 tokens, and a machine may add one). The marks are optional.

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

/// Most tokens in one file: one for each application of a large company.
pub const MAX_TOKENS: usize = 1024;
/// With the token that root of a machine may add to its node's list for a while.
const MAX_LINES: usize = MAX_TOKENS + 1;
/// As many lines of tokens as release 0.1.0 takes, less that one; a file with more of them is none to it.
const PLAIN_LINES: usize = 255;
/// Longest name of a token in characters, without the prefix that it may be limited to.
pub const MAX_NAME: usize = 63;
/// What the line of a limited token begins with.
const LIMITED: &str = "# ";
/// What the line of a token past [`PLAIN_LINES`], or of the role `metrics`, begins with.
const FURTHER: &str = "#+ ";
/// What the line of a token with terms begins with. Release 0.2.0 skips it, and so refuses the token.
const WITH_TERMS: &str = "#: ";

/// What a token may do; each role may also do all that the ones before it may.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Read `/metrics`, and no key.
    Metrics,
    /// Read keys and cluster views.
    Read,
    /// Write and delete keys.
    Write,
    /// Everything.
    Admin,
}

impl Role {
    /// All roles, least first.
    pub const ALL: [Self; 4] = [Self::Metrics, Self::Read, Self::Write, Self::Admin];

    /// Its name in tokens, files and errors.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Metrics => "metrics",
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }

    /// Whether a token of this role can be limited to some keys.
    #[must_use]
    pub fn takes_prefix(self) -> bool {
        matches!(self, Self::Read | Self::Write)
    }

    /// Reads a name back.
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

/// A secret that a client shows.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(String);

impl Token {
    /// A token from 32 bytes that the caller drew from a cryptographic source.
    #[must_use]
    pub fn from_random(role: Role, random: [u8; 32]) -> Self {
        Self(format!("kv_{role}_{}", URL_SAFE_NO_PAD.encode(random)))
    }

    /// The text to hand to its user. Not for logs.
    #[must_use]
    pub fn secret_text(&self) -> &str {
        &self.0
    }

    /// What a server keeps of it.
    #[must_use]
    pub fn hash(&self) -> TokenHash {
        TokenHash::of(self.0.as_bytes())
    }
}

impl fmt::Debug for Token {
    /// Without the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

/// SHA-256 of a token's text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct TokenHash([u8; 32]);

impl TokenHash {
    /// Hashes whatever a client presented.
    #[must_use]
    pub fn of(presented: &[u8]) -> Self {
        Self(Sha256::digest(presented).into())
    }

    /// Reads 64 hexadecimal digits.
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

/// A line of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// What it may do.
    pub role: Role,
    /// Whose it is: 1 to 63 of a-z, A-Z, 0-9, `.`, `_`, `-`; unique in the file. After an `@` may follow what its keys
    /// begin with, percent-encoded as in a path, and after a space its terms. [`Entry::owner`], [`Entry::prefix`] and
    /// [`Entry::terms`] take it apart; whoever copies an entry keeps all its limits.
    pub name: String,
    /// What is kept of the token.
    pub hash: TokenHash,
}

impl Entry {
    /// An entry for keys that begin so only; without bytes, for all.
    #[must_use]
    pub fn limited(role: Role, owner: &str, prefix: &[u8], hash: TokenHash) -> Self {
        let prefix = if prefix.is_empty() { String::new() } else { format!("@{}", key_text::encode(prefix)) };
        Self { role, name: format!("{owner}{prefix}"), hash }
    }

    /// The same entry with these terms in place of its own.
    #[must_use]
    pub fn with_terms(self, terms: Terms) -> Self {
        Self { name: format!("{}{terms}", self.split_name().0), ..self }
    }

    /// Whose it is: the name without a prefix and terms.
    #[must_use]
    pub fn owner(&self) -> &str {
        self.name.split_once(['@', ' ']).map_or(&self.name, |(owner, _)| owner)
    }

    /// Its expiry and rate. Terms that cannot be parsed count as expired, never as no limit.
    #[must_use]
    pub fn terms(&self) -> Terms {
        Terms::parse(self.split_name().1.split_ascii_whitespace()).unwrap_or(Terms::new(Some(0), None))
    }

    /// Its line without a mark for earlier releases, and without its end.
    #[must_use]
    pub fn line(&self) -> String {
        let (name, terms) = self.split_name();
        format!("{} {name} {}{terms}", self.role, self.hash)
    }

    /// The name with its prefix, and the terms with the space before them.
    fn split_name(&self) -> (&str, &str) {
        self.name.split_at(self.name.find(' ').unwrap_or(self.name.len()))
    }

    /// What all keys that it is for begin with; none if it is for every key.
    #[must_use]
    pub fn prefix(&self) -> Option<Cow<'_, [u8]>> {
        let (_, text) = self.split_name().0.split_once('@')?;
        // A name that was never parsed may be wrong: what it says is then taken as it stands, never as no limit.
        Some(key_text::decode(text.as_bytes()).unwrap_or(Cow::Borrowed(text.as_bytes())))
    }

    /// What its line begins with if an earlier release could not read it.
    fn hidden_by(&self) -> Option<&'static str> {
        match self.split_name() {
            (name, "") if name.contains('@') => Some(LIMITED),
            (_, "") => (self.role == Role::Metrics).then_some(FURTHER),
            _ => Some(WITH_TERMS),
        }
    }
}

impl fmt::Display for Entry {
    /// The line, without its end.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.hidden_by().unwrap_or_default(), self.line())
    }
}

/// Why a token file was refused: none of it is used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct ParseError {
    /// Line number, from 1.
    pub line: usize,
    /// What is wrong with it.
    pub reason: LineError,
}

/// What is wrong with a line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    /// Not three words.
    #[error("expected three words, role name sha256-hex, found {found}")]
    Words {
        /// Words found.
        found: usize,
    },
    /// Not a role.
    #[error("the role must be metrics, read, write or admin")]
    Role,
    /// Not a name.
    #[error("the name must have 1 to {MAX_NAME} of a-z, A-Z, 0-9, '.', '_', '-'")]
    Name,
    /// Not returned any more: a limited token may stand on a plain line.
    #[error("a name with a prefix, such as shop@shop/, must be on a line that begins with '# '")]
    NotSkipped,
    /// A prefix that no key can have.
    #[error("the key prefix after '@' must have 1 to {} bytes, percent-encoded as in a path", Key::MAX_BYTES)]
    Prefix,
    /// A role that is not about some keys, limited to some keys.
    #[error("only the roles read and write can be limited to a prefix")]
    LimitedRole,
    /// A name given before.
    #[error("the name {name} is used on line {line} too")]
    DuplicateName {
        /// The name.
        name: String,
        /// Where it stands first.
        line: usize,
    },
    /// Not a hash.
    #[error("the hash must be 64 hexadecimal digits (the SHA-256 of the token, never the token itself)")]
    Hash,
    /// Past [`MAX_TOKENS`].
    #[error("more than {MAX_TOKENS} tokens")]
    TooMany,
    /// A word after the hash that is no term. It is not quoted, since it may be a token.
    #[error(
        "the hash may be followed by expires=2030-01-31T12:00:00Z, rate=100 (1 to {MAX_RATE}) and pacing=off, each once"
    )]
    Terms,
}

/// The text of a file with these entries, which releases before this one read as far as they can.
#[must_use]
pub fn text(entries: &[Entry]) -> String {
    let mut plain = 0;
    let mut lines = "# role name sha256-of-the-token; made by kvctl token\n".to_owned();
    for entry in entries {
        let hidden = entry.hidden_by().is_some();
        plain += usize::from(!hidden);
        let begin = if !hidden && plain > PLAIN_LINES { FURTHER } else { "" };
        lines.push_str(&format!("{begin}{entry}\n"));
    }
    lines
}

/// The tokens that a node accepts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tokens {
    entries: Vec<Entry>,
    /// Of each entry, so that a request parses nothing.
    terms: Vec<Terms>,
    /// Places of the entries by the first byte of their hashes, so that a request is not compared with a thousand.
    places: BTreeMap<u8, Vec<usize>>,
}

impl Tokens {
    /// Reads a whole file; the first bad line refuses it.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut owners: HashMap<String, usize> = HashMap::new();
        let mut places: BTreeMap<u8, Vec<usize>> = BTreeMap::new();
        for (index, content) in text.lines().enumerate() {
            let content = content.trim();
            let content = content.strip_prefix(FURTHER).unwrap_or(content);
            let content = content.strip_prefix(WITH_TERMS).filter(|rest| has_hash(rest)).unwrap_or(content);
            let content = content.strip_prefix(LIMITED).filter(|rest| is_limited(rest)).unwrap_or(content);
            if content.is_empty() || content.starts_with('#') {
                continue;
            }
            let line = index + 1;
            let entry = parse_line(content).map_err(|reason| ParseError { line, reason })?;
            if let Some(first) = owners.insert(entry.owner().to_owned(), line) {
                let reason = LineError::DuplicateName { name: entry.owner().to_owned(), line: first };
                return Err(ParseError { line, reason });
            }
            if entries.len() == MAX_LINES {
                return Err(ParseError { line, reason: LineError::TooMany });
            }
            places.entry(entry.hash.0[0]).or_default().push(entries.len());
            entries.push(entry);
        }
        Ok(Self { terms: entries.iter().map(Entry::terms).collect(), entries, places })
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

    /// The entry of a presented token. Its time tells at most the first byte of a hash, from which nobody gets to the
    /// token.
    #[must_use]
    pub fn entry_of(&self, presented: &[u8]) -> Option<&Entry> {
        self.position_of(presented).map(|position| &self.entries[position])
    }

    /// The same as its index in [`Tokens::entries`].
    #[must_use]
    pub fn position_of(&self, presented: &[u8]) -> Option<usize> {
        let hash = TokenHash::of(presented);
        let mut found = None;
        for place in self.places.get(&hash.0[0]).into_iter().flatten() {
            let entry = &self.entries[*place];
            if bool::from(entry.hash.0.ct_eq(&hash.0)) {
                found = Some(*place);
            }
        }
        found
    }
}

/// Whether a comment is the line of a limited token: no other text has its shape.
fn is_limited(rest: &str) -> bool {
    let words: Vec<&str> = rest.split_ascii_whitespace().collect();
    matches!(words.as_slice(), [_, name, hash] if name.contains('@') && TokenHash::from_hex(hash).is_some())
}

/// Whether a comment has the hash of a token as its third word.
fn has_hash(rest: &str) -> bool {
    rest.split_ascii_whitespace().nth(2).and_then(TokenHash::from_hex).is_some()
}

/// Whether a text may be the name of a token, without a prefix.
#[must_use]
pub fn is_name(text: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    (1..=MAX_NAME).contains(&text.len()) && text.bytes().all(plain)
}

fn parse_line(content: &str) -> Result<Entry, LineError> {
    let words: Vec<&str> = content.split_ascii_whitespace().collect();
    let &[role, name, hash, ref terms @ ..] = words.as_slice() else {
        return Err(LineError::Words { found: words.len() });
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
