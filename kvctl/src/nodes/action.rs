//! The plain types of acting on nodes: the operator lease, its refusal, and the failure of an action.
//!
//! A roll's decisions use them, so this file does no I/O.

use std::error::Error;

use kvnode_api::types::LeaseRequest;
use serde::{Deserialize, Serialize};

/// A failed action, with a human-readable reason. The roll decides whether to retry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct ActionError {
    pub reason: String,
}

impl ActionError {
    /// Builds the reason from a description and an error's chain of causes.
    #[must_use]
    pub(crate) fn because(what: &str, error: &dyn Error) -> Self {
        let mut reason = format!("{what}: {error}");
        let mut source = error.source();
        while let Some(cause) = source {
            reason.push_str(&format!(": {cause}"));
            source = cause.source();
        }
        Self { reason }
    }

    /// The error of a provider whose nodes have no hosts to patch.
    pub(crate) fn cannot_patch(node: &str) -> Self {
        Self { reason: format!("{node} has no host that kvctl can patch") }
    }
}

/// The time-limited, exclusive right to operate on a cluster, granted by a majority of its nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OperatorLease {
    /// Id of the operation that holds the lease; a request with the same id renews it.
    pub id: String,
    /// A description of the holder: user, machine and purpose.
    pub holder: String,
}

impl OperatorLease {
    /// Returns the request for this lease. Zero seconds release it.
    pub(crate) fn request(&self, seconds: u32) -> LeaseRequest {
        LeaseRequest { id: self.id.clone(), holder: self.holder.clone(), seconds }
    }
}

/// The reason why the operator lease was not granted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LeaseRefused {
    /// Another operator holds the lease.
    #[error("{holder} holds this cluster's maintenance lease until {until}")]
    Held {
        holder: String,
        /// The lease's expiry, in RFC 3339.
        until: String,
    },
    /// Too few nodes responded for a majority.
    #[error("too few nodes granted the maintenance lease ({granted}, but it needs {needed}): {why}")]
    TooFew {
        granted: usize,
        needed: usize,
        /// The errors of the nodes that did not grant the lease.
        why: String,
    },
    /// Some nodes granted the lease, and others name a holder who has no majority either. A node that was down when a
    /// command ended keeps that command's lease in this way.
    #[error("{holder} holds this cluster's maintenance lease until {until}")]
    HeldByMinority { holder: String, until: String },
    /// This machine's lock of the cluster cannot be used.
    #[error("{why}")]
    Lock { why: String },
}

impl LeaseRefused {
    /// Whether a node has named another operator.
    pub(crate) const fn has_other_holder(&self) -> bool {
        matches!(self, Self::Held { .. } | Self::HeldByMinority { .. })
    }
}
