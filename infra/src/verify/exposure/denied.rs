//! Applies the `denied` rows of a policy to the rules of any security group.
//!
//! A row forbids every sender within its `from`, private addresses included. So `0.0.0.0/0` also forbids rules whose
//! source is a security group.

use ipnet::IpNet;
use packets::PacketSet;

use super::checks::DENIED;
use super::findings::GroupReview;
use super::index::InventoryIndex;
use super::opening::is_public;
use super::rules::{ParsedRule, RulePeer};
use super::sets::{clip, from_sources, to_set};
use crate::network::{DeniedRow, DeniedSource};
use crate::verify::defects::ExposureDefect;
use crate::verify::finding::{Finding, FindingSubject, TrafficPart, Witness};
use crate::verify::layers::groups::RuleTraffic;

/// For each row, one finding for the examined rules that violate it, and one for those that may.
pub(super) fn violations(review: &GroupReview<'_>, rows: &[DeniedRow]) -> Vec<Finding> {
    let (group, mut findings) = (review.group, Vec::new());
    // A rule whose group is not known before the apply may belong to any group.
    for row in rows.iter().filter(|row| group.is_unidentified || group.matches_name(&row.to)) {
        // A member is exposed only to the internet.
        if !review.exposed.is_empty() && !matches!(&row.from, DeniedSource::Addresses(block) if is_public(block)) {
            continue;
        }
        let ports = RuleTraffic::of_packets(row.packets, Vec::new());
        let (mut sure, mut possible) = (Vec::new(), Vec::new());
        for rule in review.examined.iter().filter(|rule| rule.form.overlaps_ports(&ports)) {
            let clipped = ParsedRule { form: clip(&rule.form, &ports), ..rule.clone() };
            match allows_denied_source(review.index, rule, row) {
                Some(false) => {}
                Some(true) if rule.unknown.is_none() && group.matches_name(&row.to) => sure.push(clipped),
                _ => possible.push(clipped),
            }
        }
        let item = [format!("{}/{}/from/{}", group.label, ports.ports_label(), row.from)];
        if !sure.is_empty() {
            let defect = ExposureDefect::Denied { group: &group.label, ports: &ports, row };
            let parts = denied_parts(&sure, row);
            let witness = witness(&parts, row).filter(|_| !review.redaction.hides_witness(&ports));
            let finding = Finding { witness, ..DENIED.finding(group.subject(), &item, &defect) };
            findings.push(review.with_evidence(finding, &sure, parts));
        }
        // Beside a certain violation, only an unknown value adds something: a baseline must not hide it.
        possible.retain(|rule| sure.is_empty() || rule.unknown.is_some());
        if let Some(rule) = possible.first() {
            let what = &format!("whether {} allows {ports} from {} to {}", rule.place, row.from, row.to);
            let finding = DENIED.finding(group.subject(), &item, &ExposureDefect::Unknown { what });
            findings.push(review.with_evidence(finding, &possible, denied_parts(&possible, row)));
        }
    }
    findings
}

fn denied_parts(rules: &[ParsedRule<'_>], row: &DeniedRow) -> Vec<TrafficPart> {
    let part = |rule: &ParsedRule<'_>| {
        let mut packets = to_set([&rule.form]);
        if let (DeniedSource::Addresses(denied), RulePeer::Addresses) = (&row.from, &rule.peer) {
            packets = packets.intersection(&from_sources(vec![*denied]));
        }
        TrafficPart { check: DENIED.id, severity: DENIED.severity, peer: rule.peer.name().to_owned(), packets }
    };
    rules.iter().map(part).collect()
}

/// Whether the rule admits a sender that the row names; none if that is not known.
fn allows_denied_source(index: &InventoryIndex<'_>, rule: &ParsedRule<'_>, row: &DeniedRow) -> Option<bool> {
    let remotes = &rule.form.remotes;
    let overlaps = |denied: &IpNet| remotes.iter().any(|block| block.contains(denied) || denied.contains(block));
    match (&row.from, &rule.peer) {
        (DeniedSource::Addresses(denied), RulePeer::Addresses | RulePeer::UnreadList(_)) => Some(overlaps(denied)),
        (DeniedSource::Addresses(denied), _) if denied.prefix_len() == 0 && overlaps(denied) => Some(true),
        (DeniedSource::Addresses(denied), RulePeer::Group { id, .. }) => has_member_in_cidrs(index, id, &[*denied]),
        (DeniedSource::Addresses(denied), RulePeer::Own { is_public: is_own_public, .. }) => {
            (!overlaps(denied) || (*is_own_public && !is_public(denied))).then_some(false)
        }
        (DeniedSource::Group(name), RulePeer::Group { id, .. }) => {
            let is_other = id.starts_with("sg-").then(|| id == name || name == "*");
            index.group(id).map(|group| group.matches_name(name)).or(is_other)
        }
        (DeniedSource::Group(_), RulePeer::Own { .. }) => None,
        (DeniedSource::Group(_), _) if remotes.iter().any(|block| block.prefix_len() == 0) => Some(true),
        (DeniedSource::Group(name), _) => {
            any_or_unknown(index.named(name).iter().map(|group| has_member_in_cidrs(index, &group.id, remotes)))
        }
    }
}

/// Whether a member of the group has an address in the blocks, or is in a subnet that overlaps them.
fn has_member_in_cidrs(index: &InventoryIndex<'_>, group: &str, blocks: &[IpNet]) -> Option<bool> {
    let (inventory, members) = (index.inventory, index.members(group).iter());
    let inside = members.map(|member| {
        let subnet = member.subnet.as_ref().and_then(|id| inventory.subnets.get(id)?.block);
        let own: Vec<IpNet> = member.addresses.iter().copied().map(IpNet::from).collect();
        let own = if own.is_empty() { vec![subnet?] } else { own };
        Some(own.iter().any(|own| blocks.iter().any(|block| block.contains(own) || own.contains(block))))
    });
    let mut inside = inside.peekable();
    if inside.peek().is_none() { inventory.has_all_members.then_some(false) } else { any_or_unknown(inside) }
}

/// True if one is true; otherwise unknown if one is unknown.
fn any_or_unknown(all: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    let all: Vec<Option<bool>> = all.collect();
    if all.contains(&Some(true)) { Some(true) } else { (!all.contains(&None)).then_some(false) }
}

fn witness(parts: &[TrafficPart], row: &DeniedRow) -> Option<Witness> {
    let DeniedSource::Addresses(_) = row.from else { return None };
    let from_addresses = parts.iter().filter(|part| part.peer.is_empty()).map(|part| &part.packets);
    Some(Witness::of(PacketSet::union_of(from_addresses).witness()?, true))
}

/// A row that names no group could never fail, so it is reported as unknown. The groups of `prior` count too.
pub(super) fn unmatched_group_findings<'a>(
    index: &InventoryIndex<'_>,
    prior: Option<&InventoryIndex<'_>>,
    rows: &'a [DeniedRow],
) -> impl Iterator<Item = Finding> + use<'a> {
    let named = rows.iter().flat_map(|row| match &row.from {
        DeniedSource::Group(from) => vec![&row.to, from],
        DeniedSource::Addresses(_) => vec![&row.to],
    });
    let is_missing = |name: &&String| {
        *name != "*" && index.named(name).is_empty() && prior.is_none_or(|prior| prior.named(name).is_empty())
    };
    named.filter(is_missing).collect::<std::collections::BTreeSet<_>>().into_iter().map(|name| {
        let resource = FindingSubject { kind: None, id: name.clone(), name: String::new() };
        DENIED.finding(resource, &[name], &ExposureDefect::NoSuchGroup { name })
    })
}
