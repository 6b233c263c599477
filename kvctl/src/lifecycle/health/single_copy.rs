//! Warns if several nodes keep only one copy of each key, as a ring does that has grown from a single node.
//!
//! The nodes do not report this as a condition, and it changes no exit code: the operator may have chosen it.

use kvnode_api::types::{HealthDocument, RingDocument};

use super::check::{CheckGrade, DoctorCheck};
use crate::error::CommandError;
use crate::exit_code::Exit;

const NEW_LAYOUT: &str = "--replicas 3";

/// Describes the risk, if a ring with this many replicas and nodes has it.
fn describe(replicas: usize, nodes: usize) -> Option<String> {
    let risk = "each key has a single replica, so losing any node's disk loses keys; adding nodes adds no copies";
    (replicas == 1 && nodes > 1).then(|| format!("{risk} ({nodes} nodes now)"))
}

/// Says how to get a ring with another number of replicas or partitions. `layout` has the options that describe it.
pub(crate) fn copy_advice(layout: &str) -> String {
    format!(
        "to move the keys to a new cluster, stop the writers and run: kvctl backup all.kvb; then kvctl cluster up NEW \
         {layout} --restore-from all.kvb"
    )
}

pub(crate) fn warning(replicas: usize, nodes: usize) -> Option<String> {
    Some(format!("warning: {}\n         {}", describe(replicas, nodes)?, copy_advice(NEW_LAYOUT)))
}

/// Refuses to add a node to a ring with one replica, because that looks like redundancy.
pub(crate) fn refuse_new_node(ring: &RingDocument, node: &str) -> Result<(), CommandError> {
    if ring.replicas > 1 || ring.nodes.iter().any(|member| member.name == node) {
        return Ok(());
    }
    let risk = format!("each key has a single replica, so {node} would add no copy, but one more disk that loses keys");
    Err(CommandError::new(Exit::Refused, risk)
        .hint("nothing was changed")
        .hint(copy_advice(NEW_LAYOUT))
        .hint("to spread the single copies over more nodes, add --accept-risk"))
}

pub(crate) fn check(health: &HealthDocument) -> Option<DoctorCheck> {
    let found = describe(health.replicas, health.nodes.len())?;
    Some(DoctorCheck::new("replicas", CheckGrade::Warning, found).with_fix(copy_advice(NEW_LAYOUT)))
}
