//! A readable log of the last ring epochs, kept in the store for operators. No decision depends on it.
//!
//! Format: `version 1`, then for each epoch, oldest first, `number 8 | microseconds 8 | length 2 | text`.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use protocol::id::{EpochNumber, NodeName};
use protocol::ring::epoch::{EpochKind, NodeState, RingEpoch, RingNode};
use protocol::ring::rebalance;

use super::state::RingState;
use crate::node::admin::EpochView;
use crate::runtime::clock;
use crate::storage::WriteError;

const DOCUMENT: &str = "ring-history";
const VERSION: u8 = 1;
/// Number of epochs retained. A change takes about one epoch per node involved.
const MAX_EPOCHS: usize = 100;
/// Maximum number of node names in one list.
const MAX_LISTED_NAMES: usize = 12;
/// The description of an epoch of tombstone GC.
const NO_CHANGE: &str = "no replicas moved";

/// Returns the stored history, oldest first.
pub(in crate::node) fn list(state: &RingState) -> Vec<EpochView> {
    let stored = state.storage.document(DOCUMENT).ok().flatten();
    stored.and_then(decode).unwrap_or_default()
}

/// Appends a newly adopted epoch. A crash may lose the entry, which is harmless.
pub(super) fn add(state: &Arc<RingState>, before: Option<&RingEpoch>, ring: &RingEpoch) {
    let mut epochs = list(state);
    // A new `change` record has its proposer's time, which is the same on all nodes. Other epochs get the local time.
    let new_change = ring.change().filter(|change| before.and_then(RingEpoch::change) != Some(change));
    let at_micros = new_change.map_or_else(clock::wall_micros, |change| change.at_micros);
    epochs.push(EpochView { number: ring.number(), at_micros, text: describe(before, ring) });
    trim(&mut epochs);
    let warn_on_error = |result: Result<(), WriteError>| {
        if let Err(error) = result {
            tracing::warn!(%error, "an epoch is missing from the history of the ring");
        }
    };
    state.storage.put_document(DOCUMENT, encode(&epochs), warn_on_error);
}

/// Drops the oldest epochs beyond the limit. Those of GC go first, because a busy cluster has hundreds of them a day.
fn trim(epochs: &mut Vec<EpochView>) {
    while epochs.len() > MAX_EPOCHS {
        epochs.remove(epochs[..MAX_EPOCHS].iter().position(|epoch| epoch.text == NO_CHANGE).unwrap_or(0));
    }
}

fn list_names(nodes: &[&RingNode]) -> String {
    let listed: Vec<&str> = nodes.iter().take(MAX_LISTED_NAMES).map(|node| node.name.as_str()).collect();
    let listed = listed.join(", ");
    let more = nodes.len().saturating_sub(MAX_LISTED_NAMES);
    if more > 0 { format!("{listed} and {more} more") } else { listed }
}

/// Describes the changes from `before` to `ring`.
fn describe(before: Option<&RingEpoch>, ring: &RingEpoch) -> String {
    if ring.kind() == EpochKind::Forced {
        let mut lost: Vec<&RingNode> = ring.nodes().iter().filter(|node| ring.rebuild_of(node.id).is_some()).collect();
        lost.sort_by_key(|node| &node.name);
        return format!(
            "FORCED by an operator after the loss of {}; acknowledged writes may be lost",
            list_names(&lost)
        );
    }
    let Some(before) = before else {
        let moves = describe_new_moves(ring).map(|moves| format!("; {moves}")).unwrap_or_default();
        return format!("first known ring: {} nodes{moves}", ring.nodes().len());
    };

    let mut parts = describe_node_changes(before, ring);
    parts.extend(describe_change_progress(before, ring));
    if before.is_closed() && !ring.is_closed() {
        parts.push("opened to clients".to_owned());
    }
    if parts.is_empty() { NO_CHANGE.to_owned() } else { parts.join("; ") }
}

/// Returns one phrase for each kind of change to the nodes between `before` and `ring`, such as "added n4".
fn describe_node_changes(before: &RingEpoch, ring: &RingEpoch) -> Vec<String> {
    let mut parts = Vec::new();
    let mut add_part = |prefix: &str, suffix: &str, nodes: Vec<&RingNode>| {
        if !nodes.is_empty() {
            parts.push(format!("{prefix}{}{suffix}", list_names(&nodes)));
        }
    };

    let has_name = |ring: &RingEpoch, name: &NodeName| ring.node_named(name).is_some();
    add_part("added ", "", ring.nodes().iter().filter(|node| !has_name(before, &node.name)).collect());
    add_part("removed ", "", before.nodes().iter().filter(|node| !has_name(ring, &node.name)).collect());
    let has_new_id = |node: &&RingNode| has_name(before, &node.name) && before.node(node.id).is_none();
    add_part("rebuilding ", " after data loss", ring.nodes().iter().filter(has_new_id).collect());
    let is_rebuilt = |node: &&RingNode| before.rebuild_of(node.id).is_some() && ring.rebuild_of(node.id).is_none();
    add_part("rebuilt ", "", ring.nodes().iter().filter(is_rebuilt).collect());

    let has_received = |node: &&RingNode| {
        // A node's moves all complete in the same epoch, so the first one stands for them all.
        let first_incoming = before.moving_to(node.id).next();
        first_incoming.is_some_and(|partition| ring.replicas(partition).any(|holder| holder.id == node.id))
    };
    let receivers: Vec<&RingNode> = ring.nodes().iter().filter(has_received).collect();
    let suffix = if receivers.len() == 1 { " received its partitions" } else { " received their partitions" };
    add_part("", suffix, receivers);

    for (state, verb) in [(NodeState::Draining, "draining "), (NodeState::Leaving, "decommissioning ")] {
        let entered_state = |node: &&RingNode| {
            node.state == state && before.node(node.id).is_some_and(|earlier| earlier.state != state)
        };
        add_part(verb, "", ring.nodes().iter().filter(entered_state).collect());
    }

    parts
}

/// Describes the start, abort or completion of a ring change, if `ring` is the epoch in which that happens.
fn describe_change_progress(before: &RingEpoch, ring: &RingEpoch) -> Option<String> {
    match ring.rebalance() {
        Some(rebalance) if rebalance.since == ring.number() => describe_new_moves(ring),
        // `is_held` stays set in the epochs after an abort, but only the aborting epoch has a new `change` record.
        Some(rebalance) if rebalance.is_held && before.change() != ring.change() => {
            Some("rebalance aborted".to_owned())
        }
        _ if before.change().is_some() && ring.change().is_none() => Some("ring change complete".to_owned()),
        _ => None,
    }
}

/// Describes the moves that begin in this epoch. The dashboard takes the total of a ring change from these words.
fn describe_new_moves(ring: &RingEpoch) -> Option<String> {
    let count = ring.rebalance().filter(|rebalance| rebalance.since == ring.number())?.moves.len();
    Some(match rebalance::later_moves(ring) {
        0 => format!("{count} partitions begin to move"),
        later => format!("{count} partitions begin to move, and {later} follow"),
    })
}

fn encode(epochs: &[EpochView]) -> Bytes {
    let mut out = vec![VERSION];
    for epoch in epochs {
        out.put_u64(epoch.number.0);
        out.put_u64(epoch.at_micros);
        let text = epoch.text.as_bytes();
        let length = u16::try_from(text.len()).unwrap_or(u16::MAX);
        out.put_u16(length);
        out.extend_from_slice(&text[..usize::from(length)]);
    }
    out.into()
}

fn decode(stored: Bytes) -> Option<Vec<EpochView>> {
    let mut rest = stored;
    if rest.try_get_u8().ok()? != VERSION {
        return None;
    }

    let mut epochs = Vec::new();
    while rest.has_remaining() {
        let number = EpochNumber(rest.try_get_u64().ok()?);
        let at_micros = rest.try_get_u64().ok()?;
        let length = usize::from(rest.try_get_u16().ok()?);
        if rest.len() < length {
            return None;
        }
        let text = String::from_utf8_lossy(&rest.split_to(length)).into_owned();
        epochs.push(EpochView { number, at_micros, text });
    }
    Some(epochs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::id::NodeId;
    use protocol::ring::rebalance::RebalanceNodeChanges;
    use protocol::ring::replacement::{self, EpochAuthor};
    use protocol::ring::samples::{epoch, node};

    fn author() -> EpochAuthor {
        EpochAuthor { name: "b2".parse().expect("a name"), at_micros: 7 }
    }

    #[test]
    fn epochs_of_gc_do_not_displace_changes_of_nodes() {
        let text = |number| if number == 2 { "added c2" } else { NO_CHANGE }.to_owned();
        let mut epochs = (1..=300)
            .map(|number| EpochView { number: EpochNumber(number), at_micros: 0, text: text(number) })
            .collect();
        trim(&mut epochs);
        assert!(epochs.iter().map(|epoch| epoch.number.0).eq([2].into_iter().chain(202..=300)));
    }

    #[test]
    fn epoch_description_lists_its_changes() {
        let id = NodeId::from_bits;
        let first = epoch(1, vec![node(1, "a"), node(2, "b"), node(3, "c")]);
        let options = RebalanceNodeChanges { join: vec![node(4, "a")], states: vec![(id(1), NodeState::Leaving)] };
        let moving = rebalance::begin(&first, &options, author()).expect("possible");
        let held = rebalance::abort(&moving, author()).expect("possible");
        let rest = rebalance::complete_moves_to(&moving, id(4), author()).expect("possible");
        let newcomer = RingNode { id: id(9), ..node(2, "b") };
        let rebuilding = replacement::replace(&first, id(2), newcomer, author()).expect("possible");
        let whole = replacement::finish(&rebuilding, id(9), author()).expect("possible");
        let reported: Vec<String> = [
            (None, &first),
            (Some(&first), &moving),
            (Some(&moving), &held),
            (Some(&moving), &rest),
            (Some(&first), &rebuilding),
            (Some(&rebuilding), &whole),
        ]
        .map(|(before, ring)| describe(before, ring))
        .into();
        insta::assert_snapshot!(reported.join("\n"), @r"
        first known ring: 3 nodes
        added a4; decommissioning a1; 4 partitions begin to move
        rebalance aborted
        removed a1; a4 received its partitions; ring change complete
        rebuilding b2 after data loss
        rebuilt b2; ring change complete
        ");
        let kept: Vec<EpochView> =
            reported.into_iter().map(|text| EpochView { number: EpochNumber(3), at_micros: 5, text }).collect();
        assert_eq!(decode(encode(&kept)), Some(kept));
    }
}
