//! Serializes plans, and checks that a saved plan still matches the cloud.
//!
//! A saved plan is untrusted input: its size, format and step order are validated on loading. The caller does the file
//! I/O.

use super::{FORMAT, Plan};
use crate::observed::ObservedCluster;

/// Maximum size of a saved plan. The largest cluster's plan is under 10 MiB.
pub(crate) const MAX_PLAN_BYTES: usize = 64 * 1024 * 1024;

/// The reason that a saved plan cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum PlanLoadError {
    /// The input is larger than [`MAX_PLAN_BYTES`].
    #[error("the plan has {bytes} bytes; the limit is {MAX_PLAN_BYTES}")]
    TooLong { bytes: usize },
    /// The input is not a plan in JSON.
    #[error("this is not a saved plan")]
    Unreadable(#[source] serde_json::Error),
    /// Another version of kvctl wrote the plan.
    #[error("the plan has format {found}, but this kvctl reads format {FORMAT}; create a new plan")]
    Format { found: u64 },
    /// A step depends on itself or on a later step.
    #[error("step {step} of the plan depends on a later step; create a new plan")]
    Order {
        /// The step's index, from 0.
        step: usize,
    },
}

/// A saved plan no longer matches the cloud. Nothing was changed; a new plan is needed.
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
    /// The plan as JSON, for [`Plan::from_json`].
    ///
    /// # Errors
    /// Never fails for a plan that this module built.
    pub fn to_json(&self) -> Result<String, serde_json::Error> {
        serde_json::to_string_pretty(self)
    }

    /// Parses and validates a saved plan.
    ///
    /// # Errors
    /// The text is too long, malformed, in another format version, or has steps out of order.
    pub fn from_json(text: &str) -> Result<Self, PlanLoadError> {
        if text.len() > MAX_PLAN_BYTES {
            return Err(PlanLoadError::TooLong { bytes: text.len() });
        }
        // Check the format version first, because other versions may have different fields.
        let document: serde_json::Value = serde_json::from_str(text).map_err(PlanLoadError::Unreadable)?;
        if let Some(found) = document.get("format").and_then(serde_json::Value::as_u64)
            && found != u64::from(FORMAT)
        {
            return Err(PlanLoadError::Format { found });
        }

        let plan: Self = serde_json::from_value(document).map_err(PlanLoadError::Unreadable)?;
        plan.check_step_order()?;
        Ok(plan)
    }

    /// Checks that every step depends only on earlier ones.
    fn check_step_order(&self) -> Result<(), PlanLoadError> {
        for (index, step) in self.steps.iter().enumerate() {
            if step.after.iter().any(|&dependency| dependency >= index) {
                return Err(PlanLoadError::Order { step: index });
            }
        }
        Ok(())
    }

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
