//! Turns the openings and the unknown rules of one security group into findings.
//!
//! All rules of the group decide how severe an opening is. Only the packets of the examined rules are reported, which
//! for a comparison are the parts that the plan adds.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use packets::PacketSet;

use super::arrival::{ArrivalTracer, PublicMembers};
use super::checks::{DATABASE, LIMITED_SOURCES, RULES_ARE_KNOWN};
use super::exposed::UNKNOWN_PATH;
use super::index::InventoryIndex;
use super::inventory::{GroupMember, InventoryGroup, unidentified_label};
use super::masks::{mask_block, mask_name};
use super::opening::{Opening, configured_database_packets, find_openings, is_public};
use super::rules::{AdmittedTraffic, ParsedRule, Redaction, RulePeer};
use super::sets::{IpFamily, clip, describe_sources, to_rows, to_set, with_sources};
use crate::verify::defects::ExposureDefect;
use crate::verify::extent::Extent;
use crate::verify::finding::{Finding, FindingTraffic, Severity, SourceLocation, TrafficPart};
use crate::verify::layers::groups::RuleTraffic;

/// One security group under examination.
pub(super) struct GroupReview<'a> {
    pub(super) index: &'a InventoryIndex<'a>,
    pub(super) tracer: &'a ArrivalTracer<'a>,
    pub(super) group: &'a InventoryGroup,
    /// The members that a plan newly exposes to the examined rules; empty if the rules themselves are examined.
    pub(super) exposed: Vec<&'a GroupMember>,
    /// All inbound rules.
    pub(super) rules: Vec<ParsedRule<'a>>,
    /// The rules, or parts of rules, about which findings are reported.
    pub(super) examined: Vec<ParsedRule<'a>>,
    pub(super) redaction: Redaction,
}

impl<'a> GroupReview<'a> {
    pub(super) fn findings(&self) -> Vec<Finding> {
        let openings =
            find_openings(self.rules.iter().filter(|rule| rule.has_known_addresses()), &self.database_packets());

        // If a rule's packets would be only informational even if they arrived, an unknown path changes nothing. Such a
        // rule is treated as known.
        let mut examined = self.examined.clone();
        for rule in examined.iter_mut().filter(|rule| rule.has_unknown_path) {
            let packets = to_set([&rule.form]);
            let mut parts = openings.iter().flat_map(|opening| opening.parts_within(&packets));
            if parts.all(|part| part.severity == Severity::Info) {
                rule.unknown = None;
            }
        }

        let open = openings.iter().filter_map(|opening| self.opening_finding(opening, &examined));
        open.chain(self.own_address_findings()).chain(self.unknown_findings(&examined)).collect()
    }

    /// Adds the responsible rules, their location and their packets (`parts`) to a finding. The finding takes the
    /// severity of the most severe part.
    pub(super) fn with_evidence(&self, finding: Finding, rules: &[ParsedRule<'_>], parts: Vec<TrafficPart>) -> Finding {
        let rule_names: BTreeSet<&str> = rules.iter().map(|rule| rule.place).collect();
        let members: BTreeSet<&str> = self.exposed.iter().map(|member| member.place.as_str()).collect();

        let mut labels = vec![self.group.label.clone(), self.group.id.clone()];
        // A run without the Terraform source may know the group only as "the group of RULE". Waivers and baselines from
        // such a run must still match.
        labels.extend(rule_names.iter().map(|place| unidentified_label(place)));
        let records = rules.iter().flat_map(|rule| self.baseline_records(rule)).collect();
        let sources = rules.iter().flat_map(|rule| &rule.form.remotes).copied().collect();
        let location = self.source_location(&members, rules);
        let maybe_critical = self.maybe_critical_packets(&parts);

        Finding {
            severity: parts.iter().map(|part| part.severity).max().unwrap_or(finding.severity),
            because: rule_names.into_iter().chain(members).map(str::to_owned).collect(),
            location,
            traffic: Some(Box::new(FindingTraffic {
                labels,
                name: self.group.name.clone(),
                parts,
                records,
                sources,
                to_databases: self.database_packets(),
                maybe_critical,
            })),
            ..finding
        }
    }

    /// Locates a finding at an exposed member, or else at the rule with the largest block, or else at the group.
    fn source_location(&self, members: &BTreeSet<&str>, rules: &[ParsedRule<'_>]) -> Option<SourceLocation> {
        let locations = &self.index.inventory.locations;
        let widest = rules.iter().min_by_key(|rule| rule.form.remotes.iter().map(IpNet::prefix_len).min());
        let mut candidates =
            members.iter().copied().chain(widest.map(|rule| rule.place)).chain([self.group.label.as_str()]);
        candidates.find_map(|place| locations.get(place)).cloned()
    }

    fn database_packets(&self) -> PacketSet {
        configured_database_packets(&self.index.database_ports(&self.group.id))
    }

    fn members(&self) -> &[&'a GroupMember] {
        if self.exposed.is_empty() { self.index.members(&self.group.id) } else { &self.exposed }
    }

    /// Makes the packets to database ports critical if nothing is known to stop them before a public member. They
    /// move to parts of their own. `public` decides whether a member with unknown addresses counts as public.
    fn raise_databases(&self, mut parts: Vec<TrafficPart>, public: PublicMembers) -> Vec<TrafficPart> {
        let mut raised = Vec::new();
        for part in parts.iter_mut().filter(|part| part.check == DATABASE.id) {
            let may_arrive = self.tracer.reach(self.members(), public).possible;
            let critical = part.packets.intersection(&may_arrive);
            part.packets = part.packets.difference(&critical);
            raised.push(TrafficPart { severity: Severity::Critical, packets: critical, ..part.clone() });
        }
        parts.into_iter().chain(raised).filter(|part| !part.packets.is_empty()).collect()
    }

    /// Returns the packets to database ports that are not critical only because the input does not show who gets them.
    fn maybe_critical_packets(&self, parts: &[TrafficPart]) -> PacketSet {
        let is_below_critical = |part: &&TrafficPart| part.check == DATABASE.id && part.severity < Severity::Critical;
        let packets = PacketSet::union_of(parts.iter().filter(is_below_critical).map(|part| &part.packets));
        if packets.is_empty() {
            return packets;
        }
        packets.intersection(&self.tracer.worst_reach(self.group, self.members()))
    }

    /// Returns what a baseline stores for a rule: one `PORTS from PEER` per peer, with sensitive peers masked.
    fn baseline_records(&self, rule: &ParsedRule<'_>) -> Vec<String> {
        let is_hidden = self.redaction.hides_peers(&rule.form);
        let peers = match &rule.peer {
            RulePeer::Addresses if is_hidden => rule.form.remotes.iter().map(mask_block).collect(),
            named if is_hidden => vec![mask_name(named.name())],
            RulePeer::Addresses => rule.form.remotes.iter().map(IpNet::to_string).collect(),
            named => vec![named.name().to_owned()],
        };
        peers.into_iter().map(|peer| format!("{} from {peer}", rule.form.ports_label())).collect()
    }

    /// Reports the part of an opening that the examined rules cause, if there is any.
    fn opening_finding(&self, opening: &Opening<'_>, examined: &[ParsedRule<'a>]) -> Option<Finding> {
        let Opening { range, family, .. } = opening;
        let rules = rules_within(opening, examined);

        let admitted = to_set(rules.iter().map(|rule| &rule.form));
        let open_traffic = self.raise_databases(opening.parts_within(&admitted), PublicMembers::Known);
        let most_severe = open_traffic.iter().max_by_key(|part| part.severity)?;
        let (witness, arrival) = self.tracer.trace(self.group, self.members(), &most_severe.packets, *family);

        let ports = merged_ports(&rules);
        let port_names: Vec<String> = ports.iter().map(RuleTraffic::to_string).collect();
        // The name of a service would reveal its port.
        let services = if self.redaction.hides_ports { Vec::new() } else { opening.services(&ports) };
        let has_limited_sources = opening.check.id == LIMITED_SOURCES.id;
        let defect = ExposureDefect::Open {
            sources: &self.public_sources(&rules, range),
            is_internet: !has_limited_sources,
            ports: &self.redaction.ports(port_names.join(", ")),
            services: &services,
            group: &self.group.label,
            arrival: &arrival.to_string(),
            is_wide: has_limited_sources && most_severe.severity > Severity::Info,
        };

        let item = self.fingerprint_item(opening);
        let witness = if self.redaction.hides_witness(range) { None } else { witness };
        // The same packets are worse once a public member can receive them.
        let is_critical = most_severe.severity == Severity::Critical;
        let extent = Extent::of_values(is_critical.then_some("a public member behind the open database port"));
        let finding = Finding { witness, extent, ..opening.check.finding(self.group.subject(), &[item], &defect) };
        Some(self.with_evidence(finding, &rules, open_traffic))
    }

    /// Identifies an opening in a finding's fingerprint, by its group, ports and address family.
    fn fingerprint_item(&self, opening: &Opening<'_>) -> String {
        let suffix = if opening.family == IpFamily::V4 { "" } else { "/ipv6" };
        format!("{}/{}{suffix}", self.group.label, self.redaction.ports(opening.range.ports_label()))
    }

    fn public_sources(&self, rules: &[ParsedRule<'_>], range: &RuleTraffic) -> Vec<String> {
        if self.redaction.hides_peers(range) {
            return vec!["a sensitive source".to_owned()];
        }
        let all = Vec::from_iter(rules.iter().flat_map(|rule| &rule.form.remotes).copied().collect::<BTreeSet<_>>());
        let public: Vec<IpNet> = all.iter().copied().filter(is_public).collect();

        // The private blocks are included only if that shortens the list, as when all blocks together can be written as
        // "0.0.0.0/0 except X".
        let described = describe_sources(&all);
        if described.len() < public.len() { described } else { describe_sources(&public) }
    }

    /// Reports the rules whose source is a public address that the plan itself creates, such as an Elastic IP. Each
    /// port range gets one informational finding.
    fn own_address_findings(&self) -> Vec<Finding> {
        let mut by_ports: BTreeMap<String, Vec<ParsedRule<'a>>> = BTreeMap::new();
        for rule in &self.examined {
            if rule.unknown.is_none() && matches!(rule.peer, RulePeer::Own { is_public: true, .. }) {
                by_ports.entry(rule.form.ports_label()).or_default().push(rule.clone());
            }
        }

        let mut findings = Vec::new();
        for (label, rules) in by_ports {
            let Some(first) = rules.first() else { continue };
            let names: BTreeSet<String> = rules.iter().map(|rule| rule.peer.name().to_owned()).collect();
            let defect = ExposureDefect::Open {
                sources: &Vec::from_iter(names),
                is_internet: false,
                ports: &self.redaction.ports(first.form.to_string()),
                services: &[],
                group: &self.group.label,
                arrival: "the plan creates the source",
                is_wide: false,
            };
            let item = format!("{}/{}/own", self.group.label, self.redaction.ports(label));
            let finding = LIMITED_SOURCES.finding(self.group.subject(), &[item], &defect);
            findings.push(self.with_evidence(finding, &rules, rules.iter().map(own_address_part).collect()));
        }
        findings
    }

    /// Reports each unknown value that could open something, with the severity of its worst case.
    fn unknown_findings(&self, examined: &[ParsedRule<'a>]) -> Vec<Finding> {
        if examined.iter().all(|rule| rule.unknown.is_none()) {
            return Vec::new();
        }

        let known = self.already_admitted();
        let mut by_cause: BTreeMap<&str, Vec<ParsedRule<'a>>> = BTreeMap::new();
        for rule in examined {
            if let Some(what) = &rule.unknown {
                by_cause.entry(what).or_default().extend(known.remainder(rule));
            }
        }

        let worst_openings =
            find_openings(self.rules.iter().filter(|rule| rule.has_addresses()), &self.database_packets());
        let mut findings = Vec::new();
        for (what, rules) in by_cause {
            let worst_traffic =
                self.raise_databases(worst_case_parts(&rules, &worst_openings), PublicMembers::Possible);
            if worst_traffic.is_empty() {
                continue;
            }

            let fingerprint_item = format!("{}/{what}", self.group.label);
            let finding =
                RULES_ARE_KNOWN.finding(self.group.subject(), &[fingerprint_item], &ExposureDefect::Unknown { what });
            let mut finding = self.with_evidence(finding, &rules, worst_traffic);
            // If the doubt is about one resource, a waiver may name that instead of its group.
            if let Some((traffic, place)) = finding.traffic.as_mut().zip(what.strip_prefix(UNKNOWN_PATH)) {
                traffic.labels.push(place.to_owned());
            }
            findings.push(finding);
        }
        findings
    }

    /// Returns the traffic for which an unknown value does not matter, because known rules admit it anyway.
    fn already_admitted(&self) -> AdmittedTraffic {
        // For a newly exposed member the path may be what is unknown, and then all packets matter.
        if !self.exposed.is_empty() {
            return AdmittedTraffic::of(&[]);
        }
        let known_rules: Vec<ParsedRule<'a>> =
            self.rules.iter().filter(|rule| rule.unknown.is_none()).cloned().collect();
        AdmittedTraffic::of(&known_rules)
    }
}

/// Returns the rules that contribute to an opening, narrowed to its ports and its address family.
fn rules_within<'a>(opening: &Opening<'_>, rules: &[ParsedRule<'a>]) -> Vec<ParsedRule<'a>> {
    let candidates = rules.iter().filter(|rule| {
        rule.form.overlaps_ports(&opening.range) && rule.has_known_addresses() && opening.places.contains(rule.place)
    });
    let narrowed = candidates.map(|rule| {
        let mut form = clip(&rule.form, &opening.range);
        form.remotes.retain(|block| IpFamily::of(block.addr()) == opening.family);
        ParsedRule { form, ..rule.clone() }
    });
    // The range may also hold the ports of other checks, so a rule can overlap it and still miss this opening.
    let shares_packets = |rule: &ParsedRule<'a>| !opening.parts_within(&to_set([&rule.form])).is_empty();
    narrowed.filter(shares_packets).collect()
}

/// Returns the rules' ports as ranges. All rules get the same source here, because only then do their ports merge.
fn merged_ports(rules: &[ParsedRule<'_>]) -> Vec<RuleTraffic> {
    let ports: Vec<RuleTraffic> = rules.iter().map(|rule| with_sources(&rule.form, IpFamily::V4.addresses())).collect();
    if ports.len() == 1 { ports } else { to_rows(&to_set(&ports)) }
}

/// Returns what the rules would open if their unknown values took the worst case, given the openings of that case.
fn worst_case_parts(rules: &[ParsedRule<'_>], worst_openings: &[Opening<'_>]) -> Vec<TrafficPart> {
    let packets: PacketSet = to_set(rules.iter().filter(|rule| rule.has_addresses()).map(|rule| &rule.form));
    let mut parts = Vec::new();
    for opening in worst_openings {
        if rules.iter().any(|rule| rule.form.overlaps_ports(&opening.range)) {
            parts.extend(opening.parts_within(&packets));
        }
    }

    // The openings cover only CIDR blocks, so they lack the public addresses that the plan has yet to create.
    let from_planned_addresses = rules.iter().filter(|rule| matches!(rule.peer, RulePeer::Own { is_public: true, .. }));
    parts.extend(from_planned_addresses.map(own_address_part));
    parts
}

fn own_address_part(rule: &ParsedRule<'_>) -> TrafficPart {
    let peer = rule.peer.name().to_owned();
    let packets = to_set([&rule.form]);
    TrafficPart { check: LIMITED_SOURCES.id, severity: Severity::Info, peer, packets }
}
