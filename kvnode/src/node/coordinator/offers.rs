//! Decides whether a put skips its first round; `protocol::register::put` describes the offer.
//!
//! If one peer refuses an offer and the other stays silent, the outcome is unknown, where two rounds would succeed. So a
//! put takes two rounds if either is likely: while a peer is unhealthy, and while its key is busy.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use protocol::key::Key;

use super::contention::key_checksum;

/// How long a key stays busy after another node wrote it, or after two of this node's puts overlapped.
const BUSY_DURATION: Duration = Duration::from_secs(1);
/// The size of the table. A key that another one evicts counts as quiet, until its next write.
const KEY_SLOTS: usize = 8192;
/// A peer is late if it has not replied this long after a quorum has.
pub(super) const LATE_MARGIN: Duration = Duration::from_millis(100);
/// How long a peer gets no offers after it was late or failed a put. A silent one is disconnected before that ends.
pub(super) const UNRELIABLE_DURATION: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyUse {
    Quiet,
    /// This node has an offer in flight.
    Offered,
    BusyUntil(Instant),
}

/// The keys on which an offer is likely to meet a higher stamp, by checksum.
pub(super) struct BusyKeys(Mutex<Vec<(u32, KeyUse)>>);

impl Default for BusyKeys {
    fn default() -> Self {
        Self(Mutex::new(vec![(0, KeyUse::Quiet); KEY_SLOTS]))
    }
}

impl BusyKeys {
    /// Returns whether a put may be offered. If so, the caller must call [`BusyKeys::end_offer`] once it has a result.
    pub(super) fn begin_offer(&self, key: &Key, now: Instant) -> bool {
        let updated = self.update(key, |current| match current {
            // The two puts could reach a peer in the wrong order.
            KeyUse::Offered => KeyUse::BusyUntil(now + BUSY_DURATION),
            KeyUse::BusyUntil(until) if now < until => current,
            KeyUse::BusyUntil(_) | KeyUse::Quiet => KeyUse::Offered,
        });
        updated == KeyUse::Offered
    }

    pub(super) fn end_offer(&self, key: &Key) {
        let checksum = key_checksum(key);
        let slot = &mut self.0.lock()[checksum as usize % KEY_SLOTS];
        if *slot == (checksum, KeyUse::Offered) {
            slot.1 = KeyUse::Quiet;
        }
    }

    pub(super) fn mark_busy(&self, key: &Key, now: Instant) {
        self.update(key, |_| KeyUse::BusyUntil(now + BUSY_DURATION));
    }

    /// Changes a key's state, and returns the new one.
    fn update(&self, key: &Key, change: impl FnOnce(KeyUse) -> KeyUse) -> KeyUse {
        let checksum = key_checksum(key);
        let slot = &mut self.0.lock()[checksum as usize % KEY_SLOTS];
        let current = if slot.0 == checksum { slot.1 } else { KeyUse::Quiet };
        *slot = (checksum, change(current));
        slot.1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn key_is_busy_for_a_second_after_an_overlap_or_a_foreign_write() {
        let [key, other] = ["key", "other"].map(|text| Key::parse(text).expect("a key"));
        let (keys, start) = (BusyKeys::default(), clock::monotonic_now());
        let offers_at = |millis| {
            let may_offer = keys.begin_offer(&key, start + Duration::from_millis(millis));
            if may_offer {
                keys.end_offer(&key);
            }
            may_offer
        };
        assert_eq!([0, 0].map(offers_at), [true, true], "puts in turn");

        assert!(keys.begin_offer(&key, start) && keys.begin_offer(&other, start));
        assert!(!offers_at(0), "an overlap");
        keys.end_offer(&key);
        assert_eq!([1, 999, 1000].map(offers_at), [false, false, true], "two rounds do not prolong it");

        keys.mark_busy(&key, start + Duration::from_secs(2));
        assert_eq!([2999, 3000].map(offers_at), [false, true]);
    }
}
