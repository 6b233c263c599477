//! The conditions of single nodes, each with its cause and advice.
//!
//! Only ring members can degrade the cluster. A node that was removed or replaced is ignored, although gossip remembers
//! it for days.

use protocol::ring::epoch::min_voting_replicas;

use super::facts::{Facts, Member, advice, format_names};
use crate::types::{Advice, Condition, ConditionKind, NodeState, Severity};

const MIB: u64 = 1024 * 1024;

pub(super) fn conditions(facts: &Facts) -> Vec<Condition> {
    if !facts.has_ring() {
        return vec![no_ring_condition(facts)];
    }

    let mut conditions = Vec::new();
    for (index, member) in facts.members.iter().enumerate() {
        if !member.in_ring() {
            if facts.is_spare(member) {
                conditions.push(not_in_ring(facts, member));
            }
        } else if let Some(restarted) = facts.restarted_without_data(member) {
            conditions.push(data_lost_condition(facts, index, restarted));
            conditions.extend(wrong_zone_condition(facts, restarted, member.ring_zone.as_ref()));
        } else if member.is_down() {
            conditions.push(node_down_condition(facts, member));
        } else {
            let checks = [
                unreachable_condition,
                store_failing_condition,
                disk_full_condition,
                wrong_clock_condition,
                draining_condition,
            ];
            conditions.extend(checks.into_iter().filter_map(|check| check(facts, member)));
            conditions.extend(wrong_zone_condition(facts, member, member.ring_zone.as_ref()));
        }
    }
    conditions
}

fn no_ring_condition(facts: &Facts) -> Condition {
    let observer = &facts.observer;
    let members_with_ring =
        facts.members.iter().filter(|member| member.report().is_some_and(|report| report.epoch > 0));
    let names_with_ring = format_names(members_with_ring);
    let (texts, advice) = if names_with_ring.is_empty() {
        let texts = ("no ring was formed yet".to_owned(), "the nodes were not bootstrapped".to_owned());
        let action = "restart one node with --bootstrap and the names of all nodes, or form the ring with kvctl";
        (texts, advice(action, &["kvctl cluster up"]))
    } else {
        let texts =
            (format!("{observer} is not in the ring"), "it can neither serve nor assess the cluster".to_owned());
        (texts, advice(format!("ask {names_with_ring} instead"), &[]))
    };
    facts.warning(ConditionKind::NoRing, None, texts, advice)
}

fn not_in_ring(facts: &Facts, member: &Member) -> Condition {
    let name = &member.name;
    let texts = (format!("{name} runs but is not in the ring"), "it was not added yet, or was removed".to_owned());
    let advice = advice(format!("stop {name}, or add it"), &[&format!("kvctl node add {name}")]);
    Condition { severity: Severity::Notice, ..facts.warning(ConditionKind::NotInRing, Some(member), texts, advice) }
}

/// Returns the advice for a node that is down or unreachable.
pub(super) fn restart_advice(member: &Member) -> Advice {
    let name = &member.name;
    if member.is_down() {
        advice(format!("start {name} again, with an empty data directory if its disk is lost"), &["kvctl cluster up"])
    } else {
        advice(format!("check the network to {name}; resume or restart its process"), &["kvctl cluster up"])
    }
}

pub(super) fn free_space_advice(member: &Member) -> Advice {
    advice(format!("free or add disk space on {}; it then takes writes again by itself", member.name), &[])
}

fn node_down_condition(facts: &Facts, member: &Member) -> Condition {
    let name = &member.name;
    let texts = match member.state {
        NodeState::Left => (format!("{name} is stopped"), "it shut down cleanly".to_owned()),
        _ => (format!("{name} is down"), "it stopped responding to gossip probes".to_owned()),
    };
    let since = facts.timestamp_at(member.since_micros);
    Condition { since, ..facts.warning(ConditionKind::NodeDown, Some(member), texts, restart_advice(member)) }
}

/// Returns a warning if a member that is not known to be down fails to respond, to serve, or to reach its peers.
fn unreachable_condition(facts: &Facts, member: &Member) -> Option<Condition> {
    let name = &member.name;
    let observer = &facts.observer;
    let has_lost_connection =
        |other: &&Member| other.report().is_some_and(|report| report.disconnected.contains(&member.id));
    let cut_off_peers = format_names(facts.members.iter().filter(|other| other.in_ring()).filter(has_lost_connection));

    let remedy;
    let texts = if !member.is_reachable() {
        remedy = restart_advice(member);
        (format!("{name} does not respond"), format!("{observer} gets no report from it"))
    } else if !member.serves() && member.has_full_disk() {
        remedy = free_space_advice(member);
        (format!("{name} serves no reads"), "it has no space to reopen its store, or is still starting".to_owned())
    } else if !member.serves() {
        remedy = advice(format!("wait for {name} to start"), &[]);
        (format!("{name} is starting"), "it lacks a ring or the tokens, or its id is not confirmed".to_owned())
    } else if !cut_off_peers.is_empty() {
        remedy = advice(format!("check the network and the certificates between {name} and {cut_off_peers}"), &[]);
        (format!("{cut_off_peers} cannot reach {name}"), "there is no peer connection, or gossip is blocked".to_owned())
    } else if member.state == NodeState::Suspect {
        remedy = advice(format!("check the load of {name}, and that UDP reaches its gossip port"), &[]);
        (format!("{name} is suspect"), "it responds to requests but misses gossip probes".to_owned())
    } else {
        return None;
    };
    Some(facts.warning(ConditionKind::NodeUnreachable, Some(member), texts, remedy))
}

/// Whether some partition of a lost node has too few complete replicas for the ring to rebuild it by itself.
fn needs_forced_recovery(facts: &Facts, lost_index: usize) -> bool {
    facts.partitions_of(lost_index).any(|partition| {
        let holders = facts.assignment[partition].iter().filter_map(|holder| facts.members.get(*holder));
        let is_intact =
            |holder: &&Member| facts.restarted_without_data(holder).is_none() && holder.has_complete_replica(partition);
        holders.filter(is_intact).count() < min_voting_replicas(facts.replicas)
    })
}

/// Warns that the member at `lost_index` lost its data. `restarted` is the same node under its new id.
fn data_lost_condition(facts: &Facts, lost_index: usize, restarted: &Member) -> Condition {
    let name = &restarted.name;
    let quarantine_reason = restarted.report().and_then(|report| report.quarantine.clone());
    let cause = quarantine_reason.unwrap_or_else(|| "it started with an empty data directory".to_owned());
    let advice = if needs_forced_recovery(facts, lost_index) {
        let action = "too few replicas are left for a rebuild: restore the lost disks, or accept the loss of writes";
        advice(action, &["kvctl ring force-recover"])
    } else {
        advice(format!("keep the other nodes up; they will restore {name} to the ring and rebuild it"), &[])
    };
    facts.warning(
        ConditionKind::DataLost,
        Some(restarted),
        (format!("{name} came back without its data"), cause),
        advice,
    )
}

fn store_failing_condition(facts: &Facts, member: &Member) -> Option<Condition> {
    let name = &member.name;
    let report = member.report()?;
    let (texts, action) = if report.disk_hangs {
        let texts = (format!("the disk of {name} hangs"), "no sync has finished for 10 s".to_owned());
        (texts, format!("repair or replace the disk of {name}, then restart it"))
    } else if report.corrupt {
        let texts = (format!("the store of {name} is corrupt"), "a scrub found corrupt or missing records".to_owned());
        (texts, format!("keep the other nodes up; {name} stops once they can rebuild it; then start it again"))
    } else {
        return None;
    };
    Some(facts.warning(ConditionKind::StoreFailing, Some(member), texts, advice(action, &["kvctl cluster up"])))
}

fn disk_full_condition(facts: &Facts, member: &Member) -> Option<Condition> {
    let report = member.report().filter(|report| report.disk_full)?;
    let cause = match report.disk {
        Some(disk) => {
            format!("{} MiB are free and writes need {} MiB", disk.free_bytes / MIB, disk.floor_bytes.div_ceil(MIB))
        }
        None => "its free space is below the floor".to_owned(),
    };
    let texts = (format!("the disk of {} is full", member.name), cause);
    Some(facts.warning(ConditionKind::DiskFull, Some(member), texts, free_space_advice(member)))
}

fn wrong_zone_condition(facts: &Facts, running: &Member, ring_zone: Option<&String>) -> Option<Condition> {
    let name = &running.name;
    let zone = &running.zone;
    let expected = ring_zone.filter(|expected| *expected != zone)?;
    let summary = format!("{name} runs in zone {zone} instead of {expected}");
    let cause = format!("its replicas were placed for zone {expected}, and may now share a zone with others");
    let advice = advice(format!("restart {name} with --zone {expected}"), &["kvctl cluster up"]);
    Some(facts.warning(ConditionKind::WrongZone, Some(running), (summary, cause), advice))
}

fn wrong_clock_condition(facts: &Facts, member: &Member) -> Option<Condition> {
    let name = &member.name;
    let clock = member.clock.filter(|clock| clock.wrong)?;
    // Offsets are relative to the observer, whose clock may be the wrong one.
    let reference = facts.members.iter().filter_map(|other| other.clock).find(|other| !other.wrong);
    let ahead = clock.ahead_micros.saturating_sub(reference.map_or(0, |reference| reference.ahead_micros));
    let millis = ahead.unsigned_abs() / 1000;
    let side = if ahead < 0 { "behind" } else { "ahead" };

    let summary = format!("the clock of {name} is {millis} ms {side}");
    let cause = "most other nodes show another time, so it refuses writes with a ttl".to_owned();
    let advice = advice(format!("set the clock of {name}, and run chrony or systemd-timesyncd there"), &[]);
    Some(facts.warning(ConditionKind::WrongClock, Some(member), (summary, cause), advice))
}

fn draining_condition(facts: &Facts, member: &Member) -> Option<Condition> {
    let is_draining = member.report().map_or(member.state == NodeState::Draining, |report| report.draining);
    if !is_draining {
        return None;
    }

    let name = &member.name;
    let texts = (format!("{name} is draining"), "it is stopping, or an operator drained it".to_owned());
    let action = format!("unless a restart is in progress, put {name} back in service");
    let advice = advice(action, &[&format!("kvctl node undrain {name}")]);
    Some(facts.warning(ConditionKind::Draining, Some(member), texts, advice))
}
