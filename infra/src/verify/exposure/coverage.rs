//! Applies waivers and baseline entries to exposure findings as sets of packets.
//!
//! Each one grants some packets of one group. A finding is accepted when the grants cover its packets, so closing part
//! of an accepted opening never makes it new, and widening it always does.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use packets::{PacketSet, all_addresses};

use super::checks::{DATABASE, DENIED, LIMITED_SOURCES, RULES_ARE_KNOWN};
use super::inventory::SENSITIVE;
use super::masks::{mask_name, select_masked};
use super::opening::PORT_CLASSES;
use super::rules::CIDR_PEER_NAME;
use super::sets::{IpFamily, all_traffic, from_sources, to_set, with_sources};
use crate::network::Waiver;
use crate::verify::finding::{Finding, FindingStatus, Severity, TrafficPart};
use crate::verify::layers::groups::RuleTraffic;

/// Packets that a waiver or a baseline entry accepts.
#[derive(Clone)]
pub(in crate::verify) struct Grant<'a> {
    check: &'a str,
    peers: GrantedPeers<'a>,
    packets: PacketSet,
    /// The packets that the entry names, on the ports of any check.
    named: PacketSet,
}

/// The peers from which a grant accepts its packets.
#[derive(Clone)]
enum GrantedPeers<'a> {
    Any,
    /// Any peers, as long as they are too few to raise the severity above info.
    Few,
    /// The peer with this name, which is empty for addresses.
    Named(&'a str),
    /// The sensitive peers with these masks.
    Masked(BTreeSet<&'a str>),
}

/// The result of applying a grant to a finding.
#[derive(Default)]
pub(in crate::verify) struct GrantEffect {
    /// Whether the grant is still needed, so that it must not be reported as unused.
    pub(in crate::verify) is_used: bool,
    /// Whether the grant covered the last packets that made the finding count.
    pub(in crate::verify) accepts: bool,
}

impl Grant<'_> {
    /// Removes the granted packets from a finding, and lowers its severity to that of the remaining packets.
    pub(in crate::verify) fn apply(&self, finding: &mut Finding) -> GrantEffect {
        match &finding.traffic {
            // Which further ports belong to this check depends on the finding's group.
            Some(traffic) if self.check == DATABASE.id => {
                let packets = self.packets.union(&self.named.intersection(&traffic.to_databases));
                Self { packets, ..self.clone() }.remove_packets(finding)
            }
            _ => self.remove_packets(finding),
        }
    }

    fn remove_packets(&self, finding: &mut Finding) -> GrantEffect {
        let Some(traffic) = &mut finding.traffic else { return GrantEffect::default() };
        let mut has_removed_packets = false;
        let mut is_used = false;
        for part in &mut traffic.parts {
            if self.applies_to(&finding.id, part)
                && let Some(granted) = self.packets_for(part, &traffic.sources)
            {
                part.packets = part.packets.difference(&granted);
                has_removed_packets = true;
                // Informational packets of another check's finding are no reason to keep this grant.
                is_used |= self.check == finding.id || part.severity > Severity::Info;
            }
        }

        let remaining_severity = remaining_severity(finding);
        finding.severity = remaining_severity.unwrap_or(finding.severity);
        GrantEffect { is_used, accepts: has_removed_packets && remaining_severity.is_none() }
    }

    /// A port that may be open to the internet may also be open to fewer addresses.
    fn applies_to(&self, finding: &str, part: &TrafficPart) -> bool {
        let is_for_internet = class_ports(self.check).is_some() && part.check != DENIED.id;
        (self.check == finding || self.check == part.check || is_for_internet) && part.packets.overlaps(&self.packets)
    }

    /// Returns the packets that this grant accepts from the part's peer, or `None` if it is for other peers. `sources`
    /// are the CIDR blocks of the finding's rules.
    fn packets_for(&self, part: &TrafficPart, sources: &BTreeSet<IpNet>) -> Option<PacketSet> {
        match &self.peers {
            GrantedPeers::Any => Some(self.packets.clone()),
            // A severity above info means that the part has more than a few sources.
            GrantedPeers::Few => (part.severity == Severity::Info).then(|| self.packets.clone()),
            GrantedPeers::Named(name) => (*name == part.peer).then(|| self.packets.clone()),
            GrantedPeers::Masked(masks) => self.packets_for_masks(masks, part, sources),
        }
    }

    /// Returns the packets that this grant accepts from the peers behind `masks`, or `None` if the part has no such
    /// peer. A baseline stores a mask in place of a sensitive peer's name or CIDR block.
    fn packets_for_masks(
        &self,
        masks: &BTreeSet<&str>,
        part: &TrafficPart,
        sources: &BTreeSet<IpNet>,
    ) -> Option<PacketSet> {
        let is_named_peer = part.peer != CIDR_PEER_NAME;
        if is_named_peer && masks.contains(mask_name(&part.peer).as_str()) {
            return Some(self.packets.clone());
        }
        let granted = self.packets.intersection(&from_sources(select_masked(sources, masks)));
        if granted.overlaps(&part.packets) { Some(granted) } else { None }
    }
}

/// Returns the highest severity of the finding's packets that still need a grant, or `None` if none do.
fn remaining_severity(finding: &Finding) -> Option<Severity> {
    let parts = &finding.traffic.as_ref()?.parts;
    let highest = parts.iter().filter(|part| !part.packets.is_empty()).map(|part| part.severity).max()?;

    // A finding with the status `Unknown` fails the run at any severity. Once its severe packets are granted, the
    // informational rest is ignored, so that it needs no waiver of its own.
    let ignores_info = finding.status == FindingStatus::Unknown && finding.severity > Severity::Info;
    if ignores_info && highest == Severity::Info { None } else { Some(highest) }
}

/// Whether a waiver must name the finding's sources. Its fingerprint stays the same however large they become.
pub(in crate::verify) fn needs_named_sources(finding: &Finding) -> bool {
    finding.id == LIMITED_SOURCES.id && finding.severity > Severity::Info
}

/// The packets that belong to a check of ports that are open to the internet.
fn class_ports(check: &str) -> Option<&'static PacketSet> {
    PORT_CLASSES.iter().find(|(known, _)| known.id == check).map(|(_, ports)| ports)
}

/// Grants those of the `named` packets that belong to the check.
fn within_class<'a>(check: &'a str, peers: GrantedPeers<'a>, named: PacketSet) -> Grant<'a> {
    let packets = class_ports(check).map_or_else(|| named.clone(), |ports| named.intersection(ports));
    Grant { check, peers, packets, named }
}

/// Grants the packets that a check and an explicit range stand for. Release 0.3.0 reported a whole range under its most
/// severe check, so naming that check accepts the whole range.
fn range_grant<'a>(check: &'a str, range: &RuleTraffic) -> Grant<'a> {
    let grant = within_class(check, GrantedPeers::Any, to_set([range]));
    let most_severe = PORT_CLASSES.iter().find(|(_, ports)| ports.overlaps(&grant.named));
    if most_severe.is_some_and(|(known, _)| known.id == check) {
        Grant { packets: grant.named.clone(), ..grant }
    } else {
        grant
    }
}

/// Splits `GROUP/PORTS` into the group and its traffic. The suffix `/ipv6` selects IPv6 sources, and `/own` marks an
/// address that the plan creates. A group may contain slashes, so every split that parses is returned.
fn split_ports(text: &str, default_sources: Vec<IpNet>) -> Vec<(&str, RuleTraffic)> {
    let (text, sources) = match (text.strip_suffix("/ipv6"), text.strip_suffix("/own")) {
        (Some(rest), _) => (rest, IpFamily::V6.addresses()),
        (_, Some(rest)) => (rest, all_addresses()),
        _ => (text, default_sources),
    };

    // The ports are the last segment, as in `all`, or the last two, as in `tcp/22`.
    let segment_starts_from_right = text.rmatch_indices('/').map(|(slash, _)| slash + 1).chain([0]);
    let split_at = |start: usize| {
        let ports = match &text[start..] {
            SENSITIVE => all_traffic(Vec::new()),
            label => RuleTraffic::from_ports_label(label)?,
        };
        let group = &text[..start.saturating_sub(1)];
        Some((group, with_sources(&ports, sources.clone())))
    };
    segment_starts_from_right.take(2).filter_map(split_at).collect()
}

/// Whether a waiver's resource may be read as `GROUP/PORTS`.
fn may_select_ports(check: &str, resource: &str) -> bool {
    // In the fingerprint of a `denied` row, the ports only identify the row.
    let is_denied_row = check == DENIED.id;
    let is_redacted = resource.contains(SENSITIVE);
    // Read as ports, a bare `all` would grant every packet of every group.
    let is_bare_all = resource == "all";
    !(is_denied_row || is_redacted || is_bare_all)
}

/// The grants of one waiver, each with the group that it names.
pub(in crate::verify) struct WaiverGrants<'a>(Vec<(&'a str, Grant<'a>)>);

impl<'a> WaiverGrants<'a> {
    /// A waiver grants no packets if its sources do not parse, or if its check is not about packets.
    pub(in crate::verify) fn of(waiver: &'a Waiver) -> Self {
        let check = waiver.check.as_str();
        let Ok((resource, sources)) = Waiver::split_sources(check, waiver.resource.as_deref().unwrap_or_default())
        else {
            return Self(Vec::new());
        };
        let is_about_packets =
            class_ports(check).is_some() || [LIMITED_SOURCES.id, DENIED.id, RULES_ARE_KNOWN.id].contains(&check);
        if !is_about_packets {
            return Self(Vec::new());
        }

        let readings = resource_readings(check, resource);
        let (peers, from_waived_sources) = match sources {
            Some(blocks) => (GrantedPeers::Named(CIDR_PEER_NAME), from_sources(blocks)),
            // A waiver for a few unnamed sources must stop applying when the port is opened to many.
            None if check == LIMITED_SOURCES.id => (GrantedPeers::Few, PacketSet::all()),
            None => (GrantedPeers::Any, PacketSet::all()),
        };
        let limit = |grant: &Grant<'_>| Grant {
            check,
            peers: peers.clone(),
            packets: grant.packets.intersection(&from_waived_sources),
            named: grant.named.intersection(&from_waived_sources),
        };
        Self(readings.iter().map(|(group, grant)| (*group, limit(grant))).collect())
    }

    /// The grants that name the finding's group.
    pub(in crate::verify) fn matching(&self, finding: &Finding) -> Vec<&Grant<'a>> {
        let Some(traffic) = &finding.traffic else { return Vec::new() };
        let names_group = |group: &str| {
            group.is_empty() || traffic.name == group || traffic.labels.iter().any(|label| label == group)
        };
        self.0.iter().filter(|(group, _)| names_group(group)).map(|(_, grant)| grant).collect()
    }
}

/// Returns each group that a waiver's resource may name, with the packets that it then selects. The resource is `GROUP`
/// or `GROUP/PORTS`, and starts with `CHECK/` if it is a whole fingerprint.
fn resource_readings<'a>(check: &'a str, resource: &'a str) -> Vec<(&'a str, Grant<'a>)> {
    let resource = resource.strip_prefix(check).and_then(|rest| rest.strip_prefix('/')).unwrap_or(resource);
    let mut readings = vec![(resource, within_class(check, GrantedPeers::Any, PacketSet::all()))];
    if may_select_ports(check, resource) {
        let ranges = split_ports(resource, all_addresses()).into_iter();
        readings.extend(ranges.map(|(group, range)| (group, range_grant(check, &range))));
    }
    readings
}

/// The grants of a baseline with their fingerprints, by group label. Those of `denied` rows are found by fingerprint.
pub(in crate::verify) struct BaselineGrants<'a>(BTreeMap<&'a str, Vec<(&'a str, Grant<'a>)>>);

impl<'a> BaselineGrants<'a> {
    /// Builds the grants of a baseline. `records` lists the accepted ports and sources of each fingerprint.
    pub(in crate::verify) fn of(records: &'a BTreeMap<String, BTreeSet<String>>) -> Self {
        let mut by_key: BTreeMap<&str, Vec<(&str, Grant<'_>)>> = BTreeMap::new();
        for (fingerprint, records) in records {
            let Some((check, item)) = fingerprint.split_once('/') else { continue };
            // The grants for a `denied` row are looked up by fingerprint, and all others by the group that it names.
            let keyed_ranges = if check == DENIED.id {
                vec![(fingerprint.as_str(), all_traffic(all_addresses()))]
            } else {
                // The item is `GROUP/PORTS`, and is about IPv4 unless a suffix says otherwise.
                split_ports(item, IpFamily::V4.addresses())
            };
            for (key, range) in keyed_ranges {
                let grants = recorded_grants(check, records, &range.remotes);
                by_key.entry(key).or_default().extend(grants.into_iter().map(|grant| (fingerprint.as_str(), grant)));
            }
        }
        Self(by_key)
    }

    /// The grants for the finding's group, those of its own entry first.
    pub(in crate::verify) fn matching(&self, finding: &Finding) -> Vec<&(&'a str, Grant<'a>)> {
        let Some(traffic) = &finding.traffic else { return Vec::new() };
        let keys: BTreeSet<&String> = traffic.labels.iter().chain([&finding.fingerprint]).collect();
        let mut grants: Vec<_> = keys.into_iter().filter_map(|key| self.0.get(key.as_str())).flatten().collect();
        grants.sort_by_key(|(fingerprint, _)| *fingerprint != finding.fingerprint);
        grants
    }
}

/// Parses records such as `tcp/22 from 192.0.2.0/24`. An unreadable record grants nothing. A peer that is recorded by
/// name or as a mask has no addresses, so it gets the whole address `families`.
fn recorded_grants<'a>(check: &'a str, records: &'a BTreeSet<String>, families: &[IpNet]) -> Vec<Grant<'a>> {
    let ports_and_peers = records.iter().filter_map(|record| record.split_once(" from "));
    let (masked, plain): (Vec<_>, Vec<_>) = ports_and_peers.partition(|(_, peer)| peer.starts_with(SENSITIVE));
    let mut grants = plain_grants(check, &plain, families);
    grants.extend(masked_grants(check, &masked, families));
    grants
}

/// Builds one grant per peer from baseline records of ports and a peer. A named peer gets all addresses in `families`.
fn plain_grants<'a>(check: &'a str, records: &[(&'a str, &'a str)], families: &[IpNet]) -> Vec<Grant<'a>> {
    // The key `None` stands for any peer.
    let mut by_peer: BTreeMap<Option<&str>, Vec<RuleTraffic>> = BTreeMap::new();
    for &(ports, peer) in records {
        // A record for a whole address family also covers named peers, but a smaller block covers only addresses.
        let (granted_peer, remotes) = match peer.parse::<IpNet>() {
            Ok(block) if block.prefix_len() == 0 => (None, vec![block]),
            Ok(block) => (Some(CIDR_PEER_NAME), vec![block]),
            Err(_) => (Some(peer), families.to_vec()),
        };
        let traffic = RuleTraffic::from_ports_label(ports).map(|ports| with_sources(&ports, remotes));
        by_peer.entry(granted_peer).or_default().extend(traffic);
    }

    let grants = by_peer.into_iter().map(|(peer, traffic)| {
        within_class(check, peer.map_or(GrantedPeers::Any, GrantedPeers::Named), to_set(&traffic))
    });
    grants.collect()
}

/// Builds one grant per readable port range from baseline records of ports and the mask that hides a sensitive peer.
fn masked_grants<'a>(check: &'a str, records: &[(&'a str, &'a str)], families: &[IpNet]) -> Vec<Grant<'a>> {
    let mut masks_by_ports: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for &(ports, mask) in records {
        masks_by_ports.entry(ports).or_default().insert(mask);
    }

    let grants = masks_by_ports.into_iter().filter_map(|(ports, masks)| {
        let traffic = with_sources(&RuleTraffic::from_ports_label(ports)?, families.to_vec());
        Some(within_class(check, GrantedPeers::Masked(masks), to_set([&traffic])))
    });
    grants.collect()
}
