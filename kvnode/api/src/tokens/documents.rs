//! The responses of the routes that list and change tokens.
//!
//! They hold hashes and never a secret. The requests and their rules are in `change`.

use serde::{Deserialize, Serialize};
#[cfg(feature = "openapi")]
use utoipa::ToSchema;

use super::{StoredToken, TokenEffect, TokenHash, TokenRegistry};

/// The tokens that the responding node accepts, after it has merged the copies of the nodes that it reaches.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct TokenListDocument {
    /// The tokens of its file and of the cluster.
    pub tokens: Vec<StoredToken>,
    /// The last use of each token that one of those nodes has seen since its start.
    pub uses: Vec<TokenUse>,
    /// The hash of the request's own token.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub caller: Option<TokenHash>,
    /// The tokens and revocations that the cluster itself keeps.
    pub registry: TokenRegistry,
    /// The nodes that were asked.
    pub nodes: TokenNodes,
}

/// The last use of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct TokenUse {
    /// The hash of the token.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub hash: TokenHash,
    /// The time since the use.
    pub seconds_ago: u64,
}

/// The names of the nodes that have stored the current tokens, and of the others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct TokenNodes {
    /// These have stored them.
    pub current: Vec<String>,
    /// These did not respond, or are still learning the tokens after a start with an empty store.
    pub missing: Vec<String>,
    /// Always empty.
    pub too_old: Vec<String>,
    /// Whether the current nodes are a quorum of every partition, so that every node with a quorum reaches one.
    pub has_quorum: bool,
}

/// The result of a change of the tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct TokenChangeDocument {
    /// Empty if nothing had to change.
    pub effects: Vec<TokenEffect>,
    /// The tokens and revocations that the cluster keeps after the change.
    pub registry: TokenRegistry,
    /// The nodes that have the change, and those that lack it.
    pub nodes: TokenNodes,
}
