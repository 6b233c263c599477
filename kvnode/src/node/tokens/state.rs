//! This node's token file and its copy of the registry, from which it derives the tokens that the API accepts.
//!
//! A change takes effect before it is stored, so that a full or hanging disk does not keep a revoked token valid.
//!
//! A node that starts with an empty store may have stored changes before, and so been part of their quorum. Its copy
//! is therefore *incomplete* until it has merged those of a quorum. The nodes of the first ring have missed nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use arc_swap::ArcSwap;
use kvnode_api::credentials::{CredentialReport, fingerprint};
use kvnode_api::tokens::{
    AcceptedTokens, MACHINE_TOKENS, StoredToken, TokenHash, TokenOwner, TokenRegistry, TokenUse, Tokens,
};
use parking_lot::Mutex;
use protocol::id::EpochNumber;
use tokio::sync::oneshot;

use crate::node::admin::expiry_clock::ExpiryClock;
use crate::node::membership::members::Members;
use crate::node::parts::{LoadError, NodeParts};
use crate::node::replica::state::Replica;
use crate::peer::client::PeerPool;
use crate::runtime::clock;
use crate::runtime::tasks::Tasks;
use crate::storage::Storage;

/// The document that holds the registry as JSON.
const DOCUMENT: &str = "tokens";
/// The document that says whether the copy is complete. Without it, a store that has a ring is.
const COMPLETENESS_DOCUMENT: &str = "tokens-complete";
const COMPLETE: &[u8] = b"true";
const INCOMPLETE: &[u8] = b"false";

/// One version of the registry.
pub(super) struct RegistryCopy {
    pub(super) registry: TokenRegistry,
    pub(super) fingerprint: String,
    bytes: usize,
}

impl RegistryCopy {
    fn new(registry: TokenRegistry) -> Arc<Self> {
        let json = registry.to_json();
        Arc::new(Self { fingerprint: fingerprint(&json), bytes: json.len(), registry })
    }
}

/// The inputs from which the accepted tokens are derived.
struct Sources {
    file: Tokens,
    copy: Arc<RegistryCopy>,
}

pub(in crate::node) struct TokenState {
    pub(in crate::node) members: Arc<Members>,
    pub(super) replica: Arc<Replica>,
    pub(super) peers: PeerPool,
    pub(super) tasks: Tasks,
    storage: Storage,
    pub(in crate::node) accepted: Arc<ArcSwap<AcceptedTokens>>,
    pub(in crate::node) clock: Arc<ExpiryClock>,
    sources: Mutex<Sources>,
    is_complete: AtomicBool,
    /// Whether this process has asked its peers for their copies, which it does before it opens its API.
    pub(super) has_caught_up: AtomicBool,
    /// The fingerprint of the copy on disk. It is locked until a write ends, so at most one is queued.
    stored: Arc<tokio::sync::Mutex<String>>,
    last_uses: Mutex<BTreeMap<TokenHash, Instant>>,
    /// The change to which this node has given the turn, and until when; see `change`.
    pub(super) turn: Mutex<Option<(u64, Instant)>>,
}

impl TokenState {
    pub(in crate::node) fn load(
        parts: &NodeParts,
        members: &Arc<Members>,
        replica: &Arc<Replica>,
    ) -> Result<Self, LoadError> {
        let stored = parts.storage.document(DOCUMENT).map_err(LoadError::Store)?;
        let registry =
            stored.map(|json| serde_json::from_slice(&json)).transpose().map_err(LoadError::CorruptTokens)?;
        let copy = RegistryCopy::new(registry.unwrap_or_default());

        let completeness = parts.storage.document(COMPLETENESS_DOCUMENT).map_err(LoadError::Store)?;
        let is_complete = !parts.uses_tokens || completeness.map_or(replica.ring().is_some(), |it| it == COMPLETE);
        if !is_complete {
            // The store writes in order, so this is durable before any ring is.
            parts.storage.put_document(COMPLETENESS_DOCUMENT, INCOMPLETE.into(), drop);
        }

        Ok(Self {
            members: Arc::clone(members),
            replica: Arc::clone(replica),
            peers: parts.peers.clone(),
            tasks: parts.tasks.clone(),
            storage: parts.storage.clone(),
            accepted: Arc::default(),
            clock: Arc::default(),
            stored: Arc::new(tokio::sync::Mutex::new(copy.fingerprint.clone())),
            sources: Mutex::new(Sources { file: Tokens::default(), copy }),
            is_complete: AtomicBool::new(is_complete),
            has_caught_up: AtomicBool::new(!parts.uses_tokens),
            last_uses: Mutex::default(),
            turn: Mutex::default(),
        })
    }

    /// Whether this node can vouch for its copy, to clients and as part of a quorum.
    pub(in crate::node) fn is_complete(&self) -> bool {
        let is_in_first_ring = || {
            let ring = self.replica.ring();
            ring.is_some_and(|ring| ring.number() == EpochNumber(1) && ring.node(self.members.id).is_some())
        };
        self.is_complete.load(Ordering::Acquire) || is_in_first_ring()
    }

    /// Whether clients are still kept out, because this node is learning the tokens.
    pub(in crate::node) fn is_starting(&self) -> bool {
        !self.has_caught_up.load(Ordering::Relaxed) || !self.is_complete()
    }

    /// Records that the copy is complete. If the store fails, the node merges a quorum again after its restart.
    pub(super) fn mark_complete(&self, is_copy_stored: bool) {
        if !self.is_complete.swap(true, Ordering::Release) && is_copy_stored {
            self.storage.put_document(COMPLETENESS_DOCUMENT, COMPLETE.into(), drop);
        }
    }

    pub(super) fn copy(&self) -> Arc<RegistryCopy> {
        Arc::clone(&self.sources.lock().copy)
    }

    pub(in crate::node) fn registry(&self) -> TokenRegistry {
        self.copy().registry.clone()
    }

    /// Returns the accepted tokens, except those that only this machine has, and the registry that they go with.
    pub(super) fn list(&self) -> (Vec<StoredToken>, Arc<RegistryCopy>) {
        let sources = self.sources.lock();
        let mut tokens = sources.file.accepted_with(&sources.copy.registry);
        tokens.retain(|stored| !MACHINE_TOKENS.contains(&stored.token.name.as_str()));
        (tokens, Arc::clone(&sources.copy))
    }

    /// Replaces the file's tokens, and merges the copy that it carries.
    pub(in crate::node) fn set_file(&self, file: &Tokens) {
        let mut sources = self.sources.lock();
        sources.file.clone_from(file);
        sources.copy = RegistryCopy::new(sources.copy.registry.merged(file.registry()));
        self.publish(&sources);
    }

    pub(super) fn merge(&self, other: &TokenRegistry) {
        let mut sources = self.sources.lock();
        let merged = sources.copy.registry.merged(other);
        if merged != sources.copy.registry {
            sources.copy = RegistryCopy::new(merged);
            self.publish(&sources);
        }
    }

    fn publish(&self, sources: &Sources) {
        let accepted = AcceptedTokens::new(sources.file.accepted_with(&sources.copy.registry));
        let replaced = self.accepted.swap(Arc::new(accepted));
        self.record_uses_of(&replaced);

        let accepted = self.accepted.load();
        let mut last_uses = self.last_uses.lock();
        *last_uses =
            accepted.all().iter().filter_map(|token| Some((token.hash, *last_uses.get(&token.hash)?))).collect();
    }

    /// Returns once the current copy is durable.
    pub(super) async fn persist(&self) -> Result<(), String> {
        let mut stored = Arc::clone(&self.stored).lock_owned().await;
        let copy = self.copy();
        if *stored == copy.fingerprint {
            return Ok(());
        }

        let (done, written) = oneshot::channel();
        self.storage.put_document(DOCUMENT, copy.registry.to_json().into(), move |result| {
            if result.is_ok() {
                stored.clone_from(&copy.fingerprint);
            }
            drop(done.send(result));
        });
        written.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }

    /// Dates the uses since the last call. Requests only set a flag, so that they need no clock.
    pub(super) fn record_uses(&self) {
        self.record_uses_of(&self.accepted.load());
    }

    fn record_uses_of(&self, tokens: &AcceptedTokens) {
        let now = clock::monotonic_now();
        self.last_uses
            .lock()
            .extend(tokens.all().iter().filter(|token| token.take_use()).map(|token| (token.hash, now)));
    }

    pub(super) fn uses(&self) -> Vec<TokenUse> {
        self.record_uses();
        let now = clock::monotonic_now();
        let age = |at: &Instant| now.saturating_duration_since(*at).as_secs();
        self.last_uses.lock().iter().map(|(hash, at)| TokenUse { hash: *hash, seconds_ago: age(at) }).collect()
    }

    /// Returns the part of the health report that is about tokens.
    pub(in crate::node) fn report(&self) -> CredentialReport {
        let (accepted, copy) = (self.accepted.load(), self.copy());
        let declared = copy.registry.tokens.iter().filter(|stored| stored.owner == TokenOwner::Declared);
        CredentialReport {
            token_expiries: accepted.all().iter().map(|token| (token.name.clone(), token.terms.expires_at)).collect(),
            declared_tokens: declared.map(|stored| stored.token.name.clone()).collect(),
            token_registry_bytes: copy.bytes,
            ..CredentialReport::default()
        }
    }
}
