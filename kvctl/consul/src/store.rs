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

pub(crate) trait Store: Clone + Send + Sync + 'static {
    fn get(&self, key: &[u8]) -> impl Future<Output = Result<Option<Entry>, Failure>> + Send;

    /// Reads one page in byte order. Not even one page is a snapshot.
    fn list(
        &self,
        prefix: &[u8],
        with_values: bool,
        cursor: Option<String>,
    ) -> impl Future<Output = Result<Page, Failure>> + Send;

    /// Returns whether the precondition held, and so the change was applied.
    fn write(
        &self,
        key: &[u8],
        precondition: &Precondition,
        change: Change,
    ) -> impl Future<Output = Result<bool, WriteFailure>> + Send;
}
