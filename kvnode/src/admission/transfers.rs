//! Charges the pages that travel between nodes to the memory budget.
//!
//! Each kind of [`TransferKind`] has a lane with a queue of its own. A lane that holds nothing gets its next
//! reservation at once, even if clients fill the budget, so a transfer always makes progress and never waits for
//! another kind. That also rules out a deadlock between two nodes that pull from each other. Further reservations need
//! free memory and stay within an eighth of the budget for each lane, which leaves most of it to clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Mutex, Notify};

use super::account::NodeCapacity;

/// Memory for one page of records: the longest frame between nodes.
pub const PAGE_BYTES: usize = 4 << 20;
/// A transfer lane grows only while it holds less memory than remains free.
const MAX_HELD_TO_FREE_RATIO: usize = 1;

/// The purpose of a transfer between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransferKind {
    /// This node reads a page for a listing or a watch of another node's client.
    Listing,
    /// This node reads a page for another node's repair, rebuild or rebalance.
    Source,
    /// This node fetches pages for its own repair, rebuild or rebalance.
    Pull,
    /// This node delivers hints.
    Hints,
}

/// One lane for each kind of [`TransferKind`].
pub(super) type Lanes = [Lane; 4];

#[derive(Debug, Default)]
pub(super) struct Lane {
    bytes: AtomicUsize,
    /// Only the first of the queue waits for `released`.
    queue: Mutex<()>,
    released: Notify,
}

/// Memory that a transfer holds until this is dropped.
#[derive(Debug)]
#[must_use = "dropping it gives the memory back"]
pub(crate) struct TransferReservation {
    capacity: Arc<NodeCapacity>,
    transfer: TransferKind,
    bytes: usize,
}

impl NodeCapacity {
    /// Reserves memory for a transfer. It waits only for earlier reservations of the same kind, so the caller must not
    /// hold one of those.
    pub(crate) async fn reserve(self: &Arc<Self>, transfer: TransferKind, bytes: usize) -> TransferReservation {
        let lane = &self.lanes[transfer as usize];
        let _head_of_queue = lane.queue.lock().await;
        loop {
            // Subscribing before the check ensures that no release in between is missed.
            let released = lane.released.notified();
            let held = lane.bytes.load(Ordering::SeqCst);
            // An empty lane ignores the budget, so that every kind of transfer makes progress.
            if held == 0 {
                self.memory.force_take(&lane.bytes, bytes);
                break;
            }
            let lane_limit = self.memory.limit() / 8;
            if held + bytes <= lane_limit && self.memory.try_take(&lane.bytes, bytes, MAX_HELD_TO_FREE_RATIO) {
                break;
            }
            released.await;
        }
        TransferReservation { capacity: Arc::clone(self), transfer, bytes }
    }

    /// The part of [`NodeCapacity::memory`] that transfers hold, in bytes.
    #[must_use]
    pub(crate) fn transfer_bytes(&self) -> usize {
        self.lanes.iter().map(|lane| lane.bytes.load(Ordering::Relaxed)).sum()
    }
}

impl Drop for TransferReservation {
    fn drop(&mut self) {
        let lane = &self.capacity.lanes[self.transfer as usize];
        self.capacity.memory.release(&lane.bytes, self.bytes);
        lane.released.notify_waiters();
        self.capacity.wake_waiting();
    }
}
