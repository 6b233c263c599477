//! Sends conditional writes, and fences those whose outcome is unknown.
//!
//! Such a write can take effect at any later time while its precondition holds. A late release would then free a lock
//! that its holder has just seen as its own, and a late create would bring back a deleted key. So the proxy does not
//! read the key for a client until the write has either been applied or can no longer be.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::StreamExt as _;
use kvclient::Precondition;

use super::{Engine, Safeguard, Subject};
use crate::failure::Failure;
use crate::limits::{CALLS_PER_REQUEST, MAX_UNSETTLED_WRITES};
use crate::store::{Change, Store, WriteFailure};

/// No value has a weak ETag, so this precondition always fails.
const UNMATCHABLE_ETAG: &str = "W/\"none\"";

/// The effect that a failed request may still have on a key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Doubt {
    /// A write may still replace the value with this ETag.
    Replacement(String),
    /// A write may still create the key.
    Creation,
    /// The claim record with this nonce may be there without the key's claim. It is settled after the writes.
    Record(u64),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Unsettled {
    doubt: Doubt,
    key: Vec<u8>,
}

/// Each has the store of its writer, until it is settled. The mutex keeps a fence from overlapping another write.
pub(super) type UnsettledWrites<S> = BTreeMap<Unsettled, Arc<tokio::sync::Mutex<Option<S>>>>;

/// Records a doubt when it is dropped, which also happens if the client disconnects or its time is up.
pub(super) struct DoubtGuard<'a, S: Store> {
    engine: &'a Engine<S>,
    store: &'a S,
    unsettled: Option<Unsettled>,
}

impl<S: Store> DoubtGuard<'_, S> {
    pub(super) fn dismiss(&mut self) {
        self.unsettled = None;
    }
}

impl<S: Store> Drop for DoubtGuard<'_, S> {
    fn drop(&mut self) {
        if let Some(unsettled) = self.unsettled.take() {
            self.engine.unsettled.lock().insert(unsettled, Arc::new(Some(self.store.clone()).into()));
        }
    }
}

impl<S: Store> Engine<S> {
    pub(super) fn guard<'a>(&'a self, store: &'a S, key: &[u8], doubt: Doubt) -> DoubtGuard<'a, S> {
        DoubtGuard { engine: self, store, unsettled: Some(Unsettled { doubt, key: key.to_vec() }) }
    }

    /// Changes a key if it still has this ETag, or is still absent. Returns the new ETag if it did.
    pub(super) async fn write_if_unchanged(
        &self,
        store: &S,
        key: &[u8],
        etag: Option<&str>,
        change: Change,
    ) -> Result<Option<String>, WriteFailure> {
        self.check_has_room().map_err(WriteFailure::NotApplied)?;

        let (precondition, doubt) = match etag {
            Some(etag) => (Precondition::Is(etag.to_owned()), Doubt::Replacement(etag.to_owned())),
            None => (Precondition::Absent, Doubt::Creation),
        };
        let mut guard = self.guard(store, key, doubt);
        let result = store.write(key, &precondition, change).await;
        if !matches!(result, Err(WriteFailure::Unknown(_))) {
            guard.dismiss();
        }
        result
    }

    pub(super) fn check_has_room(&self) -> Result<(), Failure> {
        if self.unsettled.lock().len() >= MAX_UNSETTLED_WRITES {
            return Err(Failure::Unavailable(format!(
                "{MAX_UNSETTLED_WRITES} earlier writes have an unknown outcome; try again when the cluster is healthy"
            )));
        }
        Ok(())
    }

    /// Fails unless the token may write the key. A request that writes nothing needs this to be refused like others.
    pub(super) async fn check_may_write(&self, store: &S, key: &[u8]) -> Result<(), Failure> {
        store.write(key, &Precondition::Is(UNMATCHABLE_ETAG.to_owned()), Change::Delete).await?;
        Ok(())
    }

    /// Settles the writes that could change what a read of `subject` returns. It must come before that read.
    pub(super) async fn settle(&self, store: &S, subject: &Subject) -> Result<(), Failure> {
        if self.unsettled.lock().is_empty() {
            return Ok(());
        }
        // Boxed, because every request has this call in its state, and few need it.
        Box::pin(self.settle_subject(Some(store), subject)).await
    }

    /// Settles all writes, also those of keys that no client asks for.
    pub(crate) async fn settle_all(&self) {
        let keys: BTreeSet<Vec<u8>> = self.unsettled.lock().keys().map(|it| it.key.clone()).collect();
        let settle = |key| async move {
            // A write that stays unsettled is tried again by the next call.
            let _failure = self.settle_subject(None, &Subject::Key(key)).await;
        };
        futures_util::stream::iter(keys).for_each_concurrent(CALLS_PER_REQUEST, settle).await;
    }

    /// Uses the store of the writer or that of the `reader`, and the other one if the first one's token is refused.
    async fn settle_subject(&self, reader: Option<&S>, subject: &Subject) -> Result<(), Failure> {
        for (unsettled, writer) in self.unsettled_of(subject) {
            let mut writer = writer.lock().await;
            let Some(own) = writer.as_ref() else { continue };

            // Only the writer's store can supersede a create. Otherwise it comes last, because it may be rate limited.
            let (first, second) = match reader {
                Some(reader) if unsettled.doubt != Doubt::Creation => (reader, Some(own)),
                _ => (own, reader),
            };
            let result = match (self.settle_one(first, &unsettled).await, second) {
                (Err(Failure::Denied(..)), Some(second)) => self.settle_one(second, &unsettled).await,
                (result, _) => result,
            };
            result.map_err(|failure| match failure {
                Failure::Outage(..) => failure,
                _ => Failure::Unavailable("an earlier write of the key has an unknown outcome; try again".to_owned()),
            })?;

            self.unsettled.lock().remove(&unsettled);
            *writer = None;
        }
        Ok(())
    }

    /// Returns the doubts about a subject's keys, and about the writes of those claim records that are in doubt.
    fn unsettled_of(&self, subject: &Subject) -> UnsettledWrites<S> {
        let all = self.unsettled.lock();
        let records: BTreeSet<Vec<u8>> = all
            .keys()
            .filter(|it| matches!(it.doubt, Doubt::Record(_)) && subject.includes(&it.key))
            .map(|it| self.sessions.claim_key_of(&it.key))
            .collect();
        let relevant = all.iter().filter(|(it, _)| subject.includes(&it.key) || records.contains(&it.key));
        relevant.map(|(unsettled, writer)| (unsettled.clone(), Arc::clone(writer))).collect()
    }

    async fn settle_one(&self, store: &S, Unsettled { doubt, key }: &Unsettled) -> Result<(), Failure> {
        match doubt {
            Doubt::Replacement(_) | Doubt::Creation if self.skips(Safeguard::SettleWrites) => {}
            Doubt::Replacement(etag) => {
                if let Some(entry) = store.get(key).await?.filter(|entry| entry.etag == *etag) {
                    // Whether or not the precondition holds, the ETag is gone afterwards.
                    store.write(key, &Precondition::Is(etag.clone()), Change::Rewrite(entry)).await?;
                }
            }
            // This changes nothing that a client can see, but it supersedes the store's earlier write.
            Doubt::Creation => drop(store.write(key, &Precondition::Absent, Change::Delete).await?),
            Doubt::Record(nonce) => self.remove_record_without_claim(store, key, *nonce).await?,
        }
        Ok(())
    }
}
