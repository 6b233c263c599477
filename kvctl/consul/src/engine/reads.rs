//! Reads a key as Consul's clients see it: with its holder and its index.
//!
//! It does not consult the claim record, so a token without the sessions can read every key that shows no claim.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use kvnode_runtime::clock;

use super::Engine;
use super::sessions::SessionState;
use crate::failure::Failure;
use crate::indexes::{Fingerprint, ReadStart};
use crate::limits::CALLS_PER_REQUEST;
use crate::metadata::{Claim, Lock, Metadata};
use crate::rules::{Holder, KeyState};
use crate::session::SessionId;
use crate::store::{Entry, Store};

/// The key or the prefix that a query reads.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Subject {
    Key(Vec<u8>),
    Prefix { prefix: Vec<u8>, detail: Detail },
}

/// The part of each key that a listing shows.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Detail {
    Entries,
    /// Each key is cut after the first separator that follows the prefix.
    Names {
        separator: String,
    },
}

impl Subject {
    pub(crate) fn includes(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(own) => own == key,
            Self::Prefix { prefix, .. } => key.starts_with(prefix),
        }
    }
}

impl Detail {
    pub(super) fn separator(&self) -> &[u8] {
        match self {
            Self::Entries => b"",
            Self::Names { separator } => separator.as_bytes(),
        }
    }

    /// Returns the common prefix under which a listing of `prefix` shows the key, if any.
    pub(crate) fn group_of<'a>(&self, prefix: &[u8], key: &'a [u8]) -> Option<&'a [u8]> {
        let separator = Some(self.separator()).filter(|separator| !separator.is_empty())?;
        let position = (prefix.len()..key.len()).find(|position| key[*position..].starts_with(separator))?;
        Some(&key[..position + separator.len()])
    }
}

#[derive(Debug)]
pub(crate) struct VisibleKey {
    pub(crate) key: Vec<u8>,
    pub(crate) state: KeyState,
    pub(crate) index: u64,
}

/// The result of a read. Absence has an index too.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) keys: Vec<VisibleKey>,
    pub(crate) index: u64,
    /// Whether another read of the listing got a higher index meanwhile, although this one may be the newer.
    pub(crate) is_overtaken: bool,
    /// The response's body, which the queries that share this snapshot encode only once.
    pub(crate) json: OnceLock<Bytes>,
}

pub(super) type SessionStates = BTreeMap<SessionId, SessionState>;

impl<S: Store> Engine<S> {
    pub(crate) async fn read(&self, store: &S, subject: &Subject) -> Result<Snapshot, Failure> {
        match subject {
            Subject::Key(key) => {
                self.check_is_not_session(key)?;
                self.settle(store, subject).await?;
                self.read_key(store, key).await
            }
            Subject::Prefix { prefix, detail } => {
                let _slot = self.listing_slots.acquire().await;
                self.settle(store, subject).await?;
                // Boxed, so that a get does not allocate and move the state of a listing.
                Box::pin(self.read_listing(store, prefix, detail)).await
            }
        }
    }

    pub(super) async fn read_key(&self, store: &S, key: &[u8]) -> Result<Snapshot, Failure> {
        loop {
            let start = self.indexes.lock().begin_read();
            let entry = store.get(key).await?;
            let sessions = self.sessions_of(store, entry.as_slice()).await?;

            // The session may have released the key to another one before it ended.
            let has_ended = sessions.values().any(|session| !matches!(session, SessionState::Live { .. }));
            if has_ended && store.get(key).await? != entry {
                continue;
            }

            let state = entry.as_ref().and_then(|entry| self.visible_state_of(store, entry, &sessions));
            let etag = entry.as_ref().map(|entry| entry.etag.as_str());
            let stored = entry.as_ref().and_then(Entry::stored_index);
            if let Some(index) = self.index_of(key, etag.zip(state.as_ref()), stored, start) {
                let keys = state.map(|state| VisibleKey { key: key.to_vec(), state, index });
                return Ok(Snapshot { keys: keys.into_iter().collect(), index, ..Snapshot::default() });
            }
        }
    }

    pub(super) fn metadata_of(&self, entry: &Entry) -> Metadata {
        Metadata::decode(entry.content_type.as_deref(), &self.sessions)
    }

    pub(super) fn claim_in(&self, entry: &Entry) -> Option<Claim> {
        if let Lock::Claimed(claim) = self.metadata_of(entry).lock { Some(claim) } else { None }
    }

    pub(super) async fn sessions_of(&self, store: &S, entries: &[Entry]) -> Result<SessionStates, Failure> {
        self.states_of(store, entries.iter().filter_map(|entry| self.claim_in(entry)).collect()).await
    }

    /// Reads the session of each claim once, unless it is known to have ended.
    pub(super) async fn states_of(&self, store: &S, claims: Vec<Claim>) -> Result<SessionStates, Failure> {
        let ids: BTreeSet<SessionId> = claims.into_iter().map(|claim| claim.session).collect();
        let read = |id| async move {
            let noticed = self.ended.lock().get(&id).copied();
            match noticed {
                Some(noticed) => Ok((id, SessionState::Ended { noticed })),
                None => Ok((id, Box::pin(self.session_state(store, id)).await?)),
            }
        };
        futures_util::stream::iter(ids).map(read).buffer_unordered(CALLS_PER_REQUEST).try_collect().await
    }

    /// `sessions` must include the session of this entry's claim.
    pub(super) fn state_of(&self, entry: &Entry, sessions: &SessionStates) -> KeyState {
        let Metadata { flags, lock_index, lock } = self.metadata_of(entry);
        let holder = match lock {
            Lock::Free => Holder::Nobody,
            Lock::Claimed(claim) => self.holder(claim, &sessions[&claim.session]),
            Lock::Foreign => Holder::Foreign,
        };
        let has_native_settings = entry.has_ttl || entry.content_encoding.is_some();
        KeyState { value: entry.value.clone(), flags, lock_index, holder, has_native_settings }
    }

    /// Returns `None` for a key that an ended session hides, and has that key removed.
    pub(super) fn visible_state_of(&self, store: &S, entry: &Entry, sessions: &SessionStates) -> Option<KeyState> {
        let state = self.state_of(entry, sessions);
        if !state.is_visible() {
            self.sweep_after_read(store, &entry.key, state.holder);
            return None;
        }
        Some(state)
    }

    /// Returns the index of a key with this ETag and state, or of its absence. Returns `None` if it must be read again.
    pub(super) fn index_of(
        &self,
        key: &[u8],
        visible: Option<(&str, &KeyState)>,
        stored: Option<u64>,
        start: ReadStart,
    ) -> Option<u64> {
        let (etag, is_held) = visible.map_or(("", false), |(etag, state)| (etag, state.session().is_some()));
        let subject = Fingerprint::of([b"key", key]);
        let state = Fingerprint::of([etag.as_bytes(), &[is_held.into()]]);
        self.indexes.lock().observe(subject, state, stored, start, clock::wall_micros())
    }
}
