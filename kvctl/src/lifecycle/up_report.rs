//! The JSON result of `cluster up` for local clusters and clusters on hosts.
//!
//! AWS reports other fields, in `aws::engine`.

use std::path::PathBuf;
use std::time::Instant;

use infra::topology::TopologyNode;
use kvnode_runtime::clock;
use serde::Serialize;

use crate::context::ClusterContext;

/// The JSON output of `cluster up`.
#[derive(Serialize)]
pub(crate) struct UpReport {
    pub(crate) cluster: String,
    pub(crate) changed: bool,
    pub(crate) seconds: f64,
    pub(crate) endpoints: Vec<String>,
    pub(crate) ca_file: PathBuf,
    pub(crate) token_file: PathBuf,
    pub(crate) nodes: Vec<UpNodeReport>,
}

impl UpReport {
    pub(crate) fn new(context: ClusterContext, changed: bool, began: Instant, nodes: Vec<UpNodeReport>) -> Self {
        let ClusterContext { cluster, endpoints, ca_file, token_file, .. } = context;
        Self { cluster, changed, seconds: seconds_since(began), endpoints, ca_file, token_file, nodes }
    }
}

#[derive(Serialize)]
pub(crate) struct UpNodeReport {
    pub(crate) name: String,
    pub(crate) zone: String,
    pub(crate) pid: Option<u32>,
    pub(crate) api: String,
    pub(crate) peer: String,
    pub(crate) gossip: String,
}

impl UpNodeReport {
    /// Builds a node's report. `pid` is set only for a local node.
    pub(crate) fn new(node: &TopologyNode, pid: Option<u32>) -> Self {
        Self {
            name: node.name.to_string(),
            zone: node.zone.to_string(),
            pid,
            api: node.api.to_string(),
            peer: node.peer.to_string(),
            gossip: node.gossip.to_string(),
        }
    }
}

pub(crate) fn seconds_since(begun: Instant) -> f64 {
    clock::monotonic_now().duration_since(begun).as_secs_f64()
}
