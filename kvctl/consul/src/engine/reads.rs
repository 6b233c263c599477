//! Reads a key or a listing as Consul's clients see it: with its holders and its indexes.
//!
//! A listing reads its partitions at different times, so it can show a semaphore's holder but miss that holder's own
//! key. The client would then remove the holder. A listing with locks is therefore repeated until two passes agree.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, TryStreamExt as _};
use kvnode_runtime::clock;

use super::sessions::SessionState;
use super::{Engine, Safeguard};
use crate::failure::Failure;
use crate::indexes::{Fingerprint, ReadStart};
use crate::limits::{CALLS_PER_REQUEST, MAX_LISTING_BYTES, MAX_LISTING_KEYS};
use crate::metadata::{Lock, Metadata};
use crate::rules::{Holder, KeyState};
use crate::session::SessionId;
use crate::store::{Entry, Store};

/// The key or the prefix that a query reads.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Subject {
    Key(Vec<u8>),
    Prefix { prefix: Vec<u8>, with_values: bool },
}

impl Subject {
    pub(super) fn includes(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(own) => own == key,
            Self::Prefix { prefix, .. } => key.starts_with(prefix),
        }
    }
}

#[derive(Debug)]
pub(crate) struct VisibleKey {
    pub(crate) key: Vec<u8>,
    pub(crate) state: KeyState,
    pub(crate) index: u64,
}

/// The result of a read. Absence has an index too.
#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) keys: Vec<VisibleKey>,
    pub(crate) index: u64,
}

pub(super) type SessionStates = BTreeMap<SessionId, SessionState>;

impl<S: Store> Engine<S> {
    pub(crate) async fn read(&self, store: &S, subject: &Subject) -> Result<Snapshot, Failure> {
        let _slot = match subject {
            Subject::Key(key) => {
                self.check_is_not_session(key)?;
                None
            }
            Subject::Prefix { .. } => self.listing_slots.acquire().await.ok(),
        };
        self.settle(store, subject).await?;

        let mut start = self.indexes.lock().begin_read();
        let mut entries = self.fetch(store, subject).await?;
        loop {
            let sessions = self.sessions_of(store, &entries).await?;

            let next_start = self.indexes.lock().begin_read();
            if self.needs_second_pass(subject, &entries, &sessions) {
                let again = self.fetch(store, subject).await?;
                if !have_same_versions(&entries, &again) {
                    start = next_start;
                    entries = again;
                    continue;
                }
            }

            if let Some(snapshot) = self.number(subject, entries, &sessions, start) {
                return Ok(snapshot);
            }
            start = self.indexes.lock().begin_read();
            entries = self.fetch(store, subject).await?;
        }
    }

    /// Returns the stored keys under a prefix, including those that an ended session hides.
    pub(crate) async fn stored_keys(&self, store: &S, prefix: &[u8]) -> Result<Vec<Vec<u8>>, Failure> {
        let _slot = self.listing_slots.acquire().await;
        let entries = self.list(store, prefix, false).await?;
        if entries.is_empty() {
            let any_key = if prefix.is_empty() { b"-" } else { prefix };
            self.check_may_write(store, any_key).await?;
        }
        Ok(entries.into_iter().map(|entry| entry.key).collect())
    }

    fn needs_second_pass(&self, subject: &Subject, entries: &[Entry], sessions: &SessionStates) -> bool {
        match subject {
            // The session may have released the key to another one before it ended.
            Subject::Key(_) => sessions.values().any(|session| !matches!(session, SessionState::Live { .. })),
            Subject::Prefix { .. } if self.skips(Safeguard::RepeatListings) => false,
            Subject::Prefix { .. } => entries.iter().any(|entry| self.metadata_of(entry).lock != Lock::Free),
        }
    }

    async fn fetch(&self, store: &S, subject: &Subject) -> Result<Vec<Entry>, Failure> {
        match subject {
            Subject::Key(key) => Ok(store.get(key).await?.into_iter().collect()),
            Subject::Prefix { prefix, with_values } => self.list(store, prefix, *with_values).await,
        }
    }

    async fn list(&self, store: &S, prefix: &[u8], with_values: bool) -> Result<Vec<Entry>, Failure> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut cursor = None;
        loop {
            let page = store.list(prefix, with_values, cursor).await?;
            for entry in page.entries.into_iter().filter(|entry| !self.sessions.covers(&entry.key)) {
                bytes += entry.key.len() + entry.value.len();
                entries.push(entry);
            }
            if entries.len() > MAX_LISTING_KEYS || bytes > MAX_LISTING_BYTES {
                return Err(Failure::TooLarge(format!(
                    "the prefix has over {MAX_LISTING_KEYS} keys or {} MiB; use a longer prefix, or kvctl kv",
                    MAX_LISTING_BYTES >> 20
                )));
            }

            cursor = page.next;
            if cursor.is_none() {
                return Ok(entries);
            }
        }
    }

    fn metadata_of(&self, entry: &Entry) -> Metadata {
        Metadata::decode(entry.content_type.as_deref(), &self.sessions)
    }

    /// Reads the session of each claim once.
    pub(super) async fn sessions_of(&self, store: &S, entries: &[Entry]) -> Result<SessionStates, Failure> {
        let mut ids = BTreeSet::new();
        for entry in entries {
            if let Lock::Claimed(claim) = self.metadata_of(entry).lock {
                ids.insert(claim.session);
            }
        }

        let read = |id| async move { Ok((id, self.session_state(store, id).await?)) };
        futures_util::stream::iter(ids).map(read).buffer_unordered(CALLS_PER_REQUEST).try_collect().await
    }

    /// `sessions` must come from [`Self::sessions_of`] for this entry.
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

    /// Gives the keys and then their listing an index. Returns `None` if the read must be repeated.
    pub(super) fn number(
        &self,
        subject: &Subject,
        entries: Vec<Entry>,
        sessions: &SessionStates,
        start: ReadStart,
    ) -> Option<Snapshot> {
        let now = clock::wall_micros();
        let observe = |kind: &[u8], name: &[u8], state| {
            self.indexes.lock().observe(Fingerprint::of([kind, name]), state, start, now)
        };

        let mut keys = Vec::with_capacity(entries.len());
        for entry in entries {
            let state = self.state_of(&entry, sessions);
            if state.is_visible() {
                let is_held = u8::from(state.session().is_some());
                let index = observe(b"key", &entry.key, Fingerprint::of([entry.etag.as_bytes(), &[is_held]]))?;
                keys.push(VisibleKey { key: entry.key, state, index });
            }
        }

        // No two keys have the same index, so the indexes identify a listing's state.
        let indexes = || Fingerprint::of(keys.iter().map(|key| key.index.to_le_bytes()));
        let index = match (subject, keys.first()) {
            (Subject::Key(_), Some(key)) => key.index,
            (Subject::Key(absent), None) => observe(b"key", absent, indexes())?,
            (Subject::Prefix { prefix, .. }, _) => observe(b"prefix", prefix, indexes())?,
        };
        Some(Snapshot { keys, index })
    }
}

fn have_same_versions(first: &[Entry], second: &[Entry]) -> bool {
    first.len() == second.len() && first.iter().zip(second).all(|(a, b)| a.key == b.key && a.etag == b.etag)
}
