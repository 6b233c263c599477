//! One row of `cluster list`.
//!
//! Each provider fills it from local files. Only a search of an account calls AWS.

use serde::Serialize;

use crate::state::ClusterDir;

#[derive(Serialize)]
pub(crate) struct ListedCluster {
    pub(crate) name: String,
    /// Whether it has the name of the saved current context.
    pub(crate) current: bool,
    /// Whether commands use it, given this invocation's flags and variables.
    pub(crate) selected: bool,
    pub(crate) provider: &'static str,
    /// The number of running daemons, for a local cluster.
    pub(crate) running: Option<usize>,
    /// The number of nodes, for a local cluster.
    pub(crate) nodes: Option<usize>,
    /// A human-readable summary: the number of running nodes, or the cluster's location.
    pub(crate) state: String,
    /// The cluster's directory; empty if this machine has none.
    pub(crate) folder: String,
}

impl ListedCluster {
    /// Returns a row without node counts and with `current` and `selected` unset.
    pub(crate) fn new(name: &str, provider: &'static str, state: String, dir: Option<&ClusterDir>) -> Self {
        let dir = dir.map(|dir| dir.root().display().to_string()).unwrap_or_default();
        Self {
            name: name.to_owned(),
            current: false,
            selected: false,
            provider,
            running: None,
            nodes: None,
            state,
            folder: dir,
        }
    }
}
