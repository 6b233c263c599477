//! Translates a cluster view into the input of the health model.
//!
//! The view has no reports, so a connected member counts as unreported. `status::health` adds them.

use std::collections::BTreeMap;

use kvnode_api::health::{Contact, Facts, Member, Move};
use kvnode_api::types::{ClockDocument, NodeState};
use protocol::id::{NodeId, PartitionId};

use super::{ClockView, ClusterView, NodeView};
use crate::node::operation::MemberState;

impl ClusterView {
    /// Returns the health model's input, with members in the order of [`ClusterView::nodes`]. The model refers to nodes
    /// by their index in that list, so replicas and moves on unlisted nodes are left out.
    pub(crate) fn facts(&self) -> Facts {
        let indexes: BTreeMap<NodeId, usize> = self.nodes.iter().map(|node| node.id).zip(0..).collect();
        let index_of = |id: &NodeId| indexes.get(id).copied();
        let to_move = |(partition, from, to): &(PartitionId, NodeId, NodeId)| {
            Some(Move { partition: usize::from(partition.0), from: index_of(from)?, to: index_of(to)? })
        };
        let change = self.change.as_ref();
        Facts {
            observer: index_of(&self.this).map(|this| self.nodes[this].name.to_string()).unwrap_or_default(),
            now_micros: self.local.now_micros,
            epoch: self.epoch.0,
            replicas: self.replicas,
            members: self.nodes.iter().map(|node| self.member(node)).collect(),
            assignment: self.assignment.iter().map(|replicas| replicas.iter().filter_map(index_of).collect()).collect(),
            moves: change.iter().flat_map(|change| &change.moving).filter_map(to_move).collect(),
            // An aborted rebalance is held until the next change request resumes it.
            aborted: change.is_some_and(|change| change.held),
            changed_micros: change.map_or(0, |change| change.at_micros),
        }
    }

    fn member(&self, node: &NodeView) -> Member {
        let zone = node.zone.to_string();
        // `wrong_zones` holds the zone that the ring records, for each node that now runs in another one.
        let zone_in_ring = self.local.wrong_zones.get(&node.id).unwrap_or(&zone);
        let change = self.change.as_ref();
        Member {
            id: node.id.to_string(),
            name: node.name.to_string(),
            ring_zone: node.in_ring.then(|| zone_in_ring.clone()),
            zone,
            api: node.api.clone(),
            version: node.version.clone(),
            state: node.state.into(),
            since_micros: node.since_micros,
            leaving: change.is_some_and(|change| change.leaving.contains(&node.id)),
            rebuilding: change.is_some_and(|change| change.rebuilding.contains(&node.id)),
            clock: self.local.clocks.get(&node.id).copied().map(Into::into),
            contact: if node.connected { Contact::Unreported } else { Contact::Silent },
        }
    }
}

impl From<MemberState> for NodeState {
    fn from(state: MemberState) -> Self {
        match state {
            MemberState::Alive => Self::Alive,
            MemberState::Suspect => Self::Suspect,
            MemberState::Dead => Self::Dead,
            MemberState::Left => Self::Left,
            MemberState::Draining => Self::Draining,
        }
    }
}

impl From<ClockView> for ClockDocument {
    fn from(ClockView { ahead_micros, uncertainty_micros, wrong }: ClockView) -> Self {
        Self { ahead_micros, uncertainty_micros, wrong }
    }
}
