//! Checks that network ACLs allow the intended flows and nothing more, and that each subnet uses the right ACL.
//!
//! ACLs are compared as packet sets, regardless of how their entries are written and numbered. Traffic that the desired
//! ACL also blocks is not reported here.

use std::collections::BTreeMap;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use super::service_label;
use crate::network::MAX_ACL_ENTRIES;
use crate::resource::{Direction, Kind, ResourceKey};
use crate::verify::check::{Check, CheckContext, Topic};
use crate::verify::defects::AclDefect;
use crate::verify::extent::Extent;
use crate::verify::finding::{Finding, FindingSubject, Severity, Witness};
use crate::verify::layers::acls::{AccessList, ResolvedAclEntry, acl_of_subnet};
use crate::verify::layers::flows::{self, SubnetTier, subtract_cidrs};
use crate::verify::layers::lookup::ResourceIndex;
use crate::verify::layers::subnet_acls::{
    DIRECTIONS, SubnetAcl, acl_crossings, collect_subnet_acls, crossing_packets, familiar_witness, required_traffic,
};
use crate::verify::layers::subnet_routes::existing_subnets;
use packets::{ICMP, Packet, PacketBlock, PacketSet, TCP, UDP, all_addresses};

/// The resource kinds that these checks need.
const REQUIRED_KINDS: &[Kind] =
    &[Kind::Vpc, Kind::Subnet, Kind::NetworkAcl, Kind::NetworkAclEntry, Kind::NetworkAclAssociation];
/// An ACL is reported as nearly full when it has at most this many free entries.
const NEARLY_FULL_MARGIN: usize = 2;

const BASE_CHECK: Check = Check::base(Topic::Nacls, REQUIRED_KINDS, check_blocked_requests);

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "KV-NACL-001",
        severity: Severity::High,
        title: "network ACLs allow the requests of every intended flow",
        rationale: "A network ACL blocks traffic even if the security groups allow it. A blocked connection shows up \
            as a timeout, and only between some subnets, because traffic inside a subnet bypasses the ACL.",
        fix: "add the missing entries, or delete the deny entry",
        example: "acl-07 (private) blocks tcp 10.0.32.11:40000 -> 10.0.0.11:7946 coming in: no entry allows it",
        ..BASE_CHECK
    },
    Check {
        id: "KV-NACL-002",
        severity: Severity::High,
        title: "network ACLs allow the responses of every intended flow",
        rationale: "Network ACLs are stateless, so responses need their own entry for the ephemeral ports of the \
            other side (32768-60999 for the cluster's instances; 1024-65535 for load balancers, NAT gateways and \
            clients). Without it, connections hang.",
        fix: "add the missing entries for responses, or delete the entry that denies them",
        example: "acl-07 (private) blocks tcp 203.0.113.9:443 -> 10.0.0.11:40000 coming in: no entry allows it",
        run: check_blocked_replies,
        ..BASE_CHECK
    },
    Check {
        id: "KV-NACL-003",
        severity: Severity::Medium,
        title: "network ACLs allow no more than specified",
        rationale: "Network ACLs are the second line of defence when a security group is opened by mistake. An entry \
            that is too wide silently removes that protection.",
        fix: "delete the entries that are too wide, or change them back",
        example: "acl-07 (private) lets tcp 203.0.113.9:40000 -> 10.0.0.11:7946 pass coming in, by acl-07/in/90",
        run: check_extra_ipv4,
        ..BASE_CHECK
    },
    Check {
        id: "KV-NACL-004",
        severity: Severity::Medium,
        title: "each subnet uses its own network ACL",
        rationale: "A subnet that uses another ACL, or falls back to the VPC's default ACL, loses the filter that was \
            designed for it.",
        fix: "associate the subnet with its own network ACL",
        example: "private-us-east-1a uses acl-of-the-vpc, not kvstore-dev-acl-private",
        run: check_acl_associations,
        ..BASE_CHECK
    },
    Check {
        id: "KV-NACL-005",
        severity: Severity::Info,
        title: "no network ACL entry is shadowed by earlier entries",
        rationale: "A shadowed entry has no effect, although its author expects one. It also uses one of the 20 slots.",
        fix: "delete the entry, or give it a lower number if it should take effect",
        example: "acl-07/in/900 is shadowed: earlier entries match all its packets",
        run: check_shadowed_entries,
        ..BASE_CHECK
    },
    Check {
        id: "KV-NACL-006",
        severity: Severity::Low,
        title: "network ACLs have room for more entries",
        rationale: "A network ACL holds 19 entries in each direction, plus the final one that AWS adds. When it is \
            full, the next change fails part-way.",
        fix: "delete unused entries, or request a higher quota from AWS",
        example: "acl-07 (private) has 18 of 19 entries for packets coming in",
        run: check_entry_quota,
        ..BASE_CHECK
    },
    Check {
        id: "KV-NACL-007",
        severity: Severity::Medium,
        title: "network ACLs allow no IPv6 traffic",
        rationale: "The cluster does not use IPv6. Tools that read only IPv4 blocks miss an entry for ::/0, and it \
            opens the subnet as soon as the subnet gets IPv6 addresses.",
        fix: "delete the IPv6 entries",
        example: "acl-07 (private) lets tcp [2001:db8::9]:40000 -> [::1]:0 pass coming in, by acl-07/in/101",
        run: check_extra_ipv6,
        ..BASE_CHECK
    },
    Check {
        id: "KV-NACL-008",
        severity: Severity::Low,
        title: "network ACLs allow the intended ICMP messages",
        rationale: "Path MTU discovery depends on ICMP \"fragmentation needed\" (type 3, code 4). If that is blocked, \
            small responses arrive through a tunnel and large ones never do.",
        fix: "kvctl cluster up adds the missing entries; or delete the entry that denies them",
        example: "acl-07 (private) blocks icmp 203.0.113.9 -> 10.0.0.11 coming in: no entry allows it",
        run: check_blocked_icmp,
        ..BASE_CHECK
    },
];

/// Calls `find` for each ACL and direction that differs from the desired one.
fn for_each_drifted_acl<F: IntoIterator<Item = Finding>>(
    context: &CheckContext<'_>,
    find: impl Fn(&ResourceIndex<'_>, &SubnetAcl<'_>, Direction) -> F,
) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    let mut findings = Vec::new();
    for acl in collect_subnet_acls(context, &lookup) {
        for direction in DIRECTIONS.into_iter().filter(|direction| !acl.is_as_desired(*direction)) {
            findings.extend(find(&lookup, &acl, direction));
        }
    }
    findings
}

/// Reports ACLs that block requests of the intended flows, with one blocked packet as an example.
fn check_blocked_requests(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    for_each_drifted_acl(context, |lookup, acl, direction| {
        let blocked = acl.wrongly_blocked(direction, &required_traffic(context.network, acl.side, direction).requests);
        let packet = familiar_witness(context.network, &blocked)?;
        let fingerprint_suffix = format!("/{}", service_label(&packet));
        let finding = blocked_finding(check, context, acl, direction, packet, &fingerprint_suffix);
        let extent = Extent::of_packets(direction, &blocked);
        Some(Finding { desired: acl.repair_keys(lookup, direction, &blocked), extent, ..finding })
    })
}

/// Reports blocked replies. Blocked requests in the same direction suppress the finding.
fn check_blocked_replies(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    for_each_drifted_acl(context, |lookup, acl, direction| {
        let required = required_traffic(context.network, acl.side, direction);
        let blocked = acl.wrongly_blocked(direction, &required.replies);
        let packet = familiar_witness(context.network, &blocked)?;

        // The fingerprint has no port, because replies go to arbitrary ephemeral ports.
        let fingerprint_suffix = "";
        Some(Finding {
            extent: Extent::of_packets(direction, &blocked),
            suppressed_by: vec![format!("KV-NACL-001/{}/{direction}", acl.side)],
            desired: acl.repair_keys(lookup, direction, &blocked),
            ..blocked_finding(check, context, acl, direction, packet, fingerprint_suffix)
        })
    })
}

/// Reports blocked ICMP, which the intended flows do not cover. Blocked flows suppress the finding.
fn check_blocked_icmp(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let all_icmp = PacketSet::of(&[PacketBlock {
        protocols: ICMP..=ICMP,
        ..PacketBlock::between(all_addresses(), all_addresses())
    }]);
    for_each_drifted_acl(context, |lookup, acl, direction| {
        let crossing_icmp = crossing_packets(context.network, acl.side, direction).intersection(&all_icmp);
        let blocked = acl.wrongly_blocked(direction, &crossing_icmp);
        let packet = familiar_witness(context.network, &blocked)?;
        let fingerprint_suffix = "/icmp";
        Some(Finding {
            extent: Extent::of_packets(direction, &blocked),
            suppressed_by: ["KV-NACL-001", "KV-NACL-002"].map(|id| format!("{id}/{}/{direction}", acl.side)).into(),
            desired: acl.repair_keys(lookup, direction, &blocked),
            ..blocked_finding(check, context, acl, direction, packet, fingerprint_suffix)
        })
    })
}

/// Builds one finding for all the traffic that an ACL blocks in one direction.
fn blocked_finding(
    check: &Check,
    context: &CheckContext<'_>,
    acl: &SubnetAcl<'_>,
    direction: Direction,
    packet: Packet,
    fingerprint_suffix: &str,
) -> Finding {
    let side = acl.side;
    let entry = acl.observed.first_match(direction, &packet).map(|entry| entry.number);
    let defect = AclDefect::Blocks {
        acl: &acl.found.id,
        side,
        direction,
        packet,
        entry,
        flow: flow_reason(context, acl, &packet),
    };
    let fingerprint_item = format!("{side}/{direction}{fingerprint_suffix}");
    Finding {
        witness: Some(Witness::blocked(packet)),
        because: acl.deciding_ids(direction, &packet),
        ..check.finding(FindingSubject::of(acl.found), &[fingerprint_item], &defect)
    }
}

/// Returns the description of the intended flow that contains the packet.
fn flow_reason(context: &CheckContext<'_>, acl: &SubnetAcl<'_>, packet: &Packet) -> Option<String> {
    let flows = flows::intended_flows(context.network);
    let contains_packet = |flow: &&flows::IntendedFlow| {
        acl_crossings(context.network, flow, acl.side).iter().any(|crossing| {
            block_contains(&crossing.request, packet) || block_contains(&flows::reply_block(&crossing.request), packet)
        })
    };
    flows.iter().find(contains_packet).map(|flow| flow.reason.clone())
}

fn block_contains(block: &PacketBlock, packet: &Packet) -> bool {
    block.protocols.contains(&packet.protocol)
        && block.source_ports.contains(&packet.source_port)
        && block.destination_ports.contains(&packet.destination_port)
        && block.sources.iter().any(|cidr| cidr.contains(&packet.source))
        && block.destinations.iter().any(|cidr| cidr.contains(&packet.destination))
}

fn check_extra_ipv4(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    check_extra_traffic(check, context, IpNet::V4(Ipv4Net::default()))
}

fn check_extra_ipv6(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    check_extra_traffic(check, context, IpNet::V6(Ipv6Net::default()))
}

fn check_extra_traffic(check: &Check, context: &CheckContext<'_>, family: IpNet) -> Vec<Finding> {
    let family = PacketSet::of(&[PacketBlock::between(vec![family], vec![family])]);
    for_each_drifted_acl(context, |lookup, acl, direction| {
        let extra = acl.wrongly_allowed(context.network, direction).intersection(&family);
        extra_traffic_finding(check, context, lookup, acl, direction, &extra)
    })
}

/// Builds one finding for all the unintended traffic that an ACL allows in one direction.
fn extra_traffic_finding(
    check: &Check,
    context: &CheckContext<'_>,
    lookup: &ResourceIndex<'_>,
    acl: &SubnetAcl<'_>,
    direction: Direction,
    extra: &PacketSet,
) -> Option<Finding> {
    // Outside traffic to the nodes' ports is the worst part, so it supplies the witness and raises the severity.
    let from_outside = world_to_nodes(context, acl, direction).intersection(extra);
    let shown = if from_outside.is_empty() { extra } else { &from_outside };
    let packet = familiar_witness(context.network, shown)?;

    let matches_by_entry = acl.observed.effective_matches(direction);
    let responsible =
        matches_by_entry.iter().filter(|(entry, matched)| entry.allow && !matched.intersection(extra).is_empty());
    let responsible_ids: Vec<String> = responsible.map(|(entry, _)| entry.id.clone()).collect();

    let defect =
        AclDefect::LetsPass { acl: &acl.found.id, side: acl.side, direction, packet, entries: &responsible_ids };
    let severity = if from_outside.is_empty() { check.severity } else { check.severity.max(Severity::High) };
    let fingerprint_item = format!("{}/{direction}/{}", acl.side, service_label(&packet));
    let finding = check.finding(FindingSubject::of(acl.found), &[fingerprint_item], &defect);
    Some(Finding {
        severity,
        witness: Some(Witness::passing(packet)),
        desired: acl.changed_keys(lookup, &responsible_ids),
        because: responsible_ids,
        extent: Extent::of_packets(direction, extra),
        ..finding
    })
}

/// Returns the packets from outside the VPC to the nodes' ports.
fn world_to_nodes(context: &CheckContext<'_>, acl: &SubnetAcl<'_>, direction: Direction) -> PacketSet {
    // Nodes are in the private subnets, so only the inbound entries of the private ACL guard them.
    if acl.side == SubnetTier::Public || direction == Direction::Out {
        return PacketSet::none();
    }

    let ports = context.network.ports();
    let all_ipv4 = Ipv4Net::default();
    let outside_vpc = subtract_cidrs(all_ipv4, &[context.network.vpc()]);
    let to_port = |protocol: u8, port: u16| PacketBlock {
        protocols: protocol..=protocol,
        destination_ports: port..=port,
        ..PacketBlock::between(outside_vpc.clone(), vec![IpNet::V4(all_ipv4)])
    };
    PacketSet::of(&[to_port(TCP, ports.peer), to_port(UDP, ports.gossip), to_port(TCP, ports.api)])
}

/// Reports entries that decide no packet, because earlier entries match all of their traffic.
fn check_shadowed_entries(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    for_each_drifted_acl(context, |_, acl, direction| {
        let desired = acl.desired.effective_matches(direction);
        // The desired ACL has shadowed entries too if a rule in cluster.yaml repeats traffic that is already allowed.
        let is_shadowed_by_design = |number: u16| {
            desired.iter().any(|(entry, decided_packets)| entry.number == number && decided_packets.is_empty())
        };
        let shadowed = acl
            .observed
            .effective_matches(direction)
            .into_iter()
            .filter(|(entry, decided_packets)| decided_packets.is_empty() && !is_shadowed_by_design(entry.number));

        let to_finding = |(entry, _): (&ResolvedAclEntry, PacketSet)| {
            let defect = AclDefect::Shadowed { entry: &entry.id };
            let fingerprint_item = format!("{}/{direction}/{}", acl.side, entry.number);
            Finding {
                because: vec![entry.id.clone()],
                ..check.finding(FindingSubject::of(acl.found), &[fingerprint_item], &defect)
            }
        };
        shadowed.map(to_finding).collect::<Vec<_>>()
    })
}

/// Reports nearly full ACLs, but only if they are longer than desired. Validation already checked the desired length.
fn check_entry_quota(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    for_each_drifted_acl(context, |_, acl, direction| {
        let entries = acl.observed.entries(direction);
        let desired = acl.desired.entries(direction);
        let count = entries.len();
        let is_nearly_full = count + NEARLY_FULL_MARGIN >= MAX_ACL_ENTRIES;
        if !is_nearly_full || count <= desired.len() {
            return None;
        }

        let unwanted = entries.iter().filter(|entry| desired.iter().all(|wanted| wanted.number != entry.number));
        let unwanted_ids = unwanted.map(|entry| entry.id.clone()).collect();
        let defect = AclDefect::NearlyFull { acl: &acl.found.id, side: acl.side, direction, count };
        let finding = check.finding(FindingSubject::of(acl.found), &[format!("{}/{direction}", acl.side)], &defect);
        let extent = Extent::of_count(MAX_ACL_ENTRIES - NEARLY_FULL_MARGIN + 1, count, "entries");
        Some(Finding { because: unwanted_ids, extent, ..finding })
    })
}

/// A subnet that uses the wrong ACL.
struct SubnetWithWrongAcl<'a> {
    subnet: String,
    association: Option<&'a str>,
}

/// Reports subnets that do not use their tier's ACL, with one finding per tier and ACL in use.
fn check_acl_associations(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    let mut subnets_by_wrong_acl: BTreeMap<(SubnetTier, &str), Vec<SubnetWithWrongAcl<'_>>> = BTreeMap::new();
    for (side, zone, subnet) in existing_subnets(context.network, &lookup) {
        let own_acl = lookup.by_role(Kind::NetworkAcl, side.role());
        let (association, associated_acl) = acl_of_subnet(context.snapshot, &subnet.id).unzip();
        let uses_own_acl = own_acl.is_some_and(|own| associated_acl == Some(own.id.as_str()));
        if !uses_own_acl {
            let acl = associated_acl.unwrap_or("the VPC's default network ACL");
            let subnet = SubnetWithWrongAcl { subnet: side.subnet_role(zone), association };
            subnets_by_wrong_acl.entry((side, acl)).or_default().push(subnet);
        }
    }

    let findings = subnets_by_wrong_acl
        .iter()
        .map(|((side, acl), subnets)| wrong_acl_finding(check, context, &lookup, *side, acl, subnets));
    findings.collect()
}

/// Reports that `subnets` use `acl` instead of the ACL of their tier, `side`.
fn wrong_acl_finding(
    check: &Check,
    context: &CheckContext<'_>,
    lookup: &ResourceIndex<'_>,
    side: SubnetTier,
    acl: &str,
    subnets: &[SubnetWithWrongAcl<'_>],
) -> Finding {
    let own_key = ResourceKey::new(Kind::NetworkAcl, side.role());
    let subnet_roles: Vec<&str> = subnets.iter().map(|misassigned| misassigned.subnet.as_str()).collect();

    // If the ACL in use treats every packet like the subnet's own, the finding is only informational.
    let in_use = AccessList::observed(context.snapshot, acl);
    let own = AccessList::desired(context.desired, &own_key);
    let witness = in_use.as_ref().and_then(|in_use| distinguishing_packet(context, side, &own, in_use));
    let is_equivalent = in_use.is_some() && witness.is_none();

    let subject = wrong_acl_subject(context, lookup, &own_key, acl);
    let own_name = &context.network.name(&format!("acl-{side}"));
    let defect = AclDefect::OtherList { subnets: &subnet_roles, side, acl, desired: own_name };
    Finding {
        severity: if is_equivalent { Severity::Info } else { check.severity },
        witness,
        extent: in_use.map_or_else(Extent::unread, |in_use| wrong_acl_extent(context, side, &own, &in_use)),
        because: subnets.iter().filter_map(|misassigned| misassigned.association.map(str::to_owned)).collect(),
        desired: association_repair_keys(lookup, side, &subnet_roles),
        ..check.finding(subject, &subnet_roles, &defect)
    }
}

/// Describes the packets that the ACL in use treats differently from the subnets' own.
fn wrong_acl_extent(context: &CheckContext<'_>, side: SubnetTier, own: &AccessList, in_use: &AccessList) -> Extent {
    // One entry has both kinds of packets, so those that are blocked are recorded as texts.
    let differences = DIRECTIONS.into_iter().map(|direction| {
        let crossing = crossing_packets(context.network, side, direction);
        let [own, in_use] = [own, in_use].map(|list| list.admitted(direction).intersection(&crossing));
        let blocked = Extent::of_packets(direction, &own.difference(&in_use)).packet_lines(&[]);
        let blocked = Extent::of_values(blocked.iter().map(|line| format!("blocking {line}")));
        Extent::of_packets(direction, &in_use.difference(&own)).and(blocked)
    });
    differences.collect()
}

/// Returns the subject of a finding about subnets with the wrong ACL: their own ACL if that is missing, and otherwise
/// the ACL in use.
fn wrong_acl_subject(
    context: &CheckContext<'_>,
    lookup: &ResourceIndex<'_>,
    own_key: &ResourceKey,
    used_id: &str,
) -> FindingSubject {
    let unnamed = || FindingSubject { kind: Some(Kind::NetworkAcl), id: used_id.to_owned(), name: String::new() };
    if lookup.by_key(own_key).is_none() {
        context.resource(Kind::NetworkAcl, &own_key.role).map_or_else(unnamed, FindingSubject::missing)
    } else {
        lookup.by_id(Kind::NetworkAcl, used_id).map_or_else(unnamed, FindingSubject::of)
    }
}

/// Returns the resources to repair so that the subnets use their tier's ACL.
fn association_repair_keys(lookup: &ResourceIndex<'_>, tier: SubnetTier, subnet_roles: &[&str]) -> Vec<ResourceKey> {
    let steps_for_tier =
        |kind: Kind| lookup.repair_steps(kind).filter(move |step| step.key.role.starts_with(tier.role()));
    let mut keys: Vec<ResourceKey> = steps_for_tier(Kind::NetworkAcl).map(|step| step.key.clone()).collect();
    // A new ACL needs its entries too. Other checks report wrong entries in an ACL that exists.
    let creates_acl = !keys.is_empty();
    if creates_acl {
        keys.extend(steps_for_tier(Kind::NetworkAclEntry).map(|step| step.key.clone()));
    }

    let associations = subnet_roles.iter().map(|role| ResourceKey::new(Kind::NetworkAclAssociation, *role));
    keys.extend(associations.filter(|key| lookup.repair_step(key).is_some()));
    keys
}

/// Returns a packet that the two ACLs treat differently, and whether the one in use allows it.
fn distinguishing_packet(
    context: &CheckContext<'_>,
    side: SubnetTier,
    own: &AccessList,
    in_use: &AccessList,
) -> Option<Witness> {
    let allowed_only_by = |allowing: &AccessList, blocking: &AccessList| {
        DIRECTIONS.into_iter().find_map(|direction| {
            let crossing = crossing_packets(context.network, side, direction);
            allowing.admitted(direction).difference(&blocking.admitted(direction)).intersection(&crossing).witness()
        })
    };

    match allowed_only_by(in_use, own) {
        Some(packet) => Some(Witness::passing(packet)),
        None => allowed_only_by(own, in_use).map(Witness::blocked),
    }
}
