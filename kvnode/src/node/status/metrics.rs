//! Samples the store, the peers, gossip and the clocks for `/metrics` at each scrape.
//!
//! Names follow the Prometheus conventions: base units, and `_total` on counters, which the encoder adds. No value is
//! kept here; each component has its own counters.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use kvnode_api::health::WorkFailures;

use super::state::StatusState;
use super::{report, view};
use crate::metrics::{MetricSample, Metrics};
use crate::node::membership::clocks;
use crate::node::membership::gossip::GossipTraffic;
use crate::peer::client::PeerStatistics;
use crate::peer::traffic::ZoneTraffic;
use crate::storage::Statistics;

/// Registers this node as a source that is sampled at every scrape.
pub(in crate::node) fn register(status: &Arc<StatusState>, metrics: &Metrics) {
    // Weak, because the metrics belong to the node.
    let node: Weak<StatusState> = Arc::downgrade(status);
    metrics.add_source(Box::new(move || node.upgrade().map(|status| samples(&status)).unwrap_or_default()));
}

fn samples(status: &StatusState) -> Vec<MetricSample> {
    let mut samples = store_samples(&status.storage.statistics());
    samples.extend(gossip_samples(&status.members.gossip.counters()));
    samples.extend(status.peers.statistics().iter().filter(|peer| !is_removed(status, peer)).flat_map(peer_samples));
    samples.extend(traffic_samples("tcp", &status.members.local.traffic.received));
    samples.extend(traffic_samples("udp", status.members.gossip.received_by_zone()));
    samples.extend(clock_samples(status));
    samples.extend(failure_samples(&report::local_failures(status)));
    let orphaned_votes = to_f64(status.storage.orphaned_votes());
    samples.push(MetricSample::gauge("orphaned_votes", "Estimated keys with votes and no record", orphaned_votes));
    samples.extend(status.credentials.samples(&status.peers));
    let watchers = u32::try_from(status.watch.watchers()).unwrap_or(u32::MAX);
    samples.push(MetricSample::gauge("watchers", "Clients that watch keys through this node", f64::from(watchers)));
    let quarantined = f64::from(u8::from(view::quarantine_notice(status).is_some()));
    samples.push(MetricSample::gauge(
        "store_put_aside",
        "1 while this node's store is quarantined and not yet rebuilt",
        quarantined,
    ));
    samples
}

fn failure_samples(failures: &WorkFailures) -> [MetricSample; 4] {
    let flag = |name, help, is_set: bool| MetricSample::gauge(name, help, f64::from(u8::from(is_set)));
    let failing = |work: &str, is_set| {
        flag("work_failing", "1 while this work of the node keeps failing", is_set).with("work", work)
    };
    [
        flag("store_files_lost", "1 while files of the store are not in the data directory", failures.files_lost),
        flag("gc_behind", "1 while most keys of the store have been garbage for an hour", failures.gc_behind),
        failing("commits", failures.commits.is_some()),
        failing("requests", failures.requests.is_some()),
    ]
}

/// Whether a peer is down and no longer in the ring. Its `peer_connected` would keep an alert firing for days.
fn is_removed(status: &StatusState, peer: &PeerStatistics) -> bool {
    let Some(ring) = status.replica.ring() else { return false };
    let name = peer.name.as_str();
    let members = status.members.gossip.members();
    let runs = members.iter().any(|record| record.member.name.as_str() == name && record.state.is_present());
    !runs && ring.nodes().iter().all(|node| node.name.as_str() != name)
}

#[expect(clippy::cast_precision_loss, reason = "a clock that is off by 2^53 us may be rounded")]
fn clock_samples(status: &StatusState) -> Vec<MetricSample> {
    let members = status.members.gossip.members();
    let clocks = clocks::clock_views(&status.members);
    let ahead_help = "Seconds a node's wall clock is ahead of this one's";
    let wrong_help = "1 if a node's clock disagrees with most other nodes; it then refuses writes with a ttl";

    let mut samples = Vec::new();
    for member in members.iter().map(|record| &record.member) {
        let Some(clock) = clocks.get(&member.id) else { continue };
        let name = member.name.as_str();
        let ahead_seconds = clock.ahead_micros as f64 / 1e6;
        let is_wrong = f64::from(u8::from(clock.wrong));
        samples.push(MetricSample::gauge("clock_ahead_seconds", ahead_help, ahead_seconds).with("peer", name));
        samples.push(MetricSample::gauge("clock_wrong", wrong_help, is_wrong).with("peer", name));
    }
    samples
}

#[expect(clippy::cast_precision_loss, reason = "a count beyond 2^53 may be rounded")]
fn to_f64(count: u64) -> f64 {
    count as f64
}

fn store_samples(statistics: &Statistics) -> Vec<MetricSample> {
    let counter = |name, help, count| MetricSample::counter(name, help, to_f64(count));
    let seconds = |duration: Duration| duration.as_secs_f64();
    vec![
        counter("log_syncs", "Syncs of the store", statistics.syncs),
        MetricSample::counter("log_sync_seconds", "Time spent in syncs", seconds(statistics.total_sync)),
        MetricSample::gauge("log_last_sync_seconds", "Duration of the last sync", seconds(statistics.last_sync)),
        counter(
            "log_operations",
            "Operations made durable; divide by syncs for the mean batch size",
            statistics.committed_operations,
        ),
        counter("log_bytes", "Bytes handed to the storage engine", statistics.committed_bytes),
        MetricSample::gauge(
            "log_queued_writes",
            "Writes submitted and not yet durable",
            to_f64(statistics.queued_writes),
        ),
        counter("store_refused_overloaded", "Writes refused because the queue was full", statistics.refused_overloaded),
        counter("store_refused_disk_full", "Writes refused because the disk was full", statistics.refused_disk_full),
        counter("hints_refused", "Hints that their target rejected", statistics.refused_hints),
        counter("store_damaged_reads", "Reads that failed a checksum", statistics.damaged_reads),
        MetricSample::gauge("tombstones", "Tombstones in the store", to_f64(statistics.tombstones)),
        counter("forgotten_deletes", "Tombstones removed by garbage collection", statistics.collected),
        counter("ended_values", "Expired values whose space was reclaimed", statistics.expired),
    ]
}

fn gossip_samples(traffic: &GossipTraffic) -> Vec<MetricSample> {
    let help = "Datagrams received and dropped, by reason";
    let dropped =
        |reason, count| MetricSample::counter("gossip_packets_dropped", help, to_f64(count)).with("reason", reason);
    let outcomes = "gossip_suspicions";
    let outcome_help = "Suspicions, by outcome";
    let members = &traffic.membership;
    vec![
        MetricSample::counter("gossip_packets_sent", "Datagrams sent", to_f64(traffic.sent)),
        MetricSample::counter("gossip_packets_received", "Datagrams received, good or bad", to_f64(traffic.received)),
        dropped("malformed", traffic.malformed),
        dropped("unknown_key", traffic.unknown_key),
        dropped("forged", traffic.forged),
        dropped("undecodable", traffic.undecodable),
        dropped("foreign_cluster", members.foreign),
        MetricSample::counter(outcomes, outcome_help, to_f64(members.suspected)).with("outcome", "begun"),
        MetricSample::counter(outcomes, outcome_help, to_f64(members.refuted)).with("outcome", "refuted"),
        MetricSample::counter(outcomes, outcome_help, to_f64(members.died)).with("outcome", "confirmed"),
        MetricSample::counter("gossip_stalls", "Times this process was stalled for too long", to_f64(members.stalls)),
    ]
}

fn traffic_samples(transport: &'static str, traffic: &ZoneTraffic) -> Vec<MetricSample> {
    let mut samples = Vec::new();
    for (zone, count) in [("same", &traffic.same_zone), ("other", &traffic.other_zones)] {
        let counter = |name, help, count: &AtomicU64| {
            let sample = MetricSample::counter(name, help, to_f64(count.load(Ordering::Relaxed)));
            sample.with("transport", transport).with("from_zone", zone)
        };
        samples.push(counter("peer_received_messages", "Frames and datagrams received from peers", &count.messages));
        samples.push(counter("peer_received_bytes", "Bytes of the messages received from peers", &count.bytes));
    }
    samples
}

fn peer_samples(statistics: &PeerStatistics) -> Vec<MetricSample> {
    let name = statistics.name.as_str();
    let calls = "peer_calls";
    let help = "Calls to a peer, by outcome";
    let outcome =
        |outcome, count| MetricSample::counter(calls, help, to_f64(count)).with("peer", name).with("outcome", outcome);

    let connected =
        MetricSample::gauge("peer_connected", "1 while calls can be sent", f64::from(u8::from(statistics.connected)));
    let mut samples = vec![
        connected.with("peer", name),
        outcome("replied", statistics.replies),
        outcome("broken", statistics.broken),
        outcome("timed_out", statistics.timed_out),
        outcome("queue_full", statistics.queue_full),
    ];

    if let Some(latency) = statistics.latency {
        let help = "Recent read latency, by quantile";
        let latency_gauge = |quantile, value: Duration| {
            MetricSample::gauge("peer_latency_seconds", help, value.as_secs_f64())
                .with("peer", name)
                .with("quantile", quantile)
        };
        samples.extend([latency_gauge("mean", latency.mean), latency_gauge("0.95", latency.p95)]);
    }
    samples
}
