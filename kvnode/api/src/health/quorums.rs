//! Computes the read and write availability of each partition, now and after one more failure.
//!
//! A replica counts if its node serves and has all of the partition. A moving replica needs both its old and its new
//! node. Zones are those that the nodes run in, which may differ from the ring's.

use std::collections::{BTreeMap, BTreeSet};

use protocol::quorum::Consistency;

use super::facts::{Facts, Member};
use crate::types::{Availability, NextFailure, PartitionCounts};

/// The members that one replica depends on: the same one twice, unless it is moving.
type ReplicaMembers<'a> = [&'a Member; 2];
/// The member indexes of one replica's holder and receiver.
type Placement = [usize; 2];

pub(super) fn assess_availability(facts: &Facts) -> (Availability, NextFailure) {
    let partitions = facts.assignment.len();
    let quorum = Consistency::Quorum.required(facts.replicas);
    if partitions == 0 {
        let summary = "reads and writes are refused".to_owned();
        return (Availability { summary, ..Availability::default() }, NextFailure::default());
    }

    let readable = usable_by_partition(facts, Member::serves);
    let writable = usable_by_partition(facts, Member::accepts_values);
    let below_quorum = |all: &[Vec<ReplicaMembers<'_>>]| all.iter().filter(|replicas| replicas.len() < quorum).count();
    let unreadable = below_quorum(&readable);
    let unwritable = below_quorum(&writable);

    // Read repair writes the newest value to a quorum. It can fail if that quorum must include a full disk.
    let read_repair_may_fail = readable.iter().zip(&writable).any(|(readable, writable)| {
        let lacks_write_quorum = writable.len() < quorum;
        let lacks_replica = readable.len() < facts.replicas;
        lacks_write_quorum && lacks_replica && readable.iter().flatten().any(|member| member.has_full_disk())
    });
    let reads = if read_repair_may_fail { "reads can fail for keys that a full node lacks" } else { "reads work" };
    // Every unreadable partition is also unwritable, so the difference is those that refuse only writes.
    let summary = match (unreadable, unwritable - unreadable) {
        (0, 0) => "reads and writes continue".to_owned(),
        (0, _) => format!("{unwritable} of {partitions} partitions refuse new values; {reads}"),
        (_, 0) => format!("{unreadable} of {partitions} partitions have no quorum"),
        (_, more) => format!("{unreadable} of {partitions} partitions have no quorum, {more} more refuse new values"),
    };

    let usable_replicas: Vec<usize> = readable.iter().map(Vec::len).collect();
    let counts = count_by_status(&usable_replicas, facts.replicas, quorum);
    let availability = Availability { summary, partitions, unreadable, unwritable, counts, usable_replicas };
    (availability, assess_next_failure(&readable, &writable, quorum))
}

/// Whether every partition has a writable replica that is connected to enough others for a quorum. Replicas that all
/// respond to the observer may still not reach each other.
pub(super) fn has_connected_quorums(facts: &Facts) -> bool {
    let quorum = Consistency::Quorum.required(facts.replicas);
    let has_lost =
        |from: &Member, to: &Member| from.report().is_some_and(|report| report.disconnected.contains(&to.id));
    let are_connected = |one: &Member, other: &Member| !has_lost(one, other) && !has_lost(other, one);

    usable_by_partition(facts, Member::accepts_values).iter().all(|replicas| {
        let count_connected = |holder| replicas.iter().filter(|[other, _]| are_connected(holder, other)).count();
        replicas.iter().any(|[holder, _]| count_connected(holder) >= quorum)
    })
}

/// The number of complete, reachable replicas of each partition, without the rest of an assessment.
#[must_use]
pub fn usable_replicas(facts: &Facts) -> Vec<usize> {
    usable_by_partition(facts, Member::serves).iter().map(Vec::len).collect()
}

/// The remaining replicas of one partition while some members are stopped. Members are indexes into [`Facts::members`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Remainder {
    /// Partition number.
    pub partition: usize,
    /// The holders whose replicas still serve reads and writes.
    pub left: Vec<usize>,
    /// The holders whose replicas are unavailable regardless of the stop.
    pub missing: Vec<usize>,
    /// Whether a stopped member serves this partition now. If none does, the stop makes nothing worse.
    pub is_weakened: bool,
    /// Replicas that quorum reads and writes need.
    pub quorum: usize,
}

/// Returns the remaining replicas of each partition that depends on one of the `stopped` members. They are split
/// into those that accept writes (`left`) and those that are unusable already (`missing`).
#[must_use]
pub fn without(facts: &Facts, stopped: &[usize]) -> Vec<Remainder> {
    let serves = |member: &usize| facts.members.get(*member).is_some_and(Member::serves);
    let holders = |replicas: Vec<Placement>| replicas.into_iter().map(|[holder, _receiver]| holder).collect();

    let mut remainders = Vec::new();
    for (partition, replicas) in placements(facts).into_iter().enumerate() {
        let (affected, unaffected): (Vec<Placement>, Vec<Placement>) =
            replicas.into_iter().partition(|replica| replica.iter().any(|member| stopped.contains(member)));
        if affected.is_empty() {
            continue;
        }

        let (usable, missing): (Vec<Placement>, Vec<Placement>) = unaffected
            .into_iter()
            .partition(|replica| usable_replica(facts, partition, *replica, Member::accepts_values).is_some());
        // Stopping a member makes the partition weaker only if its replica serves now.
        let is_weakened = affected.iter().any(|replica| replica.iter().all(serves));
        remainders.push(Remainder {
            partition,
            left: holders(usable),
            missing: holders(missing),
            is_weakened,
            quorum: Consistency::Quorum.required(facts.replicas),
        });
    }
    remainders
}

/// The holder and the receiver of each replica, by partition. Both are the same member unless the replica is moving.
fn placements(facts: &Facts) -> Vec<Vec<Placement>> {
    let receivers: BTreeMap<(usize, usize), usize> =
        facts.moves.iter().map(|moving| ((moving.partition, moving.from), moving.to)).collect();

    let mut by_partition = Vec::with_capacity(facts.assignment.len());
    for (partition, holders) in facts.assignment.iter().enumerate() {
        let receiver_of = |holder: usize| receivers.get(&(partition, holder)).copied().unwrap_or(holder);
        by_partition.push(holders.iter().map(|&holder| [holder, receiver_of(holder)]).collect());
    }
    by_partition
}

/// Returns a replica's two members if both pass `works` and the holder has all of the partition. They are the same
/// member unless the replica is moving.
fn usable_replica(
    facts: &Facts,
    partition: usize,
    [holder, receiver]: Placement,
    works: fn(&Member) -> bool,
) -> Option<ReplicaMembers<'_>> {
    let holder = facts.members.get(holder)?;
    let receiver = facts.members.get(receiver)?;
    let is_usable = works(holder) && works(receiver) && holder.has_complete_replica(partition);
    is_usable.then_some([holder, receiver])
}

fn usable_by_partition(facts: &Facts, works: fn(&Member) -> bool) -> Vec<Vec<ReplicaMembers<'_>>> {
    let replicas = |(partition, row): (usize, Vec<Placement>)| {
        row.into_iter().filter_map(|pair| usable_replica(facts, partition, pair, works)).collect()
    };
    placements(facts).into_iter().enumerate().map(replicas).collect()
}

/// Counts the partitions of each status. `usable` has the number of usable replicas of each partition.
fn count_by_status(usable: &[usize], replicas: usize, quorum: usize) -> PartitionCounts {
    let mut counts = PartitionCounts::default();
    for &count in usable {
        match count {
            _ if count >= replicas => counts.ok += 1,
            _ if count > quorum => counts.degraded += 1,
            _ if count == quorum => counts.quorum += 1,
            _ => counts.unavailable += 1,
        }
    }
    counts
}

/// Counts the partitions that the worst loss of one more node or zone would stop. `readable` and `writable` list each
/// partition's usable replicas.
fn assess_next_failure(
    readable: &[Vec<ReplicaMembers<'_>>],
    writable: &[Vec<ReplicaMembers<'_>>],
    quorum: usize,
) -> NextFailure {
    let (_, node_stops_reads) = worst_failure_domain(readable, quorum, |member| &member.name);
    let (_, node_stops_writes) = worst_failure_domain(writable, quorum, |member| &member.name);
    let (zone, zone_stops_reads) = worst_failure_domain(readable, quorum, |member| &member.zone);
    let total = readable.len();

    let summary = if node_stops_reads > 0 {
        format!("one more failure would stop {node_stops_reads} of {total} partitions")
    } else if node_stops_writes > 0 {
        format!("one more failure would stop writes to {node_stops_writes} of {total} partitions")
    } else if writable.iter().any(|replicas| replicas.len() < quorum) {
        // Some writes fail already, so it would be wrong to say that a node may fail.
        String::new()
    } else if zone_stops_reads > 0 {
        format!("any one node may fail; the loss of zone {zone} would stop {zone_stops_reads} of {total} partitions")
    } else {
        "any one node or zone may fail".to_owned()
    };
    NextFailure { summary, node_stops_reads, node_stops_writes, zone_stops_reads }
}

/// Returns the failure domain (node or zone) whose loss would cost the most partitions their quorum, and their number.
/// Partitions that already lack a quorum do not count. Returns `("", 0)` if any one domain may fail.
fn worst_failure_domain<'a>(
    partitions: &[Vec<ReplicaMembers<'a>>],
    quorum: usize,
    domain_of: fn(&Member) -> &String,
) -> (&'a str, usize) {
    let mut stopped: BTreeMap<&'a str, usize> = BTreeMap::new();
    for replicas in partitions.iter().filter(|replicas| replicas.len() >= quorum) {
        let domains: BTreeSet<&'a String> = replicas.iter().flatten().map(|member| domain_of(member)).collect();
        for domain in domains {
            let survives = |replica: &&ReplicaMembers<'_>| replica.iter().all(|member| domain_of(member) != domain);
            if replicas.iter().filter(survives).count() < quorum {
                *stopped.entry(domain).or_default() += 1;
            }
        }
    }

    // `max_by_key` returns the last maximum, so reversing picks the first name among equals.
    stopped.into_iter().rev().max_by_key(|(_, count)| *count).unwrap_or_default()
}
