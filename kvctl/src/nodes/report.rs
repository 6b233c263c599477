//! Converts a node's API responses into a roll's observation. Pure, and independent of the transport.
//!
//! The roll evaluates the result. Invalid node names (from another release, or of a node that was never seen) are
//! skipped.

use std::time::Duration;

use infra::topology::NodeName;
use kvnode_api::health::RESTORE_TOPIC;
use kvnode_api::types::{ClusterDocument, ConditionKind, NodeDocument, NodeState, PartitionsDocument};

use super::metrics;
use super::observation::{ClockOffset, ObservedPeer, ObservedRing, RollNodeReport};

/// One node's responses for a single observation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeResponses<'a> {
    /// The response to `GET /v1/cluster`.
    pub cluster: &'a ClusterDocument,
    /// The response body of `GET /readyz?verbose`, whatever its status.
    pub readyz: &'a str,
    /// The response body of `GET /metrics`.
    pub metrics: &'a str,
    /// The timing of the `/v1/cluster` request.
    pub asked: RoundTrip,
}

/// The start and end of a request, in microseconds since 1970 by the observer's clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RoundTrip {
    pub sent: u64,
    pub answered: u64,
}

/// Builds a node's report on itself and its peers. The provider adds the load balancer's state.
#[must_use]
pub(crate) fn build_node_report(responses: &NodeResponses<'_>) -> RollNodeReport {
    let cluster = responses.cluster;
    let this = &cluster.this_node;
    let own_entry = cluster.nodes.iter().find(|node| node.id == this.id);
    let peers = cluster.nodes.iter().filter(|node| node.id != this.id);
    let parse_name = |name: &String| name.parse::<NodeName>().ok();

    let not_ready =
        not_ready_ignoring_quorum(responses.readyz).or_else(|| health_warning(responses.metrics, &own_entry?.name));
    // Hints and dirty partitions are data that this node has yet to deliver to a peer.
    let peers_with_hints = this.hints.iter().filter(|(_, count)| **count > 0);
    let peers_with_dirty_partitions = this.dirty.iter().filter(|(_, partitions)| !partitions.is_empty());

    RollNodeReport {
        process: format!("{} {}", this.pid, this.started),
        version: own_entry.map(|node| node.version.clone()).unwrap_or_default(),
        not_ready,
        draining: this.draining,
        is_closed: metrics::parse_warning_kinds(responses.metrics, "").contains(&RESTORE_TOPIC),
        epoch: (cluster.epoch, cluster.epoch_hash.clone()),
        in_flight: this.requests_in_flight,
        clock: clock_offset(this.now_micros, responses.asked),
        hints: peers_with_hints.filter_map(|(name, count)| Some((parse_name(name)?, *count))).collect(),
        dirty: peers_with_dirty_partitions.filter_map(|(name, _)| parse_name(name)).collect(),
        members: peers.filter_map(|node| Some((parse_name(&node.name)?, to_observed_peer(node)))).collect(),
        latencies: metrics::parse_latencies(responses.metrics),
        balancer: None,
    }
}

/// Estimates the clock offset. The node read its clock at the midpoint of the request, ± half the round trip.
fn clock_offset(now: u64, round_trip: RoundTrip) -> ClockOffset {
    let trip = round_trip.answered.saturating_sub(round_trip.sent);
    let middle = round_trip.sent.saturating_add(trip / 2);
    let micros = i64::try_from(i128::from(now) - i128::from(middle)).unwrap_or(i64::MAX);
    ClockOffset { micros, uncertainty: Duration::from_micros(trip.div_ceil(2)) }
}

fn to_observed_peer(node: &NodeDocument) -> ObservedPeer {
    ObservedPeer {
        alive: matches!(node.state, NodeState::Alive | NodeState::Draining),
        state: state_name(node.state).to_owned(),
        incarnation: node.incarnation,
        epoch: node.epoch,
        connected: node.connected,
    }
}

/// Returns the display name of a state.
#[must_use]
pub(crate) fn state_name(state: NodeState) -> &'static str {
    match state {
        NodeState::Alive => "alive",
        NodeState::Suspect => "suspect",
        NodeState::Dead => "dead",
        NodeState::Left => "left",
        NodeState::Draining => "draining",
    }
}

/// Returns the failed checks of a verbose probe (`[-]ring failed: …`), or `None` if the node is ready.
#[must_use]
pub(crate) fn failed_readiness_checks(probe: &str) -> Option<String> {
    let text = probe.trim_end();
    let checks = text.lines().filter_map(|line| line.strip_prefix("[-]"));
    // The check `rebuild` fails while a rebuild runs, which must not read as if the rebuild had failed.
    let failing: Vec<&str> = checks.map(|check| check.trim_start_matches("rebuild failed: ")).collect();
    if !failing.is_empty() {
        return Some(failing.join(", "));
    }

    // A response that names no failed check still counts as a failure unless it reports success.
    let passed = text == "ok" || text.ends_with("check passed");
    if passed { None } else { Some(text.lines().next().unwrap_or("no reason is given").to_owned()) }
}

/// Like [`failed_readiness_checks`], but ignores the quorum check. The roll evaluates quorums per partition, not by each node's view.
fn not_ready_ignoring_quorum(probe: &str) -> Option<String> {
    // A failed check is a line that starts with `[-]`.
    let is_quorum_failure = |line: &str| line.starts_with("[-]quorum ");
    let other_checks: String =
        probe.lines().filter(|line| !is_quorum_failure(line)).map(|line| format!("{line}\n")).collect();

    let only_quorum_failed = probe.lines().any(is_quorum_failure) && !other_checks.contains("[-]");
    if only_quorum_failed {
        // The probe's summary line still reports a failure, so the remaining text must not be evaluated.
        return None;
    }
    failed_readiness_checks(&other_checks)
}

/// Describes the first health warning about `node` in the metrics. Such a warning makes the node count as not ready.
fn health_warning(metrics: &str, node: &str) -> Option<String> {
    // `NodeUnreachable` is skipped: a broken link is neither node's fault, and the roll has newer data on links.
    let mut kinds = metrics::parse_warning_kinds(metrics, node).into_iter();
    let kind = kinds.find(|kind| *kind != ConditionKind::NodeUnreachable.name())?;

    let texts = [
        (ConditionKind::WrongZone, "it runs in another zone than its replicas were placed for"),
        (ConditionKind::WrongClock, "most other nodes show another time"),
        (ConditionKind::StoreFailing, "its store is corrupt, or its disk hangs"),
        (ConditionKind::Stalled, "background work on it is stalled"),
    ];
    match texts.into_iter().find(|(condition, _)| condition.name() == kind) {
        Some((_, text)) => Some(text.to_owned()),
        None => Some(format!("its health has the warning {kind}")),
    }
}

/// Converts the response to `GET /v1/partitions`. Returns `None` before the ring is formed. The response does not
/// show moving partitions, so the caller fills in their number.
#[must_use]
pub(crate) fn to_observed_ring(document: &PartitionsDocument) -> Option<ObservedRing> {
    if document.epoch == 0 {
        return None;
    }
    let parse_names = |names: &Vec<String>| names.iter().filter_map(|name| name.parse().ok()).collect();
    let partitions = document.partitions.iter().map(|partition| parse_names(&partition.replicas)).collect();
    Some(ObservedRing { epoch: document.epoch, partitions, moving: 0 })
}

/// Whether the disk is among the reasons that [`failed_readiness_checks`] returned.
#[must_use]
pub(crate) fn is_disk_full(reasons: &str) -> bool {
    reasons.contains("disk failed: ")
}

/// Whether the reasons that [`failed_readiness_checks`] returned include a rebuild, or the wait for one.
pub(crate) fn is_rebuilding(reasons: &str) -> bool {
    reasons.contains(" rebuilt")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_failed_checks_from_verbose_probe() {
        let check = |text: &str, expected: Option<&str>| {
            assert_eq!(failed_readiness_checks(text).as_deref(), expected, "{text}");
        };
        check("ok", None);
        check("[+]store ok\n[+]ring ok\nreadyz check passed\n", None);
        check(
            "[+]store ok\n[-]ring failed: none yet\n[-]draining failed\nreadyz check failed\n",
            Some("ring failed: none yet, draining failed"),
        );
        check("[-]rebuild failed: 3 of 16 partitions are rebuilt\n", Some("3 of 16 partitions are rebuilt"));
        check("not ready\n", Some("not ready"));
        check("", Some("no reason is given"));
    }

    #[test]
    fn readiness_ignores_the_quorum_check() {
        let check = |text: &str, expected: Option<&str>| {
            assert_eq!(not_ready_ignoring_quorum(text).as_deref(), expected, "{text}");
        };
        check("ok", None);
        check("[+]ring ok\n[-]quorum failed: 4 of 4\nreadyz check failed\n", None);
        check("[-]ring failed: none\n[-]quorum failed: 4 of 4\nreadyz check failed\n", Some("ring failed: none"));
    }

    #[test]
    fn health_warning_marks_its_node_not_ready() {
        let not_ready = |kind: &str, peer: &str| {
            let metrics =
                &format!("kvnode_health_condition{{kind=\"{kind}\",severity=\"warning\",peer=\"{peer}\"}} 1.0");
            build_node_report(&NodeResponses {
                cluster: &cluster(),
                readyz: "ok",
                metrics,
                asked: RoundTrip::default(),
            })
            .not_ready
        };
        assert!(not_ready("wrong_zone", "a1").is_some_and(|why| why.contains("another zone")));
        assert_eq!([not_ready("wrong_zone", "b1"), not_ready("node_unreachable", "a1")], [None, None]);
        assert_eq!(not_ready("novel", "a1").as_deref(), Some("its health has the warning novel"));
        let notice = r#"kvnode_health_condition{kind="not_in_ring",severity="notice",peer="a1"} 1.0"#;
        assert_eq!(health_warning(notice, "a1"), None);
    }

    /// Builds the response from JSON, which is how it arrives through remote commands.
    fn cluster() -> ClusterDocument {
        let node = |id: &str, name: &str, state: &str| {
            serde_json::json!({
                "id": id, "name": name, "zone": "a", "state": state, "since": "2026-01-01T00:00:00Z",
                "incarnation": 7, "version": "0.1.0", "api": "", "peer": "", "gossip": "", "epoch": 3,
                "in_ring": true, "hints": 0, "connected": true
            })
        };
        serde_json::from_value(serde_json::json!({
            "epoch": 3, "epoch_hash": "beef", "replicas": 3, "partitions": 8,
            "partition_status": {"ok": 8, "degraded": 0, "quorum": 0, "unavailable": 0},
            "this_node": {
                "id": "1", "pid": 41, "uptime_seconds": 5, "draining": true, "store_bytes": 0, "records": 0,
                "hints": {"b1": 2, "c1": 0}, "hint_bytes": 9, "dirty": {"c1": [4], "b1": []}, "health_score": 0,
                "started": "2026-01-01T00:00:00.000001Z", "now_micros": 999_900, "requests_in_flight": 4
            },
            "nodes": [node("1", "a1", "alive"), node("2", "b1", "draining"), node("3", "c1", "suspect")]
        }))
        .expect("as the API says it")
    }

    #[test]
    fn report_covers_the_node_and_its_peers() {
        let cluster = cluster();
        let round_trip = RoundTrip { sent: 1_000_000, answered: 1_000_300 };
        let report =
            build_node_report(&NodeResponses { cluster: &cluster, readyz: "ok", metrics: "", asked: round_trip });
        assert_eq!((report.process.as_str(), report.in_flight), ("41 2026-01-01T00:00:00.000001Z", 4));
        assert_eq!(report.clock, ClockOffset { micros: -250, uncertainty: Duration::from_micros(150) });
        let name = |text: &str| text.parse::<NodeName>().expect("a name");
        assert_eq!((report.version.as_str(), report.draining, report.not_ready), ("0.1.0", true, None));
        assert_eq!(report.epoch, (3, "beef".to_owned()));
        assert_eq!(report.hints, [(name("b1"), 2)].into());
        assert_eq!(report.dirty, [name("c1")].into());
        let alive: Vec<_> = report.members.iter().map(|(name, member)| (name.as_str(), member.alive)).collect();
        assert_eq!(alive, [("b1", true), ("c1", false)], "not itself");
    }
}
