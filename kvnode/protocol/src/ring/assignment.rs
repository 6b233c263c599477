//! Computes the table that assigns partitions to nodes, from their weights and zones.
//!
//! With as many zones as replicas, each zone is an independent quota problem. Slots are divided by weight (largest
//! remainder), nodes keep their slots up to their quota, and freed slots go to nodes below quota. This gives exact
//! balance and minimal movement. Otherwise the same rule first picks zones for each partition, then nodes within each
//! zone. Replicas use distinct zones if there are enough, or else spread as evenly as zone sizes allow. They always use
//! distinct nodes.
//!
//! Freed slots are assigned in a seeded random order, so that a lost node's load spreads over many others. The cost is
//! that more combinations of nodes share a partition. Draining nodes get no slots.

use std::collections::BTreeMap;

use super::epoch::{NodeState, RingNode};
use super::quota::{MatchingProblem, SlotClaim, UnmatchedRow, distribute, divide_by_weight};
use crate::id::{NodeId, PartitionId, ZoneName};

#[cfg(test)]
mod tests;

/// Maps each partition to its replicas, as indexes into the epoch's node list. The first replica is the preferred
/// coordinator, and that role is also balanced across nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssignmentTable {
    replicas: usize,
    cells: Vec<u16>,
}

impl AssignmentTable {
    /// Builds a table with one row of `replicas` cells per partition. Returns `None` if the last row is incomplete.
    #[must_use]
    pub fn from_cells(replicas: usize, cells: Vec<u16>) -> Option<Self> {
        (replicas > 0 && cells.len().is_multiple_of(replicas)).then_some(Self { replicas, cells })
    }

    /// Returns the replication factor.
    #[must_use]
    pub(crate) fn replicas(&self) -> usize {
        self.replicas
    }

    /// Number of partitions.
    #[must_use]
    pub(crate) fn partitions(&self) -> usize {
        self.cells.len() / self.replicas
    }

    /// Node indexes of one partition, preferred coordinator first; empty if there is no such partition.
    #[must_use]
    pub(crate) fn row(&self, partition: PartitionId) -> &[u16] {
        let start = usize::from(partition.0) * self.replicas;
        self.cells.get(start..start + self.replicas).unwrap_or_default()
    }

    /// Returns each partition's row of replicas, in partition order.
    pub(crate) fn rows(&self) -> impl ExactSizeIterator<Item = &[u16]> {
        self.cells.chunks_exact(self.replicas)
    }
}

/// The current assignment, from which movement is minimized.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PreviousAssignment<'a> {
    /// The node list that the table's indexes refer to.
    pub nodes: &'a [RingNode],
    pub table: &'a AssignmentTable,
}

/// No assignment could be computed. Retrying the same request fails again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// There are fewer active nodes than replicas.
    #[error("{replicas} replicas need at least {replicas} active nodes, there are {active}")]
    TooFewNodes { replicas: usize, active: usize },
    /// The replica count or the partition count is zero.
    #[error("a ring needs at least 1 replica and 1 partition")]
    Nothing,
    /// The number of partitions is fixed for the life of a cluster.
    #[error("the cluster has {previous} partitions, this asks for {desired}")]
    PartitionsChanged {
        /// The number of partitions in the previous assignment table.
        previous: usize,
        desired: usize,
    },
    /// A partition cannot be placed, because the placement quotas contradict each other.
    #[error("no node can be found for partition {partition}; this is a bug in the assignment, not in the request")]
    Unplaceable {
        /// The first partition that could not be placed.
        partition: usize,
    },
}

impl From<UnmatchedRow> for Error {
    fn from(stuck: UnmatchedRow) -> Self {
        Self::Unplaceable { partition: stuck.row }
    }
}

/// Computes the table. Deterministic: equal arguments give equal tables, on every node and release.
pub(crate) fn assign(
    nodes: &[RingNode],
    replicas: usize,
    partitions: u16,
    previous: Option<PreviousAssignment<'_>>,
    seed: u64,
) -> Result<AssignmentTable, Error> {
    let partitions = usize::from(partitions);
    let zones = group_by_zone(nodes);
    let active = zones.iter().map(|zone| zone.nodes.len()).sum();
    if replicas == 0 || partitions == 0 {
        return Err(Error::Nothing);
    }
    if active < replicas {
        return Err(Error::TooFewNodes { replicas, active });
    }

    let old_rows = previous_rows(nodes, partitions, previous)?;
    let mut random = SplitMix64(seed);
    let demands = zone_demands(&zones, replicas, &old_rows, &mut random)?;
    let mut rows = vec![Vec::with_capacity(replicas); partitions];
    for (zone, demand) in zones.iter().zip(demands) {
        place_in_zone(zone, &demand, &old_rows, &mut random, &mut rows)?;
    }

    let coordinators = choose_coordinators(nodes.len(), replicas, &rows, &old_rows)?;
    Ok(AssignmentTable { replicas, cells: flatten_rows(nodes, rows, &coordinators) })
}

/// The active nodes of one zone.
struct ZoneNodes {
    /// The indexes of the zone's nodes in the epoch's node list.
    nodes: Vec<usize>,
    /// The weight of each entry of `nodes`.
    weights: Vec<u64>,
}

fn group_by_zone(nodes: &[RingNode]) -> Vec<ZoneNodes> {
    let mut zones: BTreeMap<&ZoneName, ZoneNodes> = BTreeMap::new();
    for (index, node) in nodes.iter().enumerate().filter(|(_, node)| node.state == NodeState::Active) {
        let zone = zones.entry(&node.zone).or_insert(ZoneNodes { nodes: Vec::new(), weights: Vec::new() });
        zone.nodes.push(index);
        zone.weights.push(u64::from(node.weight));
    }
    zones.into_values().collect()
}

/// Returns the previous rows as indexes into `nodes`, omitting nodes that were removed.
fn previous_rows(
    nodes: &[RingNode],
    partitions: usize,
    previous: Option<PreviousAssignment<'_>>,
) -> Result<Vec<Vec<usize>>, Error> {
    let Some(previous) = previous else { return Ok(vec![Vec::new(); partitions]) };
    if previous.table.partitions() != partitions {
        return Err(Error::PartitionsChanged { previous: previous.table.partitions(), desired: partitions });
    }
    let current_index: BTreeMap<NodeId, usize> =
        nodes.iter().enumerate().map(|(index, node)| (node.id, index)).collect();
    let current_index_of =
        |cell: &u16| previous.nodes.get(usize::from(*cell)).and_then(|node| current_index.get(&node.id)).copied();
    Ok(previous.table.rows().map(|row| row.iter().filter_map(current_index_of).collect()).collect())
}

/// Returns how many replicas of each partition each zone must hold, indexed by zone and then partition.
fn zone_demands(
    zones: &[ZoneNodes],
    replicas: usize,
    old_rows: &[Vec<usize>],
    random: &mut SplitMix64,
) -> Result<Vec<Vec<usize>>, Error> {
    // A partition's replicas are dealt out in rounds, one to each zone that still has an unused node. `base_per_zone`
    // counts the full rounds. The replicas that remain go to some of the zones as extras.
    let mut base_per_zone = 0;
    let mut remaining = replicas;
    let zones_larger_than = |base_per_zone: usize| zones.iter().filter(|zone| zone.nodes.len() > base_per_zone).count();
    while remaining > 0 && remaining >= zones_larger_than(base_per_zone) {
        remaining -= zones_larger_than(base_per_zone);
        base_per_zone += 1;
    }

    let mut demands: Vec<Vec<usize>> =
        zones.iter().map(|zone| vec![zone.nodes.len().min(base_per_zone); old_rows.len()]).collect();
    if remaining > 0 {
        let extra = assign_extra_replicas(zones, base_per_zone, remaining, old_rows, random)?;
        for (partition, zones_with_extra) in extra.into_iter().enumerate() {
            for zone in zones_with_extra {
                demands[zone][partition] += 1;
            }
        }
    }
    Ok(demands)
}

/// Chooses the zones that hold an extra replica of each partition, so that zone totals follow zone weights.
/// Each zone already holds `base_per_zone` replicas of every partition, or one per node if it has fewer nodes.
fn assign_extra_replicas(
    zones: &[ZoneNodes],
    base_per_zone: usize,
    extras_per_partition: usize,
    old_rows: &[Vec<usize>],
    random: &mut SplitMix64,
) -> Result<Vec<Vec<usize>>, Error> {
    let partitions = old_rows.len();
    let replicas_in_zone =
        |row: &[usize], zone: &ZoneNodes| row.iter().filter(|index| zone.nodes.contains(index)).count();
    let zones_with_extra = |row: &[usize]| -> Vec<usize> {
        (0..zones.len()).filter(|&zone| replicas_in_zone(row, &zones[zone]) > base_per_zone).collect()
    };
    let old_extra_zones: Vec<Vec<usize>> = old_rows.iter().map(|row| zones_with_extra(row)).collect();

    // The claims include each zone's base replicas, because its whole load must follow its weight.
    let base_slots = |zone: &ZoneNodes| zone.nodes.len().min(base_per_zone) * partitions;
    let max_extra_slots = |zone: &ZoneNodes| if zone.nodes.len() > base_per_zone { partitions } else { 0 };
    let claims: Vec<SlotClaim> = zones
        .iter()
        .enumerate()
        .map(|(zone_index, zone)| SlotClaim {
            weight: zone.weights.iter().sum(),
            min: base_slots(zone),
            max: base_slots(zone) + max_extra_slots(zone),
            held: old_extra_zones.iter().filter(|row| row.contains(&zone_index)).count(),
        })
        .collect();
    let total_slots = zones.iter().map(base_slots).sum::<usize>() + extras_per_partition * partitions;
    let shares = divide_by_weight(total_slots, &claims);
    let extra_slots_per_zone = shares.into_iter().zip(zones).map(|(share, zone)| share - base_slots(zone)).collect();

    Ok(distribute(MatchingProblem {
        demand: &vec![extras_per_partition; partitions],
        room: extra_slots_per_zone,
        keep: &old_extra_zones,
        order: &random.shuffled(partitions),
        allowed: |_, _| true,
    })?)
}

/// Adds `demand[partition]` of the zone's nodes to each partition's row, preferring the nodes in its old row.
fn place_in_zone(
    zone: &ZoneNodes,
    demand: &[usize],
    old_rows: &[Vec<usize>],
    random: &mut SplitMix64,
    rows: &mut [Vec<usize>],
) -> Result<(), Error> {
    // The matching's columns are positions within the zone, not indexes into the epoch's node list.
    let column_of = |index: &usize| zone.nodes.iter().position(|node| node == index);
    let old_columns: Vec<Vec<usize>> = old_rows.iter().map(|row| row.iter().filter_map(column_of).collect()).collect();

    // A node holds at most one replica of a partition, so `partitions_in_zone` bounds its share.
    let partitions_in_zone = demand.iter().filter(|&&copies| copies > 0).count();
    let claims: Vec<SlotClaim> = zone
        .weights
        .iter()
        .enumerate()
        .map(|(column, &weight)| SlotClaim {
            weight,
            min: 0,
            max: partitions_in_zone,
            held: old_columns.iter().filter(|row| row.contains(&column)).count(),
        })
        .collect();

    let new_columns = distribute(MatchingProblem {
        demand,
        room: divide_by_weight(demand.iter().sum(), &claims),
        keep: &old_columns,
        order: &random.shuffled(demand.len()),
        allowed: |_, _| true,
    })?;

    for (row, columns) in rows.iter_mut().zip(new_columns) {
        row.extend(columns.into_iter().map(|column| zone.nodes[column]));
    }
    Ok(())
}

/// Chooses each partition's preferred coordinator. A node gets at most `1 / replicas` of its partitions, rounded up.
fn choose_coordinators(
    node_count: usize,
    replicas: usize,
    rows: &[Vec<usize>],
    old_rows: &[Vec<usize>],
) -> Result<Vec<usize>, Error> {
    let mut partitions_per_node = vec![0usize; node_count];
    for &index in rows.iter().flatten() {
        partitions_per_node[index] += 1;
    }

    // The first node of an old row was its coordinator, and keeps that role if it can.
    let keep: Vec<Vec<usize>> = old_rows.iter().map(|row| row.iter().take(1).copied().collect()).collect();
    let chosen = distribute(MatchingProblem {
        demand: &vec![1; rows.len()],
        room: partitions_per_node.into_iter().map(|count| count.div_ceil(replicas)).collect(),
        keep: &keep,
        order: &(0..rows.len()).collect::<Vec<_>>(),
        allowed: |row: usize, column| rows[row].contains(&column),
    })?;
    Ok(chosen.into_iter().flatten().collect())
}

/// Flattens the rows. Each is sorted by zone and rotated to start at its coordinator, which also balances second
/// replicas.
fn flatten_rows(nodes: &[RingNode], rows: Vec<Vec<usize>>, coordinators: &[usize]) -> Vec<u16> {
    let mut cells = Vec::with_capacity(rows.iter().map(Vec::len).sum());
    for (mut row, first) in rows.into_iter().zip(coordinators) {
        row.sort_by_key(|&index| (&nodes[index].zone, index));
        let start = row.iter().position(|index| index == first).unwrap_or(0);
        row.rotate_left(start);
        cells.extend(row.into_iter().map(|index| u16::try_from(index).unwrap_or(u16::MAX)));
    }
    cells
}

/// `SplitMix64` (Steele, Lea, Flood, OOPSLA 2014). Unlike a library generator, its output can never change.
struct SplitMix64(u64);

impl SplitMix64 {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// 0 to `count - 1` in random order (Fisher and Yates).
    fn shuffled(&mut self, count: usize) -> Vec<usize> {
        let mut order: Vec<usize> = (0..count).collect();
        for last in (1..count).rev() {
            let bound = u64::try_from(last + 1).unwrap_or(u64::MAX);
            order.swap(last, usize::try_from(self.next() % bound).unwrap_or(0));
        }
        order
    }
}
