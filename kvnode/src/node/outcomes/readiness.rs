//! Decides whether a lasting failure takes this node out of service: only if another node can do better.
//!
//! If all nodes failed `/readyz` for a shared fault, a load balancer would also refuse the reads and backups that still
//! work. So a failing node first advertises that, and leaves only while some peer has not done the same. It
//! uses the `load` of its gossip record, because gossip often works when connections do not.

use std::time::Duration;

use kvnode_api::limits::DEFAULT_TIMEOUT;
use protocol::ring::epoch::RingEpoch;

use super::state::Outcomes;
use crate::node::membership::gossip::MemberRecord;
use crate::runtime::clock;

/// The load of a node that advertises no failure.
const HEALTHY_LOAD: u8 = 0;
/// The load of a node whose store takes no writes.
pub(super) const STORE_FAILING_LOAD: u8 = 255;
/// The load of a node that reaches no quorum, or that clients cannot reach.
const REQUESTS_FAILING_LOAD: u8 = 254;
/// The load of a node whose running sync has outlasted a request. Peers get it before their own disks count as hung.
const DISK_STALLED_LOAD: u8 = 253;
/// How long a failing node stays in service. Its peers may need this much longer to notice a shared fault.
const NOTICE_PERIOD: Duration = Duration::from_secs(5);

/// The reasons for which this node is out of service, by the check of `/readyz` that shows them.
#[derive(Default)]
pub(in crate::node) struct OutOfService {
    pub(in crate::node) store: Option<String>,
    pub(in crate::node) quorum: Option<String>,
}

/// Advertises to the peers whether this node is failing, as a status code in the `load` field of its gossip record.
/// Also notes when the failure was first advertised.
pub(super) fn advertise(outcomes: &Outcomes) {
    let mut failing_since = outcomes.advertised_since.lock();
    let reasons = reasons(outcomes);
    let load = if reasons.store.is_some() || outcomes.is_disk_hung() {
        STORE_FAILING_LOAD
    } else if reasons.quorum.is_some() || outcomes.connections.lock().failure().is_some() {
        REQUESTS_FAILING_LOAD
    } else {
        HEALTHY_LOAD
    };
    if load == HEALTHY_LOAD {
        *failing_since = None;
    } else if failing_since.is_none() {
        *failing_since = Some(clock::monotonic_now());
    }

    // A stalled disk is not a failure yet, so it does not set `failing_since`. Peers hear of it early, in case they
    // share the fault.
    let is_stalled = outcomes.storage.committer_stuck_for().is_some_and(|stuck| stuck >= DEFAULT_TIMEOUT);
    outcomes.members.gossip.set_load(if load == HEALTHY_LOAD && is_stalled { DISK_STALLED_LOAD } else { load });
}

/// Whether the running peers are failing too, so that neither a restart of this node nor another node would help clients.
pub(in crate::node) fn is_fault_shared(outcomes: &Outcomes) -> bool {
    let is_failing_peer = |record: &MemberRecord| {
        record.member.id != outcomes.id && record.state.is_present() && record.member.load != HEALTHY_LOAD
    };
    outcomes.members.gossip.members().iter().any(is_failing_peer) && !has_working_peer(outcomes)
}

/// Returns the reasons for which this node is out of service now.
pub(in crate::node) fn out_of_service(outcomes: &Outcomes) -> OutOfService {
    let has_given_notice = outcomes.advertised_since.lock().is_some_and(|since| since.elapsed() >= NOTICE_PERIOD);
    if has_given_notice && has_working_peer(outcomes) { reasons(outcomes) } else { OutOfService::default() }
}

/// Returns the lasting failures that justify taking this node out of service.
fn reasons(outcomes: &Outcomes) -> OutOfService {
    let failures = outcomes.failures();
    let store = if failures.files_lost {
        Some("its files were deleted, moved or replaced; take a backup before this node stops".to_owned())
    } else {
        failures.commits.map(|error| format!("its writes fail: {error}"))
    };
    // Only the self-test counts here. Otherwise a client could take a node out of service by overloading it.
    let quorum = outcomes.requests.lock().self_test_failure().map(|error| format!("its requests fail: {error}"));
    OutOfService { store, quorum }
}

/// Whether some other ring member is in service, as far as this node knows.
fn has_working_peer(outcomes: &Outcomes) -> bool {
    let Some(ring) = outcomes.replica.ring() else { return false };
    outcomes.members.gossip.members().iter().any(|record| {
        let peer = &record.member;
        let takes_clients =
            peer.load == HEALTHY_LOAD && !peer.facts.draining && !outcomes.replica.is_disk_full(peer.id);
        peer.id != outcomes.id && takes_clients && is_running_replica(&ring, record)
    })
}

/// Whether a member is in the ring, is not known to be down, and has its data.
pub(super) fn is_running_replica(ring: &RingEpoch, record: &MemberRecord) -> bool {
    let id = record.member.id;
    record.state.is_present() && ring.node(id).is_some() && ring.rebuild_of(id).is_none()
}
