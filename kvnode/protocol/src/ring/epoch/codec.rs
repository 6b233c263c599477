//! The canonical encoding of an epoch. It uses version 2 during a change. Otherwise it uses version 3 if there is a
//! tombstone GC horizon, and version 1 if not.
//!
//! ```text
//! 1  version              16 cluster        8 number      32 parent hash
//! 1  kind (0 Stable, 5 Forced; 1 to 4 are reserved), plus 128 if the ring is closed
//! 16 hash key             4  partitions     1 replicas
//! 2  nodes, each: 16 id, name, zone, 4 weight, api, peer, gossip (each 1 length + text),
//!                                1 state (0 active, 1 draining, 2 leaving)
//! 2  voters, each 2 node index
//! 2 * partitions * replicas  read table     1 further write tables = 0 (Stable writes where it reads)
//! version 3 continues:
//! floor: 8 announced, 8 in force
//! version 2 continues:
//! 1 floors (0 or 1)          [floor]     author (1 length + name)    8 time
//! 2 rebuilt nodes, each: 2 node index, 16 id of the replaced node, 8 epoch
//! 1 moves (0 none, 1 under way, 2 held; if not 0 then 8 epoch, 2 count, each: 2 partition, 1 position, 2 node index)
//! ```
//! Big-endian throughout. Consistency is checked by the constructor, not here.

use bytes::BufMut;

use super::super::encoding::{DecodeError, Reader, get_count, put_short_text};
use super::{
    EpochChange, EpochHash, EpochKind, MAX_ENCODED_BYTES, MAX_NODES, MAX_REPLICAS, MAX_VOTERS, NodeState, Rebalance,
    Rebuild, ReplicaMove, RingNode, UncheckedEpoch,
};
use crate::id::{ClusterId, EpochNumber, NodeId, PartitionId};
use crate::key::Partitioner;
use crate::register::gc_horizon::GcHorizon;
use crate::ring::assignment::AssignmentTable;

/// No change and no GC horizon. Every release reads this version.
const VERSION_STABLE: u8 = 1;
/// A change is in progress. Release 0.1.0 cannot read this version.
const VERSION_CHANGING: u8 = 2;
/// A GC horizon, but no change. Release 0.1.0 cannot read this version.
const VERSION_WITH_GC_HORIZON: u8 = 3;

/// Set in the kind of a closed ring. Release 0.8.0 cannot read such an epoch, and so cannot serve clients under it.
const CLOSED_FLAG: u8 = 0x80;

const NO_REBALANCE: u8 = 0;
const REBALANCE_RUNNING: u8 = 1;
const REBALANCE_HELD: u8 = 2;

/// Encodes a draft. It must have been validated, so that all counts fit their fields.
pub(super) fn encode(draft: &UncheckedEpoch) -> Vec<u8> {
    let estimated_bytes = 256 + 128 * draft.nodes.len() + 2 * draft.table.rows().len();
    let mut out = Vec::with_capacity(estimated_bytes);
    out.put_u8(match (&draft.change, draft.floor) {
        (Some(_), _) => VERSION_CHANGING,
        (None, GcHorizon::NONE) => VERSION_STABLE,
        (None, _) => VERSION_WITH_GC_HORIZON,
    });

    out.put_u128(draft.cluster.bits());
    out.put_u64(draft.number.0);
    out.put_slice(&draft.parent.0);
    let kind = match draft.kind {
        EpochKind::Stable => 0,
        EpochKind::Forced => 5,
    };
    out.put_u8(if draft.is_closed { kind | CLOSED_FLAG } else { kind });
    out.put_slice(&draft.partitioner.hash_key());
    out.put_u32(u32::from(draft.partitioner.count()));
    out.put_u8(u8::try_from(draft.table.replicas()).unwrap_or(u8::MAX));

    put_count(&mut out, draft.nodes.len());
    for node in &draft.nodes {
        put_node(&mut out, node);
    }
    put_count(&mut out, draft.voters.len());
    for voter in &draft.voters {
        put_node_index(&mut out, &draft.nodes, *voter);
    }

    for &cell in draft.table.rows().flatten() {
        out.put_u16(cell);
    }
    // The number of further write tables is reserved, and always 0.
    out.put_u8(0);

    // Versions 1 and 3 imply whether a GC horizon follows, so only version 2 needs a flag.
    if draft.change.is_some() {
        out.put_u8(u8::from(draft.floor != GcHorizon::NONE));
    }
    if draft.floor != GcHorizon::NONE {
        out.put_u64(draft.floor.announced);
        out.put_u64(draft.floor.in_force);
    }
    if let Some(change) = &draft.change {
        put_change(&mut out, change, &draft.nodes);
    }

    out
}

fn put_change(out: &mut Vec<u8>, change: &EpochChange, nodes: &[RingNode]) {
    put_short_text(out, change.author.as_str());
    out.put_u64(change.at_micros);

    put_count(out, change.rebuilding.len());
    for rebuild in &change.rebuilding {
        put_node_index(out, nodes, rebuild.node);
        out.put_u128(rebuild.replaced.bits());
        out.put_u64(rebuild.since.0);
    }

    let Some(Rebalance { since, is_held, moves }) = &change.rebalance else {
        out.put_u8(NO_REBALANCE);
        return;
    };
    out.put_u8(if *is_held { REBALANCE_HELD } else { REBALANCE_RUNNING });
    out.put_u64(since.0);
    put_count(out, moves.len());
    for moving in moves {
        out.put_u16(moving.partition.0);
        out.put_u8(moving.position);
        out.put_u16(moving.to);
    }
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.put_u16(u16::try_from(count).unwrap_or(u16::MAX));
}

/// Encodes a node as its index in `nodes`. Validation has ensured that it is there.
fn put_node_index(out: &mut Vec<u8>, nodes: &[RingNode], id: NodeId) {
    put_count(out, nodes.iter().position(|node| node.id == id).unwrap_or(usize::MAX));
}

fn put_node(out: &mut Vec<u8>, node: &RingNode) {
    out.put_u128(node.id.bits());
    put_short_text(out, node.name.as_str());
    put_short_text(out, node.zone.as_str());
    out.put_u32(node.weight);
    for address in [&node.api, &node.peer, &node.gossip] {
        put_short_text(out, address.as_str());
    }
    out.put_u8(match node.state {
        NodeState::Active => 0,
        NodeState::Draining => 1,
        NodeState::Leaving => 2,
    });
}

pub(super) fn decode(bytes: &[u8]) -> Result<UncheckedEpoch, DecodeError> {
    if bytes.len() > MAX_ENCODED_BYTES {
        return Err(DecodeError::TooLarge { what: "ring epoch", found: bytes.len(), max: MAX_ENCODED_BYTES });
    }

    let mut input = Reader::new(bytes);
    let version = match input.u8("version")? {
        known @ (VERSION_STABLE | VERSION_CHANGING | VERSION_WITH_GC_HORIZON) => known,
        found => return Err(DecodeError::Unknown { what: "version of a ring epoch", found }),
    };

    let cluster = ClusterId::from_bits(input.u128("cluster")?);
    let number = EpochNumber(input.u64("number")?);
    let parent = EpochHash(input.array("parent")?);
    let kind_and_flag = input.u8("kind")?;
    let is_closed = kind_and_flag & CLOSED_FLAG != 0;
    let kind = match kind_and_flag & !CLOSED_FLAG {
        0 => EpochKind::Stable,
        5 => EpochKind::Forced,
        found => return Err(DecodeError::Unknown { what: "kind of a ring epoch", found }),
    };

    let partitioner = get_partitioner(&mut input)?;
    let replicas = usize::from(input.u8("replicas")?);
    let nodes = get_nodes(&mut input)?;
    let voters = get_voters(&mut input, &nodes)?;
    let table = get_table(&mut input, replicas, usize::from(partitioner.count()))?;
    get_reserved(&mut input, "number of further write tables")?;

    let has_gc_horizon = match version {
        VERSION_CHANGING => input.bool("number of floors")?,
        _ => version == VERSION_WITH_GC_HORIZON,
    };
    let floor = if has_gc_horizon { get_gc_horizon(&mut input)? } else { GcHorizon::NONE };
    let change = if version == VERSION_CHANGING { Some(get_change(&mut input, &nodes)?) } else { None };

    input.finish()?;
    Ok(UncheckedEpoch { cluster, number, parent, kind, nodes, voters, partitioner, table, change, floor, is_closed })
}

fn get_reserved(input: &mut Reader<'_>, what: &'static str) -> Result<(), DecodeError> {
    match input.u8(what)? {
        0 => Ok(()),
        found => Err(DecodeError::Unknown { what, found }),
    }
}

fn get_gc_horizon(input: &mut Reader<'_>) -> Result<GcHorizon, DecodeError> {
    Ok(GcHorizon { announced: input.u64("floor")?, in_force: input.u64("floor")? })
}

fn get_change(input: &mut Reader<'_>, nodes: &[RingNode]) -> Result<EpochChange, DecodeError> {
    let author = input.short_text("author")?;
    let at_micros = input.u64("time")?;
    let count = get_count(input, "rebuilt nodes", MAX_NODES)?;
    // Not preallocated, because `count` is untrusted.
    let mut rebuilding = Vec::new();
    for _ in 0..count {
        let node = get_node_id(input, nodes, "rebuilt node")?;
        let replaced = NodeId::from_bits(input.u128("replaced node")?);
        rebuilding.push(Rebuild { node, replaced, since: EpochNumber(input.u64("epoch")?) });
    }
    Ok(EpochChange { author, at_micros, rebuilding, rebalance: get_rebalance(input)? })
}

fn get_rebalance(input: &mut Reader<'_>) -> Result<Option<Rebalance>, DecodeError> {
    let is_held = match input.u8("state of moves")? {
        NO_REBALANCE => return Ok(None),
        REBALANCE_RUNNING => false,
        REBALANCE_HELD => true,
        found => return Err(DecodeError::Unknown { what: "state of moves", found }),
    };
    let since = EpochNumber(input.u64("epoch")?);
    let count = get_count(input, "moves", usize::from(u16::MAX))?;
    let mut moves = Vec::new();
    for _ in 0..count {
        let partition = PartitionId(input.u16("move")?);
        moves.push(ReplicaMove { partition, position: input.u8("move")?, to: input.u16("move")? });
    }
    Ok(Some(Rebalance { since, is_held, moves }))
}

/// Reads a node index and returns that node's id.
fn get_node_id(input: &mut Reader<'_>, nodes: &[RingNode], what: &'static str) -> Result<NodeId, DecodeError> {
    let index = usize::from(input.u16(what)?);
    let reason = || format!("there is no node {index}");
    nodes.get(index).map(|node| node.id).ok_or_else(|| DecodeError::Invalid { what, reason: reason() })
}

fn get_partitioner(input: &mut Reader<'_>) -> Result<Partitioner, DecodeError> {
    let hash_key = input.array("hash key")?;
    Partitioner::new(hash_key, input.u32("partitions")?)
        .map_err(|error| DecodeError::Invalid { what: "partitions", reason: error.to_string() })
}

fn get_nodes(input: &mut Reader<'_>) -> Result<Vec<RingNode>, DecodeError> {
    let count = get_count(input, "nodes", MAX_NODES)?;
    // Not preallocated, because `count` is untrusted.
    let mut nodes = Vec::new();
    for _ in 0..count {
        nodes.push(RingNode {
            id: NodeId::from_bits(input.u128("node id")?),
            name: input.short_text("node name")?,
            zone: input.short_text("zone")?,
            weight: input.u32("weight")?,
            api: input.short_text("api address")?,
            peer: input.short_text("peer address")?,
            gossip: input.short_text("gossip address")?,
            state: match input.u8("node state")? {
                0 => NodeState::Active,
                1 => NodeState::Draining,
                2 => NodeState::Leaving,
                found => return Err(DecodeError::Unknown { what: "node state", found }),
            },
        });
    }
    Ok(nodes)
}

fn get_voters(input: &mut Reader<'_>, nodes: &[RingNode]) -> Result<Vec<NodeId>, DecodeError> {
    let count = get_count(input, "voters", MAX_VOTERS)?;
    let mut voters = Vec::with_capacity(count);
    for _ in 0..count {
        voters.push(get_node_id(input, nodes, "voter")?);
    }
    Ok(voters)
}

fn get_table(input: &mut Reader<'_>, replicas: usize, partitions: usize) -> Result<AssignmentTable, DecodeError> {
    if replicas > MAX_REPLICAS {
        return Err(DecodeError::TooLarge { what: "replicas", found: replicas, max: MAX_REPLICAS });
    }
    let cells = input.take(2 * partitions * replicas, "table")?;
    let cells = cells.chunks_exact(2).map(|pair| u16::from_be_bytes([pair[0], pair[1]])).collect();
    AssignmentTable::from_cells(replicas, cells)
        .ok_or_else(|| DecodeError::Invalid { what: "replicas", reason: "there must be at least 1".to_owned() })
}
