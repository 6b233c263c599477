//! Collects the results of client operations that say whether this node works, for `node::outcomes`.
//!
//! A client can make its own operation fail, by asking for all replicas or by allowing too little time, and
//! `consistency=one` succeeds without any peer. Such results are left out.

use std::time::{Duration, Instant};

use protocol::quorum::Consistency;

use crate::node::operation::{FailedOperation, FailureKind, OperationOptions};
use crate::runtime::recent_results::RecentResults;

/// A healthy cluster decides every operation within this time.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The recent results of reads and of writes.
#[derive(Default)]
pub(in crate::node) struct ClientResults {
    pub(in crate::node) reads: RecentResults<FailedOperation>,
    pub(in crate::node) writes: RecentResults<FailedOperation>,
    /// Writes that were refused for a gap in the result caches. Successes are left out, because those of other keys would
    /// hide them.
    pub(in crate::node) cache_gaps: RecentResults<()>,
}

/// Records the result of an operation that began at `began`. `failed` is `None` for a success.
pub(super) fn record(
    results: &RecentResults<FailedOperation>,
    failed: Option<&FailedOperation>,
    began: Instant,
    options: OperationOptions,
) {
    let Some(failed) = failed else {
        if options.consistency != Consistency::One {
            results.record_success();
        }
        return;
    };

    // Only the last failure is kept. A stuck queue refuses many operations as overloaded, and those refusals would
    // replace the timeouts that show the cause.
    if failed.failure.kind == FailureKind::Overloaded {
        return;
    }

    let had_enough_time = began + MIN_TIMEOUT <= options.deadline;
    if options.consistency == Consistency::Quorum && had_enough_time {
        results.record_failure(failed.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn results_that_a_client_chose_are_left_out() {
        let began = clock::monotonic_now();
        let recorded = |has_failed: bool, consistency, millis| {
            let results = RecentResults::default();
            let options = OperationOptions { consistency, deadline: began + Duration::from_millis(millis) };
            record(&results, has_failed.then_some(FailedOperation::NO_RING).as_ref(), began, options);
            results.take().map(|result| result.is_ok())
        };
        assert_eq!(recorded(true, Consistency::Quorum, 2000), Some(false));
        assert_eq!(recorded(true, Consistency::Quorum, 5), None);
        assert_eq!(recorded(true, Consistency::All, 2000), None);
        assert_eq!(recorded(false, Consistency::All, 5), Some(true));
        assert_eq!(recorded(false, Consistency::One, 2000), None);
    }
}
