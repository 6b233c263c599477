//! All checks, by topic.
//!
//! `attributes` holds the topics that need only rows. `drift` finds the differences, and `owners` assigns each to a
//! check. `settings` describes them for a baseline. Checks produce no text; they return a variant of `defects`.
//!
//! A new check needs a row in its topic's table, and a case in `verify/tests/defects`. If the planner already sees the
//! defect as a difference from the specification, assign that difference to the check in `owners`. Otherwise add a
//! function next to the row, and a variant in `verify::defects`. If the finding can get worse, give it an `Extent`; list
//! it in `worse.txt` either way.

mod attributes;
mod buckets;
mod cluster;
mod drift;
mod instances;
mod load_balancer;
mod nacls;
mod network;
mod owners;
pub(super) mod reachability;
mod routes;
mod settings;
mod sg_rules;
mod tags;
pub(super) mod vpc_owner;

use packets::{ICMP, ICMP_V6, Packet, TCP, UDP};

use super::check::{Check, CheckContext};
use super::finding::Finding;

/// Every check, topic by topic.
pub(super) fn all() -> impl Iterator<Item = &'static Check> {
    [
        sg_rules::CHECKS,
        nacls::CHECKS,
        network::CHECKS,
        vpc_owner::CHECKS,
        reachability::CHECKS,
        tags::CHECKS,
        attributes::FLOW_LOGS,
        attributes::LOAD_BALANCER,
        load_balancer::CHECKS,
        attributes::BUCKETS,
        buckets::CHECKS,
        attributes::INSTANCES,
        instances::CHECKS,
        cluster::CHECKS,
    ]
    .into_iter()
    .flatten()
}

/// Runs a check. Differences that are assigned to it but that its function did not report are added as generic
/// findings, so none is lost.
pub(super) fn run(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let mut findings = (check.run)(check, context);
    let unreported = drift::unreported_differences(check, context, &findings);
    findings.extend(unreported);
    findings
}

/// Whether the cluster does not exist. If so, only the check selected by [`is_always_run`] has anything to report.
pub(super) fn is_absent(context: &CheckContext<'_>) -> bool {
    drift::is_cluster_absent(context)
}

/// Whether the check runs with every topic, so that a missing cluster never looks like a pass.
pub(super) fn is_always_run(check: &Check) -> bool {
    check.id == cluster::EXISTENCE_CHECK_ID
}

/// Protocol and port of a packet as fingerprints name them, for example `tcp/7946`.
fn service_label(packet: &Packet) -> String {
    match packet.protocol {
        TCP => format!("tcp/{}", packet.destination_port),
        UDP => format!("udp/{}", packet.destination_port),
        // ICMP has no ports. The field holds the message type in its high byte and the code in its low byte.
        ICMP | ICMP_V6 => format!("icmp/{}", packet.destination_port >> 8),
        other => format!("protocol/{other}"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_check_has_unique_id_and_texts() {
        let mut seen = BTreeSet::new();
        for check in all() {
            assert!(check.id.starts_with("KV-"), "a {} check has no id", check.topic);
            assert!(seen.insert(check.id), "{} is taken twice", check.id);
            for (what, text) in
                [("title", check.title), ("rationale", check.rationale), ("fix", check.fix), ("example", check.example)]
            {
                assert!(text.len() > 10, "{} has no {what}", check.id);
            }
        }
    }
}
