//! Keeps a record of each lock beside the sessions, because a native write drops the claim in the key itself.
//!
//! An acquire writes the record before the key, and a release or a delete removes it after the key. So whenever a client
//! can see a lock as its own, the record is there. A request that fails between its two writes leaves a record that
//! blocks other sessions, until `unsettled` has it removed. If the proxy stops before that, the session's end frees it.
//!
//! A delete of the absent key may remove the record between an acquire's two writes. So each reads afterwards what the other
//! writes, and the one that sees a change repeats its work.

use kvclient::Precondition;

use super::unsettled::Doubt;
use super::{Engine, Subject};
use crate::failure::Failure;
use crate::metadata::{CLAIM_RECORD_TYPE, Claim, ClaimRecord, Lock};
use crate::store::{Change, Store, WriteFailure};

/// A claim record as it was read.
pub(super) struct StoredRecord {
    pub(super) record: ClaimRecord,
    etag: String,
}

/// The conditional write of the key itself.
#[derive(Clone)]
pub(super) struct KeyWrite<'a> {
    pub(super) key: &'a [u8],
    pub(super) etag: Option<&'a str>,
    pub(super) change: Change,
}

impl<S: Store> Engine<S> {
    /// Reads a key's record. It must follow the read of the key, or it could miss the record of the key's claim.
    pub(super) async fn read_record(&self, store: &S, key: &[u8]) -> Result<Option<StoredRecord>, Failure> {
        self.settle(store, &Subject::Key(self.sessions.claim_key_of(key))).await?;
        self.get_record(store, key).await
    }

    async fn get_record(&self, store: &S, key: &[u8]) -> Result<Option<StoredRecord>, Failure> {
        let record_key = self.sessions.claim_key_of(key);
        let Some(entry) = store.get(&record_key).await.map_err(Failure::on_sessions)? else { return Ok(None) };

        // To ignore it could give away a lock that is held.
        let record = ClaimRecord::decode(&entry.value).ok_or_else(|| {
            let name = String::from_utf8_lossy(&record_key);
            Failure::Unavailable(format!(
                "the key {name} does not hold a claim; stop the lock's clients, then delete it"
            ))
        })?;
        Ok(Some(StoredRecord { record, etag: entry.etag }))
    }

    /// Returns the key's new ETag, or `None` after a conflict.
    pub(super) async fn take_lock(
        &self,
        store: &S,
        write: KeyWrite<'_>,
        claim: Claim,
        old: Option<&StoredRecord>,
    ) -> Result<Option<String>, Failure> {
        let Some(etag) = self.write_record_and_key(store, write.clone(), claim, old).await? else { return Ok(None) };
        // A delete of a key that existed would have made the write fail.
        if write.etag.is_some() || self.get_record(store, write.key).await?.is_some() {
            return Ok(Some(etag));
        }

        // After a conflict here, the delete counts as having followed this acquire.
        let again = KeyWrite { etag: Some(&etag), ..write };
        Ok(self.write_record_and_key(store, again, claim, None).await?.or(Some(etag)))
    }

    async fn write_record_and_key(
        &self,
        store: &S,
        write: KeyWrite<'_>,
        claim: Claim,
        old: Option<&StoredRecord>,
    ) -> Result<Option<String>, Failure> {
        let record = ClaimRecord { claim, nonce: rand::random() };
        let mut guard = self.guard(store, write.key, Doubt::Record(record.nonce));
        if old.is_some_and(|old| old.record.claim.session == claim.session) {
            // The session holds the lock already, and must keep it if this request fails.
            guard.dismiss();
        }

        let change = Change::Put { value: record.encode(), content_type: CLAIM_RECORD_TYPE.to_owned(), ttl: None };
        let old_etag = old.map(|old| old.etag.as_str());
        let recorded = self.write_if_unchanged(store, &self.sessions.claim_key_of(write.key), old_etag, change).await;
        if matches!(recorded, Ok(None) | Err(WriteFailure::NotApplied(_))) {
            guard.dismiss();
        }
        if recorded.map_err(|failure| Failure::from(failure).on_sessions())?.is_none() {
            return Ok(None);
        }

        let etag = self.write_if_unchanged(store, write.key, write.etag, write.change).await?;
        if etag.is_some() {
            guard.dismiss();
        }
        Ok(etag)
    }

    /// Writes the key and then removes the record. Returns the key's new ETag, or `None` after a conflict.
    pub(super) async fn free_lock(
        &self,
        store: &S,
        write: KeyWrite<'_>,
        old: &StoredRecord,
    ) -> Result<Option<String>, Failure> {
        let mut guard = self.guard(store, write.key, Doubt::Record(old.record.nonce));
        let written = self.write_if_unchanged(store, write.key, write.etag, write.change).await;
        if !matches!(written, Err(WriteFailure::Unknown(_))) {
            guard.dismiss();
        }

        let Some(etag) = written? else { return Ok(None) };
        self.remove_record(store, write.key, old).await?;
        Ok(Some(etag))
    }

    /// Removes the record of a key that has no claim.
    pub(super) async fn remove_record(&self, store: &S, key: &[u8], old: &StoredRecord) -> Result<(), Failure> {
        let mut guard = self.guard(store, key, Doubt::Record(old.record.nonce));
        if self.delete_record(store, key, old).await? {
            guard.dismiss();
        }
        Ok(())
    }

    /// Removes the record with this nonce, unless the key has its claim. The writes of both must be settled.
    pub(super) async fn remove_record_without_claim(&self, store: &S, key: &[u8], nonce: u64) -> Result<(), Failure> {
        while let Some(old) = self.get_record(store, key).await?.filter(|old| old.record.nonce == nonce) {
            let lock = store.get(key).await?.map(|entry| self.metadata_of(&entry).lock);
            let has_claim = matches!(lock, Some(Lock::Claimed(claim)) if claim.session == old.record.claim.session);
            if has_claim || self.delete_record(store, key, &old).await? {
                break;
            }
        }
        Ok(())
    }

    /// A late delete needs no fence, because every acquire gives the record another ETag.
    async fn delete_record(&self, store: &S, key: &[u8], old: &StoredRecord) -> Result<bool, Failure> {
        let precondition = Precondition::Is(old.etag.clone());
        let deleted = store.write(&self.sessions.claim_key_of(key), &precondition, Change::Delete).await;
        Ok(deleted.map_err(|failure| Failure::from(failure).on_sessions())?.is_some())
    }
}
