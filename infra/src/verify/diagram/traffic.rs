//! Turns the entries of the reachability matrix, and the packets of findings, into labelled wires and their senders.
//!
//! What a wider source may do is not repeated for the sources within it. Where a wire's labels do not say which of its
//! senders has which port, a note does.

use std::collections::BTreeMap;

use ipnet::IpNet;

use super::drawing::scene::{Label, Link, Origin, Part, Scene, Tone};
use super::findings::{NumberedFinding, PacketPath};
use super::parts::Inventory;
use crate::network::ProtocolPorts;
use crate::verify::layers::groups::RuleTraffic;
use crate::verify::layers::routes::{packets_from, packets_to};
use crate::verify::matrix::{Role, Source, SourceKind, TrafficEntry, TrafficMatrix, TrafficState, ports_label};

/// The most notes about ports. Another note refers to the matrix for the rest.
const MAX_NOTES: usize = 10;
/// The number of labels for which every wire has room.
const CERTAINLY_SHOWN: usize = 3;

struct Wiring<'a> {
    scene: &'a mut Scene,
    inventory: &'a Inventory<'a>,
    matrix: &'a TrafficMatrix,
    /// The ports of each source on a link, by the source's index.
    senders: BTreeMap<Link, BTreeMap<usize, Vec<String>>>,
}

/// Adds the wires and their senders, and records which findings lie on a wire.
pub(super) fn add(
    scene: &mut Scene,
    inventory: &Inventory<'_>,
    matrix: &TrafficMatrix,
    findings: &mut [NumberedFinding<'_>],
) {
    let mut wiring = Wiring { scene, inventory, matrix, senders: BTreeMap::new() };
    for entry in &matrix.entries {
        if wiring.is_worth_showing(entry) {
            wiring.add_entry(entry, findings);
        }
    }
    for finding in findings.iter_mut().filter(|finding| !finding.is_placed) {
        finding.is_placed = wiring.add_packet(finding);
    }

    wiring.add_senders();
    wiring.add_notes();
}

/// Returns an entry's label, with the number of the first finding about its ports. That finding is marked as placed, so
/// that it is not drawn a second time.
fn label_and_place_finding(entry: &TrafficEntry, findings: &mut [NumberedFinding<'_>]) -> Label {
    let is_dropped = entry.state.is_dropped();
    let mut label = Label { text: entry.ports.clone(), is_dropped, ..Label::default() };
    if !entry.state.is_violation() {
        return Label { tone: if is_dropped { Tone::Idle } else { Tone::Normal }, ..label };
    }

    // A finding has one sample packet, but its defect can block several flows. So every blocked entry is drawn as a
    // failure if any failed finding could have blocked it.
    let is_blocked = entry.state == TrafficState::Blocked;
    let has_cause = is_blocked && findings.iter().any(|finding| finding.tone == Tone::Bad && finding.may_block());
    label.tone = if has_cause { Tone::Bad } else { Tone::Warning };

    if let Some(index) = closest_finding(entry, findings) {
        let finding = &mut findings[index];
        finding.is_placed = true;
        label.tone = finding.tone.max(Tone::Warning);
        label.finding = Some(finding.number);
    }
    label
}

/// Returns the index of the first finding about the entry's ports, preferring one whose sample packet is in the entry.
fn closest_finding(entry: &TrafficEntry, findings: &[NumberedFinding<'_>]) -> Option<usize> {
    let mut first_about_ports = None;
    for (index, finding) in findings.iter().enumerate() {
        if let Some(path) = &finding.path
            && path.is_about(entry)
        {
            if entry.contains(&path.request) {
                return Some(index);
            }
            first_about_ports = first_about_ports.or(Some(index));
        }
    }
    first_about_ports
}

const fn origin(kind: SourceKind) -> Origin {
    match kind {
        SourceKind::Internet => Origin::Internet,
        SourceKind::Network => Origin::Networks,
        SourceKind::Vpc | SourceKind::Group | SourceKind::Balancer | SourceKind::Nodes => Origin::Vpc,
    }
}

/// Whether `outer` is a block around all of `inner`.
fn surrounds(outer: &Source, inner: &Source) -> bool {
    let [block] = outer.addresses.as_slice() else { return false };
    outer.kind <= SourceKind::Vpc
        && !inner.addresses.is_empty()
        && inner.addresses.iter().all(|address| block.contains(address))
}

impl Wiring<'_> {
    fn is_worth_showing(&self, entry: &TrafficEntry) -> bool {
        let source = &self.matrix.sources[entry.source];
        let is_exactly = |ports| entry.traffic == Some(RuleTraffic::of_packets(ports, Vec::new()));
        let api = self.inventory.network.ports().api;
        let is_api = entry.traffic.as_ref().is_some_and(|traffic| traffic.ports == (api..=api));
        // Outbound traffic and the load balancer's API traffic have wires of their own, so they are always shown.
        if entry.to == Role::Outbound || (source.kind == SourceKind::Balancer && is_api) {
            return true;
        }

        if !entry.state.is_violation() {
            let is_path_mtu_discovery = is_exactly(ProtocolPorts::TOO_LARGE);
            let is_unrouted_internet = source.kind == SourceKind::Internet && entry.state == TrafficState::Unrouted;
            let is_node_to_balancer = source.kind == SourceKind::Nodes && entry.to == Role::LoadBalancer;
            let is_clutter = is_path_mtu_discovery || is_unrouted_internet || is_node_to_balancer;
            if is_clutter {
                return false;
            }
        }

        !self.is_shown_by_wider_source(entry)
    }

    /// Whether a source that contains the entry's source has the same traffic to the same receiver.
    fn is_shown_by_wider_source(&self, entry: &TrafficEntry) -> bool {
        let source = &self.matrix.sources[entry.source];
        self.matrix.entries.iter().any(|other| {
            // Unintended traffic that arrives (`Open`) is worse than the same traffic stopped on its way (`Filtered`).
            let implies_state = other.state == entry.state
                || (entry.state == TrafficState::Filtered && other.state == TrafficState::Open);
            let is_wider = other.source != entry.source && surrounds(&self.matrix.sources[other.source], source);
            other.to == entry.to && other.traffic == entry.traffic && implies_state && is_wider
        })
    }

    fn add_entry(&mut self, entry: &TrafficEntry, findings: &mut [NumberedFinding<'_>]) {
        let kind = self.matrix.sources[entry.source].kind;
        let link = match (entry.to, kind) {
            (Role::Outbound, _) => return self.add_outbound(entry, findings),
            (Role::Nodes, SourceKind::Balancer) => return self.add_forwarded(entry, findings),
            (Role::Nodes, SourceKind::Nodes) => Link::Peers,
            (Role::Nodes, _) => Link::ToNodes(origin(kind)),
            (Role::LoadBalancer, _) => Link::ToBalancer(origin(kind)),
        };
        self.add_from(entry.source, link, label_and_place_finding(entry, findings));
    }

    /// Labels each zone's wire from the load balancer with the state of that zone's packets.
    fn add_forwarded(&mut self, entry: &TrafficEntry, findings: &mut [NumberedFinding<'_>]) {
        for (index, zone) in self.inventory.network.zones().iter().enumerate() {
            if let Some(part) = entry.within(&packets_to(vec![zone.private.into()])) {
                self.add_label(Link::Forward(index), label_and_place_finding(&part, findings));
            }
        }
    }

    /// Labels the wire to the S3 endpoint, and each zone's wire to its NAT gateway, or to the VPC endpoints if the
    /// network is offline. An existing VPC has a single wire, to the AWS services.
    fn add_outbound(&mut self, entry: &TrafficEntry, findings: &mut [NumberedFinding<'_>]) {
        let network = self.inventory.network;
        if network.vpc_id().is_some() {
            return self.add_label(Link::Services, label_and_place_finding(entry, findings));
        }

        let to_s3 = &self.matrix.to_s3_endpoint;
        if entry.ports == "tcp/443"
            && let Some(part) = entry.within(to_s3)
        {
            self.add_label(Link::Services, label_and_place_finding(&part, findings));
        }
        for (index, zone) in network.zones().iter().enumerate() {
            let Some(part) = entry.within(&packets_from(vec![zone.private.into()]).difference(to_s3)) else { continue };
            let label = label_and_place_finding(&part, findings);
            if part.state != TrafficState::Allowed || network.is_offline() {
                self.add_label(Link::Egress(index), label);
            } else if self.inventory.nat_zone(zone).is_some() {
                // An empty label draws the wire to the NAT gateway without text. The ports appear once, on the wire
                // from there to the internet.
                self.add_label(Link::Egress(index), Label::default());
                self.add_label(Link::Uplink, label);
            }
        }
    }

    /// Draws the packet of a finding that no entry of the matrix shows. Returns whether it was drawn.
    fn add_packet(&mut self, finding: &NumberedFinding<'_>) -> bool {
        let Some(path) = &finding.path else { return false };
        let needs_attention = finding.tone > Tone::Normal;
        if !needs_attention {
            return false;
        }

        let PacketPath { source, is_dropped, .. } = *path;
        let label =
            Label { text: ports_label(&path.traffic()), tone: finding.tone, is_dropped, finding: Some(finding.number) };
        let Some(link) = self.link_of_packet(finding, path) else { return false };

        self.add_from(source, link, label);
        true
    }

    /// Returns the link on which a finding's packet travels, or `None` if the picture has no such link.
    fn link_of_packet(&self, finding: &NumberedFinding<'_>, path: &PacketPath) -> Option<Link> {
        let PacketPath { request, source, to, is_dropped, .. } = *path;
        let is_in_existing_vpc = self.inventory.network.vpc_id().is_some();
        let zones = self.inventory.network.zones();
        let zone_of = |address| zones.iter().position(|zone| IpNet::V4(zone.private).contains(&address));
        let kind = self.matrix.sources[source].kind;

        match (to, kind) {
            (Role::Outbound, _) if is_in_existing_vpc => Some(Link::Services),
            // A packet that takes a wrong route does not pass the gateway.
            (Role::Outbound, _) if finding.is_about_routes() && !is_dropped => None,
            (Role::Outbound, _) => zone_of(request.source).map(Link::Egress),
            (Role::Nodes, SourceKind::Balancer) => zone_of(request.destination).map(Link::Forward),
            (Role::Nodes, SourceKind::Nodes) => Some(Link::Peers),
            (Role::Nodes, _) => Some(Link::ToNodes(origin(kind))),
            (Role::LoadBalancer, _) if self.scene.balancer.is_none() => None,
            (Role::LoadBalancer, _) => Some(Link::ToBalancer(origin(kind))),
        }
    }

    fn add_from(&mut self, source: usize, link: Link, label: Label) {
        let ports = self.senders.entry(link).or_default().entry(source).or_default();
        if !ports.contains(&label.text) {
            ports.push(label.text.clone());
        }
        self.add_label(link, label);
    }

    fn add_label(&mut self, link: Link, label: Label) {
        // A single node has no peer, so normal traffic between nodes is not drawn for it.
        if link == Link::Peers && self.inventory.network.nodes().len() == 1 && label.tone == Tone::Normal {
            return;
        }
        let labels = &mut self.scene.wires.entry(link).or_default().labels;
        // Findings about the same ports on one wire share the label of the first.
        let is_same = |other: &Label| {
            other.text == label.text && other.tone == label.tone && other.is_dropped == label.is_dropped
        };
        if let Some(known) = labels.iter_mut().find(|other| is_same(other)) {
            known.finding = known.finding.or(label.finding);
        } else {
            labels.push(label);
        }
    }

    /// Adds the cards of the senders outside the cluster.
    fn add_senders(&mut self) {
        let links_from = |origin| [Link::ToBalancer(origin), Link::ToNodes(origin)];

        let internet = self.sender_card("Internet", &links_from(Origin::Internet));
        let networks = self.sender_card("Private networks", &links_from(Origin::Networks));
        let vpc_clients = self.sender_card("Clients in the VPC", &[Link::ToBalancer(Origin::Vpc)]);
        let vpc_hosts = self.sender_card("Hosts in the VPC", &[Link::ToNodes(Origin::Vpc)]);

        // A scene with an internet gateway already has a plain card for the internet, kept if there is no sender.
        if internet.is_some() {
            self.scene.internet = internet;
        }
        self.scene.networks = networks;
        self.scene.vpc_clients = vpc_clients;
        self.scene.vpc_hosts = vpc_hosts;
    }

    /// Returns a card that lists each source that sends on these links, or `None` if there is none.
    fn sender_card(&self, title: &str, links: &[Link]) -> Option<Part> {
        let mut sources: Vec<usize> =
            links.iter().filter_map(|link| self.senders.get(link)).flat_map(BTreeMap::keys).copied().collect();
        sources.sort_unstable();
        sources.dedup();
        let lines: Vec<String> = sources.iter().map(|index| describe(&self.matrix.sources[*index])).collect();
        (!lines.is_empty()).then(|| self.inventory.part(title, &lines))
    }

    /// Lists each sender's ports in a note, for the wires whose senders differ in ports or whose labels may not fit.
    fn add_notes(&mut self) {
        let mut notes = Vec::new();
        for (link, senders) in &self.senders {
            let Some(first_ports) = senders.values().next() else { continue };
            let all_labels_fit = first_ports.len() <= CERTAINLY_SHOWN;
            let senders_have_same_ports = senders.values().all(|ports| ports == first_ports);
            if all_labels_fit && senders_have_same_ports {
                continue;
            }
            let receiver = if matches!(link, Link::ToBalancer(_)) { "the load balancer" } else { "the nodes" };
            for (source, ports) in senders {
                let heading = match link {
                    Link::Peers => "Between the nodes".to_owned(),
                    _ => format!("From {} to {receiver}", self.matrix.sources[*source].name),
                };
                notes.push(format!("{heading}: {}", ports.join(", ")));
            }
        }

        if notes.len() > MAX_NOTES {
            notes.truncate(MAX_NOTES);
            notes.push("For all sources, run: kvctl verify reachability".to_owned());
        }
        self.scene.notes.append(&mut notes);
    }
}

/// Returns a source's line on its card, whose title already says "Internet" or "VPC".
fn describe(source: &Source) -> String {
    match source.addresses.as_slice() {
        [block] if source.kind <= SourceKind::Vpc => block.to_string(),
        _ => source.name.clone(),
    }
}
