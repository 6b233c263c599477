//! Tests that the reachability matrix is complete for the reference network, and that it locates blockages.
//!
//! The seeded defects test whether a blocked row becomes a finding.

use super::apply;
use super::fixture::VerifyFixture;
use crate::verify::{NetworkLayer, ReachabilityRow, reachability_matrix};

fn reachability_rows(fixture: &VerifyFixture) -> Vec<ReachabilityRow> {
    reachability_matrix(&fixture.network, &fixture.snapshot, &fixture.desired)
}

fn format_rows(rows: &[ReachabilityRow]) -> String {
    let line = |row: &ReachabilityRow| {
        let ReachabilityRow { reason, from, to, must_pass, .. } = row;
        let must = if *must_pass { "must" } else { "must not" };
        let is = match (&row.stop, &row.passes) {
            (Some(stop), _) => format!("blocked by {}", stop.layer.name()),
            (None, Some(packet)) => format!("{packet} passes"),
            (None, None) => "as intended".to_owned(),
        };
        format!("{from} -> {to} {must}: {reason}: {is}")
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

#[test]
fn reference_matrix_is_complete_and_satisfied() {
    insta::assert_snapshot!(format_rows(&reachability_rows(&VerifyFixture::healthy())), @r"
    private -> nodes must: REST from the network: as intended
    public -> nodes must: REST from the network: as intended
    the network -> nodes must: REST from the network: as intended
    nodes -> nodes must: replication between nodes: as intended
    nodes -> nodes must: membership between nodes: as intended
    private -> monitoring must: Prometheus from the network: as intended
    public -> monitoring must: Prometheus from the network: as intended
    the network -> monitoring must: Prometheus from the network: as intended
    private -> monitoring must: node exporter from the network: as intended
    public -> monitoring must: node exporter from the network: as intended
    the network -> monitoring must: node exporter from the network: as intended
    private -> lb must: REST from clients: as intended
    public -> lb must: REST from clients: as intended
    the network -> lb must: REST from clients: as intended
    the internet -> lb must: REST from clients: as intended
    nodes -> the internet must: nodes reach the internet for services and packages: as intended
    nodes -> the internet must: nodes reach the internet for NTP: as intended
    nodes -> the internet must: nodes reach the internet for DNS: as intended
    the internet -> nodes+monitoring must not: everything else is denied: as intended
    the network -> nodes+monitoring must not: everything else is denied: as intended
    the internet -> lb must not: everything else is denied: as intended
    the network -> lb must not: everything else is denied: as intended
    ");
}

/// Applies an edit and asserts the blocked rows, as (reason, layer, packet).
fn assert_blocked_rows(edit: &str, expected: &[(&str, NetworkLayer, &str)]) {
    let mut fixture = VerifyFixture::healthy();
    apply(&mut fixture, edit);
    let rows = reachability_rows(&fixture);
    let stopped = rows.iter().filter_map(|row| Some((row, row.stop.as_ref()?)));
    let stopped: Vec<(&str, NetworkLayer, String)> =
        stopped.map(|(row, stop)| (row.reason.as_str(), stop.layer, stop.packet.to_string())).collect();
    let expected: Vec<_> =
        expected.iter().map(|(reason, layer, packet)| (*reason, *layer, (*packet).to_owned())).collect();
    assert_eq!(stopped, expected, "{edit}");
}

#[test]
fn a_blocked_row_names_the_layer_and_a_packet() {
    let gossip = "membership between nodes";
    assert_blocked_rows(
        "acl-remove private in 220",
        &[(gossip, NetworkLayer::NetworkAcl, "udp 10.0.32.11:7947 -> 10.0.0.11:7947")],
    );
    assert_blocked_rows(
        "sg-remove nodes in udp 7947 group:nodes",
        &[(gossip, NetworkLayer::SecurityGroup, "udp 10.0.32.11:40000 -> 10.0.0.11:7947")],
    );
    let asked = ["services and packages", "NTP", "DNS"].map(|what| format!("nodes reach the internet for {what}"));
    assert_blocked_rows(
        "route-remove private-us-east-1b 0.0.0.0/0",
        &[
            (&asked[0], NetworkLayer::Route, "tcp 10.0.32.11:40000 -> 203.0.113.9:443"),
            (&asked[1], NetworkLayer::Route, "udp 10.0.32.11:40000 -> 203.0.113.9:123"),
            (&asked[2], NetworkLayer::Route, "udp 10.0.32.11:40000 -> 203.0.113.9:53"),
        ],
    );
}

#[test]
fn forbidden_flow_is_reported_with_a_packet() {
    let mut fixture = VerifyFixture::healthy();
    let passing = |fixture: &VerifyFixture| -> Vec<String> {
        reachability_rows(fixture).iter().filter_map(|row| Some(row.passes?.to_string())).collect()
    };
    apply(&mut fixture, "sg-add nodes in tcp 8081 10.0.128.0/17");
    assert_eq!(passing(&fixture), Vec::<String>::new(), "the list of the subnet still blocks it");
    apply(&mut fixture, "acl-add private in 90 allow 6 8081 10.0.0.0/16");
    assert_eq!(passing(&fixture), ["tcp 10.0.128.11:40000 -> 10.0.0.11:8081"]);
    let mut fixture = VerifyFixture::healthy();
    apply(&mut fixture, "sg-add nodes in tcp 8082 10.0.0.0/19");
    assert_eq!(passing(&fixture), ["tcp 10.0.0.1:40000 -> 10.0.0.11:8082"], "inside a subnet no list is met");
}

/// Applies edits, and asserts whether the witness of finding `id` arrives and which kind of resource drops it.
fn assert_witness_delivery(edits: &str, id: &str, arrives: bool, stopped_by: &str) {
    let mut fixture = VerifyFixture::healthy();
    edits.split(';').for_each(|edit| apply(&mut fixture, edit.trim()));
    let report = fixture.report();
    let finding = report.findings.iter().find(|one| one.id == id).unwrap_or_else(|| panic!("{edits}: no {id}"));
    let witness = finding.witness.as_ref().expect("a witness");
    let by = witness.stopped_by.as_deref().unwrap_or("nobody");
    assert_eq!((witness.arrives, by.starts_with(stopped_by)), (Some(arrives), true), "{edits}: {by}, {witness:?}");
}

#[test]
fn witness_is_traced_through_all_layers() {
    let open = "sg-add nodes in tcp 7946 0.0.0.0/0";
    let list = "acl-add private in 90 allow 6 7946 0.0.0.0/0";
    assert_witness_delivery(open, "KV-SG-004", false, "network-acl");
    assert_witness_delivery(
        &format!("{open}; acl-add private in 90 deny 6 7946 0.0.0.0/0"),
        "KV-SG-004",
        false,
        "network-acl",
    );
    assert_witness_delivery(&format!("{open}; {list}"), "KV-SG-004", false, "route");
    let way = ["a", "b", "c"].map(|zone| format!("route-target private-us-east-1{zone} 0.0.0.0/0 igw")).join("; ");
    assert_witness_delivery(&format!("{open}; {list}; {way}"), "KV-SG-004", false, "route");
    let address = "set-field instance/a1 public_address true";
    assert_witness_delivery(&format!("{open}; {list}; {way}; {address}"), "KV-SG-004", true, "nobody");
    // The ACL allows the packet, but the security group does not.
    assert_witness_delivery(list, "KV-NACL-003", false, "");
    assert_witness_delivery("sg-remove nodes in tcp 7946 group:nodes", "KV-SG-001", false, "security-group");
    assert_witness_delivery("sg-add nodes in tcp 8081 10.0.0.0/19", "KV-SG-002", true, "nobody");
}
