//! A node's persistent identity: an id for the life of its data directory, and a writer number for the life of a
//! process.
//!
//! Both are durable before they are used. A new directory gets a new id, so a node that lost its data never votes under
//! its old identity. A new writer number at each start keeps stamps unique even if the clock goes back.

use protocol::id::{NodeId, NodeName};

use crate::storage::{ReadError, Storage, WRITER_DOCUMENT, WriteError};

/// Name of the stored document that holds the node's id.
const ID_DOCUMENT: &str = "node-id";
/// Document with the node's name, so that a data directory is not started under another name by mistake.
const NAME_DOCUMENT: &str = "node-name";

/// A failure to load or create the identity. The next start safely repeats any partial work.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store cannot be read.
    #[error("cannot read the node's identity")]
    Read(#[from] ReadError),
    /// The store cannot be written.
    #[error("cannot persist the node's identity")]
    Write(#[from] WriteError),
    /// A stored document is corrupt.
    #[error("the node's identity in the store is corrupt")]
    Damaged,
    /// The data directory belongs to a node with another name.
    #[error(
        "this data directory belongs to node {kept}, not {given}; start it with --name {kept} or choose another \
         --data-dir"
    )]
    OtherName {
        /// The node name stored in the data directory.
        kept: String,
        /// The node name in the configuration.
        given: NodeName,
    },
}

/// The identity of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoredIdentity {
    /// The node id, which identifies the data directory.
    pub node: NodeId,
    /// The writer number, which identifies this process.
    pub writer: u64,
}

/// Loads or creates the node id, and creates a writer number. Both are durable on return. The first start also stores
/// `name`, and a later start under another name fails.
pub(crate) fn load(name: &NodeName, storage: &Storage) -> Result<StoredIdentity, Error> {
    match storage.document(NAME_DOCUMENT)? {
        Some(kept) if kept != name.as_str().as_bytes() => {
            let kept = String::from_utf8_lossy(&kept).into_owned();
            return Err(Error::OtherName { kept, given: name.clone() });
        }
        Some(_) => {}
        None => storage.put_document_blocking(NAME_DOCUMENT, name.as_str().to_owned().into())?,
    }

    let node = match storage.document(ID_DOCUMENT)? {
        Some(text) => std::str::from_utf8(&text).ok().and_then(|text| text.parse().ok()).ok_or(Error::Damaged)?,
        None => {
            let id = NodeId::from_bits(rand::random());
            storage.put_document_blocking(ID_DOCUMENT, id.to_string().into())?;
            id
        }
    };

    let writer: u64 = rand::random();
    storage.put_document_blocking(WRITER_DOCUMENT, format!("{writer:016x}").into())?;
    Ok(StoredIdentity { node, writer })
}
