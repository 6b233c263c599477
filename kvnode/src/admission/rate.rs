//! A limit on the requests per second of one token, with bursts of one second's worth.
//!
//! It is the generic cell rate algorithm (ITU-T I.371): one number says when the requests so far will have been paid
//! for. Time is an argument, counted from any fixed start.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const BURST_NANOS: u64 = 1_000_000_000;

/// The state of one token's request rate limit.
#[derive(Debug, Default)]
pub(super) struct RateLimiter {
    /// The theoretical arrival time of the generic cell rate algorithm, in nanoseconds.
    paid_at: AtomicU64,
}

impl RateLimiter {
    /// Charges one request, or returns how long the caller must wait.
    pub(super) fn take(&self, per_second: NonZeroU32, now: Duration) -> Result<(), Duration> {
        let now = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let cost = nanos_per_operation(per_second);
        let burst_end = now + BURST_NANOS;

        // `paid_at` is when the earlier requests will be paid for. This one passes if it is paid for by `burst_end`.
        let charge = |paid_at: u64| {
            let next_paid_at = paid_at.max(now) + cost;
            (next_paid_at <= burst_end).then_some(next_paid_at)
        };
        match self.paid_at.fetch_update(Ordering::Relaxed, Ordering::Relaxed, charge) {
            Ok(_) => Ok(()),
            Err(paid_at) => Err(Duration::from_nanos(paid_at.max(now) + cost - burst_end)),
        }
    }

    /// Charges additional requests after a successful `take`, which delays later ones.
    pub(super) fn add(&self, per_second: NonZeroU32, requests: usize) {
        self.paid_at.fetch_add(nanos_per_operation(per_second) * requests as u64, Ordering::Relaxed);
    }
}

fn nanos_per_operation(per_second: NonZeroU32) -> u64 {
    BURST_NANOS / u64::from(per_second.get())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_allows_one_second_burst_and_charges_batches_afterwards() {
        let (rate, ten) = (RateLimiter::default(), NonZeroU32::new(10).expect("positive"));
        let take = |millis| rate.take(ten, Duration::from_millis(millis)).map_err(|wait| wait.as_millis());
        assert_eq!((0..100).filter(|_| take(5000).is_ok()).count(), 10);
        assert_eq!([take(5000), take(5099), take(5100), take(5100)], [Err(100), Err(1), Ok(()), Err(100)]);
        assert_eq!(take(60_000), Ok(()));
        rate.add(ten, 99);
        assert_eq!([take(60_000), take(69_100)], [Err(9100), Ok(())]);
    }
}
