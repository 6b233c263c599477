//! Renders a specification as a commented cluster.yaml, for `kvctl cluster init`.
//!
//! Property tests check that `parse` reads back exactly what was rendered. Derived CIDR blocks are written explicitly,
//! so that adding a zone later does not move them.

mod aws;
mod hosts;
mod local;
mod text;

use super::Specification;

/// Each zone keeps its own `nodes`, because scripts resize a cluster by editing those lines.
const NODES_COMMENT: &str = "  # to resize, edit `nodes` below; it overrides `nodes_per_zone`";

/// Returns the text of cluster.yaml.
#[must_use]
pub fn render(specification: &Specification) -> String {
    match specification {
        Specification::Local(topology) => local::render(topology.draft()),
        Specification::Hosts(hosts) => hosts::render(hosts.draft(), hosts.setup()),
        Specification::Aws(network) => aws::render(&network.settled_draft(), network.existing()),
    }
}
