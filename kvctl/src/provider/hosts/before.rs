//! What a node on a host was before an operation changed it: written down here first, so that it can go back to that.
//!
//! Each operation writes it once for each node. The host keeps its old program, so its path is enough.

use infra::topology::NodeName;
use kvnode::certificates::write_private;
use serde::{Deserialize, Serialize};

use crate::provider::local::before::Identity;
use crate::state::{Error, Folder, read_bounded};

/// Largest file read: a configuration, a certificate and its key.
const MAX_BEFORE: u64 = 512 * 1024;

/// With what a node is started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Start {
    /// Its program, by its path on the host.
    pub(super) program: String,
    /// The text of its configuration.
    pub(super) configuration: String,
}

/// A node as it was.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Before {
    /// The operation that is about to change it.
    pub(super) operation: String,
    /// What it ran.
    pub(super) start: Start,
    /// Its certificate, if that is to be another.
    pub(super) identity: Option<Identity>,
}

impl Before {
    /// What the last operation wrote of a node; none if there was none, or it was of another release of kvctl.
    pub(super) fn load(folder: &Folder, node: &NodeName) -> Result<Option<Self>, Error> {
        let bytes = read_bounded(&folder.before_file(node), MAX_BEFORE)?;
        Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// Writes it down, for its owner alone.
    pub(super) fn save(&self, folder: &Folder, node: &NodeName) -> Result<(), Error> {
        Folder::ensure_dir(&folder.node_dir(node))?;
        let bytes = serde_json::to_vec_pretty(self).expect("invariant: plain structs serialize");
        Ok(write_private(&folder.before_file(node), &bytes)?)
    }
}
