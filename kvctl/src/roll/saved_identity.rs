//! A node's certificate and key, as a rollback record keeps them.
//!
//! A roll that replaces them saves the old ones first.

use certificates::{write_private, write_public};
use infra::topology::NodeName;
use serde::{Deserialize, Serialize};

use crate::state::{ClusterDir, Error, read_bounded, secrets};

const MAX_FILE_BYTES: u64 = 512 * 1024;

/// A node's certificate and its key, PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CertificateAndKey {
    certificate: String,
    key: String,
}

impl CertificateAndKey {
    pub(crate) fn read(dir: &ClusterDir, node: &NodeName) -> Result<Option<Self>, Error> {
        let files = secrets::node_files(dir, node);
        let text = |bytes: Option<Vec<u8>>| bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        let certificate = text(read_bounded(&files.certificate, MAX_FILE_BYTES)?);
        let key = text(read_bounded(&files.key, MAX_FILE_BYTES)?);
        Ok(certificate.zip(key).map(|(certificate, key)| Self { certificate, key }))
    }

    /// Restores a node's certificate and key.
    pub(crate) fn write(&self, dir: &ClusterDir, node: &NodeName) -> Result<(), Error> {
        let files = secrets::node_files(dir, node);
        write_private(&files.key, self.key.as_bytes())?;
        Ok(write_public(&files.certificate, self.certificate.as_bytes())?)
    }
}
