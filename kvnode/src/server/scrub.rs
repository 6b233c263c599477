//! Periodically reads the whole store at a low rate, to find lost and corrupt records while other replicas still have
//! them.
//!
//! If acknowledged records are missing, the node stops, and the next start quarantines and rebuilds the store. Corrupt
//! records have the same effect, but only once the ring can spare this node; until then other replicas serve them. A
//! finding counts only after a second scrub confirms it.

use std::time::Duration;

use crate::node::node::Node;
use crate::runtime::clock;
use crate::runtime::tasks::Tasks;
use crate::storage::{ReadError, ScrubReport, Storage};

/// Pause between steps of 64 records. A million records take about five minutes, with negligible disk and CPU load.
const STEP_PAUSE: Duration = Duration::from_millis(20);
/// Pause between steps once a read has hit corruption.
const URGENT_STEP_PAUSE: Duration = Duration::from_millis(1);
/// Pause before a scrub that was cut short begins again.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// Maximum backoff before rechecking a corrupt store that the ring cannot spare. It starts short, as most causes are
/// brief.
const MAX_RECHECK_BACKOFF: Duration = Duration::from_secs(600);
/// Delay before corruption is confirmed, and the interval for polling the count of corrupt reads.
const CORRUPTION_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Pause between two scrubs. Bit rot takes months, and scrubbing should not dominate disk I/O.
const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The result of one scrub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ScrubFinding {
    Intact,
    Corrupt,
    Lost,
}

/// Scrubs for ever, or until the store fails.
pub(super) async fn run(node: Node, storage: Storage, tasks: Tasks) {
    let mut previous_finding = ScrubFinding::Intact;
    let mut backoff = CORRUPTION_CHECK_INTERVAL;
    while storage.failure().is_none() {
        // The scrub runs faster once any read has met corruption.
        let corrupt_reads = storage.statistics().damaged_reads;
        let pause = if corrupt_reads > 0 { URGENT_STEP_PAUSE } else { STEP_PAUSE };
        let finding = match scrub_once(&storage, &tasks, pause).await {
            Ok(found) => classify(found),
            // The engine hit an unreadable block and cannot scan past it.
            Err(ReadError::Damaged) => ScrubFinding::Corrupt,
            Err(ReadError::Closed) => return,
            Err(error) => {
                tracing::warn!(%error, "the scrub ended early");
                clock::sleep(RETRY_AFTER).await;
                continue;
            }
        };

        node.set_corrupt(finding != ScrubFinding::Intact);
        let is_confirmed = finding == previous_finding;
        previous_finding = finding;

        match finding {
            ScrubFinding::Intact => wait_until_due(&storage, corrupt_reads).await,
            ScrubFinding::Lost if !is_confirmed => clock::sleep(RETRY_AFTER).await,
            ScrubFinding::Corrupt if !is_confirmed => clock::sleep(CORRUPTION_CHECK_INTERVAL).await,
            ScrubFinding::Lost => {
                let reason = "two scrubs found that acknowledged records are missing";
                return mark_store_distrusted(storage, &tasks, reason).await;
            }
            // Giving up the store succeeds only if other replicas can supply all of its data.
            ScrubFinding::Corrupt => match node.give_up_store().await {
                Ok(()) => return mark_store_distrusted(storage, &tasks, "two scrubs found corrupt records").await,
                Err(reason) => {
                    tracing::error!(%reason, "the store has corrupt records but stays in service for now");
                    clock::sleep(backoff).await;
                    backoff = MAX_RECHECK_BACKOFF.min(backoff * 2);
                }
            },
        }
    }
}

fn classify(ScrubReport { heads, damaged, lost }: ScrubReport) -> ScrubFinding {
    if !lost && damaged == 0 {
        tracing::info!(heads, "scrubbed: all acknowledged records are present");
        return ScrubFinding::Intact;
    }
    tracing::warn!(heads, damaged, lost, "scrubbed");
    if lost { ScrubFinding::Lost } else { ScrubFinding::Corrupt }
}

/// Waits until the next scrub is due, or until a read hits corruption.
async fn wait_until_due(storage: &Storage, corrupt_reads: u64) {
    let due = clock::monotonic_now() + SCRUB_INTERVAL;
    while clock::monotonic_now() < due && storage.statistics().damaged_reads == corrupt_reads {
        clock::sleep(CORRUPTION_CHECK_INTERVAL).await;
    }
}

async fn mark_store_distrusted(storage: Storage, tasks: &Tasks, reason: &'static str) {
    let noted = tasks.run_blocking("distrust", move || storage.distrust(reason)).await;
    tracing::error!(?noted, reason, "the store can no longer be trusted");
}

async fn scrub_once(storage: &Storage, tasks: &Tasks, pause: Duration) -> Result<ScrubReport, ReadError> {
    let mut scrub = storage.scrub();
    loop {
        clock::sleep(pause).await;
        // The scrub moves to a blocking thread for each step, and comes back with the result.
        let step = move || (scrub.step(), scrub);
        let Some((step_result, returned_scrub)) = tasks.run_blocking("scrub", step).await else {
            return Err(ReadError::Closed);
        };
        if let Some(final_report) = step_result? {
            return Ok(final_report);
        }
        scrub = returned_scrub;
    }
}
