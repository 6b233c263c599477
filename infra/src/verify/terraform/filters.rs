//! Reads security groups and network ACLs from Terraform's JSON, with both inline and separate rules.
//!
//! A state lists every rule of a group inline, however it was created. Inline copies of separate rules are dropped,
//! also if the plan deletes those. This leaves the rules that have no resource of their own, including unmanaged ones.

use serde_json::Value;

use super::document::{TerraformJson, TerraformResource};
use super::reader::{ChildOrigin, GROUP, ResourceReader, SUBNET, VPC};
use super::{Translate, routing};
use crate::resource::{
    Direction, Kind, NetworkAcl, NetworkAclAssociation, NetworkAclEntry, Peer, PortRange, Reference, SecurityGroup,
    SecurityGroupRule, Spec,
};

/// AWS's description of a VPC's default security group.
const DEFAULT_GROUP_DESCRIPTION: &str = "default VPC security group";
const ACL: &[&str] = &["aws_network_acl"];
/// The highest ACL rule number that a user can assign.
const MAX_ACL_RULE_NUMBER: u16 = 32766;
/// The port range that stands for any ICMP type and code.
const ANY_ICMP: PortRange = PortRange { from: -1, to: -1 };
/// The names of the inline rule blocks of groups and ACLs, with their directions.
pub(super) const INLINE_BLOCKS: [(&str, Direction); 2] = [("ingress", Direction::In), ("egress", Direction::Out)];
/// Resource types whose content can also appear inline in the parent.
const SEPARATE_RULE_TYPES: [(&str, Translate); 5] = [
    ("aws_vpc_security_group_ingress_rule", read_ingress_rule),
    ("aws_vpc_security_group_egress_rule", read_egress_rule),
    ("aws_security_group_rule", read_legacy_rule),
    ("aws_network_acl_rule", network_acl_rule),
    ("aws_route", routing::read_route),
];

/// The attributes that decide which addresses and ports a rule admits, in a block or an `aws_security_group_rule`.
pub(super) const LEGACY_RULE_ATTRIBUTES: &[&str] =
    &["protocol", "from_port", "to_port", "cidr_blocks", "ipv6_cidr_blocks", "prefix_list_ids"];
/// The protocol and port attributes of an `aws_vpc_security_group_ingress_rule` or `…_egress_rule`.
const VPC_RULE_PORT_ATTRIBUTES: &[&str] = &["ip_protocol", "from_port", "to_port"];

pub(super) const TYPES: super::TranslatorTable = &[
    ("aws_security_group", read_security_group),
    ("aws_default_security_group", default_security_group),
    ("aws_vpc_security_group_ingress_rule", read_ingress_rule),
    ("aws_vpc_security_group_egress_rule", read_egress_rule),
    ("aws_security_group_rule", read_legacy_rule),
    ("aws_network_acl", read_network_acl),
    ("aws_network_acl_rule", network_acl_rule),
    ("aws_network_acl_association", network_acl_association),
];

fn read_security_group<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let spec = SecurityGroup {
        vpc: reader.required_reference(item, Kind::SecurityGroup, &["vpc_id"], VPC),
        description: reader.text(item, Kind::SecurityGroup, "description"),
        default: false,
    };
    add_security_group(reader, item, spec);
}

fn default_security_group<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let vpc = reader.required_reference(item, Kind::SecurityGroup, &["vpc_id"], VPC);
    add_security_group(
        reader,
        item,
        SecurityGroup { vpc, description: DEFAULT_GROUP_DESCRIPTION.to_owned(), default: true },
    );
}

fn add_security_group<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource, spec: SecurityGroup) {
    let group = Reference::Id(reader.add(item, Spec::SecurityGroup(spec)));
    for (name, direction) in INLINE_BLOCKS {
        for (number, block) in reader.blocks(item, name, Kind::SecurityGroupRule) {
            let number = number.to_string();
            require_known(reader, item, &format!("{name}.{number}."), block, LEGACY_RULE_ATTRIBUTES);
            let groups = reader.references(item, Kind::SecurityGroupRule, &[name, &number, "security_groups"], GROUP);
            for peer in read_peers(block, &group, groups) {
                let rule = build_rule(block, "protocol", group.clone(), direction, peer);
                let id = rule_id(&rule);
                reader.add_child(id, Spec::SecurityGroupRule(rule), ChildOrigin::Inline);
            }
        }
    }
}

/// Which of these attributes a plan does not know yet. It leaves out an unknown attribute, and writes null for an
/// unknown element of an array.
fn unknown_attributes(document: &TerraformJson, values: &Value, names: &[&'static str]) -> Vec<&'static str> {
    let is_unknown = |name: &&str| match values.get(name) {
        Some(Value::Array(all)) => all.contains(&Value::Null),
        value => value.is_none(),
    };
    names.iter().copied().filter(|name| document.is_plan && is_unknown(name)).collect()
}

/// Records the attributes of a rule that are not known yet, so that no check passes without them. `block` prefixes
/// their names: it is `ingress.0.` or the like for an inline rule, and empty for a separate one.
fn require_known(
    reader: &mut ResourceReader<'_>,
    item: &TerraformResource,
    block: &str,
    values: &Value,
    names: &[&'static str],
) {
    for name in unknown_attributes(reader.document(), values, names) {
        reader.record_unknown(Kind::SecurityGroupRule, item, &format!("{block}{name}"));
    }
}

/// Every peer of a rule that may have several.
fn read_peers(values: &Value, own_group: &Reference, peer_groups: impl IntoIterator<Item = Reference>) -> Vec<Peer> {
    let texts = |name: &str| values.get(name).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    let blocks = texts("cidr_blocks").chain(texts("ipv6_cidr_blocks")).map(|cidr| Peer::Cidr(cidr.to_owned()));
    let lists = texts("prefix_list_ids").map(|list| Peer::PrefixList(list.to_owned()));

    let mut peers: Vec<Peer> = blocks.chain(lists).collect();
    if values["self"] == true {
        peers.push(Peer::Group(own_group.clone()));
    }
    peers.extend(peer_groups.into_iter().map(Peer::Group));
    peers
}

pub(super) fn build_rule(
    values: &Value,
    protocol_attribute: &str,
    group: Reference,
    direction: Direction,
    peer: Peer,
) -> SecurityGroupRule {
    let protocol = normalize_protocol(values.get(protocol_attribute).and_then(Value::as_str).unwrap_or("-1"));
    // Only these four protocols use the port fields.
    let has_ports = matches!(protocol.as_str(), "tcp" | "udp" | "icmp" | "icmpv6");
    let from = read_number(values, "from_port");
    let to = read_number(values, "to_port");
    SecurityGroupRule {
        group,
        direction,
        protocol,
        ports: if has_ports { from.zip(to).map(|(from, to)| PortRange { from, to }) } else { None },
        peer,
        description: values.get("description").and_then(Value::as_str).unwrap_or_default().to_owned(),
    }
}

/// Returns the usual lowercase name of a protocol, or `-1` for all protocols.
/// A plan keeps a protocol as it was written, in any case or as a number.
pub(super) fn normalize_protocol(reported: &str) -> String {
    match reported.to_ascii_lowercase().as_str() {
        "6" => "tcp",
        "17" => "udp",
        "1" => "icmp",
        "58" => "icmpv6",
        "all" => "-1",
        other => other,
    }
    .to_owned()
}

/// Reads a number, which some attributes store as a string.
pub(super) fn read_number(values: &Value, name: &str) -> Option<i32> {
    match values.get(name)? {
        Value::Number(number) => i32::try_from(number.as_i64()?).ok(),
        Value::String(text) => text.parse().ok(),
        _ => None,
    }
}

/// Derives an id from the content of a rule that has none.
fn rule_id(rule: &SecurityGroupRule) -> String {
    let direction = rule.direction;
    let ports = rule.ports.map(|ports| format!("/{}-{}", ports.from, ports.to)).unwrap_or_default();
    let peer = match &rule.peer {
        Peer::Cidr(text) | Peer::PrefixList(text) => text.clone(),
        Peer::Group(group) => group.to_string(),
    };
    format!("{}/{direction}/{}{ports}/{peer}", rule.group, rule.protocol)
}

fn read_ingress_rule<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    read_vpc_rule(reader, item, Direction::In);
}

fn read_egress_rule<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    read_vpc_rule(reader, item, Direction::Out);
}

/// Reads an `aws_vpc_security_group_*_rule`, which has exactly one peer and an id.
fn read_vpc_rule<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource, direction: Direction) {
    let group = reader.required_reference(item, Kind::SecurityGroupRule, &["security_group_id"], GROUP);
    let values = Value::Object(item.values.clone());
    let text = |name: &str| values.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
    require_known(reader, item, "", &values, VPC_RULE_PORT_ATTRIBUTES);

    let peer = if let Some(cidr) = text("cidr_ipv4").or_else(|| text("cidr_ipv6")) {
        Peer::Cidr(cidr.to_owned())
    } else if let Some(other) =
        reader.optional_reference(item, Kind::SecurityGroupRule, &["referenced_security_group_id"], GROUP)
    {
        Peer::Group(other)
    } else {
        let list_types = &["aws_ec2_managed_prefix_list"];
        let list = reader.required_reference(item, Kind::SecurityGroupRule, &["prefix_list_id"], list_types);
        Peer::PrefixList(list.to_string())
    };
    let rule = build_rule(&values, "ip_protocol", group, direction, peer);
    let id = reader.id(item);
    reader.add_tagged(item, id, Spec::SecurityGroupRule(rule));
}

/// Reads an `aws_security_group_rule`, which has any number of peers and no id.
fn read_legacy_rule<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let group = reader.required_reference(item, Kind::SecurityGroupRule, &["security_group_id"], GROUP);
    let direction = match item.values.get("type").and_then(Value::as_str) {
        Some("egress") => Direction::Out,
        _ => Direction::In,
    };
    let source_group = reader.optional_reference(item, Kind::SecurityGroupRule, &["source_security_group_id"], GROUP);
    let values = Value::Object(item.values.clone());
    // With `self`, the state also lists the group as the source.
    let other_group = if values["self"] == true { None } else { source_group };

    let no_block_prefix = "";
    require_known(reader, item, no_block_prefix, &values, LEGACY_RULE_ATTRIBUTES);
    for peer in read_peers(&values, &group, other_group) {
        let rule = build_rule(&values, "protocol", group.clone(), direction, peer);
        reader.add_child(rule_id(&rule), Spec::SecurityGroupRule(rule), ChildOrigin::Separate);
    }
}

fn read_network_acl<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let vpc = reader.required_reference(item, Kind::NetworkAcl, &["vpc_id"], VPC);
    let acl = Reference::Id(reader.add(item, Spec::NetworkAcl(NetworkAcl { vpc })));
    for (name, direction) in INLINE_BLOCKS {
        for (_, block) in reader.blocks(item, name, Kind::NetworkAclEntry) {
            add_acl_entry(reader, item, &acl, direction, block, ChildOrigin::Inline);
        }
    }
    for subnet in reader.references(item, Kind::NetworkAclAssociation, &["subnet_ids"], SUBNET) {
        add_acl_association(reader, acl.clone(), subnet, ChildOrigin::Inline);
    }
}

fn network_acl_rule<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let acl = reader.required_reference(item, Kind::NetworkAclEntry, &["network_acl_id"], ACL);
    let direction = if reader.flag_or(item, "egress", false) { Direction::Out } else { Direction::In };
    add_acl_entry(reader, item, &acl, direction, &Value::Object(item.values.clone()), ChildOrigin::Separate);
}

/// Reads an ACL entry. Inline blocks and separate resources name some attributes differently.
fn add_acl_entry<'a>(
    reader: &mut ResourceReader<'a>,
    item: &'a TerraformResource,
    acl: &Reference,
    direction: Direction,
    values: &Value,
    origin: ChildOrigin,
) {
    let text = |names: &[&str]| {
        let texts = names.iter().filter_map(|name| values.get(name).and_then(Value::as_str));
        texts.into_iter().find(|text| !text.is_empty())
    };

    let rule_number = ["rule_no", "rule_number"].iter().find_map(|name| read_number(values, name));
    let Some(rule_number) = rule_number.and_then(|rule_number| u16::try_from(rule_number).ok()) else {
        return reader.record_unknown(Kind::NetworkAclEntry, item, "rule_number");
    };
    let Some(cidr) = text(&["cidr_block", "ipv6_cidr_block"]) else {
        return reader.record_unknown(Kind::NetworkAclEntry, item, "cidr_block");
    };
    // A higher number is the final deny that AWS adds, which a snapshot never lists.
    if rule_number > MAX_ACL_RULE_NUMBER {
        return;
    }

    let protocol = text(&["protocol"]).unwrap_or("all").to_ascii_lowercase();
    let protocol = acl_protocol(&protocol);
    let pair =
        |from: &str, to: &str| Some(PortRange { from: read_number(values, from)?, to: read_number(values, to)? });
    let spec = NetworkAclEntry {
        acl: acl.clone(),
        direction,
        number: rule_number,
        allow: text(&["action", "rule_action"]).is_some_and(|action| action.eq_ignore_ascii_case("allow")),
        protocol: protocol.to_owned(),
        ports: match normalize_protocol(protocol).as_str() {
            "tcp" | "udp" => pair("from_port", "to_port"),
            // For ICMP, the two ends of the range hold the type and the code.
            "icmp" | "icmpv6" => Some(pair("icmp_type", "icmp_code").unwrap_or(ANY_ICMP)),
            _ => None,
        },
        cidr: cidr.to_owned(),
    };
    reader.add_child(format!("{acl}/{direction}/{rule_number}"), Spec::NetworkAclEntry(spec), origin);
}

/// Converts a protocol's name to its IANA number, which is how AWS reports ACL entries. `-1` means all protocols.
fn acl_protocol(reported: &str) -> &str {
    match reported {
        "tcp" => "6",
        "udp" => "17",
        "icmp" => "1",
        "icmpv6" => "58",
        "all" => "-1",
        other => other,
    }
}

fn network_acl_association<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let acl = reader.required_reference(item, Kind::NetworkAclAssociation, &["network_acl_id"], ACL);
    let subnet = reader.required_reference(item, Kind::NetworkAclAssociation, &["subnet_id"], SUBNET);
    add_acl_association(reader, acl, subnet, ChildOrigin::Separate);
}

fn add_acl_association(reader: &mut ResourceReader<'_>, acl: Reference, subnet: Reference, origin: ChildOrigin) {
    let id = format!("{subnet}/acl");
    reader.add_child(id, Spec::NetworkAclAssociation(NetworkAclAssociation { acl, subnet }), origin);
}

/// Drops the inline copies of separate resources, including those that the plan deletes or changes.
pub(super) fn drop_inline_duplicates(reader: &mut ResourceReader<'_>) {
    let superseded = reader.document().superseded_state();
    let unused_domain = String::new();
    let mut prior_reader = ResourceReader::new(&superseded, unused_domain);
    for item in &superseded.items {
        if let Some((_, translate)) = SEPARATE_RULE_TYPES.iter().find(|(kind, _)| *kind == item.kind) {
            translate(&mut prior_reader, item);
        }
    }
    reader.merge_inline(&prior_reader.into_found(), child_identity);
}

/// Identifies a rule, route, entry or association, ignoring its description.
fn child_identity(spec: &Spec) -> Option<(Kind, String)> {
    let identity = match spec {
        Spec::SecurityGroupRule(rule) => rule_id(rule),
        Spec::Route(route) => format!("{}/{}", route.table, route.destination),
        Spec::NetworkAclEntry(entry) => format!("{}/{}/{}", entry.acl, entry.direction, entry.number),
        Spec::NetworkAclAssociation(association) => association.subnet.to_string(),
        _ => return None,
    };
    Some((spec.kind(), identity))
}
