//! Property tests of the security group checks: random rules cause neither false negatives nor false positives.
//!
//! The brute-force evaluator is the oracle. Rules use few ports and CIDR blocks, so that they overlap, touch and nest.
//! Packets are drawn from their boundaries.

use std::net::IpAddr;

use proptest::prelude::*;
use proptest::sample::select;

use super::fixture::VerifyFixture;
use super::{apply, brute, finding_check_ids, fixture_with_edits, oracle_errors};
use crate::network::{NetworkSpec, RuleSpec};
use crate::observed::ObservedResource;
use crate::plan::Plan;
use crate::resource::{Direction, Kind, Reference};
use crate::verify::finding::Severity;
use crate::verify::layers::groups::ResolvedGroups;
use crate::verify::snapshot::Interface;
use packets::Packet;

const PEERS: [&str; 12] = [
    "0.0.0.0/0",
    "0.0.0.0/1",
    "128.0.0.0/1",
    "10.0.0.0/8",
    "10.0.0.0/16",
    "10.0.0.0/17",
    "10.0.128.0/17",
    "10.0.32.11/32",
    "203.0.113.0/24",
    "group:nodes",
    "group:lb",
    "::/0",
];
const PACKETS: [&str; 12] = [
    "tcp 8080",
    "tcp 7946",
    "udp 7947",
    "tcp 7946-8080",
    "tcp 22",
    "tcp -",
    "6 1-65535",
    "udp 0-7947",
    "-1 -",
    "icmp 8-0",
    "icmp -1",
    "50 -",
];
const ADDRESSES: [&str; 10] = [
    "10.0.0.11",
    "10.0.32.11",
    "10.0.64.11",
    "10.0.96.6",
    "10.0.200.1",
    "10.7.0.1",
    "127.255.255.255",
    "203.0.113.9",
    "9.255.255.255",
    "224.0.0.1",
];
const PORTS: [u16; 12] = [0, 1, 21, 22, 23, 772, 2048, 7945, 7946, 7947, 8080, 65535];

/// Generates an `sg-add` edit with a random rule.
fn arb_rule_addition() -> impl Strategy<Value = String> {
    let group = select(vec!["nodes", "monitoring", "lb"]);
    let direction = select(vec!["in", "in", "in", "out"]);
    (group, direction, select(PACKETS.to_vec()), select(PEERS.to_vec()))
        .prop_map(|(group, direction, packets, peer)| format!("sg-add {group} {direction} {packets} {peer}"))
}

/// Generates an edit that removes a desired rule.
fn arb_rule_removal() -> impl Strategy<Value = String> {
    let rules = [
        "nodes in tcp 8080 10.0.0.0/16",
        "nodes in tcp 7946 group:nodes",
        "nodes in udp 7947 group:nodes",
        "nodes out -1 - 0.0.0.0/0",
        "monitoring out -1 - 0.0.0.0/0",
        "lb in tcp 8080 0.0.0.0/0",
        "lb out -1 - 0.0.0.0/0",
    ];
    select(rules.to_vec()).prop_map(|rule| format!("sg-remove {rule}"))
}

fn arb_packets() -> impl Strategy<Value = Vec<Packet>> {
    let addresses: Vec<IpAddr> = ADDRESSES.iter().map(|address| address.parse().expect("an address")).collect();
    let one = (select(vec![6_u8, 17, 1, 50]), select(addresses.clone()), select(addresses), select(PORTS.to_vec()));
    let one = one.prop_map(|(protocol, source, destination, destination_port)| Packet {
        protocol,
        source,
        source_port: 40000,
        destination,
        destination_port,
    });
    proptest::collection::vec(one, 40)
}

/// Sets the packet's local address to the interface's.
fn with_interface_address(interface: &Interface, direction: Direction, packet: Packet) -> Packet {
    let own = interface.addresses[0];
    match direction {
        Direction::In => Packet { destination: own, ..packet },
        Direction::Out => Packet { source: own, ..packet },
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn findings_are_sound_and_complete(
        added in proptest::collection::vec(arb_rule_addition(), 0..5),
        removed in proptest::collection::btree_set(arb_rule_removal(), 0..3),
        packets in arb_packets(),
    ) {
        let mut fixture = VerifyFixture::healthy();
        for edit in removed.iter().chain(&added) {
            apply(&mut fixture, edit);
        }
        let report = fixture.report();
        prop_assert_eq!(oracle_errors(&fixture, &report), Vec::<String>::new());
        let found = finding_check_ids(&report).iter().any(|id| id.starts_with("KV-SG-"));
        for interface in fixture.snapshot.surroundings.interfaces.iter().flatten().filter(|one| !one.groups.is_empty()) {
            for direction in [Direction::In, Direction::Out] {
                for packet in packets.iter().map(|packet| with_interface_address(interface, direction, *packet)) {
                    let passes = brute::groups_allow(&fixture, interface, direction, packet);
                    let intended = brute::spec_allows(&fixture, interface, direction, packet);
                    prop_assert!(passes == intended || found, "{packet} passes: {passes}, and nothing was found");
                }
            }
        }
    }

    #[test]
    fn groups_admit_what_brute_force_admits(
        added in proptest::collection::vec(arb_rule_addition(), 0..8),
        packets in arb_packets(),
    ) {
        let mut fixture = VerifyFixture::healthy();
        for edit in &added {
            apply(&mut fixture, edit);
        }
        let drift = Plan::between(&fixture.desired, &fixture.snapshot.observed);
        let groups = ResolvedGroups::of(&fixture.network, &fixture.snapshot, &drift);
        for interface in fixture.snapshot.surroundings.interfaces.iter().flatten() {
            let carried: Vec<&str> = interface.groups.iter().map(String::as_str).collect();
            let locals: Vec<ipnet::IpNet> = interface.addresses.iter().copied().map(Into::into).collect();
            for direction in [Direction::In, Direction::Out] {
                let admitted = groups.admitted(&carried, direction, &locals);
                for packet in packets.iter().map(|packet| with_interface_address(interface, direction, *packet)) {
                    let passes = brute::groups_allow(&fixture, interface, direction, packet);
                    prop_assert_eq!(admitted.contains(&packet), passes, "{}", packet);
                }
            }
        }
    }
}

/// Returns the default specification with these extra rules.
fn spec_with_rules(rules: &[(&str, &str, &str, &str, &str)]) -> NetworkSpec {
    let rule = |(group, direction, protocol, ports, peer): &(&str, &str, &str, &str, &str)| RuleSpec {
        group: (*group).to_owned(),
        direction: (*direction).to_owned(),
        protocol: (*protocol).to_owned(),
        ports: (*ports).to_owned(),
        peer: (*peer).to_owned(),
        description: "asked for".to_owned(),
    };
    NetworkSpec { rules: rules.iter().map(rule).collect(), ..NetworkSpec::default() }
}

#[test]
fn extra_rules_count_as_intended() {
    let fixture = VerifyFixture::of(spec_with_rules(&[
        ("nodes", "in", "tcp", "9200-9300", "192.168.0.0/16"),
        ("nodes", "in", "tcp", "9400", "lb"),
        ("lb", "in", "udp", "443", "0.0.0.0/0"),
    ]));
    assert_eq!(fixture.report().findings, Vec::new());
    for (edit, expected) in [
        ("sg-remove nodes in tcp 9200-9300 192.168.0.0/16", "KV-SG-001"),
        ("sg-remove nodes in tcp 9400 group:lb", "KV-SG-001"),
        ("sg-add nodes in tcp 9400 10.0.0.0/16", "KV-SG-002"),
        ("sg-remove lb in udp 443 0.0.0.0/0", "KV-SG-001"),
    ] {
        let mut fixture = fixture.clone();
        apply(&mut fixture, edit);
        let report = fixture.report();
        assert_eq!(finding_check_ids(&report).into_iter().collect::<Vec<_>>(), [expected], "{edit}");
        assert_eq!(oracle_errors(&fixture, &report), Vec::<String>::new(), "{edit}");
    }
}

#[test]
fn missing_rule_for_empty_group_has_no_witness() {
    let mut draft = spec_with_rules(&[("nodes", "in", "tcp", "9400", "lb")]);
    (draft.accept_zone_outage, draft.replicas) = (true, 1);
    draft.zones.truncate(1);
    let mut fixture = VerifyFixture::of(draft);
    assert_eq!(fixture.report().findings, Vec::new());
    apply(&mut fixture, "sg-remove nodes in tcp 9400 group:lb");
    let report = fixture.report();
    assert_eq!(finding_check_ids(&report).into_iter().collect::<Vec<_>>(), ["KV-SG-001"]);
    // The sending group has no members, so there is no witness.
    assert!(report.findings.iter().all(|finding| finding.witness.is_none()));
}

#[test]
fn a_finding_shows_its_evidence_and_what_repairs_it() {
    let mut fixture = VerifyFixture::healthy();
    for edit in [
        "sg-remove nodes in tcp 8080 10.0.0.0/16",
        "sg-add nodes in tcp 8080 0.0.0.0/1",
        "sg-add nodes in tcp 8080 128.0.0.0/1",
    ] {
        apply(&mut fixture, edit);
    }
    let report = fixture.report();
    let finding = report.findings.first().expect("one");
    let group = fixture.id(Kind::SecurityGroup, "nodes");
    assert_eq!(finding.resource.id, group);
    assert_eq!(finding.because.len(), 2);
    let keys: Vec<String> = finding.desired.iter().map(ToString::to_string).collect();
    assert_eq!(keys, ["security-group-rule/nodes/in/tcp/8080/10.0.0.0/16"]);
    let packet = finding.witness.as_ref().and_then(|witness| witness.packet).expect("a packet");
    insta::assert_snapshot!(
        format!("{}\n{packet}\n{}\n{}", finding.summary, finding.intended, finding.fingerprint),
        @r"
    the internet (0.0.0.0/1, 128.0.0.0/1) may reach tcp/8080 of nodes
    tcp 203.0.113.9:40000 -> 10.0.0.11:8080
    only tcp/8080 from 10.0.0.0/16
    KV-SG-004/nodes/in/tcp/8080
    "
    );
}

/// Checks of attachments and of whole groups, whose findings no rule change repairs.
const NOT_FIXABLE_BY_RULES: [&str; 6] = ["KV-SG-012", "KV-SG-013", "KV-SG-014", "KV-SG-015", "KV-SG-021", "KV-SG-022"];

/// Creates the rules in the findings' `desired` and removes those in `because`, and nothing else.
fn repair(fixture: &mut VerifyFixture) {
    let report = fixture.report();
    let drift = Plan::between(&fixture.desired, &fixture.snapshot.observed);
    let above = report.findings.iter().filter(|one| one.severity > Severity::Info);
    for (number, key) in above.clone().flat_map(|finding| &finding.desired).enumerate() {
        let resource = fixture.desired.iter().find(|resource| resource.key == *key).expect("is desired");
        let spec = resource.spec.map_references(&mut |_, reference| {
            let id = drift.ids.iter().find(|(known, _)| Some(known) == reference.key()).map(|(_, id)| id.clone());
            Reference::Id(id.expect("exists"))
        });
        if resource.key.kind == Kind::SecurityGroupRule {
            fixture.add(&format!("sgr-mended-{number}"), spec);
        }
    }
    let blamed: Vec<&String> = above.flat_map(|finding| &finding.because).collect();
    let is_rule = |found: &ObservedResource| found.kind() == Kind::SecurityGroupRule;
    let _removed = fixture.remove(|found| is_rule(found) && blamed.contains(&&found.id));
    for (_, group) in fixture.snapshot.surroundings.groups.iter_mut().flatten() {
        group.rules.retain(|id, _| !blamed.contains(&id));
    }
}

#[test]
fn findings_name_all_rules_needed_for_repair() {
    let lines = include_str!("defects/sg.txt").lines();
    for line in lines.filter(|line| !line.starts_with('#') && !line.is_empty() && !line.contains('?')) {
        let (edits, _) = line.split_once("=>").expect("an arrow");
        let mut fixture = fixture_with_edits(edits);
        repair(&mut fixture);
        let mut report = fixture.report();
        // The load balancer needs the rules of its group, so on a node that group must be detached.
        report.findings.retain(|finding| finding.fix != "detach kvstore-dev-sg-lb");
        let left: Vec<String> =
            finding_check_ids(&report).into_iter().filter(|id| !NOT_FIXABLE_BY_RULES.contains(&id.as_str())).collect();
        assert_eq!(left, Vec::<String>::new(), "{line}");
    }
}

#[test]
fn thousand_split_rules_are_evaluated_together() {
    for (edit, more, expected) in [
        ("sg-split nodes in tcp 8080 10.0.0.0/16 26", "", &["KV-SG-015"][..]),
        ("sg-split lb in tcp 8080 0.0.0.0/0 10", "", &["KV-SG-015"]),
        ("sg-split lb in tcp 8080 0.0.0.0/0 10", "sg-remove lb in tcp 8080 203.0.0.0/10", &["KV-SG-001", "KV-SG-015"]),
    ] {
        let mut fixture = VerifyFixture::healthy();
        apply(&mut fixture, edit);
        if !more.is_empty() {
            apply(&mut fixture, more);
        }
        let report = fixture.report();
        assert_eq!(finding_check_ids(&report).into_iter().collect::<Vec<_>>(), expected, "{edit} {more}");
        assert_eq!(oracle_errors(&fixture, &report), Vec::<String>::new());
    }
}

#[test]
fn denied_traffic_is_reported_with_its_reason() {
    let denied = crate::network::DeniedSpec {
        from: "10.0.96.0/19".to_owned(),
        to: "nodes".to_owned(),
        protocol: "tcp".to_owned(),
        ports: "7946".to_owned(),
        reason: "public subnets are not trusted".to_owned(),
        except: Vec::new(),
    };
    for (edit, reported) in [
        ("sg-add nodes in tcp 7946 10.0.0.0/16", true),
        ("sg-add nodes in tcp 7946 10.0.0.0/19", false),
        ("sg-add nodes in tcp 7944 10.0.0.0/16", false),
    ] {
        let mut fixture = VerifyFixture::of(NetworkSpec { denied: vec![denied.clone()], ..NetworkSpec::default() });
        apply(&mut fixture, edit);
        let report = fixture.report();
        let found: Vec<_> = report.findings.iter().filter(|one| one.id == "KV-SG-002").collect();
        let expected = if reported { Severity::High } else { Severity::Medium };
        assert_eq!((found.len(), found[0].severity), (1, expected), "{edit}: {found:?}");
        assert_eq!(found[0].intended.contains("public subnets are not trusted"), reported, "{edit}: {found:?}");
    }
}

#[test]
fn exceptions_of_a_denied_row_apply_to_a_cluster() {
    let text = "provider: aws\ndenied:\n\
        - {from: internet, to: '*', except: [{to: lb, ports: 8080}, {from: 8.8.8.0/24, ports: 9000}], reason: allow-list}";
    let (_, network) = crate::spec::parse_policy(text).expect("valid");
    let draft = network.expect("a cluster").draft().clone();
    for (edit, is_denied) in [
        ("sg-add nodes in tcp 9000 8.8.8.0/24", false),
        ("sg-add nodes in tcp 9000 10.9.0.0/16", false),
        ("sg-add nodes in tcp 9000 8.8.0.0/16", true),
        ("sg-add nodes in tcp 8080 8.8.8.0/24", true),
    ] {
        let mut fixture = VerifyFixture::of(draft.clone());
        apply(&mut fixture, edit);
        let findings = fixture.report().findings;
        assert_eq!(findings.iter().any(|one| one.intended.contains("allow-list")), is_denied, "{edit}: {findings:?}");
    }
}
