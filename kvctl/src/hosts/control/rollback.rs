//! The rollback record of a node on a host, saved locally before an operation changes the node.
//!
//! Each operation writes it once per node. The host keeps its old binary, so the path is enough.

use certificates::write_private;
use infra::topology::NodeName;
use serde::{Deserialize, Serialize};

use crate::roll::saved_identity::CertificateAndKey;
use crate::state::{ClusterDir, Error, read_bounded};

/// Maximum size of the record, which holds a configuration, a certificate and its key.
const MAX_RECORD_BYTES: u64 = 512 * 1024;

/// The binary and configuration that a node starts with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostStartConfig {
    /// The binary's path on the host.
    pub(crate) program: String,
    /// The contents of the configuration file.
    pub(crate) configuration: String,
}

/// A node's state before an operation.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HostRollbackRecord {
    /// The id of the operation that changes the node.
    pub(crate) operation: String,
    pub(crate) start: HostStartConfig,
    /// The old certificate and key, if the operation replaces them.
    pub(crate) identity: Option<CertificateAndKey>,
}

impl HostRollbackRecord {
    /// Loads a node's latest record. Returns `None` if it is missing or in another release's format.
    pub(crate) fn load(dir: &ClusterDir, node: &NodeName) -> Result<Option<Self>, Error> {
        let bytes = read_bounded(&dir.before_file(node), MAX_RECORD_BYTES)?;
        Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// Saves the record in a private file.
    pub(crate) fn save(&self, dir: &ClusterDir, node: &NodeName) -> Result<(), Error> {
        ClusterDir::ensure_dir(&dir.node_dir(node))?;
        let bytes = serde_json::to_vec_pretty(self).expect("invariant: plain structs serialize");
        Ok(write_private(&dir.before_file(node), &bytes)?)
    }
}
