//! The result of a local `cluster up`: JSON, or commands to use, inspect, break and stop the cluster.
//!
//! Each command can be pasted as it is.

use std::time::Instant;

use infra::topology::TopologyNode;

use super::target::LocalTarget;
use crate::context::ClusterContext;
use crate::lifecycle::up_report::{UpNodeReport, UpOutcome, UpReport};
use crate::lifecycle::{first_use, save_context};
use crate::nodes::process::ProcessRecord;
use crate::ui::pluralize;

fn node_pid(target: &LocalTarget, node: &TopologyNode) -> Option<u32> {
    ProcessRecord::load(&target.dir.process_file(&node.name)).ok().flatten().map(|record| record.pid)
}

pub(super) fn build(target: &LocalTarget, changed: bool, began: Instant) -> UpOutcome {
    let context = save_context::local_context(&target.dir, &target.topology);
    let first_node = target.topology.nodes().first().map(|node| (node.name.to_string(), node_pid(target, node)));
    let text = render_report(target, &context, first_node, changed);

    let nodes = target.topology.nodes().iter().map(|node| UpNodeReport::new(node, node_pid(target, node)));
    UpOutcome::new(&UpReport::new(context, changed, began, nodes.collect()), text)
}

/// Renders the summary and the suggested commands. `first_node` is the name and pid of the node to suggest killing.
fn render_report(
    target: &LocalTarget,
    context: &ClusterContext,
    first_node: Option<(String, Option<u32>)>,
    changed: bool,
) -> String {
    let mut text = render_summary(target, context, changed);

    text.push_str(&first_use::render(context));
    text.push('\n');
    text.push_str("  see it    kvctl cluster status        kvctl dashboard     (in the browser)\n");
    if let Some((name, Some(pid))) = first_node {
        text.push_str(&format!("  break it  kill -9 {pid:<19} kvctl node start {name} (brings it back)\n"));
    }
    text.push_str("  stop it   kvctl cluster down          (data stays; --delete-data removes it)");
    text
}

/// Renders the opening paragraph. `changed` is whether `up` had anything to do.
fn render_summary(target: &LocalTarget, context: &ClusterContext, changed: bool) -> String {
    let topology = &target.topology;
    let tolerance =
        if topology.survives_zone_loss() { "any one zone may fail" } else { "it cannot survive the loss of a zone" };
    let nodes = topology.nodes().len();
    let zones = topology.zone_count();
    let state = if changed { "is up" } else { "was up already, nothing to do" };
    let cluster = &context.cluster;
    format!("Cluster {cluster} {state}: {} in {}; {tolerance}.\n\n", pluralize(nodes, "node"), pluralize(zones, "zone"))
}
