//! The exposure checks on single groups, on a real plan, and against a packet-by-packet count.

mod acceptance;
mod changes;

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::json;

use super::inventory::{GroupMember, Inventory, InventoryGroup, InventorySubnet};
use super::*;
use crate::resource::{Direction, Peer, PortRange, Reference, RouteTarget, SecurityGroupRule};
use crate::spec::parse_policy;
use crate::verify::finding::Severity;
use crate::verify::snapshot::SnapshotAclEntry;
use crate::verify::terraform::read_all_groups;

/// Parses a security group rule from text such as `tcp 22-23 0.0.0.0/0`.
fn rule(text: &str) -> SecurityGroupRule {
    let [protocol, ports, peer] = text.split(' ').collect::<Vec<_>>()[..] else { panic!("{text}") };
    let (from, to) = ports.split_once('-').unwrap_or((ports, ports));
    let peer = match &peer[..3] {
        "sg-" => Peer::Group(Reference::Id(peer.to_owned())),
        "pl-" => Peer::PrefixList(peer.to_owned()),
        _ => Peer::Cidr(peer.to_owned()),
    };
    SecurityGroupRule {
        group: Reference::Id("sg-1".to_owned()),
        direction: Direction::In,
        protocol: protocol.to_owned(),
        ports: from.parse().ok().zip(to.parse().ok()).map(|(from, to)| PortRange { from, to }),
        peer,
        description: String::new(),
    }
}

fn inventory(rules: &[&str]) -> Inventory {
    let rules = rules.iter().enumerate().map(|(at, text)| (format!("sgr-{at}"), rule(text))).collect();
    let named = |id: &str, name: &str| InventoryGroup {
        id: id.into(),
        name: name.into(),
        label: name.into(),
        ..InventoryGroup::default()
    };
    let prefix_lists = [("pl-wide".to_owned(), vec!["64.0.0.0/2".parse().expect("a block")])].into();
    let groups = vec![InventoryGroup { rules, ..named("sg-1", "web") }, named("sg-2", "ci")];
    Inventory { groups, prefix_lists, ..Inventory::default() }
}

fn fingerprints(report: &VerifyReport) -> String {
    let line = |one: &Finding| {
        let mark = if one.status == FindingStatus::Unknown { "?" } else { "" };
        format!("{}{mark}", one.fingerprint.trim_start_matches("KV-OPEN-"))
    };
    report.findings.iter().map(line).collect::<Vec<_>>().join(" ")
}

#[test]
fn rules_are_evaluated_together() {
    for (rules, expected) in [
        (&["tcp 22 0.0.0.0/0"][..], "001/web/tcp/22"),
        (&["tcp 22 0.0.0.0/1", "6 20-30 128.0.0.0/1"], "001/web/tcp/20-30 003/web/tcp/20-30"),
        (&["tcp 22 8.0.0.0/8", "tcp 22-25 9.0.0.0/8"], "001/web/tcp/22 005/web/tcp/22-25"),
        (&["tcp 22 8.0.0.0/8", "-1 all 9.0.0.0/8"], "001/web/tcp/22 005/web/all"),
        (
            &["tcp 0-65535 0.0.0.0/0", "tcp 22 0.0.0.0/0"],
            "001/web/tcp/all 002/web/tcp/all 003/web/tcp/all 004/web/tcp/all",
        ),
        (
            &["-1 all ::/0", "tcp 443 0.0.0.0/0"],
            "001/web/all/ipv6 002/web/all/ipv6 003/web/all/ipv6 004/web/tcp/443 004/web/all/ipv6",
        ),
        (&["tcp 5000-6000 pl-wide"], "001/web/tcp/5000-6000 002/web/tcp/5000-6000 003/web/tcp/5000-6000"),
        (&["tcp 3306 0.0.0.0/0", "udp 3306 0.0.0.0/0"], "002/web/tcp/3306 003/web/udp/3306"),
        (&["tcp 80 0.0.0.0/0", "tcp 81 0.0.0.0/0"], "003/web/tcp/80-81 004/web/tcp/80-81"),
        (&["tcp 65535 0.0.0.0/0", "50 all 0.0.0.0/0"], "003/web/tcp/65535 003/web/50/all"),
        (&["icmp all 0.0.0.0/0", "udp 443 0.0.0.0/0"], "004/web/icmp/all 004/web/udp/443"),
        (&["-1 all 10.0.0.0/8", "-1 all sg-2", "tcp 22 fd00::/8", "udp 53 224.0.0.0/4"], ""),
        (&["tcp 22 pl-other"], "007/web/the content of prefix list pl-other in sgr-0?"),
    ] {
        assert_eq!(fingerprints(&verify(&inventory(rules), &[])), expected, "{rules:?}");
    }
}

#[test]
fn severity_of_limited_sources_grows_with_their_number() {
    for (rule, expected) in [
        ("-1 all 172.0.0.0/8", Severity::High),
        ("tcp 5432 2600::/16", Severity::High),
        ("tcp 8080 172.0.0.0/8", Severity::Medium),
        ("tcp 22 172.32.0.0/12", Severity::Medium),
        ("tcp 443 172.0.0.0/8", Severity::Info),
        ("-1 all 198.51.0.0/16", Severity::Info),
    ] {
        assert_eq!(verify(&inventory(&[rule]), &[]).findings[0].severity, expected, "{rule}");
    }
}

#[test]
fn an_unknown_rule_lets_no_check_pass() {
    let report = verify(&inventory(&["tcp 22 pl-other"]), &[]);
    assert_eq!(report.verdict, VerifyVerdict::Unknown);
    assert!(report.checks.iter().all(|check| check.outcome != CheckOutcome::Pass), "{:?}", report.checks);
    assert_eq!(verify(&inventory(&["tcp 443 0.0.0.0/0"]), &[]).verdict, VerifyVerdict::Pass);
}

#[test]
fn reachability_requires_every_layer_to_allow() {
    let gateway = || RouteTarget::InternetGateway(Reference::Id("igw-1".to_owned()));
    let entry = |number, allow, port: Option<i32>| SnapshotAclEntry {
        direction: Direction::In,
        number,
        allow,
        protocol: if port.is_some() { "6" } else { "-1" }.to_owned(),
        ports: port.map(|port| PortRange { from: port, to: port }),
        cidr: "0.0.0.0/0".parse().expect("a block"),
    };
    let follow = |change: &dyn Fn(&mut GroupMember, &mut InventorySubnet)| {
        let mut member = GroupMember {
            place: "i-1".to_owned(),
            groups: Some(vec!["sg-1".to_owned()]),
            subnet: Some("subnet-1".to_owned()),
            addresses: vec!["10.0.0.9".parse().expect("an address")],
            has_public_ipv4: Some(true),
            has_public_ipv6: Some(false),
        };
        let routes = Some(("rtb-1".to_owned(), [("0.0.0.0/0".to_owned(), gateway())].into()));
        let mut subnet =
            InventorySubnet { block: None, routes, acl: Some(("acl-1".to_owned(), vec![entry(100, true, None)])) };
        change(&mut member, &mut subnet);
        let (members, subnets) = (vec![member], [("subnet-1".to_owned(), subnet)].into());
        let all = Inventory { members, subnets, has_all_members: true, ..inventory(&["tcp 20-23 0.0.0.0/0"]) };
        let witness = verify(&all, &[]).findings.remove(0).witness.expect("a witness");
        format!("{} {} {:?} {:?}", witness.source, witness.destination_port, witness.arrives, witness.stopped_by)
    };
    let route =
        |destination: &str, target| Some(("rtb-1".to_owned(), BTreeMap::from([(destination.to_owned(), target)])));
    let acl = |entries| Some(("acl-1".to_owned(), entries));
    let nat = || RouteTarget::NatGateway(Reference::Id("nat-1".to_owned()));
    insta::assert_snapshot!([
        follow(&|_, _| {}),
        follow(&|member, _| member.has_public_ipv4 = Some(false)),
        follow(&|member, _| member.has_public_ipv4 = None),
        follow(&|member, _| member.groups = Some(Vec::new())),
        follow(&|member, _| member.groups = None),
        follow(&|_, subnet| subnet.routes = route("0.0.0.0/0", nat())),
        follow(&|_, subnet| subnet.routes = route("8.8.8.8/32", gateway())),
        follow(&|_, subnet| subnet.routes = route("0.0.0.0/0", RouteTarget::Other("vpce-1".to_owned()))),
        follow(&|_, subnet| subnet.acl = None),
        follow(&|_, subnet| subnet.acl = acl(vec![entry(1, false, Some(22)), entry(2, true, None)])),
        follow(&|_, subnet| subnet.acl = acl(vec![entry(1, true, Some(20))])),
        follow(&|_, subnet| subnet.routes = route("pl-1", gateway())),
        follow(&|_, subnet| (subnet.routes, subnet.acl) = (None, acl(Vec::new()))),
    ].join("\n"), @r#"
    203.0.113.9 22 Some(true) None
    203.0.113.9 22 Some(false) None
    203.0.113.9 22 None None
    203.0.113.9 22 Some(false) None
    203.0.113.9 22 None None
    203.0.113.9 22 Some(false) Some("rtb-1")
    8.8.8.8 22 Some(true) None
    203.0.113.9 22 None None
    203.0.113.9 22 None None
    203.0.113.9 23 Some(true) None
    203.0.113.9 22 Some(false) Some("acl-1")
    203.0.113.9 22 None None
    203.0.113.9 22 Some(false) Some("acl-1")
    "#);
}

#[test]
fn denied_rows_cover_private_addresses_and_groups() {
    for (rule, row, expected) in [
        ("tcp 5432 10.0.0.0/8", "from: 10.9.0.0/16, to: web, ports: 5432", "006/web/tcp/5432/from/10.9.0.0/16"),
        ("tcp 5432 10.8.0.0/16", "from: 10.9.0.0/16, to: web, ports: 5432", ""),
        ("tcp 5433 10.0.0.0/8", "from: 10.9.0.0/16, to: sg-1, ports: 5432", ""),
        ("tcp 5432 10.0.0.0/8", "from: 10.9.0.0/16, to: ci", ""),
        ("-1 all fd00::/8", "from: '::/0', to: '*', ports: 22", "006/web/tcp/22/from/::/0"),
        ("tcp 22 sg-2", "from: 0.0.0.0/0, to: '*'", "006/web/all/from/0.0.0.0/0"),
        ("tcp 22 sg-2", "from: ci, to: web", "006/web/all/from/ci"),
        ("tcp 22 sg-1", "from: ci, to: web", ""),
        ("tcp 22 10.0.0.0/8", "from: ci, to: web", "006/web/all/from/ci?"),
        ("tcp 22 10.0.0.0/8", "from: 10.0.0.0/8, to: wep", "006/wep?"),
    ] {
        let (policy, _) = parse_policy(&format!("denied: [{{{row}, reason: audit}}]")).expect("a policy");
        assert_eq!(fingerprints(&verify(&inventory(&[rule]), &policy.denied)), expected, "{rule}; {row}");
    }
}

#[test]
fn denied_row_with_exceptions_is_an_allow_list() {
    let public = "from: internet, to: '*', except: [{ports: 443}, {from: 8.8.8.0/24, ports: 22}, {to: ci, ports: 80}, {protocol: icmp}]";
    let shell = "from: 0.0.0.0/0, to: web, ports: 22, except: [{from: 10.1.0.0/16}, {from: ci}]";
    for (row, rule, expected) in [
        (public, "tcp 443 0.0.0.0/0", ""),
        (public, "tcp 443 pl-other", ""),
        (public, "icmpv6 all ::/0", ""),
        (public, "tcp 22 8.8.8.128/25", ""),
        (public, "-1 all 10.0.0.0/8", ""),
        (public, "-1 all sg-2", ""),
        (public, "tcp 22 8.8.8.0/23", "web allows tcp/22 from internet"),
        (public, "tcp 442-444 ::/0", "web allows tcp/442, tcp/444 from internet"),
        (public, "tcp 80 0.0.0.0/0", "web allows tcp/80 from internet"),
        (public, "tcp 22 pl-other", "could not be determined"),
        (shell, "tcp 22 10.1.2.0/24", ""),
        (shell, "tcp 22 sg-2", ""),
        (shell, "tcp 22 sg-1", "web allows tcp/22"),
        (shell, "tcp 22 10.0.0.0/8", "web allows tcp/22"),
    ] {
        let (policy, _) = parse_policy(&format!("denied: [{{{row}, reason: audit}}]")).expect("a policy");
        let report = verify(&inventory(&[rule]), &policy.denied);
        let summary = report.findings.iter().find(|one| one.id == "KV-OPEN-006").map_or("", |one| &one.summary);
        assert!(summary.starts_with(expected) && summary.is_empty() == expected.is_empty(), "{rule}: {summary}");
    }
    for exception in ["{}", "{port: 22}", "{from: 10.0.0.1/8}", "{protocol: icmp, ports: 8}", "443"] {
        let error = parse_policy(&format!("denied: [{{from: internet, to: web, except: [{exception}], reason: a}}]"));
        assert!(error.expect_err(exception).to_string().contains("denied[0].except[0]"), "{exception}");
    }
}

#[test]
fn mistakes_in_a_policy_are_reported_with_their_lines() {
    let text = "denied:\n- {from: 10.0.0.1/8, to: web, reason: a}\n- {from: 10.0.0.1, to: web, ports: x, reason: a}\nwaiver: []";
    insta::assert_snapshot!(parse_policy(text).expect_err("mistakes"), @r#"
    4 problems
    line 2     denied[0].from   "10.0.0.1/8" is neither a CIDR block nor a security group; write a block without host bits, such as 10.1.0.0/16 or ::/0
    line 3     denied[1].from   "10.0.0.1" is neither a CIDR block nor a security group; write a block without host bits, such as 10.1.0.0/16 or ::/0
    line 3     denied[1].ports  "x" is not a port or a range of ports; for example 22 or 9200-9300
    line 4     waiver           unknown key; did you mean waivers?
    "#);
}

#[test]
fn reads_all_rule_styles_from_real_plan() {
    let plan = read_all_groups(testkit::manual("examples/plan.json")).expect("a plan");
    let line =
        |one: &Finding| format!("{} {}\n    {}", one.id, one.summary, one.because.join(", ")).trim_end().to_owned();
    let report = verify(&plan.inventory, &[]);
    insta::assert_snapshot!(report.findings.iter().map(line).collect::<Vec<_>>().join("\n"), @r#"
    KV-OPEN-001 the internet (::/0) may reach tcp/3389 (RDP) of aws_security_group.rdp_over_ipv6; whether the packet arrives is not known
        aws_security_group.rdp_over_ipv6.ingress[0]
    KV-OPEN-001 the internet (0.0.0.0/0) may reach tcp/22 (SSH) of aws_security_group.ssh_behind_an_acl; a network ACL drops the packet before aws_instance.filtered
        aws_security_group_rule.ssh_behind_an_acl
    KV-OPEN-001 the internet (0.0.0.0/1, 128.0.0.0/1) may reach tcp/22 (SSH) of aws_security_group.ssh_in_halves; the packet arrives at aws_instance.bastion
        aws_security_group.ssh_in_halves.ingress[0]
    KV-OPEN-002 the internet (0.0.0.0/0) may reach tcp/5400-5500 (PostgreSQL, Redshift) of aws_security_group.postgres_without_a_route; aws_instance.database has no route to an internet gateway
        aws_vpc_security_group_ingress_rule.postgres_in_a_range
    KV-OPEN-002 the internet (0.0.0.0/0) may reach tcp/6379 (Redis) of aws_security_group.redis_by_prefix_list; whether the packet arrives is not known
        aws_vpc_security_group_ingress_rule.redis_by_prefix_list
    KV-OPEN-002 the internet (0.0.0.0/0) may reach tcp/3306 (MySQL) of module.service["mysql"].aws_security_group.this; whether the packet arrives is not known
        module.service["mysql"].aws_vpc_security_group_ingress_rule.this["3306"]
    KV-OPEN-007 could not be determined: aws_security_group.unknown_dynamic.ingress[0].protocol, from_port, to_port, cidr_blocks
        aws_security_group.unknown_dynamic.ingress[0]
    KV-OPEN-007 could not be determined: aws_security_group.unknown_inline.ingress[0].cidr_blocks
        aws_security_group.unknown_inline.ingress[0]
    KV-OPEN-007 could not be determined: aws_security_group_rule.unknown_port.from_port
        aws_security_group_rule.unknown_port
    KV-OPEN-007 could not be determined: aws_vpc_security_group_ingress_rule.unknown_address.cidr_ipv4
        aws_vpc_security_group_ingress_rule.unknown_address
    KV-OPEN-003 the internet (0.0.0.0/0) may reach tcp/5400-5500 (other ports) of aws_security_group.postgres_without_a_route; aws_instance.database has no route to an internet gateway
        aws_vpc_security_group_ingress_rule.postgres_in_a_range
    KV-OPEN-004 the internet (0.0.0.0/0) may reach tcp/80 of module.service["web"].aws_security_group.this; whether the packet arrives is not known
        module.service["web"].aws_vpc_security_group_ingress_rule.this["80"]
    KV-OPEN-004 the internet (0.0.0.0/0) may reach tcp/443 of module.service["web"].aws_security_group.this; whether the packet arrives is not known
        module.service["web"].aws_vpc_security_group_ingress_rule.this["443"]
    KV-OPEN-005 198.51.100.0/24 may reach tcp/22 (SSH) of aws_security_group.harmless; whether the packet arrives is not known
        aws_security_group.harmless.ingress[0]
    "#);
}

#[test]
fn deduplicates_state_rules_and_skips_deleted_ones() {
    let values = |port| {
        json!({"protocol": "tcp", "from_port": port, "to_port": port, "cidr_blocks": ["0.0.0.0/0"], "ipv6_cidr_blocks": [],
            "prefix_list_ids": [], "security_groups": [], "type": "ingress", "security_group_id": "sg-1"})
    };
    let resource = |kind: &str, name: &str, values| json!({"address": format!("{kind}.{name}"), "mode": "managed", "type": kind, "name": name, "values": values});
    let group = resource("aws_security_group", "a", json!({"id": "sg-1", "ingress": [values(22), values(3306)]}));
    let ssh = resource("aws_security_group_rule", "ssh", values(22));
    let because = |document: serde_json::Value| {
        let inventory = read_all_groups(&document.to_string()).expect("readable").inventory;
        verify(&inventory, &[]).findings.into_iter().flat_map(|one| one.because).collect::<Vec<_>>()
    };
    let state = json!({"format_version": "1.0", "values": {"root_module": {"resources": [group, ssh]}}});
    assert_eq!(because(state), ["aws_security_group_rule.ssh", "aws_security_group.a.ingress[1]"]);
    let mut deleted = ssh;
    deleted["change"] = json!({"actions": ["delete"], "before": values(22)});
    let planned = json!({"root_module": {"resources": [group]}});
    let plan = json!({"format_version": "1.2", "planned_values": planned, "resource_changes": [deleted]});
    assert_eq!(because(plan), ["aws_security_group.a.ingress[1]"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Each source is one public /8, so a port is open if rules with two different sources cover it.
    #[test]
    fn open_ranges_match_brute_force(drawn in prop::collection::vec((1..12_u16, 0..4_u16, 1..4_u8), 0..7)) {
        let texts: Vec<String> = drawn.iter().map(|(from, more, net)| format!("tcp {from}-{} {net}.0.0.0/8", from + more)).collect();
        let all = inventory(&texts.iter().map(String::as_str).collect::<Vec<_>>());
        let index = InventoryIndex::of(&all);
        let rules = parse_rules(&index, &all.groups[0], Direction::In);
        let mut open = opening::find_openings(rules.iter(), &packets::PacketSet::none());
        open.retain(|one| one.check.id != checks::LIMITED_SOURCES.id);
        for port in 0..17 {
            let covering = drawn.iter().filter(|(from, more, _)| (*from..=from + more).contains(&port));
            let sources: std::collections::BTreeSet<u8> = covering.map(|(_, _, net)| *net).collect();
            let ranges = open.iter().filter(|one| one.range.ports.contains(&port)).count();
            prop_assert_eq!(ranges, usize::from(sources.len() > 1), "port {}", port);
        }
        for one in verify(&all, &[]).findings {
            let witness = one.witness.and_then(|witness| witness.packet).expect("a packet");
            let mut responsible = rules.iter().filter(|rule| one.because.iter().any(|place| place == rule.place));
            prop_assert!(responsible.any(|rule| sets::to_set([&rule.form]).contains(&witness)));
        }
    }
}
