//! The health of this node's commits, client requests and client connections, and the failures that they have found.
//!
//! Reading the failures never blocks, so probes and reports can do it on the event loop.

use std::sync::Arc;
use std::time::Instant;

use kvnode_api::health::WorkFailures;
use parking_lot::Mutex;
use protocol::id::NodeId;

use super::path_health::{LASTING, PathHealth};
use crate::metrics::Metrics;
use crate::node::coordinator::state::Coordinator;
use crate::node::membership::members::Members;
use crate::node::parts::NodeParts;
use crate::node::replica::state::Replica;
use crate::runtime::clock;
use crate::storage::Storage;

/// The conclusions that this node draws from the outcomes of its work.
pub(in crate::node) struct Outcomes {
    pub(super) id: NodeId,
    pub(super) storage: Storage,
    pub(super) metrics: Metrics,
    pub(super) members: Arc<Members>,
    pub(super) replica: Arc<Replica>,
    pub(super) coordinator: Arc<Coordinator>,
    pub(super) commits: Mutex<PathHealth<1>>,
    /// The two kinds of work are reads and writes.
    pub(super) requests: Mutex<PathHealth<2>>,
    pub(super) connections: Mutex<PathHealth<1>>,
    pub(super) result_caches: Mutex<PathHealth<1>>,
    /// Since when this node advertises through gossip that it is failing.
    pub(super) advertised_since: Mutex<Option<Instant>>,
}

impl Outcomes {
    pub(in crate::node) fn new(
        parts: &NodeParts,
        members: &Arc<Members>,
        replica: &Arc<Replica>,
        coordinator: &Arc<Coordinator>,
    ) -> Self {
        let now = clock::monotonic_now();
        Self {
            id: parts.id,
            storage: parts.storage.clone(),
            metrics: parts.metrics.clone(),
            members: Arc::clone(members),
            replica: Arc::clone(replica),
            coordinator: Arc::clone(coordinator),
            commits: Mutex::new(PathHealth::new(now)),
            requests: Mutex::new(PathHealth::new(now)),
            connections: Mutex::new(PathHealth::new(now)),
            result_caches: Mutex::new(PathHealth::new(now)),
            advertised_since: Mutex::new(None),
        }
    }

    /// Returns the lasting failures. Those of commits are left out if a known cause explains them.
    pub(in crate::node) fn failures(&self) -> WorkFailures {
        let files_lost = self.storage.has_lost_files();
        let mut commits = self.commits.lock().failure().map(str::to_owned);
        if commits.is_some() && (files_lost || self.is_disk_full() || self.is_disk_hung()) {
            commits = None;
        }
        let connections = self.connections.lock().failure().map(str::to_owned);
        let requests = self.requests.lock().failure().map(str::to_owned);
        let result_caches = self.result_caches.lock().failure().map(str::to_owned);
        // The report has no fields for connections and result caches, so their failures are sent as failing requests.
        WorkFailures {
            files_lost,
            commits,
            requests: connections.or(requests).or(result_caches),
            ..WorkFailures::default()
        }
    }

    pub(super) fn is_disk_full(&self) -> bool {
        self.storage.disk_full() || self.storage.is_out_of_space()
    }

    pub(super) fn is_disk_hung(&self) -> bool {
        self.storage.committer_stuck_for().is_some_and(|stuck| stuck >= LASTING)
    }
}
