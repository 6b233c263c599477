//! The files that only the directory of a cluster in AWS has: its record and its markers of unfinished work.
//!
//! They are this machine's copy of the state in S3. `aws` writes them, and `lifecycle::unfinished` reads the markers,
//! also in a build without the SDK.

use std::collections::{BTreeMap, BTreeSet};

use infra::topology::NodeName;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::restore::RestoreRecord;
use super::{ClusterDir, Error, read_bounded};

/// Holds the origin of a node change that is not finished.
pub(crate) const TRANSITION_FILE: &str = "transition.json";
/// Lists the tokens and certificates that have not reached every node.
pub(crate) const UNDELIVERED_FILE: &str = "undelivered";
/// Exists until every instance has followed a change of `backups` or `alerts`.
pub(crate) const JOBS_PENDING_FILE: &str = "jobs-pending";
/// Names the cluster's kvnode binary.
pub(crate) const DAEMON_FILE: &str = "daemon.json";
/// Size limit in bytes of the files that [`load_json`] reads.
const MAX_JSON_BYTES: u64 = 64 * 1024;

/// The content of [`DAEMON_FILE`].
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct DaemonRecord {
    pub(crate) sha256: Option<String>,
    pub(crate) is_arm: bool,
    /// The digest of the kvctl with which the nodes take backups.
    pub(crate) kvctl_sha256: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) prometheus_sha256: Option<String>,
    pub(crate) binary_rollout: Rollout,
    pub(crate) settings_rollout: Rollout,
    /// Whether `up` has ever been given `node_settings`. Releases up to 0.6.0 may drop it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_declared_settings: bool,
    /// Whether no daemon has started yet. It is in this file because 0.4.0 refuses a state with any further file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_first_start: bool,
    /// The id of each node's data volume, which is here for the same reason. Releases up to 0.6.0 may drop it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) volumes: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "RepairRecord::is_empty")]
    pub(crate) repairs: RepairRecord,
    /// Identifies the last change that `up` has applied or begun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) revision: Option<String>,
    /// For each node, the digest of the script that has installed its scheduled jobs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) jobs: BTreeMap<NodeName, String>,
    #[serde(default, skip_serializing_if = "RestoreRecord::is_empty")]
    pub(crate) restore: RestoreRecord,
    /// The fields of a later release, which another operator may use.
    #[serde(flatten)]
    pub(crate) unknown: serde_json::Map<String, serde_json::Value>,
}

impl DaemonRecord {
    /// Returns the default for a missing file, and `None` for one that cannot be read.
    pub(crate) fn load_if_readable(dir: &ClusterDir) -> Option<Self> {
        let is_absent = !dir.root().join(DAEMON_FILE).exists();
        load_json(dir, DAEMON_FILE).ok()?.or_else(|| is_absent.then(Self::default))
    }
}

/// The nodes that have received the latest binary or settings, possibly in several rolls.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Rollout {
    pub(crate) sha256: String,
    pub(crate) nodes: BTreeSet<NodeName>,
}

/// The record of earlier commands that `up --repair-only` needs.
///
/// A terminated instance looks the same whether it has failed or `down` has begun. A missing target looks the same
/// whether a repair has stopped or the node is out for maintenance.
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

impl RepairRecord {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Reads a small file of the cluster's directory. Returns `None` if it is missing or corrupt.
pub(crate) fn load_json<T: DeserializeOwned>(dir: &ClusterDir, name: &str) -> Result<Option<T>, Error> {
    Ok(read_bounded(&dir.root().join(name), MAX_JSON_BYTES)?.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
}
