//! The right to work on a cluster whose state is in a folder: its lock keeps others of this machine out, the nodes' lease
//! all others.
//!
//! For every driver that rolls through such a folder. What the lease is worth is counted in `provider::nodes::lease`.

use std::time::Duration;

use parking_lot::Mutex;

use crate::provider::nodes::Nodes;
use crate::rolling::driver::{Failed, Ground, Lease, LeaseRefused};
use crate::state::{Error, Folder, Lock, another};

/// Nobody's until it is taken.
#[derive(Default)]
pub struct LeaseGuard {
    /// Id of the lease.
    operation: Mutex<String>,
    lock: Mutex<Option<Lock>>,
}

impl LeaseGuard {
    /// Which operation this is.
    #[must_use]
    pub fn operation(&self) -> String {
        self.operation.lock().clone()
    }

    /// Whether the folder is ours.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.lock.lock().is_some()
    }

    /// Takes lock and lease, or renews the lease.
    ///
    /// # Errors
    /// Another kvctl or operator has the cluster, or too few nodes answered. After a renewal the lock stays: nodes may
    /// be half-way.
    pub async fn take(
        &self,
        folder: &Folder,
        nodes: &Nodes,
        lease: &Lease,
        duration: Duration,
    ) -> Result<Ground, LeaseRefused> {
        let first = !self.is_held();
        if first {
            *self.lock.lock() = Some(folder.lock()?);
        }
        self.operation.lock().clone_from(&lease.id);
        let granted = nodes.lease(lease, duration).await;
        if first && granted.is_err() {
            drop(self.lock.lock().take());
        }
        granted
    }

    /// Gives both back.
    pub async fn release(&self, nodes: &Nodes, lease: &Lease) {
        nodes.release(lease).await;
        drop(self.lock.lock().take());
    }
}

/// Who works on a folder is the only operator on this machine.
impl From<Error> for LeaseRefused {
    fn from(error: Error) -> Self {
        match error {
            Error::Busy { pid, .. } => Self::Held { holder: another(pid), until: "it ends".to_owned() },
            other => Self::TooFew { granted: 0, needed: 1, why: Failed::because("the lock", &other).reason },
        }
    }
}
