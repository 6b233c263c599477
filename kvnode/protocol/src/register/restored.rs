//! The record of a key that a restore loads into a closed ring, which needs no vote because no client can write yet.
//!
//! Its stamp depends only on the ring, the key and the value, so every attempt to load the key writes the same record.
//! The stamp is also below that of any write by a client. So an attempt that takes effect after the ring has opened
//! replaces nothing, and the opening need not wait for such attempts.

use std::hash::Hasher as _;

use siphasher::sip::SipHasher13;

use crate::key::Key;
use crate::record::Value;
use crate::ring::epoch::RingEpoch;
use crate::stamp::Stamp;

/// Returns the stamp of a restored value, or `None` if the key must be created by a vote.
#[must_use]
pub fn stamp_of(ring: &RingEpoch, key: &Key, value: &Value) -> Option<Stamp> {
    // While a horizon is pending, the replicas must come to agree on all records up to it.
    let horizon = ring.floor();
    if !ring.is_closed() || horizon.is_pending() || horizon.in_force == 0 {
        return None;
    }

    let mut hasher = SipHasher13::new_with_key(&ring.partitioner().hash_key());
    let content_type = value.content_type.as_deref().unwrap_or_default();
    let expires_at = value.expires_at.unwrap_or_default().to_be_bytes();
    for part in [key.as_bytes(), &value.bytes, content_type.as_bytes(), &expires_at] {
        hasher.write(&(part.len() as u64).to_be_bytes());
        hasher.write(part);
    }

    // A client's create has the time of the horizon too, and the highest writer. Its put has a later time.
    Some(Stamp { time: horizon.in_force, writer: hasher.finish() >> 1, rmw: 0 })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ring::samples::{epoch, node};
    use crate::ring::{opening, tombstone_gc};

    const CREATED_AT: u64 = 1_700_000_000_000_000;

    fn closed_ring() -> RingEpoch {
        let first = epoch(1, vec![node(1, "a"), node(2, "b"), node(3, "c")]);
        first.created_at(CREATED_AT).and_then(RingEpoch::closed).expect("valid")
    }

    fn entry() -> impl Strategy<Value = (Key, Value)> {
        let fields = ("[ab]{1,2}", "[ab]{0,2}", proptest::option::of("[ab]"), proptest::option::of(1..3_u64));
        fields.prop_map(|(key, bytes, content_type, expires_at)| {
            let value = Value { bytes: bytes.into(), content_type: content_type.map(Into::into), expires_at };
            (Key::parse(key.into_bytes()).expect("a key"), value)
        })
    }

    proptest! {
        #[test]
        fn stamp_identifies_the_entry_and_is_below_every_write_of_a_client(first in entry(), second in entry()) {
            let ring = closed_ring();
            let [stamp, other] = [&first, &second].map(|(key, value)| stamp_of(&ring, key, value).expect("closed"));

            prop_assert_eq!(stamp == other, first == second);
            prop_assert_eq!(stamp.time, CREATED_AT);
            prop_assert!(stamp < ring.floor().base_of(Stamp::ZERO) && stamp < ring.floor().new_stamp_lower_bound());
        }

        #[test]
        fn open_ring_and_pending_horizon_need_a_vote((key, value) in entry()) {
            for ring in [opening::open(&closed_ring()), tombstone_gc::announce(&closed_ring(), CREATED_AT + 1)] {
                prop_assert_eq!(stamp_of(&ring.expect("a successor"), &key, &value), None);
            }
        }
    }
}
