//! Distinguishes a retry from a different request that reuses its idempotency key.
//!
//! The proposer stores a digest of each client request with its result, and replays that result only to a request with
//! the same digest. The digest is stored, so its function must not change. Release 0.4.0 stores none, and a result
//! without one matches every request.
//!
//! A proposer sees an expiry time instead of a TTL, and every attempt has another one. TTLs are therefore compared with
//! a tolerance: the result's `number`, which only increments use otherwise, holds the seconds that were left.

use std::hash::Hasher as _;

use siphasher::sip::SipHasher13;

use super::cas::{CasCondition, CasWrite};
use super::history::{HistoryEntry, micros_to_seconds};
use super::retries::{IssueTime, Issuer};
use super::update::{AtomicUpdate, UpdateEffect, UpdateResult, UpdateStatus};
use crate::record::{Content, Value};
use crate::stamp::Stamp;

/// An attempt reaches its proposer within the longest request timeout, and the clocks of two nodes differ a little.
const TTL_TOLERANCE_SECONDS: u32 = 32;

/// A hash of what a request does. A full proposal has room for three bytes per result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RequestDigest(pub(super) [u8; 3]);

impl RequestDigest {
    pub const UNKNOWN: Self = Self([0; 3]);

    pub(super) fn differs_from(self, other: Self) -> bool {
        self != other && self != Self::UNKNOWN && other != Self::UNKNOWN
    }
}

/// The properties that all attempts of a request share. The default matches every request.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Fingerprint {
    pub(super) digest: RequestDigest,
    /// The expiry time of this attempt in seconds since 1970; `None` without a TTL, and for an increment.
    expires_at: Option<u32>,
}

impl Fingerprint {
    pub(super) fn of_write(write: &CasWrite) -> Self {
        if is_issued_for_client_key(write.issued) {
            Self::of_content(&write.content, &write.condition)
        } else {
            Self::default()
        }
    }

    fn of_content(content: &Content, condition: &CasCondition) -> Self {
        match content {
            Content::Value(value) => Self::new(b"put", Some(condition), Some(value), value.expires_at),
            Content::Tombstone => Self::new(b"delete", Some(condition), None, None),
        }
    }

    pub(super) fn of_update(update: &AtomicUpdate) -> Self {
        // The issue time records who chose the idempotency key. A node never reuses a key of its own, so the default
        // fingerprint, which matches every request, is enough.
        if !is_issued_for_client_key(update.issued) {
            return Self::default();
        }

        let condition = update.condition.as_ref();
        match &update.effect {
            UpdateEffect::Write(content) => match condition {
                Some(condition) => Self::of_content(content, condition),
                // Release 0.5.0 adds a condition to a plain write, so a digest would differ between its attempts and
                // ours. None is needed, because the idempotency key of a plain write already hashes the request.
                None => Self::default(),
            },
            UpdateEffect::Renew => Self::new(b"renew", condition, None, update.expires_at),
            UpdateEffect::Replace(value) => Self::new(b"replace", condition, Some(value), update.expires_at),
            UpdateEffect::Increment(by) => {
                let digest = Self::new(&by.to_be_bytes(), condition, None, update.expires_at).digest;
                // The digest covers whether there is a TTL. Its length cannot be compared, because the stored result
                // holds the counter in its place.
                Self { digest, expires_at: None }
            }
        }
    }

    /// Hashes the parts of a request into a digest of three bytes.
    fn new(action: &[u8], condition: Option<&CasCondition>, value: Option<&Value>, expires_at: Option<u64>) -> Self {
        let mut hasher = SipHasher13::new();
        let mut add = |part: &[u8]| {
            hasher.write(&(part.len() as u64).to_be_bytes());
            hasher.write(part);
        };

        add(action);
        // Every attempt has another expiry time, so only its presence is hashed.
        add(&[u8::from(expires_at.is_some())]);
        if let Some(value) = value {
            add(&value.bytes);
            add(value.content_type.as_deref().unwrap_or_default().as_bytes());
        }
        match condition {
            None => add(b"always"),
            Some(CasCondition::Absent) => add(b"absent"),
            Some(CasCondition::Present) => add(b"present"),
            Some(CasCondition::OneOf(stamps)) => {
                for number in stamps.iter().flat_map(|stamp| [stamp.time, stamp.writer, stamp.rmw.into()]) {
                    add(&number.to_be_bytes());
                }
            }
        }

        // The last byte is never 0, so that no digest equals `RequestDigest::UNKNOWN`.
        let [first, second, third, ..] = hasher.finish().to_be_bytes();
        Self { digest: RequestDigest([first, second, third.max(1)]), expires_at: expires_at.map(micros_to_seconds) }
    }

    /// Returns the result to store for this request. `now` must come from a confirmed clock.
    pub(super) fn stored_result(self, verdict: UpdateResult, now: Option<u32>) -> UpdateResult {
        UpdateResult { number: self.seconds_left(now).map_or(verdict.number, i64::from), ..verdict }
    }

    /// Whether two requests that wait for the same proposal are certainly different.
    pub(super) fn differs_from(self, other: Self) -> bool {
        self.digest.differs_from(other.digest) || are_far_apart(self.expires_at, other.expires_at)
    }

    /// Whether a stored result certainly belongs to a different request.
    pub(super) fn differs_from_stored(self, entry: &HistoryEntry, now: Option<u32>) -> bool {
        let stored_seconds_left = u32::try_from(entry.verdict.number).ok().filter(|seconds| *seconds > 0);
        // The attempts of a request share either their TTL or, in a batch, their expiry time.
        let has_other_ttl = are_far_apart(self.seconds_left(now), stored_seconds_left)
            && are_far_apart(self.expires_at, entry.verdict.expires_at.map(micros_to_seconds));
        self.digest.differs_from(entry.digest) || has_other_ttl
    }

    fn seconds_left(self, now: Option<u32>) -> Option<u32> {
        Some(self.expires_at?.saturating_sub(now?).max(1))
    }
}

/// Nodes never reuse the idempotency keys that they choose themselves.
fn is_issued_for_client_key(issued: Option<IssueTime>) -> bool {
    issued.is_some_and(|issued| matches!(issued.issuer, Issuer::Client | Issuer::Arrival))
}

fn are_far_apart(first: Option<u32>, second: Option<u32>) -> bool {
    first.zip(second).is_some_and(|(first, second)| first.abs_diff(second) > TTL_TOLERANCE_SECONDS)
}

impl UpdateResult {
    /// The verdict for a request whose idempotency key belongs to a different one. Release 0.4.0 reports it as an
    /// unknown outcome.
    pub const KEY_REUSED: Self = Self { number: -1, ..Self::of(UpdateStatus::Forgotten, Stamp::ZERO) };
}
