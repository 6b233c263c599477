//! Sends conditional writes, and fences those whose outcome is unknown.
//!
//! Such a write can take effect at any later time while the key keeps its ETag. A late release would then free a lock
//! that its holder has just seen as its own. So the proxy does not read the key for a client until it has another ETag.
//! A late write to an absent key needs no fence, because it takes no lock away.

use std::collections::BTreeMap;

use futures_util::StreamExt as _;
use kvclient::Precondition;

use super::{Engine, Safeguard, Subject};
use crate::failure::Failure;
use crate::limits::{CALLS_PER_REQUEST, MAX_UNSETTLED_WRITES};
use crate::store::{Change, Store, WriteFailure};

/// No value has a weak ETag, so this precondition always fails.
const UNMATCHABLE_ETAG: &str = "W/\"none\"";

/// The version of a key that a write may still replace.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    key: Vec<u8>,
    etag: String,
}

/// Each has the store of its writer, whose token can settle it.
pub(super) type UnsettledWrites<S> = BTreeMap<Version, S>;

/// Records a write as unsettled when it is dropped, which also happens if its client disconnects or its time is up.
struct WriteInFlight<'a, S: Store> {
    engine: &'a Engine<S>,
    store: &'a S,
    /// `None` once the outcome is known.
    replaces: Option<Version>,
}

impl<S: Store> Drop for WriteInFlight<'_, S> {
    fn drop(&mut self) {
        if let Some(version) = self.replaces.take() {
            self.engine.unsettled.lock().insert(version, self.store.clone());
        }
    }
}

impl<S: Store> Engine<S> {
    /// Changes a key if it still has this ETag, or is still absent. Returns whether it did.
    pub(super) async fn write_if_unchanged(
        &self,
        store: &S,
        key: &[u8],
        etag: Option<&str>,
        change: Change,
    ) -> Result<bool, Failure> {
        if self.unsettled.lock().len() >= MAX_UNSETTLED_WRITES {
            return Err(Failure::Unavailable(format!(
                "{MAX_UNSETTLED_WRITES} earlier writes have an unknown outcome; try again when the cluster is healthy"
            )));
        }

        let precondition = etag.map_or(Precondition::Absent, |etag| Precondition::Is(etag.to_owned()));
        let replaces = etag.map(|etag| Version { key: key.to_vec(), etag: etag.to_owned() });
        let mut in_flight = WriteInFlight { engine: self, store, replaces };
        let result = store.write(key, &precondition, change).await;
        if !matches!(result, Err(WriteFailure::Unknown(_))) {
            in_flight.replaces = None;
        }
        Ok(result?)
    }

    /// Fails unless the token may write the key. A request that writes nothing needs this to be refused like others.
    pub(super) async fn check_may_write(&self, store: &S, key: &[u8]) -> Result<(), Failure> {
        store.write(key, &Precondition::Is(UNMATCHABLE_ETAG.to_owned()), Change::Delete).await?;
        Ok(())
    }

    /// Settles the writes that could change what a read of `subject` returns. It must come before that read.
    pub(super) async fn settle(&self, store: &S, subject: &Subject) -> Result<(), Failure> {
        if self.skips(Safeguard::SettleWrites) {
            return Ok(());
        }

        let versions: Vec<Version> =
            self.unsettled.lock().keys().filter(|version| subject.includes(&version.key)).cloned().collect();
        for version in versions {
            self.settle_one(store, &version).await?;
        }
        Ok(())
    }

    /// Settles all writes with the tokens that made them, so that read-only clients need not wait for another writer.
    pub(crate) async fn settle_all(&self) {
        let writes = self.unsettled.lock().clone();
        let settle = |(version, store): (Version, S)| async move {
            // A write that stays unsettled is tried again by the next call.
            let _failure = self.settle_one(&store, &version).await;
        };
        futures_util::stream::iter(writes).for_each_concurrent(CALLS_PER_REQUEST, settle).await;
    }

    async fn settle_one(&self, store: &S, version: &Version) -> Result<(), Failure> {
        if let Some(entry) = store.get(&version.key).await?.filter(|entry| entry.etag == version.etag) {
            // Whether or not the precondition holds, the ETag is gone afterwards.
            let precondition = Precondition::Is(version.etag.clone());
            store.write(&version.key, &precondition, Change::Rewrite(entry)).await.map_err(|_| {
                Failure::Unavailable("an earlier write of the key has an unknown outcome; try again".to_owned())
            })?;
        }

        self.unsettled.lock().remove(version);
        Ok(())
    }
}
