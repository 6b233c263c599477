//! The condition for partitions that the ring places twice in one zone.
//!
//! This is a notice if the cluster has no other zone to use, or a rebalance is in progress. If a node in another zone
//! could take the replicas, the placement cannot be intended, so it is a warning.

use std::collections::BTreeSet;

use super::facts::{Facts, Member, advice};
use crate::types::{Advice, Condition, ConditionKind, Severity};

/// Returns a condition if any partition has several replicas in one zone.
pub(super) fn shared_zone_condition(facts: &Facts) -> Option<Condition> {
    // The number of zones of each partition that has fewer zones than replicas.
    let mut deficient_zone_counts = Vec::new();
    for holders in &facts.assignment {
        let zone_count = ring_zones_of(facts, holders).len();
        if zone_count < holders.len() {
            deficient_zone_counts.push(zone_count);
        }
    }
    let fewest_zones = *deficient_zone_counts.iter().min()?;
    let summary = format!(
        "{} of {} partitions have several replicas in one zone",
        deficient_zone_counts.len(),
        facts.assignment.len()
    );

    let (severity, cause, advice) = diagnose_shared_zones(facts, fewest_zones);
    Some(Condition { severity, ..facts.warning(ConditionKind::SharedZone, None, (summary, cause), advice) })
}

/// Returns the severity, the cause and the advice. `fewest_zones` is the number of zones of the worst-spread partition.
fn diagnose_shared_zones(facts: &Facts, fewest_zones: usize) -> (Severity, String, Advice) {
    let can_hold_replicas = |member: &&Member| if member.in_ring() { !member.leaving } else { facts.is_spare(member) };
    let candidates: Vec<&Member> = facts.members.iter().filter(can_hold_replicas).collect();
    let available_zones = candidates.iter().map(|member| placement_zone(member)).collect::<BTreeSet<_>>().len();
    let used_zones = ring_zones_of(facts, &facts.assignment.concat());
    let node_in_unused_zone = candidates.iter().find(|member| !used_zones.contains(placement_zone(member)));

    let is_rebalance_aborted = facts.aborted;
    if !facts.moves.is_empty() {
        (Severity::Notice, "the rebalance has not finished".to_owned(), advice("wait for the rebalance", &[]))
    } else if available_zones <= fewest_zones {
        let command = format!("kvctl cluster up --zones {}", facts.replicas);
        let cause = format!("there are fewer zones ({available_zones}) than replicas ({})", facts.replicas);
        (Severity::Notice, cause, advice("add zones", &[&command]))
    } else if !is_rebalance_aborted && let Some(node) = node_in_unused_zone {
        let cause =
            format!("{} holds no replicas, and neither does the rest of zone {}", node.name, placement_zone(node));
        (Severity::Warning, cause, advice("use that zone", &[&format!("kvctl node add {}", node.name)]))
    } else {
        let cause = "the rebalance that spreads them was interrupted".to_owned();
        (Severity::Warning, cause, advice("finish the rebalance", &["kvctl ring resume"]))
    }
}

fn ring_zones_of<'a>(facts: &'a Facts, members: &[usize]) -> BTreeSet<&'a String> {
    members.iter().filter_map(|member| facts.members.get(*member)?.ring_zone.as_ref()).collect()
}

/// The zone by which the ring places replicas on a member, or would once it is added.
fn placement_zone(member: &Member) -> &String {
    member.ring_zone.as_ref().unwrap_or(&member.zone)
}
