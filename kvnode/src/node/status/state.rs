//! Handles to the groups that the status reports read, and what is remembered between health assessments.
//!
//! Nothing is changed through the handles.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use kvnode_api::health::{Journal, Slowness, WorkFailures};
use parking_lot::Mutex;
use protocol::id::NodeId;
use tokio::sync::Semaphore;

use super::actors::RingChangeActors;
use super::backups::LastBackup;
use super::credentials::CredentialReports;
use super::exchange::ReportExchange;
use super::slowness::SlownessDetector;
use super::timers::StallTimers;
use crate::node::membership::members::Members;
use crate::node::outcomes::state::Outcomes;
use crate::node::parts::NodeParts;
use crate::node::repair::state::Repair;
use crate::node::replica::state::Replica;
use crate::node::ring::state::RingState;
use crate::node::tokens::state::TokenState;
use crate::node::watch::state::WatchHub;
use crate::peer::client::PeerPool;
use crate::runtime::clock;
use crate::storage::Storage;

/// Maximum number of concurrent report rounds. Each sends one request to every member.
const MAX_ROUNDS: usize = 8;

/// The state behind status reports and health assessments.
pub(in crate::node) struct StatusState {
    pub(super) id: NodeId,
    pub(super) storage: Storage,
    pub(super) peers: PeerPool,
    pub(super) members: Arc<Members>,
    pub(super) replica: Arc<Replica>,
    pub(super) repair: Arc<Repair>,
    pub(super) ring_state: Arc<RingState>,
    pub(super) watch: Arc<WatchHub>,
    pub(super) outcomes: Arc<Outcomes>,
    pub(super) tokens: Arc<TokenState>,
    pub(super) started_at: Instant,
    /// The node's start time on the wall clock, in microseconds.
    pub(super) started_micros: u64,
    /// Whether the last scrub found corrupt or missing records.
    pub(in crate::node) corrupt: AtomicBool,
    pub(in crate::node) actors: RingChangeActors,
    pub(in crate::node) backup: LastBackup,
    pub(in crate::node) credentials: CredentialReports,
    pub(super) timers: Mutex<StallTimers>,
    pub(super) detector: Mutex<SlownessDetector>,
    /// The slowness that each peer last reported. It outlasts a missed report, so that conditions do not flap.
    pub(super) reported_slowness: Mutex<BTreeMap<NodeId, Slowness>>,
    /// The failures that each peer last reported.
    pub(super) reported_failures: Mutex<BTreeMap<NodeId, WorkFailures>>,
    pub(super) rounds: Semaphore,
    pub(super) exchange: Mutex<ReportExchange>,
    pub(super) journal: Mutex<Journal>,
}

impl StatusState {
    pub(in crate::node) fn new(
        parts: &NodeParts,
        replica: &Arc<Replica>,
        repair: &Arc<Repair>,
        ring_state: &Arc<RingState>,
        watch: &Arc<WatchHub>,
        outcomes: &Arc<Outcomes>,
        tokens: &Arc<TokenState>,
    ) -> Self {
        Self {
            id: parts.id,
            storage: parts.storage.clone(),
            peers: parts.peers.clone(),
            members: Arc::clone(&tokens.members),
            replica: Arc::clone(replica),
            repair: Arc::clone(repair),
            ring_state: Arc::clone(ring_state),
            watch: Arc::clone(watch),
            outcomes: Arc::clone(outcomes),
            tokens: Arc::clone(tokens),
            started_at: clock::monotonic_now(),
            started_micros: clock::wall_micros(),
            corrupt: AtomicBool::new(false),
            actors: RingChangeActors::load(&parts.storage),
            backup: LastBackup::load(&parts.storage),
            credentials: CredentialReports::new(),
            timers: Mutex::default(),
            detector: Mutex::default(),
            reported_slowness: Mutex::default(),
            reported_failures: Mutex::default(),
            rounds: Semaphore::new(MAX_ROUNDS),
            exchange: Mutex::default(),
            journal: Mutex::default(),
        }
    }

    pub(in crate::node) fn has_connected_peer(&self) -> bool {
        self.peers.statistics().iter().any(|peer| peer.connected)
    }
}
