//! The rollback record of a local node, saved durably before an operation changes the node.
//!
//! Each operation writes it once per node, and ignores the records of earlier operations. This module does not start or
//! stop nodes.

use std::path::PathBuf;

use certificates::{write_private, write_public};
use infra::topology::NodeName;
use serde::{Deserialize, Serialize};

use crate::state::{ClusterDir, Error, NodeStartConfig, read_bounded, secrets};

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

/// A node's certificate and its key, PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CertificateAndKey {
    certificate: String,
    key: String,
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

impl CertificateAndKey {
    pub(crate) fn read(dir: &ClusterDir, node: &NodeName) -> Result<Option<Self>, Error> {
        let files = secrets::node_files(dir, node);
        let text = |bytes: Option<Vec<u8>>| bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        let certificate = text(read_bounded(&files.certificate, MAX_RECORD_BYTES)?);
        let key = text(read_bounded(&files.key, MAX_RECORD_BYTES)?);
        Ok(certificate.zip(key).map(|(certificate, key)| Self { certificate, key }))
    }

    /// Restores a node's certificate and key.
    pub(crate) fn write(&self, dir: &ClusterDir, node: &NodeName) -> Result<(), Error> {
        let files = secrets::node_files(dir, node);
        write_private(&files.key, self.key.as_bytes())?;
        Ok(write_public(&files.certificate, self.certificate.as_bytes())?)
    }
}
