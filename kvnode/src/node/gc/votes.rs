//! Settles this replica's unfinished conditional writes before a GC horizon takes effect.
//!
//! Otherwise they would keep their keys for ever, and an outbid proposal could win once the other replicas have dropped
//! their votes. They are rare: most come from a crash or a timeout in the middle of a write.

use std::collections::BTreeSet;

use protocol::ring::epoch::RingEpoch;

use super::policy::AWAITED_PAUSE_FACTOR;
use super::state::Gc;
use super::sweep::Sweeper;
use crate::node::membership::clocks;
use crate::peer::FailureKind;
use crate::storage::{Sweep, SweptPage};

/// A round can succeed without this replica's own vote, so a page is read again, up to this often.
const MAX_READS_OF_PAGE: usize = 8;

/// Returns `None` if some key could not be settled.
pub(super) async fn settle_all(gc: &Gc, ring: &RingEpoch) -> Option<()> {
    let sweep = Sweep::UnsettledVotes { epoch: ring.number(), now: clocks::time_lower_bound_micros(&gc.members) };
    let mut sweeper = Sweeper::new(gc, ring, sweep, AWAITED_PAUSE_FACTOR);
    while !sweeper.is_done() {
        let page = settle_page(gc, &mut sweeper).await?;
        sweeper.advance(&page).await;
    }
    Some(())
}

/// Runs a Paxos round on each key of the current page that has an unfinished write, until a new read shows none left.
/// One round may not suffice, because it can succeed without this replica. Returns the last read, or `None` on failure.
async fn settle_page(gc: &Gc, sweeper: &mut Sweeper<'_>) -> Option<SweptPage> {
    let mut skipped_for_full_disk = BTreeSet::new();
    for _ in 0..MAX_READS_OF_PAGE {
        let mut page = sweeper.sweep_page().await?;
        page.selected.retain(|found| !skipped_for_full_disk.contains(&found.key));
        if page.selected.is_empty() {
            return Some(page);
        }

        for found in page.selected {
            match (gc.settle_votes)(found.key.clone()).await {
                Ok(()) => {}
                // The key is skipped, because GC must continue to free space. That is safe: GC keeps a pending value's
                // votes.
                Err(failed) if failed.failure.kind == FailureKind::DiskFull => {
                    skipped_for_full_disk.insert(found.key);
                }
                Err(failed) => {
                    tracing::debug!(?failed, "tombstone GC could not settle a conditional write; retrying");
                    return None;
                }
            }
        }
    }
    None
}
