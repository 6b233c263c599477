//! The requests that change tokens, their effects and their refusals.
//!
//! `draft` decides what a request adds to the registry, and `declared` does so for the tokens of a file. Nodes and kvctl
//! use the same decision, kvctl for dry runs and for revocations while no node runs. Every change can be repeated.

mod declared;
mod draft;
mod index;

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use self::draft::Draft;
use super::{
    Grant, MAX_REGISTRY_BYTES, MAX_TOKENS, PREVIOUS_SUFFIX, StoredToken, TokenDefinition, TokenHash, TokenRegistry,
};

/// Revocations can take a registry past its limit, and its backup must still restore.
const MERGE_HEADROOM_BYTES: usize = 96 * 1024;

/// A change of the cluster's tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(tag = "op", rename_all = "lowercase", deny_unknown_fields)]
pub enum TokenChange {
    /// Adds a token under a free name.
    Create {
        /// The new token.
        token: TokenDefinition,
    },
    /// Changes the grants or limits of a token, and keeps its secrets. The limits of the older secret are only lowered,
    /// unless the name is `NAME.previous`.
    Update {
        /// The name of the token.
        name: String,
        /// The new grants and limits.
        edit: TokenEdit,
    },
    /// Adds a secret to a token. The old secret becomes `NAME.previous`.
    Rotate {
        /// The name of the token.
        name: String,
        /// The SHA-256 of the new secret.
        #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[0-9a-fA-F]{64}$"))]
        hash: TokenHash,
        /// An update to make at the same time.
        #[serde(default)]
        edit: TokenEdit,
    },
    /// Revokes a token for good. The name `NAME.previous` revokes only its older secret.
    Revoke {
        /// The name of the token.
        name: String,
        /// Do nothing unless one of them has this hash. A repeated request then succeeds, and spares a later token
        /// of that name.
        #[serde(default)]
        #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, pattern = "^[0-9a-fA-F]{64}$"))]
        if_hash: Option<TokenHash>,
    },
    /// Gives each declared token exactly the declared secrets, grants and limits. An entry that looks outdated revokes
    /// a secret only with `prune`.
    Apply {
        /// One item for each secret. An older secret has the name `NAME.previous`, and the same grants.
        tokens: Vec<TokenDefinition>,
        /// Revoke all others, except the caller's and the system's.
        #[serde(default)]
        prune: bool,
    },
    /// Adds the tokens and revocations of a backup.
    Merge {
        /// The backup's copy.
        registry: TokenRegistry,
    },
}

/// New grants and limits. An absent field keeps its value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct TokenEdit {
    /// Replaces all grants.
    pub grants: Option<Vec<Grant>>,
    /// Seconds since 1970, or 0 for never.
    pub expires_at: Option<u64>,
    /// Requests per second on each node, or 0 for no limit.
    pub rate: Option<u32>,
    /// Whether the token is exempt from pacing.
    pub unpaced: Option<bool>,
}

impl TokenEdit {
    fn apply_to(&self, old: &TokenDefinition) -> TokenDefinition {
        TokenDefinition {
            grants: self.grants.as_ref().unwrap_or(&old.grants).clone(),
            expires_at: self.expires_at.map_or(old.expires_at, |at| (at > 0).then_some(at)),
            rate: self.rate.map_or(old.rate, NonZeroU32::new),
            unpaced: self.unpaced.unwrap_or(old.unpaced),
            ..old.clone()
        }
    }
}

/// The effect of a change on one token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TokenEffect {
    /// The kind of effect.
    pub effect: EffectKind,
    /// The token afterwards, or before its revocation.
    pub token: TokenDefinition,
}

/// The kinds of [`TokenEffect`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum EffectKind {
    /// It becomes valid.
    Create,
    /// The token's name, grants or limits change.
    Update,
    /// It is revoked.
    Revoke,
    /// It is not declared, and stays valid.
    Undeclared,
    /// It is declared, but was revoked and stays so.
    StaysRevoked,
}

impl EffectKind {
    /// Returns the word for messages and the audit log.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Revoke => "revoke",
            Self::Undeclared => "undeclared",
            Self::StaysRevoked => "stays revoked",
        }
    }

    /// Whether the token is changed, and not only named.
    #[must_use]
    pub fn is_change(self) -> bool {
        matches!(self, Self::Create | Self::Update | Self::Revoke)
    }
}

/// The reason that a change is refused. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenRefusal {
    /// A name, grant or limit is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A valid token has this name.
    #[error("a token named {0} already exists")]
    NameTaken(String),
    /// No token has this name.
    #[error("{0} has no token")]
    Unknown(String),
    /// Only kvctl replaces this token, through the token file.
    #[error("{0} is kvctl's own token")]
    KvctlToken(String),
    /// Only its file changes this token.
    #[error("the token {0} is declared in a file")]
    Declared(String),
    /// `NAME.previous` must be revoked before the next rotation.
    #[error("the previous token of {0} is still valid")]
    PreviousIsValid(String),
    /// A rotation would inherit an expiry that has passed.
    #[error("the token of {0} has expired, so the new one needs an expiry")]
    Expired(String),
    /// The hash is not new.
    #[error("the secret of {0} belongs to another token, or was revoked")]
    SecretInUse(String),
    /// Nobody could manage the cluster afterwards.
    #[error("no valid admin token would be left")]
    LastAdmin,
    /// The number of tokens is at its limit.
    #[error("token limit ({MAX_TOKENS}) reached; revoke one first")]
    TooMany,
    /// The size of the registry is at its limit.
    #[error("the cluster's tokens and revoked hashes have reached {} KiB; revoke unused tokens", MAX_REGISTRY_BYTES / 1024)]
    TooLarge,
}

/// The inputs of a decision.
#[derive(Debug, Clone, Copy)]
pub struct TokenFacts<'a> {
    /// The tokens of the file and the registry.
    pub accepted: &'a [StoredToken],
    /// The deciding node's copy.
    pub registry: &'a TokenRegistry,
    /// The token that asks for the change.
    pub caller: Option<TokenHash>,
    /// The current time, which becomes the version.
    pub now_micros: u64,
}

/// An accepted change.
#[derive(Debug, Default)]
pub struct TokenDecision {
    /// The versions and revocations to merge into every copy.
    pub delta: TokenRegistry,
    /// The effect on each token.
    pub effects: Vec<TokenEffect>,
}

impl TokenChange {
    /// Decides the change, without applying it.
    pub fn decide(&self, facts: TokenFacts<'_>) -> Result<TokenDecision, TokenRefusal> {
        let mut draft = Draft::new(facts);
        match self {
            Self::Create { token } => draft.create(token)?,
            Self::Update { name, edit } => draft.update(name, edit)?,
            Self::Rotate { name, hash, edit } => draft.rotate(name, *hash, edit)?,
            Self::Revoke { name, if_hash } => draft.revoke(name, *if_hash)?,
            Self::Apply { tokens, prune } => declared::apply(&mut draft, tokens, *prune)?,
            Self::Merge { registry } => draft.merge(registry)?,
        }
        let headroom = if matches!(self, Self::Merge { .. }) { MERGE_HEADROOM_BYTES } else { 0 };
        draft.finish(MAX_REGISTRY_BYTES + headroom)
    }

    /// Whether it could undo a change that this node has not seen, unless a quorum was asked first. Only revocations
    /// cannot.
    #[must_use]
    pub fn needs_quorum(&self) -> bool {
        match self {
            Self::Revoke { .. } => false,
            Self::Merge { registry } => !registry.tokens.is_empty(),
            Self::Create { .. } | Self::Update { .. } | Self::Rotate { .. } | Self::Apply { .. } => true,
        }
    }
}

/// Returns the tokens through which the owner of `name` has access: its own, those from before its rotations, and any
/// copy of them under another name.
#[must_use]
pub fn find_generations<'a>(accepted: &'a [StoredToken], name: &str) -> Vec<&'a StoredToken> {
    let is_own = |stored: &&StoredToken| {
        stored.token.name.strip_prefix(name).is_some_and(|rest| rest.trim_end_matches(PREVIOUS_SUFFIX).is_empty())
    };
    let hashes: Vec<TokenHash> = accepted.iter().filter(is_own).map(|stored| stored.token.hash).collect();
    accepted.iter().filter(|stored| hashes.contains(&stored.token.hash)).collect()
}

#[cfg(test)]
mod tests;
