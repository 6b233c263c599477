//! Builds the groups of a node from the bottom up, and starts their background loops.
//!
//! Only the node's handle and `peer_service` see all groups. A group gets handles to the groups below it and to nothing
//! else, which the architecture test enforces.

use std::sync::Arc;

use super::coordinator::state::Coordinator;
use super::coordinator::{expired, put_completion};
use super::gc::state::{Gc, SettleVotes};
use super::gc::{expiry, space, tombstones};
use super::lease::LeaseStore;
use super::membership::clocks;
use super::membership::members::Members;
use super::outcomes::rounds;
use super::outcomes::state::Outcomes;
use super::parts::{LoadError, NodeParts};
use super::repair::state::Repair;
use super::repair::{anti_entropy, full, hints, throttle};
use super::replica::state::Replica;
use super::replica::{claim, saved_feed};
use super::ring::state::RingState;
use super::ring::{adoption, cleanup, rebuild, replacement};
use super::status::state::StatusState;
use super::status::{health, metrics};
use super::tokens::state::TokenState;
use super::watch::follow;
use super::watch::state::WatchHub;
use crate::admission::NodeCapacity;

/// The state of each group of a running node.
pub(super) struct Groups {
    pub(super) parts: NodeParts,
    pub(super) capacity: Arc<NodeCapacity>,
    pub(super) members: Arc<Members>,
    pub(super) replica: Arc<Replica>,
    pub(super) coordinator: Arc<Coordinator>,
    pub(super) watch: Arc<WatchHub>,
    pub(super) repair: Arc<Repair>,
    pub(super) ring: Arc<RingState>,
    pub(super) gc: Arc<Gc>,
    outcomes: Arc<Outcomes>,
    pub(super) status: Arc<StatusState>,
    pub(super) lease: LeaseStore,
    pub(super) tokens: Arc<TokenState>,
}

impl Groups {
    /// Loads the stored tokens and ring, if there are any, and starts the loops.
    pub(super) fn start(parts: NodeParts, capacity: Arc<NodeCapacity>) -> Result<Self, LoadError> {
        let groups = Self::new(parts, capacity)?;
        rebuild::load_progress(&groups.ring);
        adoption::load(&groups.ring)?;
        metrics::register(&groups.status, &groups.parts.metrics);
        groups.spawn_loops();
        if groups.parts.storage.is_indexed_at_start() {
            groups.replica.scans.start_index_build();
        }
        Ok(groups)
    }

    fn new(parts: NodeParts, capacity: Arc<NodeCapacity>) -> Result<Self, LoadError> {
        let name = parts.name.clone();
        let zone = parts.zone.clone();
        let local = Arc::clone(&parts.local);
        let members = Arc::new(Members::new(parts.id, name, zone, parts.peers.clone(), local, parts.gossip.clone()));
        let replica = Arc::new(Replica::new(&parts, &members, saved_feed::take(&parts.storage)));
        let coordinator = Arc::new(Coordinator::new(&parts, &members, &replica));
        let watch = Arc::new(WatchHub::new(&parts, &members, &replica, &coordinator));
        let repair = Arc::new(Repair::new(&parts, &members, &replica, &capacity));
        let ring = Arc::new(RingState::new(&parts, &members, &replica, &repair));
        let proposer = Arc::clone(&coordinator);
        let settle_votes: SettleVotes =
            Box::new(move |key| Box::pin(expired::settle_for_gc(Arc::clone(&proposer), key)));
        let gc = Arc::new(Gc::new(&parts, &members, &replica, &repair, &ring, settle_votes));
        let outcomes = Arc::new(Outcomes::new(&parts, &members, &replica, &coordinator));
        let tokens = Arc::new(TokenState::load(&parts, &members, &replica)?);
        let status = Arc::new(StatusState::new(&parts, &replica, &repair, &ring, &watch, &outcomes, &tokens));
        let lease = LeaseStore::new(parts.storage.clone());
        Ok(Self {
            parts,
            capacity,
            members,
            replica,
            coordinator,
            watch,
            repair,
            ring,
            gc,
            outcomes,
            status,
            lease,
            tokens,
        })
    }

    fn spawn_loops(&self) {
        let tasks = &self.parts.tasks;
        tasks.spawn("adoption", adoption::run(Arc::clone(&self.ring)));
        tasks.spawn("claim", claim::run(Arc::clone(&self.replica), tasks.clone()));
        tasks.spawn("clocks", clocks::log_wrong_clocks(Arc::clone(&self.members)));
        tasks.spawn("settled puts", put_completion::report_settled(Arc::clone(&self.coordinator)));
        tasks.spawn("unsettled puts", put_completion::complete_overdue(Arc::clone(&self.coordinator)));
        tasks.spawn("hints", hints::run(Arc::clone(&self.repair)));
        tasks.spawn("replacement", replacement::run(Arc::clone(&self.ring)));
        tasks.spawn("rebuild", rebuild::run(Arc::clone(&self.ring)));
        tasks.spawn("cleanup", cleanup::run(Arc::clone(&self.ring)));
        tasks.spawn("throttle", throttle::run(Arc::clone(&self.repair.throttle)));
        tasks.spawn("anti-entropy", anti_entropy::run(Arc::clone(&self.repair)));
        tasks.spawn("repair", full::run(Arc::clone(&self.repair)));
        tasks.spawn("tombstone gc", tombstones::run(Arc::clone(&self.gc)));
        tasks.spawn("commit outcomes", rounds::evaluate_commits(Arc::clone(&self.outcomes)));
        tasks.spawn("request outcomes", rounds::evaluate_requests(Arc::clone(&self.outcomes)));
        tasks.spawn("health", health::run(Arc::clone(&self.status)));
        tasks.spawn("peer reports", health::follow_peers(Arc::clone(&self.status)));
        tasks.spawn("disk space", space::run(Arc::clone(&self.gc)));
        tasks.spawn("watch", follow::run(Arc::clone(&self.watch)));
        tasks.spawn("expiry", expiry::run(Arc::clone(&self.gc)));
    }
}
