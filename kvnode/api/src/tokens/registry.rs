//! The tokens that the cluster itself keeps, and what it has revoked.
//!
//! Every node has a copy, and so do kvctl's state and backups. Any two copies can be merged, in any order: revocations
//! add up, and the newest version of each secret wins. So an old copy revives nothing. Expired secrets stay, or a copy
//! from before their expiry was set would bring them back.
//!
//! There is one record for each secret, and the secrets of a token share its id. A merge gives them all the token's
//! newest grants, and revokes them all if the id is revoked. Each record thus says all that authentication needs, also
//! to release 0.9.0, which drops the ids. A record without an id is merged by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use super::grants::check_grants;
use super::{
    Entry, Grant, KVCTL_TOKEN, LineError, MACHINE_TOKENS, MAX_RATE, PLAYBOOKS_TOKEN, PREVIOUS_SUFFIX, PROMETHEUS_TOKEN,
    Role, Terms, TokenHash, is_name,
};

/// The size as JSON beyond which only revocations are added. kvctl reads 512 KiB of a backup to find its header.
pub const MAX_REGISTRY_BYTES: usize = 384 * 1024;
/// A revocation is kept for ever, so only the start of the hash is stored. No other token's hash begins with it.
const REVOKED_HASH_BYTES: usize = 8;
const REVOKED_PER_LINE: usize = 200;
/// A version must leave room for later ones. The limit is wide, because a node's clock may have been years ahead.
const MAX_VERSION_LEAD_MICROS: u64 = 100 * 366 * 86_400 * 1_000_000;

/// The lines that kvctl, kvnode and the playbooks put into a token file for themselves.
const SYSTEM_LINES: [&str; 4] = [KVCTL_TOKEN, PROMETHEUS_TOKEN, PLAYBOOKS_TOKEN, "admin"];

/// The lines of a token file that carry a copy.
const TOKEN_LINE_START: &str = "#cluster-token ";
const REVOKED_LINE_START: &str = "#cluster-revoked ";
const LINES_COMMENT: &str = "# A copy of what the cluster keeps. Deleting one of these lines revokes nothing.\n";

/// A token's name, hash, grants and limits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TokenDefinition {
    /// 1 to 63 of a-z, A-Z, 0-9, `.`, `_` and `-`.
    pub name: String,
    /// The SHA-256 of the secret, in hexadecimal. The secret must have at least 128 random bits.
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[0-9a-fA-F]{64}$"))]
    pub hash: TokenHash,
    /// 1 to 16 grants. A request needs one that covers it.
    pub grants: Vec<Grant>,
    /// The time from which the token is refused, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<u64>,
    /// Requests per second on each node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u32>, minimum = 1))]
    pub rate: Option<NonZeroU32>,
    /// Whether the token is never slowed for other tokens, nor they for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unpaced: bool,
}

impl TokenDefinition {
    /// Defines a token, without checking it.
    #[must_use]
    pub fn new(name: &str, hash: TokenHash, grants: Vec<Grant>, terms: Terms) -> Self {
        let Terms { expires_at, rate, is_unpaced } = terms;
        Self { name: name.to_owned(), hash, grants, expires_at, rate, unpaced: is_unpaced }
    }

    /// Returns its expiry, rate and pacing.
    #[must_use]
    pub fn terms(&self) -> Terms {
        Terms::new(self.expires_at, self.rate).with_pacing(!self.unpaced)
    }

    /// Returns the highest role of its grants.
    #[must_use]
    pub fn role(&self) -> Role {
        self.grants.iter().map(|grant| grant.role).max().unwrap_or(Role::Metrics)
    }

    /// Returns the token's name, which an older secret has without its suffix.
    #[must_use]
    pub fn base_name(&self) -> &str {
        self.name.trim_end_matches(PREVIOUS_SUFFIX)
    }

    /// Whether a rotation has replaced this secret.
    #[must_use]
    pub fn is_previous(&self) -> bool {
        self.name.ends_with(PREVIOUS_SUFFIX)
    }

    /// Checks the name, the grants and the rate.
    pub fn check(&self) -> Result<(), String> {
        if !is_name(&self.name) {
            return Err(LineError::Name.to_string());
        }
        if self.rate.is_some_and(|rate| rate.get() > MAX_RATE) {
            return Err(format!("the rate is at most {MAX_RATE} requests per second"));
        }
        check_grants(&self.grants)
    }

    /// Returns the id of a token whose first secret this is.
    pub(super) fn derive_id(&self) -> String {
        short_hash(TokenHash::of(format!("{} {}", self.base_name(), self.hash).as_bytes()))
    }

    /// Like [`Self::check`], and refuses what no change may add to a registry.
    pub(super) fn check_new(&self) -> Result<(), String> {
        self.check()?;
        let name = &self.name;
        if MACHINE_TOKENS.contains(&name.as_str()) {
            return Err(format!("the token name {name} is reserved for nodes; choose another"));
        }
        if self.hash == TokenHash::of(b"") {
            return Err(format!("the hash of {name} is that of an empty secret; generate a new one"));
        }
        Ok(())
    }
}

/// The owner of a token, which decides what may change it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum TokenOwner {
    /// The commands `create`, `update` and `rotate`.
    #[default]
    Commands,
    /// An entry under `tokens:` in a file. The commands can only revoke it.
    Declared,
    /// kvctl, kvnode, the playbooks or the chart. Pruning spares it.
    System,
}

/// One version of one secret of a token.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StoredToken {
    /// When it was changed, in microseconds since 1970, and above the version that it replaced. 0 for a line of the
    /// token file.
    pub version: u64,
    /// The token as of this version.
    pub token: TokenDefinition,
    /// The name of the token that created it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
    /// Set for a token of the token file, to the fingerprint of its line. An update holds only while the file has that
    /// line, so that the file's owner can still narrow or remove the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub line: Option<String>,
    /// The token's id, which its other secrets share. A line of the token file, or a token that release 0.9.0 stored,
    /// gets one with its next change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The version in which the token got its grants, if that is not `version`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grants_version: Option<u64>,
    /// Absent for `commands`.
    #[serde(default, skip_serializing_if = "is_owned_by_commands")]
    pub owner: TokenOwner,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_owned_by_commands(owner: &TokenOwner) -> bool {
    *owner == TokenOwner::Commands
}

impl StoredToken {
    /// Returns the id that the token has, or will get. Concurrent changes agree on it.
    pub(super) fn token_id(&self) -> String {
        self.id.clone().unwrap_or_else(|| self.token.derive_id())
    }

    /// Returns the grants after their version, so that the greater value is the newer.
    pub(super) fn versioned_grants(&self) -> (u64, &Vec<Grant>) {
        (self.grants_version.unwrap_or(self.version), &self.token.grants)
    }

    /// Whether both are secrets of one token. Without ids, only the names `NAME` and `NAME.previous` say so.
    pub(super) fn has_same_token(&self, other: &Self) -> bool {
        let is_rotation = || self.token.name != other.token.name && self.token.base_name() == other.token.base_name();
        self.token.hash == other.token.hash || (self.id == other.id && (self.id.is_some() || is_rotation()))
    }

    /// Checks that a merge may add this version to a registry.
    pub fn check_mergeable(&self, now_micros: u64) -> Result<(), String> {
        self.token.check_new()?;
        if self.version.max(self.versioned_grants().0) > now_micros.saturating_add(MAX_VERSION_LEAD_MICROS) {
            return Err(format!("the version of {} lies more than a century in the future", self.token.name));
        }
        Ok(())
    }
}

impl From<&Entry> for StoredToken {
    fn from(entry: &Entry) -> Self {
        let grant = Grant { role: entry.role, prefix: entry.prefix().unwrap_or_default().into_owned() };
        let token = TokenDefinition::new(entry.owner(), entry.hash, vec![grant], entry.terms());
        let line = Some(short_hash(TokenHash::of(entry.line().as_bytes())));
        Self { version: 0, token, created_by: None, line, id: None, grants_version: None, owner: TokenOwner::Commands }
    }
}

/// One copy of the cluster's tokens and revocations, or a change to merge into one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TokenRegistry {
    /// The newest version of each secret that is not revoked.
    pub tokens: Vec<StoredToken>,
    /// The first 16 hexadecimal digits of the hash of each revoked secret, and the id of each revoked token.
    pub revoked: BTreeSet<String>,
}

impl TokenRegistry {
    /// Whether it has neither tokens nor revocations.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tokens.is_empty() && self.revoked.is_empty()
    }

    /// Whether the token with this hash is revoked.
    #[must_use]
    pub fn is_revoked(&self, hash: TokenHash) -> bool {
        self.revoked.contains(&short_hash(hash))
    }

    /// Revokes the token with this hash.
    pub fn revoke(&mut self, hash: TokenHash) {
        self.revoked.insert(short_hash(hash));
        self.tokens.retain(|stored| stored.token.hash != hash);
    }

    /// Returns a copy with its revocations and no token.
    #[must_use]
    pub fn revocations(&self) -> Self {
        Self { tokens: Vec::new(), revoked: self.revoked.clone() }
    }

    /// Returns the token with this hash.
    #[must_use]
    pub fn find(&self, hash: TokenHash) -> Option<&StoredToken> {
        self.tokens.iter().find(|stored| stored.token.hash == hash)
    }

    /// Returns the copy that knows all that either of the two does. Its tokens are sorted by hash.
    #[must_use]
    pub fn merged(&self, other: &Self) -> Self {
        let all = || self.tokens.iter().chain(&other.tokens);
        let mut merged = Self { tokens: Vec::new(), revoked: &self.revoked | &other.revoked };
        let mut grants_by_id = BTreeMap::new();
        for (id, stored) in all().filter_map(|stored| Some((stored.id.as_ref()?, stored))) {
            if merged.revoked.contains(id) {
                merged.revoked.insert(short_hash(stored.token.hash));
            }
            let grants = stored.versioned_grants();
            grants_by_id.entry(id).and_modify(|known| *known = grants.max(*known)).or_insert(grants);
        }

        // Of two records of one version, the one that has not passed through release 0.9.0 wins.
        let mut newest = BTreeMap::new();
        for stored in all().filter(|stored| !merged.is_revoked(stored.token.hash)) {
            let ranked = (stored.version, stored.id.is_some(), stored);
            newest.entry(stored.token.hash).and_modify(|known| *known = ranked.max(*known)).or_insert(ranked);
        }

        for (_, _, stored) in newest.into_values() {
            let mut stored = stored.clone();
            let token_grants = stored.id.as_ref().map(|id| grants_by_id[id]);
            if let Some((version, grants)) = token_grants.filter(|grants| *grants != stored.versioned_grants()) {
                stored.grants_version = Some(version);
                stored.token.grants.clone_from(grants);
            }
            merged.tokens.push(stored);
        }
        merged
    }

    /// Returns the tokens that a node with this copy and these lines in its file accepts: the file's in their order,
    /// and then the others, oldest first.
    #[must_use]
    pub fn with_file(&self, entries: &[Entry]) -> Vec<StoredToken> {
        let lines = entries.iter().filter(|entry| !self.is_revoked(entry.hash)).map(StoredToken::from);
        let mut accepted: Vec<StoredToken> = lines.collect();
        let fingerprints: BTreeSet<&String> = accepted.iter().filter_map(|line| line.line.as_ref()).collect();

        // Release 0.9.0 let a merge store a token under a machine's name, which no listing shows.
        let holds = |stored: &&StoredToken| {
            !MACHINE_TOKENS.contains(&stored.token.name.as_str())
                && stored.line.as_ref().is_none_or(|line| fingerprints.contains(line))
        };
        let mut kept: Vec<StoredToken> = self.tokens.iter().filter(holds).cloned().collect();
        kept.sort_unstable();

        let replaced: BTreeSet<TokenHash> = kept.iter().map(|stored| stored.token.hash).collect();
        accepted.retain(|line| !replaced.contains(&line.token.hash));
        accepted.extend(kept);
        assign_lines_to_system(&mut accepted, |name| SYSTEM_LINES.contains(&name));
        accepted
    }

    /// Returns the form in which a node stores it.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("invariant: strings and numbers serialize")
    }

    /// Checks a copy that does not come from a node.
    pub fn check(&self) -> Result<(), String> {
        let is_short_hash = |text: &String| hex::decode_to_slice(text, &mut [0; REVOKED_HASH_BYTES]).is_ok();
        if !self.revoked.iter().chain(self.tokens.iter().filter_map(|stored| stored.id.as_ref())).all(is_short_hash) {
            return Err(format!("a revoked hash or an id has {} hexadecimal digits", 2 * REVOKED_HASH_BYTES));
        }
        for stored in &self.tokens {
            stored.token.check()?;
            if !stored.created_by.iter().chain(&stored.line).all(|text| is_name(text)) {
                return Err(format!("the creator or the line of {} is malformed", stored.token.name));
            }
        }
        Ok(())
    }

    /// Formats the copy for a token file, through which kvctl gives it to new and stopped nodes.
    pub(super) fn to_lines(&self) -> String {
        let mut text = if self.is_empty() { String::new() } else { LINES_COMMENT.to_owned() };
        for stored in &self.tokens {
            let json = serde_json::to_string(stored).expect("invariant: strings and numbers serialize");
            text.push_str(&format!("{TOKEN_LINE_START}{json}\n"));
        }
        let revoked: Vec<&str> = self.revoked.iter().map(String::as_str).collect();
        for hashes in revoked.chunks(REVOKED_PER_LINE) {
            text.push_str(&format!("{REVOKED_LINE_START}{}\n", hashes.join(",")));
        }
        text
    }

    /// Adds what a comment of a token file carries, if [`Self::to_lines`] wrote it.
    pub(super) fn read_comment(&mut self, comment: &str) -> Result<(), LineError> {
        let mut read = Self::default();
        if let Some(json) = comment.strip_prefix(TOKEN_LINE_START) {
            read.tokens.push(serde_json::from_str(json).map_err(|_| LineError::Copy)?);
        } else if let Some(hashes) = comment.strip_prefix(REVOKED_LINE_START) {
            read.revoked.extend(hashes.split(',').map(str::to_owned));
        }
        read.check().map_err(|_| LineError::Copy)?;
        self.tokens.extend(read.tokens);
        self.revoked.extend(read.revoked);
        Ok(())
    }
}

/// Sets the owner of the token file's lines that `is_system` names, unless a change has recorded one.
pub(super) fn assign_lines_to_system(accepted: &mut [StoredToken], is_system: impl Fn(&str) -> bool) {
    for stored in accepted.iter_mut().filter(|stored| stored.line.is_some() && stored.id.is_none()) {
        if is_system(stored.token.base_name()) {
            stored.owner = TokenOwner::System;
        }
    }
}

fn short_hash(hash: TokenHash) -> String {
    hex::encode(&hash.0[..REVOKED_HASH_BYTES])
}
