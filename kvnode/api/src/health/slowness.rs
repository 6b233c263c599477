//! Names the nodes that respond, but have been slow for a long time.
//!
//! Released clients match on `ConditionKind`, so these conditions share the kinds of their more serious forms: a slow
//! disk is `store_failing`, and repeated stalls are `node_unreachable`. A node that changes between the two forms
//! therefore keeps one condition.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::facts::{Facts, Member, advice, format_names};
use crate::types::{Condition, ConditionKind};

/// A single observer may be the slow one itself.
const MIN_OBSERVERS: usize = 2;

/// The lasting slowness that one node has measured.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Slowness {
    /// Whether the reporting node's own disk is slow.
    pub disk: bool,
    /// The ids of the peers that stall repeatedly.
    pub peers: Vec<String>,
}

/// Returns the conditions of slow ring members. `measured` is keyed by the id of the measuring node.
pub(super) fn conditions(facts: &Facts, measured: &BTreeMap<String, Slowness>) -> Vec<Condition> {
    let running = || facts.members.iter().filter(|member| member.in_ring() && !member.is_down());
    let members_reporting = |is_slow: &dyn Fn(&Slowness) -> bool| -> Vec<&Member> {
        running().filter(|member| measured.get(&member.id).is_some_and(is_slow)).collect()
    };

    // If most disks are slow, the load or shared storage is the likely cause, so no single node is blamed.
    let mut conditions = Vec::new();
    let slow_disks = members_reporting(&|slowness| slowness.disk);
    let are_most_disks_slow = slow_disks.len() > 1 && slow_disks.len() * 2 > running().count();
    if are_most_disks_slow {
        conditions.push(shared_slowness_condition(facts, &format_names(slow_disks)));
    } else {
        conditions.extend(slow_disks.into_iter().map(|member| slow_disk_condition(facts, member)));
    }

    for member in running() {
        // Stalls are measured from outside: each node reports the peers that it finds slow.
        let observers = members_reporting(&|slowness| slowness.peers.contains(&member.id));
        if observers.len() >= MIN_OBSERVERS {
            conditions.push(repeated_stalls_condition(facts, member, &format_names(observers)));
        }
    }
    conditions
}

fn slow_disk_condition(facts: &Facts, member: &Member) -> Condition {
    let name = &member.name;
    let texts = (format!("the disk of {name} is slow"), "its recent syncs took 250 ms or more".to_owned());
    let advice = advice(format!("check the disk of {name} for errors, throttling and other users, or replace it"), &[]);
    facts.warning(ConditionKind::StoreFailing, Some(member), texts, advice)
}

/// The condition belongs to no node, because replacing one would not help.
fn shared_slowness_condition(facts: &Facts, names: &str) -> Condition {
    let texts = (format!("the disks of {names} are slow"), "their recent syncs took 250 ms or more".to_owned());
    let advice = advice("lower the write rate, or check the storage that they share for throttling", &[]);
    facts.warning(ConditionKind::StoreFailing, None, texts, advice)
}

fn repeated_stalls_condition(facts: &Facts, member: &Member, observers: &str) -> Condition {
    let name = &member.name;
    let texts = (format!("{name} stalls repeatedly"), format!("its replies to {observers} are often late"));
    let advice = advice(format!("check {name} for CPU throttling, swapping and packet loss"), &[]);
    facts.warning(ConditionKind::NodeUnreachable, Some(member), texts, advice)
}
