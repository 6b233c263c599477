//! Lists the puts in flight: on a replica until they are reported as settled, on their coordinator until it reports them.
//!
//! A put is *settled* once it is on a quorum, or on no replica. `put_completion` sends the reports, and acts on their
//! absence. Both lists are in memory, so a put whose only holder fails too is left to anti-entropy.

use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

use parking_lot::Mutex;
use protocol::id::NodeId;
use protocol::key::Key;
use protocol::stamp::Stamp;
use tokio::sync::Notify;

/// The most puts that a replica lists: about a second of the highest rate.
const MAX_UNSETTLED: usize = 1 << 16;

/// The puts that peers have sent to this replica, and have not reported as settled.
#[derive(Default)]
pub(in crate::node) struct UnsettledPuts {
    /// The key and the arrival of each put, by its stamp.
    puts: Mutex<HashMap<Stamp, (Key, Instant)>>,
    first_added: Notify,
}

impl UnsettledPuts {
    pub(super) fn insert(&self, stamp: Stamp, key: &Key, arrived_at: Instant) {
        let key = key.detached();
        let mut puts = self.puts.lock();
        if puts.is_empty() {
            self.first_added.notify_one();
        }
        if puts.len() < MAX_UNSETTLED {
            puts.insert(stamp, (key, arrived_at));
        }
    }

    pub(in crate::node) fn remove(&self, settled: &[Stamp]) {
        let mut puts = self.puts.lock();
        for stamp in settled {
            puts.remove(stamp);
        }
    }

    pub(super) async fn wait_for_any(&self) {
        if self.puts.lock().is_empty() {
            self.first_added.notified().await;
        }
    }

    /// Returns the puts whose arrival time passes the filter, with that time.
    pub(super) fn select(&self, filter: impl Fn(Instant) -> bool) -> Vec<(Stamp, Key, Instant)> {
        let puts = self.puts.lock();
        let selected = puts.iter().filter(|(_, (_, arrived_at))| filter(*arrived_at));
        selected.map(|(stamp, (key, arrived_at))| (*stamp, key.clone(), *arrived_at)).collect()
    }
}

/// The settled puts of this coordinator that it has yet to report, by replica.
#[derive(Default)]
pub(super) struct SettledPuts {
    stamps: Mutex<BTreeMap<NodeId, Vec<Stamp>>>,
    first_added: Notify,
}

impl SettledPuts {
    pub(super) fn insert(&self, peers: impl Iterator<Item = NodeId>, stamp: Stamp) {
        let mut stamps = self.stamps.lock();
        if stamps.is_empty() {
            self.first_added.notify_one();
        }
        for peer in peers {
            stamps.entry(peer).or_default().push(stamp);
        }
    }

    pub(super) async fn wait_for_any(&self) {
        self.first_added.notified().await;
    }

    pub(super) fn take(&self) -> BTreeMap<NodeId, Vec<Stamp>> {
        std::mem::take(&mut *self.stamps.lock())
    }
}
