//! Numbers the findings of a report, finds the path of each one's packet, and lists them.
//!
//! A finding whose packet has no wire in the picture is put on its resource instead. One about a resource that is not
//! drawn, such as a bucket, is only listed.

use std::net::IpAddr;

use ipnet::IpNet;
use packets::Packet;

use super::drawing::scene::{ListedFinding, Part, Scene, Tone};
use super::parts::Inventory;
use crate::network::Network;
use crate::resource::{Kind, ResourceKey};
use crate::verify::finding::{Finding, FindingStatus, Severity, Witness};
use crate::verify::layers::flows::HTTPS_PORT;
use crate::verify::layers::groups::RuleTraffic;
use crate::verify::matrix::{Role, SourceKind, TrafficEntry, TrafficMatrix, TrafficState};
use crate::verify::render::{VerifyDocument, format_finding_witness, severity_name};

/// The most findings in a picture. A note counts the rest.
const MAX_FINDINGS: usize = 20;

pub(super) struct NumberedFinding<'a> {
    finding: &'a Finding,
    pub(super) number: usize,
    pub(super) tone: Tone,
    pub(super) path: Option<PacketPath>,
    /// Whether a wire shows the finding.
    pub(super) is_placed: bool,
}

/// The connection that a finding's packet belongs to.
#[derive(Clone, Copy)]
pub(super) struct PacketPath {
    /// The packet, or the request to which it replies.
    pub(super) request: Packet,
    /// The index of the sender among the sources of the matrix.
    pub(super) source: usize,
    pub(super) to: Role,
    pub(super) is_dropped: bool,
    /// Whether the finding is that the packet is blocked, rather than that it is admitted.
    is_wrongly_blocked: bool,
}

pub(super) fn tone(finding: &Finding) -> Tone {
    match finding.status {
        _ if finding.accepted.is_some() => Tone::Idle,
        FindingStatus::Unknown => Tone::Warning,
        FindingStatus::Fail if finding.severity == Severity::Info => Tone::Idle,
        FindingStatus::Fail => Tone::Bad,
    }
}

/// Numbers the most urgent findings from 1, and finds the path of each sample packet if there is a traffic `matrix`.
pub(super) fn number<'a>(
    report: Option<&'a VerifyDocument>,
    network: &Network,
    matrix: Option<&TrafficMatrix>,
) -> Vec<NumberedFinding<'a>> {
    let mut findings: Vec<&Finding> = report.iter().flat_map(|report| &report.findings).collect();
    findings.sort_by_key(|finding| std::cmp::Reverse(tone(finding)));

    let numbered = findings.into_iter().take(MAX_FINDINGS).zip(1..).map(|(finding, number)| {
        let path = match (&finding.witness, matrix) {
            (Some(witness), Some(matrix)) => PacketPath::of(witness, network, matrix),
            _ => None,
        };
        NumberedFinding { finding, number, tone: tone(finding), path, is_placed: false }
    });
    numbered.collect()
}

impl NumberedFinding<'_> {
    /// Whether the finding can be the reason why intended traffic fails.
    pub(super) fn may_block(&self) -> bool {
        self.finding.witness.as_ref().is_none_or(|witness| !witness.passes)
            || self.path.is_some_and(|path| path.is_wrongly_blocked)
    }

    pub(super) fn is_about_routes(&self) -> bool {
        matches!(
            self.finding.resource.kind,
            Some(Kind::Route | Kind::RouteTable | Kind::RouteTableAssociation | Kind::Subnet)
        )
    }
}

fn has_port(entry: &TrafficEntry, packet: &Packet) -> bool {
    let traffic = entry.traffic.as_ref();
    traffic.is_some_and(|traffic| {
        traffic.protocols.contains(&packet.protocol) && traffic.ports.contains(&packet.destination_port)
    })
}

fn is_to_intended_port(matrix: &TrafficMatrix, packet: &Packet) -> bool {
    let is_intended = |entry: &TrafficEntry| matches!(entry.state, TrafficState::Allowed | TrafficState::Blocked);
    matrix.entries.iter().any(|entry| is_intended(entry) && has_port(entry, packet))
}

impl PacketPath {
    /// Finds the sender and receiver of a finding's sample packet. Returns `None` if the picture lacks either.
    fn of(witness: &Witness, network: &Network, matrix: &TrafficMatrix) -> Option<Self> {
        let packet = witness.packet?;
        let is_request = |packet: &Packet| is_to_intended_port(matrix, packet);
        // A blocked packet may be the reply to an intended request. The picture then shows that request.
        let is_reply = !witness.passes && !is_request(&packet) && is_request(&packet.reply());
        let request = if is_reply { packet.reply() } else { packet };

        let source = matrix.sources.iter().position(|source| source.packets.contains(&request))?;
        let to = request_target(&request, matrix.sources[source].kind, witness, network, matrix)?;

        // `passes` is about the finding's own layer, and `arrives` about the whole path, if that was traced.
        let mut is_dropped = !witness.arrives.unwrap_or(witness.passes);
        // An ACL's witness may go to an address without a host. A line ends at a host, so the matrix must agree.
        if to != Role::Outbound {
            is_dropped |= !matrix.cell(source, to).any(|entry| has_port(entry, &request) && !entry.state.is_dropped());
        }
        // A wrong route passes the packet on, to a gateway that may drop it.
        let is_blocked = |entry: &TrafficEntry| entry.state == TrafficState::Blocked && entry.contains(&request);
        let is_wrongly_blocked = !witness.passes || matrix.cell(source, to).any(is_blocked);
        Some(Self { request, source, to, is_dropped, is_wrongly_blocked })
    }

    /// Whether a violation in the matrix is of the same kind, and has this packet's port.
    pub(super) fn is_about(&self, entry: &TrafficEntry) -> bool {
        entry.to == self.to
            && (entry.state == TrafficState::Blocked) == self.is_wrongly_blocked
            && has_port(entry, &self.request)
    }

    pub(super) fn traffic(&self) -> RuleTraffic {
        let Packet { protocol, destination_port: port, .. } = self.request;
        RuleTraffic { protocols: protocol..=protocol, ports: port..=port, remotes: Vec::new() }
    }
}

/// Returns where the picture shows the request of a finding's `witness` going, or `None` if it has no such place.
fn request_target(
    request: &Packet,
    sender: SourceKind,
    witness: &Witness,
    network: &Network,
    matrix: &TrafficMatrix,
) -> Option<Role> {
    let is_from_inside = !sender.is_outside_vpc();
    let leaves_vpc = !IpNet::V4(network.vpc()).contains(&request.destination);
    // Blocked HTTPS from a node is a call to an AWS service. Its address is ambiguous, because VPC endpoints share
    // their subnets with the load balancer or the nodes.
    let calls_service = sender == SourceKind::Nodes && !witness.passes && request.destination_port == HTTPS_PORT;
    match receiver(request.destination, network, matrix) {
        _ if calls_service => Some(Role::Outbound),
        Some(role) => Some(role),
        None if is_from_inside && leaves_vpc => Some(Role::Outbound),
        None => None,
    }
}

/// Returns whether `address` belongs to the load balancer or the nodes. Its subnet decides, unless it is a known
/// address of the load balancer.
fn receiver(address: IpAddr, network: &Network, matrix: &TrafficMatrix) -> Option<Role> {
    const HOSTS_RESERVED_BY_AWS: usize = 3;

    let address = unwrap_embedded_ipv4(address);
    let mut owners =
        matrix.sources.iter().filter(|source| source.addresses.iter().any(|block| block.contains(&address)));
    if owners.any(|source| source.kind == SourceKind::Balancer) {
        return Some(Role::LoadBalancer);
    }

    // The checks use reserved addresses as placeholders for empty groups, so no real receiver has one.
    if network.vpc().hosts().take(HOSTS_RESERVED_BY_AWS).any(|reserved| address == reserved) {
        return None;
    }
    network.zones().iter().find_map(|zone| {
        let is_in = |block| IpNet::V4(block).contains(&address);
        if is_in(zone.private) {
            Some(Role::Nodes)
        } else if is_in(zone.public) {
            Some(Role::LoadBalancer)
        } else {
            None
        }
    })
}

/// For a host without IPv6, the checks embed its IPv4 address in the IPv6 documentation prefix. This undoes that.
fn unwrap_embedded_ipv4(address: IpAddr) -> IpAddr {
    const DOCUMENTATION_PREFIX: [u16; 2] = [0x2001, 0xdb8];

    match address {
        IpAddr::V6(address) if address.segments()[..2] == DOCUMENTATION_PREFIX => {
            let [.., a, b, c, d] = address.octets();
            IpAddr::from([a, b, c, d])
        }
        other => other,
    }
}

/// Lists the findings, and marks the resources of those that no wire shows.
pub(super) fn add(
    scene: &mut Scene,
    inventory: &Inventory<'_>,
    findings: &[NumberedFinding<'_>],
    report: Option<&VerifyDocument>,
) {
    for NumberedFinding { finding, number, tone, is_placed: is_on_wire, .. } in findings {
        if !is_on_wire && let Some(key) = resource_key(finding, inventory) {
            // A part has room for one number, so it keeps that of its first finding.
            for part in parts_of(scene, inventory.network, key).into_iter().filter(|part| part.finding.is_none()) {
                part.tone = *tone;
                part.finding = Some(*number);
            }
        }

        let status = match finding.status {
            _ if finding.accepted.is_some() => "accepted",
            FindingStatus::Unknown => "unknown",
            FindingStatus::Fail => severity_name(finding.severity),
        };
        scene.findings.push(ListedFinding {
            number: *number,
            tone: *tone,
            heading: format!("{} {}", status.to_uppercase(), finding.id),
            summary: finding.summary.clone(),
            witness: format_finding_witness(finding),
        });
    }

    let omitted = report.map_or(0, |report| report.findings.len()) - findings.len();
    if omitted > 0 {
        scene.notes.insert(0, format!("The report has {omitted} more."));
    }
}

fn resource_key<'a>(finding: &Finding, inventory: &Inventory<'a>) -> Option<&'a ResourceKey> {
    let subject = &finding.resource;
    let kind = subject.kind?;
    let named =
        inventory.seen.desired.iter().find(|resource| resource.key.kind == kind && resource.name == subject.name);
    inventory.lookup.key_of(kind, &subject.id).or(named.map(|resource| &resource.key))
}

/// Returns the parts that stand for a resource. Route tables and ACLs are shown by their subnets.
fn parts_of<'a>(scene: &'a mut Scene, network: &Network, key: &ResourceKey) -> Vec<&'a mut Part> {
    // The role of a rule, route or entry starts with that of its group, table or ACL.
    let role = key.role.split('/').next().unwrap_or_default();
    let zones = network.zones().iter().zip(&mut scene.zones);
    match key.kind {
        Kind::Vpc => vec![&mut scene.vpc],
        Kind::InternetGateway => scene.internet_gateway.iter_mut().collect(),
        Kind::GatewayEndpoint => scene.services.iter_mut().collect(),
        Kind::InterfaceEndpoint => zones.filter_map(|(_, drawn)| drawn.gateway.as_mut()).collect(),
        Kind::NatGateway | Kind::ElasticIp => zones
            .filter(|(zone, _)| zone.name.as_str() == role)
            .filter_map(|(_, drawn)| drawn.gateway.as_mut())
            .collect(),
        Kind::Instance | Kind::Volume | Kind::VolumeAttachment => {
            zones.flat_map(|(_, drawn)| &mut drawn.nodes).filter(|node| node.title == role).collect()
        }
        Kind::LoadBalancer
        | Kind::Listener
        | Kind::ListenerRule
        | Kind::TargetGroup
        | Kind::TargetRegistration
        | Kind::Certificate => scene.balancer.iter_mut().collect(),
        Kind::SecurityGroup | Kind::SecurityGroupRule => match role {
            "lb" => scene.balancer.iter_mut().collect(),
            "nodes" | "monitoring" => vec![&mut scene.groups],
            _ => Vec::new(),
        },
        Kind::Subnet
        | Kind::RouteTable
        | Kind::Route
        | Kind::RouteTableAssociation
        | Kind::NetworkAcl
        | Kind::NetworkAclEntry
        | Kind::NetworkAclAssociation => {
            let mut subnets = Vec::new();
            for (zone, drawn) in zones {
                if role == "private" || role == zone.private_role() {
                    subnets.push(&mut drawn.private);
                } else if role == "public" || role == zone.public_role() {
                    subnets.extend(drawn.public.as_mut());
                }
            }
            subnets
        }
        _ => Vec::new(),
    }
}
