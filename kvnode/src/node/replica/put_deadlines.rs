//! Decides until when a replica stores the puts of a peer's message.
//!
//! A put can wait in a socket while its coordinator is cut off, or in the store's queue while the disk hangs. If it were
//! stored long after its deadline, it would replace the conditional writes of the time between. The deadline arrives as
//! a time of the coordinator's wall clock, and is converted here to this node's monotonic clock. The store
//! drops an expired put when it builds the batch.

use std::time::{Duration, Instant};

use kvnode_api::limits::MAX_TIMEOUT;
use protocol::register::ReplicaRequest;

/// How long after its deadline a put is still stored, so that one which reached a peer just in time reaches them all.
const GRACE_MICROS: u64 = 1_000_000;
/// A put never has more time than this. A later deadline means that its coordinator's clock was set.
const MAX_TIME_LEFT: Duration = MAX_TIMEOUT.saturating_add(Duration::from_micros(GRACE_MICROS));

/// The expiry times of the puts in one message.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct PutDeadlines {
    /// The earliest and the latest deadline in the message, on the coordinator's wall clock.
    first_until: u64,
    last_until: u64,
    arrived_at: Instant,
    /// The time from the arrival until the put with the latest deadline expires.
    last_time_left: Duration,
}

impl PutDeadlines {
    /// Returns `None` if the message has no put. `time_until` gives the time that is left until the coordinator's wall
    /// clock shows a number of microseconds, and `now` is called only if it is needed.
    pub(in crate::node) fn of<'a>(
        requests: impl IntoIterator<Item = &'a ReplicaRequest>,
        time_until: impl FnOnce(u64) -> Duration,
        now: impl FnOnce() -> Instant,
    ) -> Option<Self> {
        let deadlines = requests.into_iter().filter_map(|request| match request {
            ReplicaRequest::Put { until, .. } => Some((*until, *until)),
            _ => None,
        });
        let (first_until, last_until) =
            deadlines.reduce(|(first, last), (until, _)| (first.min(until), last.max(until)))?;
        let last_time_left = time_until(last_until.saturating_add(GRACE_MICROS));
        Some(Self { first_until, last_until, arrived_at: now(), last_time_left })
    }

    /// Whether a put of the message had expired when it arrived.
    pub(in crate::node) fn has_expired_put(self) -> bool {
        self.expiry_of(self.first_until) == self.arrived_at
    }

    /// Returns the time from which the store must drop the put with the deadline `until`.
    pub(super) fn expiry_of(self, until: u64) -> Instant {
        let before_last = Duration::from_micros(self.last_until.saturating_sub(until));
        self.arrived_at + self.last_time_left.saturating_sub(before_last).min(MAX_TIME_LEFT)
    }
}

#[cfg(test)]
mod tests {
    use protocol::id::PartitionId;
    use protocol::key::Key;
    use protocol::record::{Content, Record};
    use protocol::stamp::Stamp;

    use super::*;
    use crate::runtime::clock;

    #[test]
    fn each_put_expires_a_second_after_its_own_deadline() {
        const SENDER_NOW: u64 = 50_000_000;
        let now = clock::monotonic_now();
        let put = |until| ReplicaRequest::Put {
            partition: PartitionId(0),
            key: Key::parse("k").expect("a key"),
            record: Record { stamp: Stamp::ZERO, content: Content::Tombstone },
            until,
            is_offer: false,
        };
        let of = |untils: &[u64]| {
            let requests: Vec<_> = untils.iter().copied().map(put).collect();
            PutDeadlines::of(&requests, |micros| Duration::from_micros(micros.saturating_sub(SENDER_NOW)), || now)
        };

        let untils = [57_000_000, 1, 49_000_000, 49_500_000, 52_000_000, 7_200_000_000];
        let millis_left = [8000, 0, 0, 500, 3000, 31_000];
        for (until, expected) in untils.into_iter().zip(millis_left) {
            for (other, other_expected) in untils.into_iter().zip(millis_left) {
                let deadlines = of(&[until, other]).expect("puts");
                assert_eq!((deadlines.expiry_of(until) - now).as_millis(), expected, "{until} beside {other}");
                assert_eq!(deadlines.has_expired_put(), expected == 0 || other_expected == 0);
            }
        }
        assert!(of(&[]).is_none());
    }
}
