//! Detects whether more than one token uses the node.
//!
//! A token that is alone skips its queues. Every request asks, so the check takes no lock, and a lone token writes to
//! shared memory only once a second. The next requests correct the result of a race. The caller supplies the time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A token counts as present for this many seconds after a request, which covers the usual intervals of polls.
const PRESENCE_SECONDS: u64 = 60;

/// Times are in whole seconds.
#[derive(Debug, Default)]
pub(super) struct SharingDetector {
    last_account: AtomicU64,
    last_present_until: AtomicU64,
    /// The time until which an account other than the last one is present.
    other_present_until: AtomicU64,
}

impl SharingDetector {
    /// Records a request, and returns whether another account is present.
    pub(super) fn record(&self, account: u64, now: Duration) -> bool {
        let now = now.as_secs();
        let last_present_until = self.last_present_until.load(Ordering::Relaxed);
        if self.last_account.load(Ordering::Relaxed) != account {
            // The account of the previous request becomes the other account, and stays present until its time runs out.
            self.last_account.store(account, Ordering::Relaxed);
            self.other_present_until.store(last_present_until, Ordering::Relaxed);
        }
        if last_present_until < now + PRESENCE_SECONDS {
            self.last_present_until.store(now + PRESENCE_SECONDS, Ordering::Relaxed);
        }
        now < self.other_present_until.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_shared_for_a_minute_after_another_tokens_request() {
        let detector = SharingDetector::default();
        let requests = [(1, 0), (1, 5), (2, 10), (1, 11), (1, 69), (1, 70), (2, 130)];
        let shared = requests.map(|(account, at)| detector.record(account, Duration::from_secs(at)));
        assert_eq!(shared, [false, false, true, true, true, false, false]);
    }
}
