//! What a node was before an operation changed it: written down durably first, so that it can go back to exactly that.
//!
//! Each operation writes it once for each node; what a later one finds of an earlier one means nothing to it. Nothing
//! here starts or stops a node.

use std::path::PathBuf;

use infra::topology::NodeName;
use kvnode::certificates::{write_private, write_public};
use serde::{Deserialize, Serialize};

use crate::state::{Error, Folder, Start, read_bounded, secrets};

/// Largest file read: a command line, a certificate and its key.
const MAX_BEFORE: u64 = 512 * 1024;

/// A node as it was.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Before {
    /// The operation that is about to change it.
    pub(super) operation: String,
    /// The program that it ran.
    pub(super) program: PathBuf,
    /// A copy of that program, if the file may become another.
    pub(super) copy: Option<PathBuf>,
    /// Its arguments.
    pub(super) arguments: Vec<String>,
    /// What `cluster.json` said of it.
    pub(super) start: Start,
    /// Its certificate, if that is to be another.
    pub(super) identity: Option<Identity>,
}

/// A node's certificate and its key, PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::provider) struct Identity {
    certificate: String,
    key: String,
}

impl Before {
    /// What the last operation wrote of a node; none if there was none. What cannot be understood is of another
    /// release of kvctl, and so of an operation that is long over.
    pub(super) fn load(folder: &Folder, node: &NodeName) -> Result<Option<Self>, Error> {
        let bytes = read_bounded(&folder.before_file(node), MAX_BEFORE)?;
        Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// Writes it down, for its owner alone.
    pub(super) fn save(&self, folder: &Folder, node: &NodeName) -> Result<(), Error> {
        let bytes = serde_json::to_vec_pretty(self).expect("invariant: plain structs serialize");
        Ok(write_private(&folder.before_file(node), &bytes)?)
    }
}

impl Identity {
    /// Reads a node's files.
    pub(in crate::provider) fn read(folder: &Folder, node: &NodeName) -> Result<Option<Self>, Error> {
        let files = secrets::node_files(folder, node);
        let text = |bytes: Option<Vec<u8>>| bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        let certificate = text(read_bounded(&files.certificate, MAX_BEFORE)?);
        let key = text(read_bounded(&files.key, MAX_BEFORE)?);
        Ok(certificate.zip(key).map(|(certificate, key)| Self { certificate, key }))
    }

    /// Puts a node's files back.
    pub(in crate::provider) fn write(&self, folder: &Folder, node: &NodeName) -> Result<(), Error> {
        let files = secrets::node_files(folder, node);
        write_private(&files.key, self.key.as_bytes())?;
        Ok(write_public(&files.certificate, self.certificate.as_bytes())?)
    }
}
