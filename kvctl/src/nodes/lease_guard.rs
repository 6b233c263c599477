//! Exclusive access to a cluster that has a local state directory.
//!
//! The directory's lock excludes other processes on this machine, and the nodes' lease excludes all other operators.
//! The roll drivers use it, and `nodes::lease` counts the votes.

use std::time::Duration;

use parking_lot::Mutex;

use super::ClusterNodes;
use super::action::{ActionError, LeaseRefused, OperatorLease};
use crate::state::{ClusterDir, ClusterLock, Error, describe_lock_holder};

/// Holds the directory lock and the lease once [`LeaseGuard::take`] succeeds.
#[derive(Default)]
pub(crate) struct LeaseGuard {
    lease_id: Mutex<String>,
    dir_lock: Mutex<Option<ClusterLock>>,
    is_locked_by_caller: bool,
}

impl LeaseGuard {
    /// Returns a guard for a command that may hold the directory lock already.
    pub(crate) fn new(is_locked_by_caller: bool) -> Self {
        Self { is_locked_by_caller, ..Self::default() }
    }

    /// Returns the id of the lease, which also identifies the operation.
    #[must_use]
    pub(crate) fn operation(&self) -> String {
        self.lease_id.lock().clone()
    }

    /// Whether the directory lock is held.
    #[must_use]
    pub(crate) fn is_held(&self) -> bool {
        self.is_locked_by_caller || self.dir_lock.lock().is_some()
    }

    /// Acquires the lock and the lease, or renews the lease.
    ///
    /// # Errors
    /// Another kvctl or operator holds the cluster, or too few nodes granted the lease. The lock is kept in the second
    /// case, because a start needs no majority, and after a failed renewal, because nodes may be restarting.
    pub(crate) async fn take(
        &self,
        dir: &ClusterDir,
        nodes: &ClusterNodes,
        lease: &OperatorLease,
        duration: Duration,
    ) -> Result<(), LeaseRefused> {
        let is_first_attempt = !self.is_held();
        if is_first_attempt {
            *self.dir_lock.lock() = Some(dir.lock()?);
        }
        self.lease_id.lock().clone_from(&lease.id);
        let granted = nodes.lease(lease, duration).await;
        if is_first_attempt && matches!(granted, Err(LeaseRefused::Held { .. })) {
            drop(self.dir_lock.lock().take());
        }
        granted
    }

    /// Releases the lease and the lock.
    pub(crate) async fn release(&self, nodes: &ClusterNodes, lease: &OperatorLease) {
        nodes.release(lease).await;
        drop(self.dir_lock.lock().take());
    }
}

/// A locked directory is reported like a lease that another operator holds.
impl From<Error> for LeaseRefused {
    fn from(error: Error) -> Self {
        match error {
            Error::Busy { pid, .. } => Self::Held { holder: describe_lock_holder(pid), until: "it ends".to_owned() },
            other => Self::Lock { why: ActionError::because("cannot take the lock", &other).reason },
        }
    }
}
