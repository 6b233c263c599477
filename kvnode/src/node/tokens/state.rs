//! This node's token file and its copy of the registry, from which it derives the tokens that the API accepts.
//!
//! A change takes effect before it is stored, so that a full or hanging disk does not keep a revoked token valid.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;
use kvnode_api::credentials::fingerprint;
use kvnode_api::tokens::{
    AcceptedTokens, Entry, MACHINE_TOKENS, StoredToken, TokenHash, TokenRegistry, TokenUse, Tokens,
};
use parking_lot::Mutex;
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

/// One version of the registry.
pub(super) struct RegistryCopy {
    pub(super) registry: TokenRegistry,
    pub(super) fingerprint: String,
}

impl RegistryCopy {
    fn new(registry: TokenRegistry) -> Arc<Self> {
        Arc::new(Self { fingerprint: fingerprint(&registry.to_json()), registry })
    }
}

/// The inputs from which the accepted tokens are derived.
struct Sources {
    file: Vec<Entry>,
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
        Ok(Self {
            members: Arc::clone(members),
            replica: Arc::clone(replica),
            peers: parts.peers.clone(),
            tasks: parts.tasks.clone(),
            storage: parts.storage.clone(),
            accepted: Arc::default(),
            clock: Arc::default(),
            stored: Arc::new(tokio::sync::Mutex::new(copy.fingerprint.clone())),
            sources: Mutex::new(Sources { file: Vec::new(), copy }),
            last_uses: Mutex::default(),
            turn: Mutex::default(),
        })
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
        let mut tokens = sources.copy.registry.with_file(&sources.file);
        tokens.retain(|stored| !MACHINE_TOKENS.contains(&stored.token.name.as_str()));
        (tokens, Arc::clone(&sources.copy))
    }

    /// Replaces the file's tokens, and merges the copy that it carries.
    pub(in crate::node) fn set_file(&self, file: &Tokens) {
        let mut sources = self.sources.lock();
        sources.file = file.entries().to_vec();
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
        let accepted = AcceptedTokens::new(sources.copy.registry.with_file(&sources.file));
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

    /// Returns the expiry of every accepted token, by name.
    pub(in crate::node) fn expiries(&self) -> BTreeMap<String, Option<u64>> {
        self.accepted.load().all().iter().map(|token| (token.name.clone(), token.terms.expires_at)).collect()
    }
}
