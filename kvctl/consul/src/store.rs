//! The calls that the engine makes to the cluster, with one token.
//!
//! `cluster` implements them with kvclient. The unit tests have a store that loses responses and applies writes late.

use std::time::Duration;

use bytes::Bytes;
use kvclient::Precondition;

use crate::failure::Failure;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) key: Vec<u8>,
    /// Empty in a listing without values.
    pub(crate) value: Bytes,
    pub(crate) etag: String,
    pub(crate) content_type: Option<String>,
    pub(crate) content_encoding: Option<String>,
    pub(crate) has_ttl: bool,
}

impl Entry {
    /// Returns the index that a transaction has written with the value.
    pub(crate) fn stored_index(&self) -> Option<u64> {
        crate::metadata::parameter(self.content_type.as_deref(), "consul-index")?.parse().ok()
    }
}

/// The place at which a page of a listing begins.
#[derive(Debug, Clone, Default)]
pub(crate) struct Position {
    /// The keys before this one are skipped.
    pub(crate) start: Option<Vec<u8>>,
    /// The [`Page::next`] of the previous page with the same `start`.
    pub(crate) cursor: Option<String>,
}

pub(crate) struct Page {
    pub(crate) entries: Vec<Entry>,
    pub(crate) next: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    Put {
        value: Bytes,
        content_type: String,
        ttl: Option<Duration>,
    },
    /// Writes the entry again as it is, which changes only its ETag.
    Rewrite(Entry),
    Renew(Duration),
    Delete,
}

/// A failed write.
#[derive(Debug)]
pub(crate) enum WriteFailure {
    NotApplied(Failure),
    /// It may have been applied, or may still be while its precondition holds.
    Unknown(Failure),
}

impl From<WriteFailure> for Failure {
    fn from(failure: WriteFailure) -> Self {
        let (WriteFailure::NotApplied(failure) | WriteFailure::Unknown(failure)) = failure;
        failure
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListedKey {
    pub(crate) key: Vec<u8>,
    pub(crate) etag: String,
}

/// The outcome of one delete of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeleteOutcome {
    Deleted,
    NotApplied,
    /// It may have been applied, or may still be while the key has its ETag.
    Unknown,
}

pub(crate) trait Store: Clone + Send + Sync + 'static {
    fn get(&self, key: &[u8]) -> impl Future<Output = Result<Option<Entry>, Failure>> + Send;

    /// Reads one page in byte order. Not even one page is a snapshot.
    fn list(
        &self,
        prefix: &[u8],
        with_values: bool,
        position: Position,
    ) -> impl Future<Output = Result<Page, Failure>> + Send;

    /// Returns the new ETag, or `None` if the precondition failed. Once it has returned either, no earlier write of the
    /// key by this store or its clones can take effect, unless the two overlapped.
    fn write(
        &self,
        key: &[u8],
        precondition: &Precondition,
        change: Change,
    ) -> impl Future<Output = Result<Option<String>, WriteFailure>> + Send;

    /// Deletes each key if it still has its ETag, in one request without retries. Returns an outcome for each key.
    fn delete_batch(&self, keys: &[ListedKey]) -> impl Future<Output = Vec<DeleteOutcome>> + Send;

    fn pause(&self, duration: Duration) -> impl Future<Output = ()> + Send;
}
