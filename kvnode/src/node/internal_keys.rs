//! Recognizes this project's own keys: lock queues, saved Terraform versions, and the records of mirrors.
//!
//! The API decides which of them a request shows. A replica only reports in its summaries that it has some.

use kvnode_api::MIRROR_RECORD_PREFIX;
use kvnode_api::terraform::{KEY_PREFIX, split_version_key};

/// Follows the name of a lock in the key of its queue's counter. A ticket's key adds a dot and a number.
const QUEUE_SUFFIX: &[u8] = b".~queue";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InternalKind {
    LockQueue,
    StateVersion,
    MirrorRecord,
}

/// A key that a lock client or the Terraform backend keeps for the key of a user.
pub(crate) struct InternalKey<'a> {
    pub(crate) kind: InternalKind,
    /// The user's key and the next `.~` or `#`. A request whose range begins with these bytes names the key.
    pub(crate) stem: &'a [u8],
}

impl<'a> InternalKey<'a> {
    /// Recognizes an internal key. Its `stem` is the user's key plus the separator, `#` or `.~`: a request must spell
    /// out that much to see the key.
    pub(crate) fn parse(key: &'a [u8]) -> Option<Self> {
        if key.starts_with(MIRROR_RECORD_PREFIX.as_bytes()) {
            return Some(Self { kind: InternalKind::MirrorRecord, stem: &key[..MIRROR_RECORD_PREFIX.len()] });
        }

        // A saved Terraform version is `STATE#version-NUMBER`.
        if key.starts_with(KEY_PREFIX.as_bytes())
            && let Some((state, _)) = split_version_key(key)
            && state.starts_with(KEY_PREFIX.as_bytes())
        {
            return Some(Self { kind: InternalKind::StateVersion, stem: &key[..state.len() + "#".len()] });
        }

        // A queue's counter is `LOCK.~queue`, and its tickets are `LOCK.~queue.NUMBER`.
        let digits = key.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
        let counter = if digits == 0 { key } else { key[..key.len() - digits].strip_suffix(b".")? };
        let lock = counter.strip_suffix(QUEUE_SUFFIX)?;
        Some(Self { kind: InternalKind::LockQueue, stem: &key[..lock.len() + ".~".len()] })
    }
}
