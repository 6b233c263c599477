//! Applies the `denied` rows of a policy to the rules of any security group.
//!
//! A row forbids every sender within its `from`, private addresses included. So `0.0.0.0/0` also forbids rules whose
//! source is a security group, and `internet` does not. The row's exceptions are subtracted from each rule first.

use std::collections::BTreeSet;

use ipnet::IpNet;
use packets::{PacketSet, all_addresses};

use super::checks::DENIED;
use super::findings::GroupReview;
use super::index::InventoryIndex;
use super::inventory::{InventoryGroup, UNKNOWN_GROUP};
use super::rules::{ParsedRule, RulePeer};
use super::sets::{IpFamily, NON_PUBLIC, clip, from_sources, sources_of, to_rows, to_set, with_sources};
use crate::network::{DeniedRow, DeniedSource, GroupNames};
use crate::verify::defects::{ExposureDefect, list_truncated};
use crate::verify::finding::{Finding, FindingSubject, TrafficPart, Witness};
use crate::verify::layers::groups::RuleTraffic;

/// Starts the fingerprint of a name that may be misspelled. A waiver of it must not match the group's real findings.
const SIMILAR: &str = "similar";

/// Rules, and those of their packets that a row forbids.
#[derive(Default)]
struct Violations<'a> {
    rules: Vec<ParsedRule<'a>>,
    parts: Vec<TrafficPart>,
}

impl<'a> Violations<'a> {
    fn add(&mut self, violation: RuleViolation<'a>) {
        let RuleViolation { rule, forbidden: packets, .. } = violation;
        let peer = rule.peer.name().to_owned();
        self.parts.push(TrafficPart { check: DENIED.id, severity: DENIED.severity, peer, packets });
        self.rules.push(rule);
    }
}

/// The part of a rule that violates a row, or may.
struct RuleViolation<'a> {
    /// The rule, clipped to the row's ports.
    rule: ParsedRule<'a>,
    forbidden: PacketSet,
    is_certain: bool,
}

/// Whether a rule admits a sender that a row names. The result for several senders is the greatest of theirs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SourceMatch {
    No,
    Unknown,
    Yes,
}

impl SourceMatch {
    const fn known(matches: bool) -> Self {
        if matches { Self::Yes } else { Self::No }
    }
}

/// For each row, one finding for the examined rules that violate it, and one for those that may.
pub(super) fn violations(review: &GroupReview<'_>, rows: &[DeniedRow]) -> Vec<Finding> {
    let group = review.group;
    let mut findings = Vec::new();

    for row in rows.iter().filter(|row| may_apply_to_group(review, row)) {
        let ports = RuleTraffic::of_packets(row.packets, Vec::new());
        let (certain, possible) = certain_and_possible_violations(review, row, &ports);

        let fingerprint = [format!("{}/{}/from/{}", group.label, ports.ports_label(), row.from)];
        if !certain.rules.is_empty() {
            let shown = describe_violated_ports(review, row, &ports, &certain.parts);
            let defect = ExposureDefect::Denied { group: &group.label, ports: &shown, row };
            let witness = if review.redaction.hides_witness(&ports) { None } else { witness(&certain.parts, row) };
            let finding = Finding { witness, ..DENIED.finding(group.subject(), &fingerprint, &defect) };
            findings.push(review.with_evidence(finding, &certain.rules, certain.parts));
        }

        if let Some(rule) = possible.rules.first() {
            let what = &format!("whether {} allows {ports} from {} to {}", rule.place, row.from, row.to);
            let finding = DENIED.finding(group.subject(), &fingerprint, &ExposureDefect::Unknown { what });
            findings.push(review.with_evidence(finding, &possible.rules, possible.parts));
        }
    }

    findings
}

/// Describes the row's ports, or only the violated ones if it has exceptions. Those come from the rules, so they may be
/// sensitive.
fn describe_violated_ports(
    review: &GroupReview<'_>,
    row: &DeniedRow,
    row_ports: &RuleTraffic,
    violated: &[TrafficPart],
) -> String {
    if row.except.is_empty() { row_ports.to_string() } else { review.redaction.ports(ports_of(violated)) }
}

/// Whether the row's destination is the reviewed group, or may turn out to be.
fn may_apply_to_group(review: &GroupReview<'_>, row: &DeniedRow) -> bool {
    if review.group.matches_name(&row.to) {
        return true;
    }
    // A group that is not identified before the apply may be any group, except one of another stack.
    let is_for_other_stack = review.index.inventory.tolerates_unseen_groups && review.index.named(&row.to).is_empty();
    review.group.is_unidentified && !is_for_other_stack
}

/// Returns the rules that certainly violate the row on `ports`, and then those that may.
fn certain_and_possible_violations<'a>(
    review: &GroupReview<'a>,
    row: &DeniedRow,
    ports: &RuleTraffic,
) -> (Violations<'a>, Violations<'a>) {
    let violations: Vec<_> =
        review.examined.iter().filter_map(|rule| find_violation(review, rule, row, ports)).collect();
    let has_certain_violation = violations.iter().any(|violation| violation.is_certain);

    let mut certain = Violations::default();
    let mut possible = Violations::default();
    for violation in violations {
        // Once the row is certainly violated, a possible violation adds nothing. A rule with an unknown value is still
        // reported, so that a baseline that accepts the certain violation does not hide it.
        let is_redundant = has_certain_violation && violation.rule.unknown.is_none();
        if violation.is_certain {
            certain.add(violation);
        } else if !is_redundant {
            possible.add(violation);
        }
    }
    (certain, possible)
}

/// Returns the packets of a rule that the row forbids on `ports`, or `None` if the rule cannot violate the row.
fn find_violation<'a>(
    review: &GroupReview<'_>,
    rule: &ParsedRule<'a>,
    row: &DeniedRow,
    ports: &RuleTraffic,
) -> Option<RuleViolation<'a>> {
    if !rule.form.overlaps_ports(ports) {
        return None;
    }

    if is_only_about_internet(review) && matches!(row.from, DeniedSource::Group(_)) {
        return None;
    }

    let clipped = ParsedRule { form: clip(&rule.form, ports), ..rule.clone() };
    let admitted = admitted_packets(review, &clipped);
    let forbidden = forbidden_after_known_exceptions(review, row, &rule.peer, &admitted);
    if forbidden.is_empty() {
        return None;
    }

    let with_forbidden_sources = ParsedRule { form: with_sources(&rule.form, sources_of(&forbidden)), ..rule.clone() };
    let allows_source = allows_denied_source(review.index, &with_forbidden_sources, row);
    if allows_source == SourceMatch::No {
        return None;
    }

    let unavoidable = unavoidably_forbidden_packets(review, row, &rule.peer, &admitted);
    let is_certain = allows_source == SourceMatch::Yes
        && rule.unknown.is_none()
        && review.group.matches_name(&row.to)
        && !unavoidable.is_empty();
    Some(RuleViolation { rule: clipped, forbidden, is_certain })
}

/// Returns the packets that a rule may admit from the senders under review.
fn admitted_packets(review: &GroupReview<'_>, rule: &ParsedRule<'_>) -> PacketSet {
    let mut admitted = to_set([&rule.form]);
    // An `Own` peer is an address that the plan has yet to create.
    if let RulePeer::Own { name, is_public } = &rule.peer {
        admitted = admitted.intersection(&possible_senders(review.index, name, *is_public));
    }
    if is_only_about_internet(review) {
        admitted = admitted.difference(&NON_PUBLIC);
    }
    admitted
}

/// Returns the `admitted` packets of a rule that the row forbids, after the exceptions that are known to apply.
fn forbidden_after_known_exceptions(
    review: &GroupReview<'_>,
    row: &DeniedRow,
    peer: &RulePeer,
    admitted: &PacketSet,
) -> PacketSet {
    let peer_id = if let RulePeer::Group { id, .. } = peer { Some(id) } else { None };
    let is_peer = |name: &str| peer_id.is_some_and(|id| review.index.is_named(id, name));
    // An exception that names the rule's source group must cover the whole rule, so that group gets all addresses.
    let names = GroupNames {
        is_destination: &|name| review.group.matches_name(name),
        members: &|name| if is_peer(name) { all_addresses() } else { Vec::new() },
    };
    forbidden_packets(row, peer, admitted, &names)
}

/// Returns the packets `admitted` from `peer` that the row forbids. Unless both the row and the peer have addresses,
/// this only removes the row's exceptions, and the caller must still compare the senders.
fn forbidden_packets(row: &DeniedRow, peer: &RulePeer, admitted: &PacketSet, names: &GroupNames<'_>) -> PacketSet {
    let row_has_addresses = matches!(row.from, DeniedSource::Addresses(_) | DeniedSource::Internet);
    let peer_has_addresses = matches!(peer, RulePeer::Addresses | RulePeer::Own { .. });
    if row_has_addresses && peer_has_addresses {
        admitted.intersection(&row.forbidden(names))
    } else {
        admitted.difference(&row.excepted(names))
    }
}

/// A review of newly exposed members is only about senders on the internet, which are in no security group.
fn is_only_about_internet(review: &GroupReview<'_>) -> bool {
    !review.exposed.is_empty()
}

/// Returns the packets that stay forbidden even if each unknown group or address turns out to be an excepted one.
fn unavoidably_forbidden_packets(
    review: &GroupReview<'_>,
    row: &DeniedRow,
    peer: &RulePeer,
    admitted: &PacketSet,
) -> PacketSet {
    let may_be_peer = |name: &str| match peer {
        RulePeer::Group { id, .. } => id.starts_with(UNKNOWN_GROUP) || review.index.is_named(id, name),
        _ => false,
    };
    // A group that may be the peer gets all addresses, so that an exception for it covers the whole rule.
    let best_case = GroupNames {
        is_destination: &|name| review.group.is_unidentified || review.group.matches_name(name),
        members: &|name| if may_be_peer(name) { all_addresses() } else { Vec::new() },
    };
    let forbidden = forbidden_packets(row, peer, admitted, &best_case);

    if matches!(peer, RulePeer::Own { .. }) {
        // The plan has yet to create this address, so a port is in doubt if the row permits any possible address on it.
        let permitted = admitted.difference(&forbidden);
        return forbidden.difference(&on_same_ports(&permitted));
    }
    forbidden
}

/// Returns the packets from every address that AWS may assign to the Terraform attribute `name`, such as
/// `aws_instance.web.private_ip`. A private address lies in its resource's subnet, if that is known.
fn possible_senders(index: &InventoryIndex<'_>, name: &str, is_public: bool) -> PacketSet {
    if is_public {
        return PacketSet::all().difference(&NON_PUBLIC);
    }
    let owner = name.strip_suffix(".private_ip").and_then(|place| index.interfaces(place).first());
    let subnet_cidr = owner.and_then(|owner| index.inventory.subnets.get(owner.subnet.as_ref()?)?.block);
    match subnet_cidr {
        Some(block) => from_sources(vec![block]),
        None => NON_PUBLIC.clone(),
    }
}

/// The packets from any sender to the protocols and ports of a set.
fn on_same_ports(set: &PacketSet) -> PacketSet {
    to_set(&to_rows(set).iter().map(|row| with_sources(row, all_addresses())).collect::<Vec<_>>())
}

/// Lists the ports that no exception covers.
fn ports_of(parts: &[TrafficPart]) -> String {
    let rows = parts.iter().flat_map(|part| to_rows(&part.packets));
    let ports: Vec<RuleTraffic> = rows.map(|row| with_sources(&row, IpFamily::V4.addresses())).collect();
    list_truncated(&to_rows(&to_set(&ports)).iter().map(RuleTraffic::to_string).collect::<Vec<_>>())
}

/// Whether the rule admits a sender that the row denies. The caller has already narrowed CIDR blocks, and addresses
/// that the plan creates, to those that the row forbids.
fn allows_denied_source(index: &InventoryIndex<'_>, rule: &ParsedRule<'_>, row: &DeniedRow) -> SourceMatch {
    match (&row.from, &rule.peer) {
        // In older policies, `internet` could only be the name of a group.
        (DeniedSource::Internet, RulePeer::Group { id, .. }) => {
            SourceMatch::known(index.group(id).is_some_and(|peer| peer.name == "internet"))
        }
        (DeniedSource::Internet, _) => SourceMatch::Yes,
        (DeniedSource::Addresses(denied), _) => allows_denied_block(index, rule, *denied),
        (DeniedSource::Group(name), _) => allows_denied_group(index, rule, name),
    }
}

/// Whether the rule admits a sender whose address is in the block `denied`.
fn allows_denied_block(index: &InventoryIndex<'_>, rule: &ParsedRule<'_>, denied: IpNet) -> SourceMatch {
    let overlaps = rule.form.remotes.iter().any(|block| block.contains(&denied) || denied.contains(block));
    let denies_whole_family = denied.prefix_len() == 0 && overlaps;
    match &rule.peer {
        RulePeer::Addresses | RulePeer::UnreadList(_) => SourceMatch::known(overlaps),
        RulePeer::Group { .. } if denies_whole_family => SourceMatch::Yes,
        RulePeer::Group { id, .. } => has_member_in_cidrs(index, id, &[denied]),
        // The plan creates this address, and `find_violation` has found that AWS may assign it within the block.
        RulePeer::Own { .. } => SourceMatch::Yes,
    }
}

/// Whether the rule admits a member of the group called `name`, by referring to the group or by address.
fn allows_denied_group(index: &InventoryIndex<'_>, rule: &ParsedRule<'_>, name: &str) -> SourceMatch {
    let remotes = &rule.form.remotes;
    match &rule.peer {
        RulePeer::Group { id, .. } => {
            let is_aws_id = id.starts_with("sg-");
            let is_identified = is_aws_id || index.group(id).is_some();
            if is_identified { SourceMatch::known(index.is_named(id, name)) } else { SourceMatch::Unknown }
        }
        // An address that the plan has yet to create may belong to a member of the group.
        RulePeer::Own { .. } => SourceMatch::Unknown,
        RulePeer::Addresses | RulePeer::UnreadList(_) => {
            let admits_everyone = remotes.iter().any(|block| block.prefix_len() == 0);
            if admits_everyone {
                return SourceMatch::Yes;
            }
            let per_group = index.named(name).iter().map(|group| has_member_in_cidrs(index, &group.id, remotes));
            let strongest_match = per_group.max();
            strongest_match.unwrap_or(SourceMatch::No)
        }
    }
}

/// Whether a member of the group has an address in the blocks. For a member without known addresses, it is enough that
/// its subnet overlaps them.
fn has_member_in_cidrs(index: &InventoryIndex<'_>, group: &str, blocks: &[IpNet]) -> SourceMatch {
    let inventory = index.inventory;
    let overlaps = |cidr: IpNet| blocks.iter().any(|block| block.contains(&cidr) || cidr.contains(block));
    let per_member = index.members(group).iter().map(|member| {
        if !member.addresses.is_empty() {
            return SourceMatch::known(member.addresses.iter().any(|address| overlaps(IpNet::from(*address))));
        }
        let subnet_cidr = member.subnet.as_ref().and_then(|id| inventory.subnets.get(id)?.block);
        match subnet_cidr {
            Some(cidr) => SourceMatch::known(overlaps(cidr)),
            None => SourceMatch::Unknown,
        }
    });

    let without_members = if inventory.has_all_members { SourceMatch::No } else { SourceMatch::Unknown };
    // `Yes` outranks `Unknown`, which outranks `No`.
    per_member.max().unwrap_or(without_members)
}

fn witness(parts: &[TrafficPart], row: &DeniedRow) -> Option<Witness> {
    if let DeniedSource::Group(_) = row.from {
        return None;
    }
    let from_addresses = parts.iter().filter(|part| part.peer.is_empty()).map(|part| &part.packets);
    PacketSet::union_of(from_addresses).witness().map(Witness::passing)
}

/// The group names in the rows that match no group of the inventory. Such a row could never fail.
pub(super) fn unmatched_names<'r>(index: &InventoryIndex<'_>, rows: &'r [DeniedRow]) -> Vec<&'r String> {
    let mut names = BTreeSet::new();
    for row in rows {
        names.insert(&row.to);
        // A source may also be a group outside the inventory that a Terraform data source looks up.
        if let DeniedSource::Group(from) = &row.from
            && !index.inventory.looked_up_names.values().any(|name| name == from)
        {
            names.insert(from);
        }
    }
    names.into_iter().filter(|name| *name != "*" && index.named(name).is_empty()).collect()
}

/// The names in exceptions that match no group. Such an exception allows nothing, so it hides no violation.
pub(super) fn unmatched_exception_names<'r>(index: &InventoryIndex<'_>, rows: &'r [DeniedRow]) -> Vec<&'r String> {
    let mut names = BTreeSet::new();
    for exception in rows.iter().flat_map(|row| &row.except) {
        names.extend(&exception.to);
        if let Some(DeniedSource::Group(from)) = &exception.from {
            names.insert(from);
        }
    }
    let is_looked_up = |name: &String| index.inventory.looked_up_names.values().any(|known| known == name);
    // An id also matches a group of another stack, and an empty name has its own warning.
    names.retain(|name| !name.is_empty() && *name != "*" && !name.starts_with("sg-") && !is_looked_up(name));
    names.into_iter().filter(|name| index.named(name).is_empty()).collect()
}

pub(super) fn unmatched_name_finding(name: &str) -> Finding {
    let resource = FindingSubject { kind: None, id: name.to_owned(), name: String::new() };
    DENIED.finding(resource, &[name], &ExposureDefect::NoSuchGroup { name })
}

/// Reports a name that matches no group, although `group` has nearly that name.
pub(super) fn similar_name_finding(name: &str, group: &InventoryGroup) -> Finding {
    let item = format!("{SIMILAR}/{name}");
    let resource = FindingSubject { kind: None, id: item.clone(), name: String::new() };
    DENIED.finding(resource, &[item], &ExposureDefect::SimilarGroup { name, similar: &group.subject().name })
}

pub(super) fn is_about_similar_name(finding: &Finding) -> bool {
    finding.fingerprint.starts_with(&format!("{}/{SIMILAR}/", DENIED.id))
}
