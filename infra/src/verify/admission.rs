//! Records what an extra security group, the default group or a prefix list admits, and compares it with a baseline.
//!
//! The fingerprint of such a finding does not name the sources, which can change later. A baseline therefore records
//! the rules as lines such as `tcp/22 from 192.0.2.0/24`, which are compared as sets of packets. A source group is
//! recorded by name, because its members come and go. Outbound rules are not recorded.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use packets::{PacketSet, all_addresses};

use super::baseline::Baseline;
use super::exposure::masks::{mask_block, select_masked};
use super::finding::VerifyReport;
use super::layers::groups::{GroupRule, ResolvedGroups, RulePeerKind, RuleTraffic};
use crate::network::ClusterGroup;
use crate::resource::{Direction, Peer};

/// Separates the ports of a record from its source.
const FROM: &str = " from ";
/// Starts the source of a record if that is a security group.
const GROUP: &str = "group ";
/// The most records in a message. A prefix list can have a thousand entries.
const MAX_LISTED: usize = 10;

/// The inbound traffic that the rules behind one finding allow together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admission {
    /// The rules that the fingerprint alone accepts, such as `any rule of sg-ops`.
    scope: String,
    /// One line for each rule and source; `None` if the rules of a group were not read.
    pub(super) records: Option<BTreeSet<String>>,
}

impl Admission {
    /// Describes the groups with these ids and names.
    pub(super) fn of(groups: &ResolvedGroups<'_>, ids: &[String], names: &[String]) -> Self {
        let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
        let is_read = ids.iter().all(|id| groups.is_read(id));
        let records = groups.rules_of(&ids, Direction::In).into_iter().flat_map(records_of).collect();
        Self { scope: format!("any rule of {}", names.join(", ")), records: is_read.then_some(records) }
    }

    /// Describes the `rules` that open these ports of a group to prefix lists.
    pub(super) fn of_prefix_lists(group: ClusterGroup, ports: &RuleTraffic, rules: &[&GroupRule<'_>]) -> Self {
        let records = rules.iter().copied().flat_map(records_of).collect();
        Self { scope: format!("any prefix list for {} of {group}", ports.ports_label()), records: Some(records) }
    }

    /// Describes what the rules admit beyond the `recorded` lines of a baseline, if anything.
    pub(super) fn excess_over(&self, recorded: &BTreeSet<String>) -> Option<String> {
        let Some(records) = &self.records else {
            return Some("the rules could not be read to compare them with the baseline".to_owned());
        };

        let accepted = AcceptedPackets::of(recorded, records);
        let excess: Vec<&String> = records.difference(recorded).filter(|record| !accepted.covers(record)).collect();
        (!excess.is_empty()).then(|| format!("the baseline does not accept {}", list(&excess)))
    }

    fn describe(&self) -> String {
        match &self.records {
            None => "whose rules could not be read".to_owned(),
            Some(records) if records.is_empty() => "which now admits nothing".to_owned(),
            Some(records) => format!("which now admits {}", list(&Vec::from_iter(records))),
        }
    }
}

fn records_of(rule: &GroupRule<'_>) -> Vec<String> {
    let sources = match (&rule.peer, &rule.rule.peer, &rule.form) {
        (RulePeerKind::Gone, ..) => Vec::new(),
        (RulePeerKind::Own(group), ..) => vec![format!("{GROUP}{}", group.role())],
        (RulePeerKind::Foreign(name), ..) if !name.is_empty() => vec![format!("{GROUP}{name}")],
        (_, Peer::Group(id), _) => vec![format!("{GROUP}{id}")],
        (_, _, Ok(traffic)) => traffic.remotes.iter().map(IpNet::to_string).collect(),
        (_, Peer::Cidr(text) | Peer::PrefixList(text), Err(_)) => vec![text.clone()],
    };

    // The ports are known even if the entries of a prefix list are not.
    let ports = RuleTraffic::of(rule.rule, Vec::new()).map_or_else(|| rule.ports_label(), |one| one.ports_label());
    sources.iter().map(|source| format!("{ports}{FROM}{source}")).collect()
}

/// The packets of a baseline's records. A record that cannot be parsed accepts nothing.
struct AcceptedPackets<'a> {
    from_blocks: PacketSet,
    /// For each group or unread prefix list, the packets to its accepted ports from any address.
    from_named: BTreeMap<&'a str, PacketSet>,
}

impl<'a> AcceptedPackets<'a> {
    /// A masked source stands for those blocks of the `current` records that it matches.
    fn of(recorded: &'a BTreeSet<String>, current: &BTreeSet<String>) -> Self {
        let blocks: BTreeSet<IpNet> = current.iter().filter_map(|record| parse(record)?.1.parse().ok()).collect();
        let mut from_blocks = Vec::new();
        let mut from_named: BTreeMap<&str, PacketSet> = BTreeMap::new();
        for (ports, source) in recorded.iter().filter_map(|record| parse(record)) {
            if let Ok(block) = source.parse() {
                from_blocks.push(inbound(&ports, vec![block]));
                continue;
            }
            from_blocks.push(inbound(&ports, select_masked(&blocks, &[source].into())));
            let known = from_named.entry(source).or_insert_with(PacketSet::none);
            *known = known.union(&inbound(&ports, all_addresses()));
        }
        Self { from_blocks: PacketSet::union_of(&from_blocks), from_named }
    }

    fn covers(&self, record: &str) -> bool {
        let Some((ports, source)) = parse(record) else { return false };
        if let Ok(block) = source.parse() {
            return inbound(&ports, vec![block]).is_subset_of(&self.from_blocks);
        }

        // The members of a group may have any address, and a prefix list may be of either family.
        let possible = if source.starts_with(GROUP) { vec![IpNet::default()] } else { all_addresses() };
        let rest = inbound(&ports, possible).difference(&self.from_blocks);
        rest.is_empty() || self.from_named.get(source).is_some_and(|named| rest.is_subset_of(named))
    }
}

/// Splits a record into its ports and its source.
fn parse(record: &str) -> Option<(RuleTraffic, &str)> {
    let (ports, source) = record.split_once(FROM)?;
    Some((RuleTraffic::from_ports_label(ports)?, source))
}

fn inbound(ports: &RuleTraffic, remotes: Vec<IpNet>) -> PacketSet {
    RuleTraffic { remotes, ..ports.clone() }.packets(Direction::In, &all_addresses())
}

fn list(records: &[&String]) -> String {
    let listed: Vec<&str> = records.iter().take(MAX_LISTED).map(|record| record.as_str()).collect();
    match records.len() - listed.len() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}

/// Replaces the source of a record with its mask if that is one of the `sensitive` blocks.
pub(super) fn mask_source(record: &str, sensitive: &[String]) -> String {
    if let Some((ports, source)) = record.split_once(FROM)
        && sensitive.iter().any(|text| text == source)
        && let Ok(block) = source.parse()
    {
        return format!("{ports}{FROM}{}", mask_block(&block));
    }
    record.to_owned()
}

/// Returns a note for each group or prefix list that is accepted whatever it admits: by a waiver, or by a baseline
/// entry without packets.
#[must_use]
pub fn unlimited_acceptance_notes(report: &VerifyReport, baseline: Option<&Baseline>) -> BTreeSet<String> {
    let mut notes = BTreeSet::new();
    for finding in &report.findings {
        let (Some(admission), Some(accepted)) = (&finding.admission, &finding.accepted) else { continue };
        let is_by_baseline = accepted.by == "baseline";
        if is_by_baseline && baseline.is_some_and(|baseline| baseline.packets.contains_key(&finding.fingerprint)) {
            continue;
        }

        let can_be_recorded = is_by_baseline && admission.records.is_some();
        let advice = if can_be_recorded { "; to accept only that, use --write-baseline again" } else { "" };
        let state = admission.describe();
        notes.insert(format!("the {} accepts {}, {state}{advice}", accepted.by, admission.scope));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> BTreeSet<String> {
        text.split("; ").filter(|line| !line.is_empty()).map(str::to_owned).collect()
    }

    #[test]
    fn records_are_compared_as_packets() {
        let masked = mask_source("tcp/22 from 192.0.2.0/24", &["192.0.2.0/24".to_owned()]);
        assert!(!masked.contains("192.0.2"), "{masked}");

        for (recorded, current, is_accepted) in [
            ("", "", true),
            ("", "icmp/all from 10.0.0.0/8", false),
            ("tcp/22 from 192.0.2.0/25; tcp/22 from 192.0.2.128/25", "tcp/22 from 192.0.2.0/24", true),
            ("all from 0.0.0.0/0", "tcp/22 from ::/0", false),
            ("tcp/20-30 from group a", "tcp/22 from group a", true),
            ("tcp/22 from group a", "tcp/22 from group b", false),
            ("tcp/22 from group a", "tcp/22 from 10.0.0.4/32", false),
            ("tcp/22 from pl-1", "tcp/22-23 from pl-1", false),
            ("tcp/22 from 0.0.0.0/0", "tcp/22 from pl-1", false),
            ("nonsense from 0.0.0.0/0", "tcp/22 from 10.0.0.0/8", false),
            (&masked, "tcp/22 from 192.0.2.0/25", true),
            (&masked, "tcp/22 from 192.0.2.0/23", false),
        ] {
            let admission = Admission { scope: "extra".to_owned(), records: Some(lines(current)) };
            assert_eq!(admission.excess_over(&lines(recorded)).is_none(), is_accepted, "{current} after {recorded}");
        }
        assert!(Admission { scope: "extra".to_owned(), records: None }.excess_over(&lines("")).is_some());
    }
}
