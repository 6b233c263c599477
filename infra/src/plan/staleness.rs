//! Checks that a plan still matches the cloud.
//!
//! The resources may change while the operator reads the plan at a prompt.

use super::Plan;
use crate::observed::ObservedCluster;

/// A plan no longer matches the cloud. Nothing was changed; a new plan is needed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StalePlan {
    /// The plan is for another cluster.
    #[error("the plan is for {planned}, not for {observed}")]
    OtherCluster { planned: String, observed: String },
    /// A resource was created, changed or deleted after planning.
    #[error("{cluster} has changed since the plan was made; plan again")]
    Moved { cluster: String },
}

impl Plan {
    /// Checks that the plan can still be applied.
    ///
    /// # Errors
    /// The plan is for another cluster, or the resources have changed since planning.
    pub fn check(&self, observed: &ObservedCluster) -> Result<(), StalePlan> {
        if self.cluster != observed.cluster {
            let planned = self.cluster.clone();
            let observed = observed.cluster.clone();
            return Err(StalePlan::OtherCluster { planned, observed });
        }
        if self.basis != observed.fingerprint() {
            return Err(StalePlan::Moved { cluster: self.cluster.clone() });
        }
        Ok(())
    }
}
