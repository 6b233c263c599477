//! Decides whether a put skips its first round; `protocol::register::put` describes the offer.
//!
//! If one peer refuses an offer and the other stays silent, the outcome is unknown, where two rounds would succeed. So a
//! put takes two rounds if either is likely: while a peer is unhealthy, and while its key is busy.
//!
//! Guarantee 9 depends on a busy key never counting as quiet. The table of busy keys has a fixed size, so under heavy
//! load it errs the other way, which only costs a round trip.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use protocol::key::Key;

use super::contention::key_checksum;

/// The size of the table, which takes 2 MiB. With 100 000 busy keys, one in twenty quiet keys counts as busy too.
const KEY_SLOTS: usize = 1 << 18;
/// The resolution of the times in the table. Their 32 bits then last for over 13 years.
const TICK: Duration = Duration::from_millis(100);
/// How long a key stays busy after another node wrote it, or after two of this node's puts overlapped: one second, and
/// one more tick for the rounding.
const BUSY_TICKS: u32 = 11;
/// Stands for a checksum in a slot that several busy keys share.
const SEVERAL_KEYS: u32 = 0;
/// A peer is late if it has not replied this long after a quorum has.
pub(super) const LATE_MARGIN: Duration = Duration::from_millis(100);
/// How long a peer gets no offers after it was late or failed a put. A silent one is disconnected before that ends.
pub(super) const UNRELIABLE_DURATION: Duration = Duration::from_secs(3);

/// The keys on which an offer is likely to meet a higher stamp.
pub(super) struct BusyKeys {
    started_at: Instant,
    state: Mutex<KeyTables>,
}

struct KeyTables {
    /// For each slot, the checksum of its busy key, and the tick from which that key is quiet again.
    busy: Vec<(u32, u32)>,
    /// The checksums of the keys for which this node has an offer in flight.
    offered: HashSet<u32>,
}

impl KeyTables {
    fn is_busy(&self, checksum: u32, now: u32) -> bool {
        let (owner, quiet_from) = self.busy[checksum as usize % KEY_SLOTS];
        now < quiet_from && (owner == checksum || owner == SEVERAL_KEYS)
    }

    fn mark_busy(&mut self, checksum: u32, now: u32) {
        let (owner, quiet_from) = &mut self.busy[checksum as usize % KEY_SLOTS];
        let has_other_busy_key = now < *quiet_from && *owner != checksum;
        *owner = if has_other_busy_key { SEVERAL_KEYS } else { checksum };
        *quiet_from = now.saturating_add(BUSY_TICKS).max(*quiet_from);
    }
}

impl BusyKeys {
    pub(super) fn new(now: Instant) -> Self {
        let tables = KeyTables { busy: vec![(0, 0); KEY_SLOTS], offered: HashSet::new() };
        Self { started_at: now, state: Mutex::new(tables) }
    }

    /// Returns whether a put may be offered. If so, the caller must call [`BusyKeys::end_offer`] once it has a result.
    pub(super) fn begin_offer(&self, key: &Key, now: Instant) -> bool {
        let checksum = key_checksum(key);
        let now = self.tick_of(now);
        let mut tables = self.state.lock();
        if tables.is_busy(checksum, now) {
            return false;
        }

        // Two offers of one key could reach a peer in the wrong order.
        let is_only_offer = tables.offered.insert(checksum);
        if !is_only_offer {
            tables.mark_busy(checksum, now);
        }
        is_only_offer
    }

    pub(super) fn end_offer(&self, key: &Key) {
        let checksum = key_checksum(key);
        self.state.lock().offered.remove(&checksum);
    }

    pub(super) fn mark_busy(&self, key: &Key, now: Instant) {
        let checksum = key_checksum(key);
        self.state.lock().mark_busy(checksum, self.tick_of(now));
    }

    fn tick_of(&self, time: Instant) -> u32 {
        let age = time.saturating_duration_since(self.started_at);
        u32::try_from(age.as_millis() / TICK.as_millis()).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn key_is_busy_for_a_second_after_an_overlap_or_a_foreign_write() {
        let [key, other] = ["key", "other"].map(|text| Key::parse(text).expect("a key"));
        let start = clock::monotonic_now();
        let keys = BusyKeys::new(start);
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
        assert_eq!([1, 999, 1100].map(offers_at), [false, false, true], "two rounds do not prolong it");

        keys.mark_busy(&key, start + Duration::from_secs(2));
        assert_eq!([2999, 3100].map(offers_at), [false, true]);
    }

    /// Peers write 100 000 keys a second for three seconds, while this node offers other keys.
    #[test]
    fn no_busy_key_is_forgotten_under_load_and_most_quiet_ones_are_offered() {
        const WRITES_PER_SECOND: u32 = 100_000;
        let key = |prefix: &str, number: u32| Key::parse(format!("{prefix}/{number}")).expect("a key");
        let start = clock::monotonic_now();
        let keys = BusyKeys::new(start);
        let in_flight = key("in flight", 0);
        assert!(keys.begin_offer(&in_flight, start));

        let mut offered = 0;
        for number in 0..3 * WRITES_PER_SECOND {
            let now = start + Duration::from_secs(1) * number / WRITES_PER_SECOND;
            keys.mark_busy(&key("busy", number), now);

            let almost_a_second_ago = key("busy", number.saturating_sub(WRITES_PER_SECOND - 1));
            assert!(!keys.begin_offer(&almost_a_second_ago, now), "write {number}");
            if keys.begin_offer(&key("quiet", number), now) {
                keys.end_offer(&key("quiet", number));
                offered += 1;
            }
        }

        assert!(offered > 3 * WRITES_PER_SECOND / 10 * 9, "{offered}");
        assert!(!keys.begin_offer(&in_flight, start + Duration::from_secs(9)), "its offer has not ended");
    }
}
