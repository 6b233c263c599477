//! The allowed traffic: the built-in rules, and the extra rules from cluster.yaml.
//!
//! Security groups and network ACLs are both derived from these. A rule is rejected if AWS would refuse its
//! description, or if it would open the peer or gossip port to the internet.

use std::fmt;

use ipnet::Ipv4Net;

use super::spec::{NetworkSpec, RuleSpec};
use crate::resource::{Direction, PortRange};
use crate::topology::ValidationError;
use crate::topology::layout::validation_error;

/// A network ACL has 19 entries per direction by default, and up to 12 are built in. A separate check rejects rules
/// whose entries do not fit.
pub(crate) const MAX_EXTRA_RULES: usize = 8;
/// Shortest prefix that may reach the peer and gossip ports. A few wider blocks could cover the whole internet.
const MIN_PEER_PORT_PREFIX: u8 = 8;
/// AWS's limit on the length of a rule description.
const MAX_DESCRIPTION_LENGTH: usize = 255;
/// AWS's wildcard for an ICMP type or code.
pub(super) const ICMP_ANY: i32 = -1;
pub(super) const ALL_ICMP_MESSAGES: PortRange = PortRange { from: ICMP_ANY, to: ICMP_ANY };
pub const PROMETHEUS_PORT: u16 = 9090;
pub const NODE_EXPORTER_PORT: u16 = 9100;

/// A security group of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClusterGroup {
    /// The security group of the instances that hold the data.
    Nodes,
    /// The security group of the load balancer.
    LoadBalancer,
    /// The security group for Prometheus and the node exporters.
    Monitoring,
}

impl ClusterGroup {
    pub const ALL: [Self; 3] = [Self::Nodes, Self::LoadBalancer, Self::Monitoring];

    /// Returns the security group's role: `nodes`, `lb` or `monitoring`.
    #[must_use]
    pub const fn role(self) -> &'static str {
        match self {
            Self::Nodes => "nodes",
            Self::LoadBalancer => "lb",
            Self::Monitoring => "monitoring",
        }
    }

    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|group| group.role() == name)
    }
}

impl fmt::Display for ClusterGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.role())
    }
}

/// The protocol and ports that a rule matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProtocolPorts {
    All,
    /// TCP traffic to a range of ports.
    Tcp(PortRange),
    /// UDP traffic to a range of ports.
    Udp(PortRange),
    /// ICMP with type `from` and code `to`; -1 matches any.
    Icmp(PortRange),
}

impl ProtocolPorts {
    /// ICMP "fragmentation needed", which path MTU discovery relies on.
    pub(crate) const TOO_LARGE: Self = Self::Icmp(PortRange::TOO_LARGE);

    pub(super) const fn tcp(port: u16) -> Self {
        Self::Tcp(PortRange { from: port as i32, to: port as i32 })
    }

    pub(super) const fn udp(port: u16) -> Self {
        Self::Udp(PortRange { from: port as i32, to: port as i32 })
    }

    /// Returns the ports or the ICMP type and code, or `None` for all protocols.
    #[must_use]
    pub(crate) const fn ports(self) -> Option<PortRange> {
        match self {
            Self::All => None,
            Self::Tcp(ports) | Self::Udp(ports) | Self::Icmp(ports) => Some(ports),
        }
    }

    /// Returns whether both are TCP or both UDP, with overlapping ports.
    fn overlaps(self, other: Self) -> bool {
        let meet = |one: PortRange, other: PortRange| one.from <= other.to && other.from <= one.to;
        match (self, other) {
            (Self::Tcp(one), Self::Tcp(other)) | (Self::Udp(one), Self::Udp(other)) => meet(one, other),
            _ => false,
        }
    }
}

/// The remote side of a security group rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RulePeer {
    Cidr(Ipv4Net),
    /// The members of one of the cluster's security groups.
    Group(ClusterGroup),
    /// The members of a group in the same VPC that does not belong to the cluster.
    Foreign(GroupId),
}

/// The id of a security group: `sg-` and 8 or 17 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupId {
    number: u128,
    digits: usize,
}

impl GroupId {
    fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix("sg-").filter(|digits| matches!(digits.len(), 8 | 17))?;
        let id = Self { number: u128::from_str_radix(digits, 16).ok()?, digits: digits.len() };
        // `from_str_radix` also accepts a sign and capitals, which an id cannot contain.
        (id.to_string() == text).then_some(id)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sg-{:01$x}", self.number, self.digits)
    }
}

/// A security group rule. Traffic that no rule allows is denied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrafficRule {
    /// The security group that the rule belongs to.
    pub group: ClusterGroup,
    /// The direction of a connection's first packet.
    pub direction: Direction,
    pub packets: ProtocolPorts,
    /// The source of an inbound rule, or the destination of an outbound one.
    pub other: RulePeer,
    pub description: String,
}

impl TrafficRule {
    fn inbound(group: ClusterGroup, packets: ProtocolPorts, other: RulePeer, description: &str) -> Self {
        Self { group, direction: Direction::In, packets, other, description: description.to_owned() }
    }

    fn same_as(&self, other: &Self) -> bool {
        (self.group, self.direction, self.packets, self.other)
            == (other.group, other.direction, other.packets, other.other)
    }
}

/// The built-in rules. `own_vpc` is none for an existing VPC, which is not trusted as a whole.
pub(super) fn built_in_rules(draft: &NetworkSpec, own_vpc: Option<Ipv4Net>, clients: &[Ipv4Net]) -> Vec<TrafficRule> {
    let ports = draft.ports;
    let scrapers = own_vpc.map_or(RulePeer::Group(ClusterGroup::Monitoring), RulePeer::Cidr);
    let nodes = RulePeer::Group(ClusterGroup::Nodes);

    let mut rules = node_api_rules(draft, own_vpc, clients);
    rules.extend([
        TrafficRule::inbound(ClusterGroup::Nodes, ProtocolPorts::tcp(ports.peer), nodes, "replication between nodes"),
        TrafficRule::inbound(ClusterGroup::Nodes, ProtocolPorts::udp(ports.gossip), nodes, "membership between nodes"),
        TrafficRule::inbound(
            ClusterGroup::Monitoring,
            ProtocolPorts::tcp(PROMETHEUS_PORT),
            scrapers,
            "Prometheus from the network",
        ),
        TrafficRule::inbound(
            ClusterGroup::Monitoring,
            ProtocolPorts::tcp(NODE_EXPORTER_PORT),
            scrapers,
            "node exporter from the network",
        ),
    ]);

    rules.extend(balancer_rules(draft, clients));

    let anywhere = RulePeer::Cidr(Ipv4Net::default());
    rules.extend(ClusterGroup::ALL.map(|group| TrafficRule {
        group,
        direction: Direction::Out,
        packets: ProtocolPorts::All,
        other: anywhere,
        description: "everything out".to_owned(),
    }));
    rules
}

/// The built-in inbound rules of the load balancer.
fn balancer_rules(draft: &NetworkSpec, clients: &[Ipv4Net]) -> Vec<TrafficRule> {
    let listener_rules = clients.iter().map(|client| {
        TrafficRule::inbound(
            ClusterGroup::LoadBalancer,
            ProtocolPorts::tcp(draft.listener_port()),
            RulePeer::Cidr(*client),
            "REST from clients",
        )
    });
    let mut rules: Vec<TrafficRule> = listener_rules.collect();

    // Any router on the path to a client may send "fragmentation needed".
    let anywhere = RulePeer::Cidr(Ipv4Net::default());
    rules.push(TrafficRule::inbound(
        ClusterGroup::LoadBalancer,
        ProtocolPorts::TOO_LARGE,
        anywhere,
        "packets too large for their way",
    ));
    rules
}

/// The built-in rules for the nodes' API port. A VPC that kvctl creates (`own_vpc`) is trusted as a whole. In an
/// existing VPC, each source needs a rule.
fn node_api_rules(draft: &NetworkSpec, own_vpc: Option<Ipv4Net>, clients: &[Ipv4Net]) -> Vec<TrafficRule> {
    let allow = |peer, description: &str| {
        TrafficRule::inbound(ClusterGroup::Nodes, ProtocolPorts::tcp(draft.ports.api), peer, description)
    };
    if let Some(vpc) = own_vpc {
        return vec![allow(RulePeer::Cidr(vpc), "REST from the network")];
    }

    let mut rules = vec![allow(RulePeer::Group(ClusterGroup::LoadBalancer), "REST from the load balancer")];
    if draft.prometheus_path().is_some() {
        rules.push(allow(RulePeer::Group(ClusterGroup::Monitoring), "metrics for Prometheus"));
    }

    // 0.0.0.0/0 would open the nodes to the whole VPC, so such clients must use the load balancer if there is one.
    let has_load_balancer = draft.zones.len() != 1;
    let must_use_balancer = |client: &Ipv4Net| has_load_balancer && client.prefix_len() == 0;
    let direct_clients = clients.iter().filter(|client| !must_use_balancer(client));
    rules.extend(direct_clients.map(|client| allow(RulePeer::Cidr(*client), "REST from clients")));
    rules
}

/// Parses the extra rules, and records an error for each invalid one.
pub(super) fn parse_extra(
    draft: &NetworkSpec,
    built_in: &[TrafficRule],
    errors: &mut Vec<ValidationError>,
) -> Vec<TrafficRule> {
    if draft.rules.len() > MAX_EXTRA_RULES {
        let reason = format!("{} extra rules; network ACLs have room for {MAX_EXTRA_RULES}", draft.rules.len());
        errors.push(validation_error("rules", reason, "merge them into wider port or address ranges"));
    }
    let mut rules: Vec<TrafficRule> = Vec::new();
    for (index, spec) in draft.rules.iter().enumerate() {
        let path = format!("rules[{index}]");
        let Some(rule) = parse_rule(spec, &path, errors) else { continue };
        if rules.iter().chain(built_in).any(|other| other.same_as(&rule)) {
            errors.push(validation_error(path.clone(), "another rule already allows this traffic", "remove it"));
        }
        reject_public_peer_ports(draft, &rule, &path, errors);
        rules.push(rule);
    }
    rules
}

fn reject_public_peer_ports(draft: &NetworkSpec, rule: &TrafficRule, path: &str, errors: &mut Vec<ValidationError>) {
    let RulePeer::Cidr(cidr) = rule.other else { return };
    let internal_ports = [ProtocolPorts::tcp(draft.ports.peer), ProtocolPorts::udp(draft.ports.gossip)];
    let opens_internal_port = internal_ports.into_iter().any(|port| rule.packets.overlaps(port));
    let is_too_wide = cidr.prefix_len() < MIN_PEER_PORT_PREFIX;
    // A rule of the monitoring group opens the nodes too, because every instance is also in that group.
    let applies_to_nodes = matches!(rule.group, ClusterGroup::Nodes | ClusterGroup::Monitoring);
    if rule.direction == Direction::In && applies_to_nodes && opens_internal_port && is_too_wide {
        let reason = format!(
            "this rule would open the peer and gossip ports ({}, {}) to {cidr}",
            draft.ports.peer, draft.ports.gossip
        );
        errors.push(validation_error(
            format!("{path}.peer"),
            reason,
            "clients need only the API port; limit the rule to the addresses that need these ports",
        ));
    }
}

/// Parses an extra rule, or returns `None` after recording an error for each invalid field.
fn parse_rule(spec: &RuleSpec, path: &str, errors: &mut Vec<ValidationError>) -> Option<TrafficRule> {
    let errors_before = errors.len();
    let mut refuse =
        |field: &str, reason: String, fix: &str| errors.push(validation_error(format!("{path}.{field}"), reason, fix));

    let group = ClusterGroup::from_name(&spec.group);
    if group.is_none() {
        refuse("group", format!("unknown security group {:?}", spec.group), "nodes, lb or monitoring");
    }

    let direction = parse_direction(&spec.direction, &mut refuse);
    let packets = parse_packets(spec, &mut refuse);
    let peer = parse_peer(&spec.peer).or_else(|| GroupId::parse(&spec.peer).map(RulePeer::Foreign));
    if peer.is_none() {
        let reason = format!("{:?} is neither a security group nor a CIDR block", spec.peer);
        refuse(
            "peer",
            reason,
            "use nodes, lb, monitoring, a group ID (sg-…), or a block without host bits such as 10.1.0.0/16",
        );
    }

    if let Some(reason) = description_error(&spec.description) {
        refuse("description", reason, "1 to 255 letters, digits, spaces and ._-:/()#,@[]+=&;{}!$*");
    }

    let rule = TrafficRule {
        group: group?,
        direction: direction?,
        packets: packets?,
        other: peer?,
        description: spec.description.clone(),
    };
    (errors.len() == errors_before).then_some(rule)
}

fn parse_direction(text: &str, refuse: &mut dyn FnMut(&str, String, &str)) -> Option<Direction> {
    match text {
        "in" => Some(Direction::In),
        "out" => Some(Direction::Out),
        _ => {
            refuse("direction", format!("{text:?} is not a direction"), "in or out");
            None
        }
    }
}

fn parse_packets(spec: &RuleSpec, refuse: &mut dyn FnMut(&str, String, &str)) -> Option<ProtocolPorts> {
    let text = spec.ports.as_str();
    let is_icmp = spec.protocol == "icmp";
    let range = if is_icmp { parse_icmp(text) } else { parse_ports(text) };
    if range.is_none() {
        let (expected, fix) = match is_icmp {
            true => ("an ICMP type, or a type and a code", "for example 8 or 3/4; omit it for all types"),
            false => ("a port or a range of ports", "for example 9200 or 9200-9300"),
        };
        refuse("ports", format!("{text:?} is not {expected}"), fix);
    }
    let with_protocol = match spec.protocol.as_str() {
        "tcp" => ProtocolPorts::Tcp,
        "udp" => ProtocolPorts::Udp,
        "icmp" => ProtocolPorts::Icmp,
        other => {
            refuse("protocol", format!("{other:?} is not a supported protocol"), "tcp, udp or icmp");
            return None;
        }
    };
    range.map(with_protocol)
}

/// Parses an ICMP type and optional code, such as `8` or `3/4`. An empty string matches all.
fn parse_icmp(text: &str) -> Option<PortRange> {
    if text.is_empty() {
        return Some(ALL_ICMP_MESSAGES);
    }

    let parse_number = |text: &str| text.trim().parse::<u8>().ok().map(i32::from);
    let (icmp_type, code) = match text.split_once('/') {
        Some((icmp_type, code)) => (parse_number(icmp_type)?, parse_number(code)?),
        None => (parse_number(text)?, ICMP_ANY),
    };
    // AWS stores the type and the code in the two ends of a rule's port range.
    Some(PortRange { from: icmp_type, to: code })
}

/// Parses a group name, or a CIDR block without host bits.
pub(super) fn parse_peer(text: &str) -> Option<RulePeer> {
    ClusterGroup::from_name(text).map(RulePeer::Group).or_else(|| {
        let cidr: Ipv4Net = text.parse().ok()?;
        (cidr.trunc() == cidr).then_some(RulePeer::Cidr(cidr))
    })
}

/// Parses a port or a `from-to` range within 1 to 65535.
pub(super) fn parse_ports(text: &str) -> Option<PortRange> {
    let (from, to) = text.split_once('-').unwrap_or((text, text));
    let from: u16 = from.trim().parse().ok()?;
    let to: u16 = to.trim().parse().ok()?;
    (from > 0 && from <= to).then_some(PortRange { from: from.into(), to: to.into() })
}

fn description_error(text: &str) -> Option<String> {
    let bad =
        text.chars().find(|&letter| !(letter.is_ascii_alphanumeric() || " ._-:/()#,@[]+=&;{}!$*".contains(letter)));
    if let Some(bad) = bad {
        return Some(format!("AWS does not allow {bad:?} in a description"));
    }
    let length = text.len();
    (length == 0 || length > MAX_DESCRIPTION_LENGTH)
        .then(|| format!("a description must have 1 to {MAX_DESCRIPTION_LENGTH} characters, but this one has {length}"))
}
