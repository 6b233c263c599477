//! Collects the reports of all members and runs the health model on them.
//!
//! A health request queries every member, so its result is current. Background loops record events between requests,
//! and keep the reports that `/metrics` uses without waiting. They ask this node's neighbours every few seconds, and
//! other peers only for a reason; see `exchange`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use kvnode_api::health::{Contact, NodeDetails, assess_with_details};
use kvnode_api::types::HealthDocument;
use protocol::id::NodeId;

use super::report::{self, ReportMessage};
use super::slowness::PeerSample;
use super::state::StatusState;
use super::view;
use crate::peer::{CallError, PeerReply, PeerRequest, TrafficClass};
use crate::runtime::clock;

/// The mean pause between background rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// Shortest pause between queries of peers whose disks are full or whose reports have changed.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(250);
/// Limits a background loop to 20 requests a second while it has reasons to ask many peers.
const PERIOD_PER_MEMBER: Duration = Duration::from_millis(50);
/// A member that takes longer is unreachable. Half of the time that kvctl gives a node to respond.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// One of several connections to a peer may be down while the others work, so a refused request is repeated.
const ATTEMPTS: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(30);

/// Assesses the cluster periodically, until shutdown.
pub(in crate::node) async fn run(status: Arc<StatusState>) {
    // Neighbours are asked in every round. Other peers are left out until this time, which limits the request rate.
    let mut others_due_at = clock::monotonic_now();
    loop {
        // Without jitter, the rounds could fall into step with a peer's periodic pauses and miss them all.
        let jitter_factor = 0.75 + rand::random::<f64>() / 2.0;
        clock::sleep(ROUND_INTERVAL.mul_f64(jitter_factor)).await;

        let now = clock::monotonic_now();
        let neighbours = status.members.neighbours.load_full();
        let may_ask_others = now >= others_due_at;
        let requests = plan_round(&status, &neighbours, may_ask_others);
        others_due_at = others_due_at.max(now + rate_limit_pause(requests.len()));

        let mut samples = collect_reports(&status, requests).await;
        let statistics = status.storage.statistics();
        // Slowness is detected from one latency sample per round, which only the neighbours provide.
        samples.retain(|peer, _| neighbours.contains(peer));
        {
            let mut detector = status.detector.lock();
            detector.sample_peers(samples);
            detector.sample_disk((statistics.syncs, statistics.total_sync), status.storage.committer_stuck_for());
        }

        assess_and_record(&status);
    }
}

/// Returns the requests of a background round: to the neighbours and, if allowed, to the other peers that need one.
fn plan_round(status: &StatusState, neighbours: &[NodeId], may_ask_others: bool) -> Vec<(NodeId, PeerRequest)> {
    let peers = retain_present_peers(status);
    // The fingerprint shows which peers hold an outdated report of this node and must be notified. That is unnecessary
    // if all peers are neighbours, because they fetch the report in every round.
    let has_other_peers = peers.len() > neighbours.len();
    let fingerprint = has_other_peers.then(|| report::local_fingerprint(status));

    let exchange = status.exchange.lock();
    // Peers send no notice when only their counters change, so each round also refreshes the oldest report.
    let oldest = exchange.least_recently_asked();

    let mut requests = Vec::new();
    for peer in peers {
        let needs_notice = fingerprint.is_some_and(|fingerprint| exchange.is_outdated_at(peer, fingerprint));
        let has_reason = needs_notice || !exchange.has_report(peer) || oldest == Some(peer);
        if neighbours.contains(&peer) || (may_ask_others && has_reason) {
            let request = if needs_notice { PeerRequest::ReportChanged } else { PeerRequest::Report };
            requests.push((peer, request));
        }
    }
    requests
}

fn rate_limit_pause(requests: usize) -> Duration {
    PERIOD_PER_MEMBER * u32::try_from(requests).unwrap_or(u32::MAX)
}

/// Fetches the reports that have changed, until shutdown. It also asks the peers with full disks, because this node
/// refuses writes until it learns that they have space.
pub(in crate::node) async fn follow_peers(status: Arc<StatusState>) {
    loop {
        let mut peers = status.exchange.lock().take_changed();
        let full_peers = status.replica.full_peers();
        peers.extend(&full_peers);
        collect_reports(&status, plain_requests(peers)).await;
        clock::sleep(FOLLOW_INTERVAL.max(rate_limit_pause(full_peers.len()))).await;
    }
}

/// Records a peer's notice that its report has changed.
pub(in crate::node) fn note_changed_report(status: &StatusState, peer: NodeId) {
    status.exchange.lock().record_change(peer);
}

/// Asks all members, then assesses. If too many rounds are running already, it uses the last reports.
pub(in crate::node) async fn assess_now(status: &Arc<StatusState>) -> HealthDocument {
    if let Ok(_round) = status.rounds.try_acquire() {
        collect_reports(status, plain_requests(retain_present_peers(status))).await;
    }
    assess_and_record(status)
}

fn assess_and_record(status: &Arc<StatusState>) -> HealthDocument {
    // Assessed under the lock, so that the journal sees assessments in the order they were made.
    let mut journal = status.journal.lock();
    let mut health = assess_cached(status);
    journal.record(&mut health);
    health
}

/// Assesses the cluster from this node's current state and the peers' last reports, without sending a request. The
/// result's list of events is left empty.
pub(in crate::node) fn assess_cached(status: &Arc<StatusState>) -> HealthDocument {
    let view = view::build_cluster_view(status);
    let mut facts = view.facts();
    let own = report::local_report(status);

    let exchange = status.exchange.lock();
    // Both lists have the same order. The last report of a disconnected peer is not used, as it may be outdated.
    for (node, member) in view.nodes.iter().zip(&mut facts.members) {
        if node.id == status.id {
            member.contact = Contact::Reported(Box::new(own.clone()));
        } else if node.connected
            && let Some(contact) = exchange.contact(node.id)
        {
            member.contact = contact.clone();
        }
    }
    drop(exchange);

    let mut slowness: BTreeMap<_, _> =
        status.reported_slowness.lock().iter().map(|(peer, slowness)| (peer.to_string(), slowness.clone())).collect();
    slowness.insert(status.id.to_string(), status.detector.lock().slowness());
    let mut failures: BTreeMap<_, _> =
        status.reported_failures.lock().iter().map(|(peer, failures)| (peer.to_string(), failures.clone())).collect();
    failures.insert(status.id.to_string(), report::local_failures(status));
    let credentials = status.credentials.all(&status.members.local, status.tokens.report());
    let is_closed = status.replica.ring().is_some_and(|ring| ring.is_closed());
    assess_with_details(&facts, &NodeDetails { slowness, credentials, failures, is_closed })
}

/// Returns the peers that are alive or suspect, sorted by id, and forgets the reports of all others.
fn retain_present_peers(status: &StatusState) -> Vec<NodeId> {
    let members = status.members.gossip.members();
    let peers = members.iter().filter(|record| record.member.id != status.id && record.state.is_present());
    let peers: Vec<NodeId> = peers.map(|record| record.member.id).collect();
    status.exchange.lock().retain(&peers);
    status.reported_slowness.lock().retain(|peer, _| peers.binary_search(peer).is_ok());
    status.reported_failures.lock().retain(|peer, _| peers.binary_search(peer).is_ok());
    status.credentials.peers.lock().retain(|peer, _| peers.binary_search(peer).is_ok());
    peers
}

fn plain_requests(peers: impl IntoIterator<Item = NodeId>) -> Vec<(NodeId, PeerRequest)> {
    peers.into_iter().map(|peer| (peer, PeerRequest::Report)).collect()
}

/// Sends the requests and stores the reports. Returns each peer's latency and its start time, which reveals a restart.
async fn collect_reports(status: &StatusState, requests: Vec<(NodeId, PeerRequest)>) -> BTreeMap<NodeId, PeerSample> {
    let began = clock::monotonic_now();
    let asked = requests.into_iter().map(|(peer, request)| async move {
        let was_connected = status.peers.is_connected(peer);
        let contact = request_report(status, peer, &request, began + REPORT_TIMEOUT).await;

        // Coordinators and hint delivery need to know which peers have no space for writes.
        let is_disk_full = matches!(&contact, Contact::Reported(report) if report.disk_full);
        status.replica.set_disk_full(peer, is_disk_full);
        let process_start = if let Contact::Reported(report) = &contact { Some(report.started.clone()) } else { None };
        status.exchange.lock().record_received(peer, began, contact);

        // The time spent on a disconnected peer says nothing about its speed.
        let latency = was_connected.then(|| began.elapsed());
        (peer, PeerSample { latency, started: process_start })
    });
    join_all(asked).await.into_iter().collect()
}

/// Fetches and ingests a peer's report. Every failure is retried except a timeout, because all attempts share
/// `deadline`.
async fn request_report(status: &StatusState, peer: NodeId, request: &PeerRequest, deadline: Instant) -> Contact {
    for _ in 0..ATTEMPTS {
        if status.peers.is_connected(peer) {
            // Not `TrafficClass::Sync`: on that connection it would wait behind the pages of a transfer.
            match status.peers.request(peer, request, TrafficClass::Repair, deadline).await {
                Ok(PeerReply::Report(bytes)) => return ingest_peer_report(status, peer, &bytes),
                Err(CallError::TimedOut) => break,
                _ => {}
            }
        }
        clock::sleep(RETRY_PAUSE).await;
    }
    Contact::Silent
}

/// Stores what a peer's message carries besides its report, and returns the report; `Unreported` if it is malformed.
fn ingest_peer_report(status: &StatusState, peer: NodeId, bytes: &[u8]) -> Contact {
    let Ok(message) = serde_json::from_slice(bytes) else { return Contact::Unreported };
    let ReportMessage { report, actors, events, slowness, credentials, failures } = message;
    status.reported_failures.lock().insert(peer, failures);
    status.reported_slowness.lock().insert(peer, slowness);
    status.credentials.peers.lock().insert(peer, (credentials, clock::monotonic_now()));
    // There is no need to wait until the authors of ring changes are stored, because every report repeats them.
    drop(status.actors.add(actors));
    status.backup.adopt(report.backup);

    // The event journal is kept in memory, so a node that has just started takes over a peer's.
    if status.started_at.elapsed().as_secs() < report::EVENT_INHERITANCE_SECONDS {
        status.journal.lock().inherit(events);
    }
    Contact::Reported(Box::new(report))
}
