//! The record of earlier commands that `up --repair-only` needs. It is part of the cluster's state in AWS.
//!
//! A terminated instance looks the same whether it has failed or `down` has begun. A missing target looks the same
//! whether a repair has stopped or the node is out for maintenance.

use std::collections::BTreeSet;

use infra::topology::NodeName;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RepairRecord {
    /// Whether `down` has begun, and no plain `up` has brought the cluster back since.
    pub(crate) is_down: bool,
    /// Whether a repair with `--refresh-image` was interrupted.
    pub(crate) is_refreshing: bool,
    /// The nodes on which a repair is working.
    pub(crate) unfinished: BTreeSet<NodeName>,
}

#[cfg(feature = "aws")]
impl RepairRecord {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
