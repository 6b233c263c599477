//! The interface through which a provider observes a cluster and executes a roll's actions.
//!
//! A driver makes no decisions. Every action is idempotent, and is bounded by the driver's own timeout.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use infra::topology::NodeName;
use serde::{Deserialize, Serialize};

use super::change::{ChangeSide, PatchState, RollChange};
use super::settings::ObservedSettings;
use crate::nodes::action::{ActionError, LeaseRefused, OperatorLease};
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
