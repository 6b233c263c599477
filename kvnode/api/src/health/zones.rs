//! The condition for partitions that the ring places twice in one zone.
//!
//! This is a notice if the cluster has no other zone to use, or a rebalance is in progress. If a node in another zone
//! could take the replicas, the placement cannot be intended, so it is a warning.

use std::collections::BTreeSet;

use super::facts::{Facts, Member, advice};
use crate::types::{Condition, ConditionKind, Severity};

pub(super) fn shared_zone_condition(facts: &Facts) -> Option<Condition> {
    let zones_of = |row: &[usize]| -> BTreeSet<&String> {
        row.iter().filter_map(|member| facts.members.get(*member)?.ring_zone.as_ref()).collect()
    };
    // The number of zones of each partition that has fewer zones than replicas.
    let mut spreads = Vec::new();
    for row in &facts.assignment {
        let spread = zones_of(row).len();
        if spread < row.len() {
            spreads.push(spread);
        }
    }
    let narrowest = *spreads.iter().min()?;
    let summary =
        format!("{} of {} partitions have several replicas in one zone", spreads.len(), facts.assignment.len());

    let can_hold = |member: &&Member| if member.in_ring() { !member.leaving } else { facts.is_spare(member) };
    let candidates: Vec<&Member> = facts.members.iter().filter(can_hold).collect();
    let zones = candidates.iter().map(|member| placement_zone(member)).collect::<BTreeSet<_>>().len();
    let used = zones_of(&facts.assignment.concat());
    let idle = candidates.iter().find(|member| !used.contains(placement_zone(member)));

    let (severity, cause, advice) = if !facts.moves.is_empty() {
        (Severity::Notice, "the rebalance has not finished".to_owned(), advice("wait for the rebalance", &[]))
    } else if zones <= narrowest {
        let command = format!("kvctl cluster up --zones {}", facts.replicas);
        let cause = format!("there are fewer zones ({zones}) than replicas ({})", facts.replicas);
        (Severity::Notice, cause, advice("add zones", &[&command]))
    } else if !facts.aborted
        && let Some(idle) = idle
    {
        let cause =
            format!("{} holds no replicas, and neither does the rest of zone {}", idle.name, placement_zone(idle));
        (Severity::Warning, cause, advice("use that zone", &[&format!("kvctl node add {}", idle.name)]))
    } else {
        let cause = "the rebalance that spreads them was interrupted".to_owned();
        (Severity::Warning, cause, advice("finish the rebalance", &["kvctl ring resume"]))
    };
    Some(Condition { severity, ..facts.warning(ConditionKind::SharedZone, None, (summary, cause), advice) })
}

/// The zone by which the ring places replicas on a member, or would once it is added.
fn placement_zone(member: &Member) -> &String {
    member.ring_zone.as_ref().unwrap_or(&member.zone)
}
