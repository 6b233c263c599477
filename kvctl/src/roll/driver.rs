//! The interface through which a provider observes a cluster and executes a roll's actions.
//!
//! A driver makes no decisions. Every action is idempotent, and is bounded by the driver's own timeout.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use infra::topology::NodeName;
use kvnode_api::types::LeaseRequest;
use serde::{Deserialize, Serialize};

use super::change::{ChangeSide, PatchState, RollChange};
use super::settings::ObservedSettings;
use crate::nodes::observation::ClusterObservation;

/// An action that a driver executes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
pub(crate) enum RollAction {
    /// The node announces that it is draining, and a load balancer stops sending it requests.
    Drain { node: String },
    /// Returns a drained node to service.
    Undrain { node: String },
    /// Shuts the daemon down gracefully (drain, final writes, closing the store) and starts it again.
    Restart { node: String, side: ChangeSide },
    /// Writes and reads back a key with a quorum through each of these nodes.
    Probe {
        /// The nodes to probe through, one per zone.
        through: Vec<String>,
    },
    /// Shuts the daemon down gracefully.
    Stop { node: String },
    /// Starts the daemon unless it is running.
    Start { node: String },
    /// Succeeds only if the host's patch is done. A roll asks [`RollDriver::patch_state`] instead.
    ConfirmPatch { node: String },
}

/// The result of checking a change without applying it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ChangeCheck {
    Accepted,
    /// The change would fail, for this reason.
    Rejected(String),
    /// This text says what could not be checked, and why.
    Unchecked(String),
}

impl ChangeCheck {
    /// The result for a binary that is not on the canary's machine yet. Its restart checks before it stops the node.
    pub(crate) fn before_upload() -> Self {
        Self::Unchecked(
            "whether the new binary accepts the configuration; the canary checks that after the upload".to_owned(),
        )
    }
}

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

/// The provider-specific part of a roll.
pub(crate) trait RollDriver {
    /// Observes all nodes concurrently. Failures are reported per node.
    fn observe(&self) -> impl Future<Output = ClusterObservation>;

    /// Executes an action to completion.
    fn perform(&self, action: &RollAction) -> impl Future<Output = Result<(), ActionError>>;

    /// Acquires or renews the lease.
    fn lease(&self, lease: &OperatorLease, duration: Duration) -> impl Future<Output = Result<(), LeaseRefused>>;

    /// Finds out whether the lease would be granted, without taking it. Only a dry run asks.
    fn check_lease(&self) -> impl Future<Output = Result<(), LeaseRefused>> {
        async { Ok(()) }
    }

    /// Releases the lease. Where that fails, it expires.
    fn release(&self, lease: &OperatorLease) -> impl Future<Output = ()>;

    /// Releases one node's grant of the lease. Where that fails, it expires.
    fn release_on(&self, _node: &str, _lease: &OperatorLease) -> impl Future<Output = ()> {
        async {}
    }

    /// Returns the names of all nodes.
    fn nodes(&self) -> Vec<NodeName>;

    /// Checks a change for the nodes of a roll, of which the first is the canary. It changes no node.
    fn check(&self, _change: &RollChange, _nodes: &[NodeName]) -> impl Future<Output = ChangeCheck> {
        async { ChangeCheck::Unchecked("the change, because this provider has no check".to_owned()) }
    }

    /// Reads the shared settings of each node.
    fn settings(&self) -> impl Future<Output = ObservedSettings> {
        async { ObservedSettings::new() }
    }

    /// Returns the binary that a plain restart would give each node, where that need not be the running one.
    fn next_binaries(&self) -> BTreeMap<NodeName, PathBuf> {
        BTreeMap::new()
    }

    /// Waits until a node's host has finished its patch, at most for the driver's timeout.
    fn patch_state(&self, node: &NodeName) -> impl Future<Output = PatchState> {
        async { PatchState::Failed(ActionError::cannot_patch(node.as_str()).reason) }
    }
}
