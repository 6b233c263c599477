//! This node's report about itself, and the message that carries it to peers.
//!
//! The message is JSON, so that a later release can add fields. Making it reads counters only and never blocks.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kvnode_api::credentials::CredentialReport;
use kvnode_api::health::{Slowness, WorkFailures};
use kvnode_api::times;
use kvnode_api::types::{DiskDocument, HealthEvent, HintBacklog, NodeReport, TransferReport};
use protocol::id::NodeId;
use serde::{Deserialize, Serialize};

use super::state::StatusState;
use super::timers::TransferSample;
use super::view;
use crate::node::membership::clocks;
use crate::node::ring::rebuild;
use crate::runtime::{clock, expiry};

/// How long after its start a node copies health events from its peers: several rounds of reports.
pub(super) const EVENT_INHERITANCE_SECONDS: u64 = 30;

/// The body of [`crate::peer::PeerReply::Report`].
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ReportMessage {
    pub(super) report: NodeReport,
    /// The requesters of recent ring changes, by epoch.
    #[serde(default)]
    pub(super) actors: BTreeMap<u64, String>,
    /// The sender's events; only for a peer that has just started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) events: Vec<HealthEvent>,
    #[serde(default)]
    pub(super) slowness: Slowness,
    #[serde(default)]
    pub(super) credentials: CredentialReport,
    #[serde(default)]
    pub(super) failures: WorkFailures,
}

impl ReportMessage {
    /// Hashes all that can change a health condition. It leaves out the fields that change in a healthy cluster too.
    fn into_fingerprint(self, has_trusted_clock: bool) -> u64 {
        // Of the epoch, only whether the node has one counts.
        let epoch = self.report.epoch.min(1);
        let report = NodeReport { uptime_seconds: 0, epoch, keys: 0, store_bytes: 0, disk: None, ..self.report };
        let credentials = CredentialReport { unchanged_seconds: 0, ..self.credentials };
        let stable_fields = Self { report, credentials, events: Vec::new(), ..self };

        let mut hasher = DefaultHasher::new();
        stable_fields.encode().hash(&mut hasher);
        // A change in the clock's state must make peers fetch the report too, because they then measure the clock.
        has_trusted_clock.hash(&mut hasher);
        hasher.finish()
    }

    fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("invariant: a report serializes").into()
    }
}

/// Encodes the reply to a peer's request for this node's report.
pub(in crate::node) fn encode_local_report(status: &StatusState, peer: NodeId) -> Bytes {
    let mut message = local_message(status);
    // A peer that has just started has lost its event journal, so it gets this node's events.
    let peer_uptime = status.exchange.lock().uptime(peer, clock::monotonic_now());
    if peer_uptime.is_some_and(|uptime| uptime.as_secs() < EVENT_INHERITANCE_SECONDS) {
        message.events = status.journal.lock().events();
    }
    let bytes = message.encode();

    // Remember what the peer has seen, so that it can be notified when the report changes.
    let fingerprint = message.into_fingerprint(clocks::own_is_trusted(&status.members));
    status.exchange.lock().record_given(peer, fingerprint);
    bytes
}

pub(super) fn local_fingerprint(status: &StatusState) -> u64 {
    local_message(status).into_fingerprint(clocks::own_is_trusted(&status.members))
}

/// Builds this node's message, without events: [`encode_local_report`] adds them for a peer that needs them.
fn local_message(status: &StatusState) -> ReportMessage {
    let slowness = status.detector.lock().slowness();
    let actors = status.actors.latest();
    let credentials = status.credentials.own(&status.members.local);
    let failures = local_failures(status);
    ReportMessage { report: local_report(status), actors, events: Vec::new(), slowness, credentials, failures }
}

pub(super) fn local_failures(status: &StatusState) -> WorkFailures {
    WorkFailures {
        gc_behind: status.repair.gc_progress.is_behind.load(Ordering::Relaxed),
        ..status.outcomes.failures()
    }
}

/// Builds this node's report. Its `starting` is set whenever the node cannot serve, not only during startup.
pub(super) fn local_report(status: &StatusState) -> NodeReport {
    let storage = &status.storage;
    let ring = status.replica.ring();
    let statistics = storage.statistics();
    let epoch = status.replica.epoch_number();

    let members = status.members.gossip.members();
    let has_older_ring =
        ring.is_some() && members.iter().any(|record| record.state.is_present() && record.member.facts.epoch > epoch);
    let epoch_lag_seconds = status.timers.lock().epoch_lag(epoch, has_older_ring, clock::monotonic_now());

    let peers = ring.iter().flat_map(|ring| ring.nodes()).map(|node| node.id).filter(|node| *node != status.id);
    let is_id_verified = status.members.local.claim().is_serving();
    let is_out_of_space = storage.is_out_of_space();
    let can_serve = ring.is_some() && is_id_verified && !is_out_of_space;
    NodeReport {
        started: times::moment(status.started_micros).unwrap_or_default(),
        pid: std::process::id(),
        uptime_seconds: status.started_at.elapsed().as_secs(),
        epoch: epoch.0,
        epoch_lag_seconds,
        starting: !can_serve || status.tokens.is_starting(),
        draining: status.members.is_draining(),
        keys: statistics.records.saturating_sub(statistics.tombstones),
        store_bytes: statistics.store_bytes,
        disk_full: is_out_of_space || storage.disk_full(),
        disk: storage.disk_space().map(|it| DiskDocument { free_bytes: it.free_bytes, floor_bytes: it.floor_bytes }),
        engine: Some(storage.engine_name().to_owned()),
        quarantine: view::quarantine_notice(status),
        corrupt: status.corrupt.load(Ordering::Relaxed),
        disk_hangs: view::stuck_sync_duration(status).is_some(),
        transfer: transfer_report(status),
        hints: hint_backlogs(status),
        disconnected: peers.filter(|peer| !is_peer_reachable(status, *peer)).map(|peer| peer.to_string()).collect(),
        certificate_end_seconds: expiry::certificate_expiry(),
        backup: status.backup.get(),
    }
}

fn is_peer_reachable(status: &StatusState, peer: NodeId) -> bool {
    status.members.is_usable(peer) && status.peers.is_connected(peer)
}

fn transfer_report(status: &StatusState) -> Option<TransferReport> {
    let (start_epoch, progress, pending) = rebuild::pending_copy(&status.ring_state)?;
    let pages = status.repair.filled_pages.load(Ordering::Relaxed);
    let sample = TransferSample { task: start_epoch, pending: pending.len(), pages };
    let (idle_seconds, remaining_seconds) = status.timers.lock().transfer(sample, clock::monotonic_now());
    let pending = pending.into_iter().map(|partition| partition.0).collect();
    Some(TransferReport { rebuild: progress.lost, total: progress.all, pending, idle_seconds, remaining_seconds })
}

/// Returns, by peer, how many hints await delivery and for how long that backlog has not shrunk. A peer that has only
/// dirty partitions, which need a repair because hints were dropped, is listed once that repair stalls.
fn hint_backlogs(status: &StatusState) -> BTreeMap<String, HintBacklog> {
    let counts = status.storage.hint_counts();

    // A backlog consists of hints and dirty partitions. It can count as stalled only while its target is reachable.
    let mut deliverable_sizes = Vec::new();
    for (target, hints) in &counts {
        let size = hints.count + hints.dirty.len() as u64;
        if size > 0 && is_peer_reachable(status, *target) {
            deliverable_sizes.push((*target, size));
        }
    }
    let idle_by_target = status.timers.lock().backlog_idle_seconds(&deliverable_sizes, clock::monotonic_now());

    let mut backlogs = BTreeMap::new();
    for (target, hints) in &counts {
        let idle_seconds = idle_by_target.get(target).copied().unwrap_or(0);
        if hints.count > 0 || idle_seconds > 0 {
            backlogs.insert(target.to_string(), HintBacklog { writes: hints.count, idle_seconds });
        }
    }
    backlogs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprint_ignores_ordinary_activity() {
        let of = |report| ReportMessage { report, ..ReportMessage::default() }.into_fingerprint(true);
        let usual = || NodeReport { epoch: 1, ..NodeReport::default() };
        assert_eq!(of(usual()), of(NodeReport { epoch: 2, uptime_seconds: 9, keys: 9, store_bytes: 9, ..usual() }));
        assert_ne!(of(usual()), of(NodeReport { corrupt: true, ..usual() }));
        assert_ne!(of(usual()), of(NodeReport { epoch: 0, ..usual() }));
    }

    #[test]
    fn a_report_may_lack_fields_and_have_unknown_ones() {
        let text = r#"{"report":{"epoch":7,"disk_full":true,"novel":1},"actors":{"7":"ann from ::1"},"more":[]}"#;
        let report = NodeReport { epoch: 7, disk_full: true, ..NodeReport::default() };
        let expected =
            ReportMessage { report, actors: [(7, "ann from ::1".to_owned())].into(), ..ReportMessage::default() };
        assert_eq!(serde_json::from_str::<ReportMessage>(text).expect("a message"), expected);
    }
}
