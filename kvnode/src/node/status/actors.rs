//! Records who requested each ring change, for the ring's history.
//!
//! An epoch has no field for this, and its format is stored. So the node that took the request stores the
//! name, and the others copy it from that node's reports. No decision depends on it.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::node::admin::EpochView;
use crate::storage::{Storage, WriteError};

/// The document that maps epoch numbers to requester names, as a JSON object.
const DOCUMENT: &str = "ring-actors";
/// Number of entries retained, equal to the length of the ring's history.
const MAX_STORED_ACTORS: usize = 100;
/// Entries in one report: more than operators make between two rounds of reports.
const MAX_REPORTED_ACTORS: usize = 8;

/// The stored names of the requesters of ring changes, by epoch.
pub(in crate::node) struct RingChangeActors {
    storage: Storage,
    known: Mutex<BTreeMap<u64, String>>,
}

impl RingChangeActors {
    pub(super) fn load(storage: &Storage) -> Self {
        let stored = storage.document(DOCUMENT).ok().flatten();
        let known = stored.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        Self { storage: storage.clone(), known: Mutex::new(known) }
    }

    /// Appends the actor to the text of each epoch that has one.
    pub(in crate::node) fn add_to(&self, mut epochs: Vec<EpochView>) -> Vec<EpochView> {
        let known = self.known.lock();
        for epoch in &mut epochs {
            if let Some(actor) = known.get(&epoch.number.0) {
                epoch.text = format!("{} (by {actor})", epoch.text);
            }
        }
        epochs
    }

    pub(super) fn latest(&self) -> BTreeMap<u64, String> {
        self.known.lock().iter().rev().take(MAX_REPORTED_ACTORS).map(|(epoch, actor)| (*epoch, actor.clone())).collect()
    }

    /// Adds the requesters' names, by epoch number, that are not yet known. The receiver resolves once the write has
    /// ended, or at once if nothing is new. A failed write is only logged.
    pub(in crate::node) fn add(&self, entries: BTreeMap<u64, String>) -> tokio::sync::oneshot::Receiver<()> {
        // Nothing is ever sent: dropping `done` resolves the receiver, also at the early return.
        let (done, stored) = tokio::sync::oneshot::channel::<()>();
        let mut known = self.known.lock();
        if entries.keys().all(|epoch| known.contains_key(epoch)) {
            return stored;
        }

        for (epoch, actor) in entries {
            known.entry(epoch).or_insert(actor);
        }
        while known.len() > MAX_STORED_ACTORS {
            known.pop_first();
        }

        let bytes = Bytes::from(serde_json::to_vec(&*known).expect("invariant: names serialize"));
        // Submitted under the lock, so that an older state never overwrites a newer one.
        self.storage.put_document(DOCUMENT, bytes, move |result: Result<(), WriteError>| {
            if let Err(error) = result {
                tracing::warn!(%error, "cannot store who changed the ring");
            }
            drop(done);
        });
        stored
    }
}
