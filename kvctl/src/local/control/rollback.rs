//! The rollback record of a local node, saved durably before an operation changes the node.
//!
//! Each operation writes it once per node, and ignores the records of earlier operations. This module does not start or
//! stop nodes.

use std::path::PathBuf;

use certificates::write_private;
use infra::topology::NodeName;
use serde::{Deserialize, Serialize};

use crate::roll::saved_identity::CertificateAndKey;
use crate::state::{ClusterDir, Error, NodeStartConfig, read_bounded};

/// Maximum size of the record, which holds a command line, a certificate and its key.
const MAX_RECORD_BYTES: u64 = 512 * 1024;

/// A node's state before an operation.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LocalRollbackRecord {
    /// The id of the operation that changes the node.
    pub(crate) operation: String,
    /// The binary that the node ran.
    pub(crate) program: PathBuf,
    /// A copy of that binary, if the original file may change.
    pub(crate) copy: Option<PathBuf>,
    pub(crate) arguments: Vec<String>,
    /// The node's entry in `cluster.json`.
    pub(crate) start: NodeStartConfig,
    /// The old certificate and key, if the operation replaces them.
    pub(crate) identity: Option<CertificateAndKey>,
}

impl LocalRollbackRecord {
    /// Loads a node's latest record, if any. An unparsable record is ignored: it comes from another release of kvctl,
    /// and so from a finished operation.
    pub(crate) fn load(dir: &ClusterDir, node: &NodeName) -> Result<Option<Self>, Error> {
        let bytes = read_bounded(&dir.before_file(node), MAX_RECORD_BYTES)?;
        Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// Saves the record in a private file.
    pub(crate) fn save(&self, dir: &ClusterDir, node: &NodeName) -> Result<(), Error> {
        let bytes = serde_json::to_vec_pretty(self).expect("invariant: plain structs serialize");
        Ok(write_private(&dir.before_file(node), &bytes)?)
    }
}
