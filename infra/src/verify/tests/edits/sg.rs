//! Edits of security groups, their rules and their attachments.
//!
//! A rule is written `GROUP in|out PROTOCOL PORTS PEER`. Ports are `-`, `7946` or `1-65535` (type and code for ICMP). A
//! peer is a CIDR block, `group:nodes` for a cluster group, `sg-…` for any group id, or `pl-…` for a prefix list. New
//! rules have no description. `sg-neighbour` creates foreign groups.

use std::collections::BTreeMap;

use crate::observed::{ObservedResource, ResourceStatus};
use crate::resource::{
    CLUSTER_TAG, Direction, Kind, Peer, PortRange, ROLE_TAG, Reference, SecurityGroup, SecurityGroupRule, Spec,
};
use crate::verify::snapshot::{ForeignSecurityGroup, Interface, SnapshotQuery, UnseenQuery};
use crate::verify::tests::Edit;
use crate::verify::tests::fixture::VerifyFixture;

pub(in crate::verify::tests) const EDITS: &[(&str, Edit)] = &[
    ("sg-add", add),
    ("sg-remove", remove),
    ("sg-split", split),
    ("sg-describe", set_rule_description),
    ("sg-neighbour", add_foreign_group),
    ("sg-foreign-rule", add_foreign_rule),
    ("balancer-groups", set_balancer_groups),
    ("sg-prefix-list", add_prefix_list),
    ("sg-ipv6", enable_ipv6),
    ("sg-carry", attach_group),
    ("sg-drop", detach_group),
    ("sg-stranger", add_foreign_interface),
    ("sg-orphan", add_orphan_group),
    ("sg-delete-group", delete_group),
    ("sg-no-interfaces", omit_interfaces),
    ("sg-refuse", deny_query),
];

fn resolve_group_id(fixture: &VerifyFixture, name: &str) -> String {
    if name == "default" {
        let is_default = |found: &ObservedResource| matches!(&found.spec, Spec::SecurityGroup(group) if group.default);
        return fixture.find(is_default).id.clone();
    }
    if name.starts_with("sg-") { name.to_owned() } else { fixture.id(Kind::SecurityGroup, name) }
}

fn parse_rule(fixture: &VerifyFixture, args: &[&str]) -> SecurityGroupRule {
    let [of, direction, protocol, ports, peer] = args else { panic!("{args:?} is no rule") };
    let number = |text: &str| text.parse().unwrap_or_else(|_| panic!("{text} is no port"));
    let ports = match *ports {
        "-" => None,
        text if text.starts_with('-') => Some(PortRange { from: -1, to: -1 }),
        text => {
            let (from, to) = text.split_once('-').unwrap_or((text, text));
            Some(PortRange { from: number(from), to: number(to) })
        }
    };
    let peer = match *peer {
        text if text.starts_with("group:") => {
            Peer::Group(Reference::Id(resolve_group_id(fixture, &text["group:".len()..])))
        }
        text if text.starts_with("sg-") => Peer::Group(Reference::Id(text.to_owned())),
        text if text.starts_with("pl-") => Peer::PrefixList(text.to_owned()),
        text => Peer::Cidr(text.to_owned()),
    };
    SecurityGroupRule {
        group: Reference::Id(resolve_group_id(fixture, of)),
        direction: if *direction == "in" { Direction::In } else { Direction::Out },
        protocol: (*protocol).to_owned(),
        ports,
        peer,
        description: String::new(),
    }
}

fn is_same_rule(found: &ObservedResource, rule: &SecurityGroupRule) -> bool {
    let Spec::SecurityGroupRule(one) = &found.spec else { return false };
    let all = |rule: &SecurityGroupRule| {
        (rule.group.clone(), rule.direction, rule.protocol.clone(), rule.ports, rule.peer.clone())
    };
    all(one) == all(rule)
}

fn add(fixture: &mut VerifyFixture, args: &[&str]) {
    let rule = parse_rule(fixture, args);
    let id = format!("sgr-seed-{}", fixture.snapshot.observed.found.len());
    fixture.add(&id, Spec::SecurityGroupRule(rule));
}

fn remove(fixture: &mut VerifyFixture, args: &[&str]) {
    let rule = parse_rule(fixture, args);
    assert_eq!(fixture.remove(|found| is_same_rule(found, &rule)), 1, "{args:?}");
}

/// `RULE PREFIX`: splits the rule's CIDR block into rules with this prefix length.
fn split(fixture: &mut VerifyFixture, args: &[&str]) {
    let (prefix, args) = args.split_last().expect("a length");
    let [head @ .., block] = args else { panic!("no block") };
    remove(fixture, args);
    let block: ipnet::IpNet = block.parse().expect("a block");
    for piece in block.subnets(prefix.parse().expect("a length")).expect("is longer") {
        let piece = piece.to_string();
        add(fixture, &[head, &[piece.as_str()]].concat());
    }
}

/// `RULE WORDS`: changes the rule's description.
fn set_rule_description(fixture: &mut VerifyFixture, args: &[&str]) {
    let (own, text) = args.split_at(5);
    let rule = parse_rule(fixture, own);
    fixture.change(
        |found| is_same_rule(found, &rule),
        |found| {
            let Spec::SecurityGroupRule(rule) = &mut found.spec else { panic!("no rule") };
            rule.description = text.join(" ");
        },
    );
}

/// `ID vpc|elsewhere [ADDRESS]`: adds a foreign group, optionally with a member.
fn add_foreign_group(fixture: &mut VerifyFixture, args: &[&str]) {
    let vpc = if args[1] == "vpc" {
        fixture.snapshot.observed.of(Kind::Vpc).next().expect("one").id.clone()
    } else {
        "vpc-elsewhere".to_owned()
    };
    let name = format!("{}-name", args[0]);
    let neighbour = ForeignSecurityGroup { name, vpc, tags: BTreeMap::new(), rules: BTreeMap::new() };
    let groups = fixture.snapshot.surroundings.groups.as_mut().expect("taken");
    assert!(groups.insert(args[0].to_owned(), neighbour).is_none());
    if let Some(address) = args.get(2) {
        add_interface(fixture, address, args[0]);
    }
}

/// `RULE`: adds a rule to a foreign group.
fn add_foreign_rule(fixture: &mut VerifyFixture, args: &[&str]) {
    let rule = parse_rule(fixture, args);
    let group = fixture.snapshot.surroundings.groups.as_mut().expect("taken").get_mut(args[0]).expect("added");
    group.rules.insert(format!("sgr-{}-{}", args[0], group.rules.len()), rule);
}

/// `GROUP…`: replaces the groups of the load balancer.
fn set_balancer_groups(fixture: &mut VerifyFixture, args: &[&str]) {
    let groups: Vec<String> = args.iter().map(|name| resolve_group_id(fixture, name)).collect();
    for found in &mut fixture.snapshot.observed.found {
        if let Spec::LoadBalancer(balancer) = &mut found.spec {
            balancer.groups = groups.iter().cloned().map(Reference::Id).collect();
        }
    }

    let interfaces = fixture.snapshot.surroundings.interfaces.iter_mut().flatten();
    interfaces.filter(|one| one.description.starts_with("ELB ")).for_each(|one| one.groups.clone_from(&groups));
}

fn add_interface(fixture: &mut VerifyFixture, address: &str, group: &str) {
    let interfaces = fixture.snapshot.surroundings.interfaces.as_mut().expect("taken");
    let subnet = interfaces.first().expect("one").subnet.clone();
    interfaces.push(Interface {
        id: format!("eni-seed-{}", interfaces.len()),
        subnet,
        addresses: vec![address.parse().expect("an address")],
        public: None,
        groups: vec![group.to_owned()],
        instance: None,
        description: "somebody else's".to_owned(),
        kind: "interface".to_owned(),
    });
}

/// `ADDRESS GROUP`: attaches a cluster group to a foreign interface.
fn add_foreign_interface(fixture: &mut VerifyFixture, args: &[&str]) {
    let group = resolve_group_id(fixture, args[1]);
    add_interface(fixture, args[0], &group);
}

/// `ID BLOCK…`: adds or replaces a prefix list.
fn add_prefix_list(fixture: &mut VerifyFixture, args: &[&str]) {
    let entries = args[1..].iter().map(|block| block.parse().expect("a block")).collect();
    let lists = fixture.snapshot.surroundings.prefix_lists.as_mut().expect("taken");
    lists.insert(args[0].to_owned(), entries);
}

/// `BLOCK`: the network gets IPv6 addresses.
fn enable_ipv6(fixture: &mut VerifyFixture, args: &[&str]) {
    fixture.snapshot.surroundings.vpc_ipv6.push(args[0].parse().expect("a block"));
}

/// `NODE GROUP`: attaches a group to an instance.
fn attach_group(fixture: &mut VerifyFixture, args: &[&str]) {
    let group = resolve_group_id(fixture, args[1]);
    edit_attached_groups(fixture, args[0], |groups| {
        assert!(!groups.contains(&group));
        groups.push(group.clone());
    });
}

/// `NODE GROUP`: detaches a group from an instance.
fn detach_group(fixture: &mut VerifyFixture, args: &[&str]) {
    let group = resolve_group_id(fixture, args[1]);
    edit_attached_groups(fixture, args[0], |groups| {
        assert!(groups.contains(&group));
        groups.retain(|one| *one != group);
    });
}

fn edit_attached_groups(fixture: &mut VerifyFixture, node: &str, change: impl Fn(&mut Vec<String>)) {
    let node = fixture.network.nodes().iter().find(|one| one.name.to_string() == node).expect("a node").clone();
    let at =
        |found: &ObservedResource| matches!(&found.spec, Spec::Instance(instance) if instance.address == node.address);
    let id = fixture.find(at).id.clone();
    fixture.change(at, |found| {
        let Spec::Instance(instance) = &mut found.spec else { panic!("no machine") };
        let mut groups: Vec<String> = instance.groups.iter().map(ToString::to_string).collect();
        change(&mut groups);
        instance.groups = groups.into_iter().map(Reference::Id).collect();
    });
    let Some(interfaces) = fixture.snapshot.surroundings.interfaces.as_mut() else { return };
    for interface in interfaces.iter_mut().filter(|one| one.instance.as_ref() == Some(&id)) {
        change(&mut interface.groups);
    }
}

/// `ROLE`: adds a leftover group with the cluster's tag.
fn add_orphan_group(fixture: &mut VerifyFixture, args: &[&str]) {
    let vpc = Reference::Id(fixture.snapshot.observed.of(Kind::Vpc).next().expect("one").id.clone());
    let mut tags = fixture.find(|found| found.kind() == Kind::Vpc).tags.clone();
    let _old = tags.insert(ROLE_TAG.to_owned(), args[0].to_owned());
    assert!(tags.contains_key(CLUSTER_TAG));
    let spec = Spec::SecurityGroup(SecurityGroup { vpc, description: "left over".to_owned(), default: false });
    let (id, name) = (format!("sg-{}", args[0]), format!("kvstore-dev-sg-{}", args[0]));
    let _old = tags.insert("Name".to_owned(), name.clone());
    fixture.snapshot.observed.found.push(ObservedResource { id, name, tags, spec, condition: ResourceStatus::Ready });
}

/// `ROLE`: detaches a group from all instances, and deletes it with its rules.
fn delete_group(fixture: &mut VerifyFixture, args: &[&str]) {
    let id = resolve_group_id(fixture, args[0]);
    for node in fixture.network.nodes().to_vec() {
        let node = node.name.to_string();
        edit_attached_groups(fixture, &node, |groups| groups.retain(|one| *one != id));
    }
    let of_it = |found: &ObservedResource| match &found.spec {
        Spec::SecurityGroupRule(rule) => rule.group.to_string() == id,
        Spec::SecurityGroup(_) => found.id == id,
        _ => false,
    };
    assert!(fixture.remove(of_it) > 1);
}

/// Simulates a source without interfaces, foreign groups and prefix lists, such as a Terraform file.
fn omit_interfaces(fixture: &mut VerifyFixture, _words: &[&str]) {
    let around = &mut fixture.snapshot.surroundings;
    (around.interfaces, around.groups, around.prefix_lists) = (None, None, None);
}

/// `interfaces|groups`: marks the named snapshot query as denied.
fn deny_query(fixture: &mut VerifyFixture, args: &[&str]) {
    let around = &mut fixture.snapshot.surroundings;
    let (query, action) = match args[0] {
        "interfaces" => (SnapshotQuery::Interfaces, "ec2:DescribeNetworkInterfaces"),
        "groups" => (SnapshotQuery::Groups, "ec2:DescribeSecurityGroups"),
        other => panic!("{other} is no look"),
    };
    around.unseen.push(UnseenQuery { query, action: action.to_owned(), reason: "AccessDenied".to_owned() });
}
