//! Tests the safety rules, their messages and the quorum impact.

use std::collections::BTreeMap;

use super::*;
use crate::nodes::observation::{ObservedPeer, ObservedRing};

fn name(text: &str) -> NodeName {
    text.parse().expect("a name")
}

/// Three zones of two nodes; each partition has a replica in each zone.
fn six_node_cluster() -> ClusterObservation {
    let names = ["a1", "a2", "b1", "b2", "c1", "c2"];
    let alive = ObservedPeer { alive: true, state: "alive".to_owned(), incarnation: 1, epoch: 7, connected: true };
    let node = |node: &&str| {
        let others = names.iter().filter(|other| *other != node);
        let report = RollNodeReport {
            epoch: (7, "hash".to_owned()),
            members: others.map(|other| (name(other), alive.clone())).collect(),
            ..RollNodeReport::default()
        };
        (name(node), (node[..1].parse().expect("a zone"), NodeObservation::Answers(Box::new(report))))
    };
    let partitions = [["a1", "b1", "c2"], ["a2", "b2", "c1"], ["a1", "b2", "c1"], ["a2", "b1", "c2"]];
    let partitions = partitions.map(|replicas| replicas.map(name).to_vec()).to_vec();
    ClusterObservation {
        nodes: names.iter().map(node).collect(),
        ring: Some(ObservedRing { epoch: 7, partitions, moving: 0 }),
    }
}

fn node_report_mut<'a>(observation: &'a mut ClusterObservation, node: &str) -> &'a mut RollNodeReport {
    match observation.nodes.get_mut(&name(node)) {
        Some((_, NodeObservation::Answers(report))) => report,
        other => panic!("{node}: {other:?}"),
    }
}

fn make_unresponsive(observation: &mut ClusterObservation, node: &str) {
    let seen = observation.nodes.get_mut(&name(node)).expect("a node");
    seen.1 = NodeObservation::Silent { why: "connection refused".to_owned() };
    for (_, seen) in observation.nodes.values_mut() {
        if let NodeObservation::Answers(report) = seen
            && let Some(member) = report.members.get_mut(&name(node))
        {
            (member.alive, member.state) = (false, "dead".to_owned());
        }
    }
}

fn blocking_messages(observation: &ClusterObservation, taken: &[&str]) -> Vec<String> {
    let taken: Vec<NodeName> = taken.iter().map(|node| name(node)).collect();
    let health = NodeHealthSets::of(observation);
    let bad = taken.iter().all(|node| health.unwell.contains(node));
    let reasons = blocking_reasons(observation, &taken, bad, SafetyExceptions::default(), &RollLimits::default());
    reasons.iter().map(|reason| format!("{reason}. {}", reason.remedy())).collect()
}

#[test]
fn rebalance_allows_restarting_only_unhealthy_nodes() {
    let mut observation = six_node_cluster();
    observation.ring.as_mut().expect("a ring").moving = 2;
    let reported =
        "2 copies of partitions are on their way to another node. wait until the rebalance finishes: kvctl ring show";
    assert_eq!(blocking_messages(&observation, &["a1"]), [reported]);
    make_unresponsive(&mut observation, "a1");
    assert!(!blocking_messages(&observation, &["a1"]).contains(&reported.to_owned()));
}

#[test]
fn rebalance_with_second_unhealthy_node_blocks_restart() {
    let mut observation = six_node_cluster();
    // a2 shares no partition with a1, but may be receiving one of them from b1.
    observation.ring.as_mut().expect("a ring").moving = 1;
    node_report_mut(&mut observation, "a1").draining = true;
    assert_eq!(blocking_messages(&observation, &["a1"]), Vec::<String>::new());
    node_report_mut(&mut observation, "a2").not_ready = Some("the disk is full".to_owned());
    assert!(matches!(&blocking_messages(&observation, &["a1"])[..], [moving] if moving.contains("to another node")));
}

#[test]
fn healthy_cluster_allows_one_zone_but_not_two() {
    assert_eq!(blocking_messages(&six_node_cluster(), &["a1"]), Vec::<String>::new());
    assert_eq!(blocking_messages(&six_node_cluster(), &["a1", "a2"]), Vec::<String>::new());
    assert_eq!(
        blocking_messages(&six_node_cluster(), &["a1", "b1"]),
        ["1 partition would have 1 of 3 replicas without a1 and b1 and needs 2. \
             restart fewer nodes at once: --max-unavailable 1"]
    );
}

#[test]
fn down_node_is_reported_with_its_quorum_impact() {
    let mut observation = six_node_cluster();
    make_unresponsive(&mut observation, "a2");
    assert_eq!(
        blocking_messages(&observation, &["b1"]),
        [
            "a2 does not answer: connection refused. start a2: kvctl node start a2; if it is lost: kvctl cluster up",
            "1 partition would have 1 of 3 replicas without b1 and needs 2 (a2 is already unavailable). \
             bring a2 back first; see: kvctl cluster status",
        ]
    );
    let consent = SafetyExceptions { start_stopped: true, ..SafetyExceptions::default() };
    assert_eq!(
        blocking_reasons(&observation, &[name("a2")], true, consent, &RollLimits::default()),
        [],
        "it may be started itself"
    );
}

#[test]
fn each_unsafe_reason_has_message_and_remedy() {
    let check = |spoil: fn(&mut ClusterObservation), expected: &str| {
        let mut observation = six_node_cluster();
        spoil(&mut observation);
        let found = blocking_messages(&observation, &["c1"]);
        assert_eq!(found.first().map(String::as_str), Some(expected), "{found:?}");
    };
    check(
        |observation| node_report_mut(observation, "a1").not_ready = Some("the disk is full".to_owned()),
        "a1 is not ready: the disk is full. \
         see the log of a1: kvctl logs; restart it alone: kvctl rolling-restart --node a1",
    );
    check(
        |observation| node_report_mut(observation, "a1").hints = BTreeMap::from([(name("b1"), 41)]),
        "b1 lacks 41 writes that a1 keeps for it. wait until it has them: kvctl cluster status",
    );
    check(
        |observation| node_report_mut(observation, "a1").dirty.extend([name("b1")]),
        "b1 lacks more than hints can hold; a1 keeps whole partitions for it. \
         wait until it has them: kvctl cluster status",
    );
    check(
        |observation| node_report_mut(observation, "a1").epoch = (8, "other".to_owned()),
        "the ring is changing: a2, b1 and 3 more at epoch 7, a1 at epoch 8. \
         wait until all nodes have the same ring: kvctl ring show",
    );
    check(
        |observation| {
            for node in ["a1", "a2", "b1", "b2", "c1", "c2"] {
                let micros = if node == "a1" { -3_200_000 } else { 0 };
                let uncertainty = std::time::Duration::from_millis(2);
                node_report_mut(observation, node).clock =
                    crate::nodes::observation::ClockOffset { micros, uncertainty };
            }
        },
        "the clock of a1 is 3200 ms behind those of the others (± 4 ms), more than 500 ms. \
         set the clock of a1: its time service is not working",
    );
    check(
        |observation| {
            node_report_mut(observation, "a1").members.get_mut(&name("b1")).expect("a member").connected = false;
        },
        "b1 responds, but a1 sees it as not connected. repair the network between a1 and b1: kvctl node list",
    );
    check(|observation| observation.ring = None, "no node reports the ring. form the ring: kvctl cluster up");
}

#[test]
fn the_worst_partition_is_reported() {
    let observation = six_node_cluster();
    let found = compute_quorum_impact(
        &observation,
        &[name("a1")],
        &NodeHealthSets::of(&observation),
        SafetyExceptions::default(),
    );
    assert_eq!((found.partitions, found.endangered, found.of, found.needed, found.zones), (2, 0, 3, 2, 2));
    assert_eq!((found.worst, found.left), (Some(0), vec![name("b1"), name("c2")]));
}
