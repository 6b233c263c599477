//! Chooses the commands with which `cluster status` ends in AWS.
//!
//! `cluster up` repairs resources, but starts no kvnode on a running instance. `node start` does, and also registers the
//! node with the load balancer.

use infra::network::Network;
use infra::plan::PlanStep;
use infra::topology::NodeName;

use super::service::is_absent;
use crate::aws::nodes::boot::target_node;
use crate::aws::resources::observe::ObservedPlan;
use crate::lifecycle::health::status::ClusterAssessment;
use crate::lifecycle::unfinished::{Operation, Unfinished, admit};

/// Returns one line for each command. `nodes` is `None` if they were not asked. `is_intact` holds for a node whose instance
/// and volume are in order.
pub(super) fn advise(
    network: &Network,
    ObservedPlan { observed, plan, .. }: &ObservedPlan,
    nodes: Option<&ClusterAssessment>,
    unfinished: &Unfinished,
    is_intact: impl Fn(&NodeName) -> bool,
) -> Vec<String> {
    if is_absent(observed) {
        return vec!["to create the cluster: kvctl cluster up".to_owned()];
    }

    let is_admitted = admit(Operation::StartNode, unfinished).is_ok() && !unfinished.is_first_start();
    let can_start = |node: &NodeName| is_admitted && is_intact(node);
    let may_be_stopped: Vec<NodeName> = match nodes {
        None => plan.steps.iter().filter_map(target_node).collect(),
        // The nodes' conditions have the advice.
        Some(nodes) if nodes.health().is_some() || nodes.expiry_advice.is_some() => Vec::new(),
        Some(_) => network.nodes().iter().map(|node| node.name.clone()).collect(),
    };
    let start = |node: &NodeName| format!("if kvnode is stopped on {node}: kvctl node start {node}");
    let mut lines: Vec<String> = may_be_stopped.iter().filter(|node| can_start(node)).map(start).collect();

    // `up` could only register a node that does not respond, and would then end with an error.
    let is_silent = |node: &NodeName| nodes.is_some_and(|nodes| !nodes.responds(node));
    let is_left_to_start = |step: &PlanStep| target_node(step).is_some_and(|node| can_start(&node) && is_silent(&node));
    if !plan.changes().all(is_left_to_start) {
        lines.push("to see the effect: kvctl verify; to repair it: kvctl cluster up".to_owned());
    }
    lines
}
