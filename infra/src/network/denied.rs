//! The `denied` rows of cluster.yaml: traffic that no rule may allow, each with a reason.
//!
//! Traffic is denied by default, so these rows create no resources. They make validation reject a conflicting rule, and
//! supply the reason that verification reports.

use ipnet::{IpNet, Ipv4Net};
use packets::PacketSet;

use super::denied_packets::{GroupNames, from_addresses, to_ports};
use super::policy::{self, DeniedRow, INTERNET};
use super::rules::{self, ClusterGroup, ProtocolPorts, RulePeer, TrafficRule};
use super::spec::{DeniedSpec, NetworkSpec};
use super::{AwsNode, Network};
use crate::resource::{Direction, PortRange};
use crate::topology::ValidationError;
use crate::topology::layout::validation_error;

/// Maximum number of `denied` rows, which keeps them reviewable.
pub(crate) const MAX_DENIED: usize = 50;
/// Maximum number of ports and ranges in one list.
const MAX_LISTED_PORTS: usize = 20;
const MAX_REASON_LENGTH: usize = 255;

/// Traffic to one group that no rule may allow. A row for `*` gives one for each group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeniedTraffic {
    /// `0.0.0.0/0` for the internet.
    pub from: RulePeer,
    pub to: ClusterGroup,
    pub packets: ProtocolPorts,
    pub reason: String,
    /// The row as it was written, with its exceptions.
    pub row: DeniedRow,
    /// The row's position in `denied`.
    index: usize,
}

impl DeniedTraffic {
    /// The forbidden packets, given the addresses of each group's members.
    pub(crate) fn forbidden(&self, members: &dyn Fn(ClusterGroup) -> Vec<IpNet>) -> PacketSet {
        // Every instance is in both the nodes and the monitoring group, so those two are the same destination.
        let has_same_members = |group: ClusterGroup| match self.to {
            ClusterGroup::LoadBalancer => group == ClusterGroup::LoadBalancer,
            ClusterGroup::Nodes | ClusterGroup::Monitoring => {
                matches!(group, ClusterGroup::Nodes | ClusterGroup::Monitoring)
            }
        };
        self.row.forbidden(&GroupNames {
            is_destination: &|name| named_groups(name).into_iter().any(has_same_members),
            members: &|name| named_groups(name).into_iter().flat_map(members).collect(),
        })
    }
}

fn named_groups(name: &str) -> Vec<ClusterGroup> {
    ClusterGroup::ALL.into_iter().filter(|group| name == "*" || name == group.role()).collect()
}

/// Parses the `denied` rows, and records an error for each invalid one.
pub(super) fn parse(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) -> Vec<DeniedTraffic> {
    let mut denied = Vec::new();
    // Each row of the file is expanded to one entry for each of its port ranges and destination groups.
    for (index, rows_per_port_range) in parse_rows(draft, errors, parse_row).into_iter().enumerate() {
        for row in rows_per_port_range {
            // A source is written like a rule's peer, except for `internet`, which becomes 0.0.0.0/0.
            let internet = RulePeer::Cidr(Ipv4Net::default());
            let from = rules::parse_peer(&row.from.to_string()).unwrap_or(internet);
            for to in named_groups(&row.to) {
                denied.push(DeniedTraffic {
                    from,
                    to,
                    packets: row.packets,
                    reason: row.reason.clone(),
                    row: row.clone(),
                    index,
                });
            }
        }
    }
    denied
}

/// Checks the number of `denied` rows, and returns those that `row_parser` accepts. It is given each row and its path.
pub(super) fn parse_rows<T>(
    draft: &NetworkSpec,
    errors: &mut Vec<ValidationError>,
    row_parser: fn(&DeniedSpec, &str, &mut Vec<ValidationError>) -> Option<T>,
) -> Vec<T> {
    if draft.denied.len() > MAX_DENIED {
        let reason = format!("found {} rows; the limit is {MAX_DENIED}", draft.denied.len());
        errors.push(validation_error("denied", reason, "merge them into wider port or address ranges"));
    }
    let rows = draft.denied.iter().enumerate();
    rows.filter_map(|(index, spec)| row_parser(spec, &format!("denied[{index}]"), errors)).collect()
}

/// Parses one row of the file into a [`DeniedRow`] for each port range. Unlike the general parser in `policy`, it
/// accepts only the cluster's own groups and IPv4 blocks.
fn parse_row(spec: &DeniedSpec, path: &str, errors: &mut Vec<ValidationError>) -> Option<Vec<DeniedRow>> {
    let errors_before = errors.len();
    check_source(&spec.from, path, errors);
    check_destination(&spec.to, path, errors);
    for (index, exception) in spec.except.iter().enumerate() {
        let path = format!("{path}.except[{index}]");
        if !exception.from.is_empty() {
            check_source(&exception.from, &path, errors);
        }
        if !exception.to.is_empty() {
            check_destination(&exception.to, &path, errors);
        }
    }

    // The general parser checks the rest. A field that already has an error does not get a second one.
    let mut general_errors = Vec::new();
    let row = policy::parse_row(spec, path, &mut general_errors);
    let is_reported = |field: &str| errors[errors_before..].iter().any(|error| error.path == field);
    general_errors.retain(|error| !is_reported(&error.path));
    errors.append(&mut general_errors);
    if errors.len() == errors_before { row } else { None }
}

fn check_source(from: &str, path: &str, errors: &mut Vec<ValidationError>) {
    if rules::parse_peer(from).is_none() && from != INTERNET {
        let reason = format!("{from:?} is neither a security group nor a CIDR block");
        let fix = "use internet, nodes, lb, monitoring, or a block without host bits such as 10.1.0.0/16";
        errors.push(validation_error(format!("{path}.from"), reason, fix));
    }
}

fn check_destination(to: &str, path: &str, errors: &mut Vec<ValidationError>) {
    if named_groups(to).is_empty() {
        let reason = format!("unknown security group {to:?}");
        errors.push(validation_error(format!("{path}.to"), reason, "nodes, lb or monitoring"));
    }
}

pub(super) fn parse_reason(spec: &DeniedSpec, refuse: &mut dyn FnMut(&str, String, &str)) -> Option<String> {
    let reason = spec.reason.trim();
    if reason.is_empty() || reason.chars().count() > MAX_REASON_LENGTH {
        refuse(
            "reason",
            format!("a reason must have 1 to {MAX_REASON_LENGTH} characters"),
            "explain why this traffic must never be allowed",
        );
        return None;
    }
    Some(reason.to_owned())
}

/// Parses a protocol with its ports and ranges, which commas separate.
pub(super) fn parse_packets(
    protocol: &str,
    text: &str,
    refuse: &mut dyn FnMut(&str, String, &str),
) -> Option<Vec<ProtocolPorts>> {
    let with_protocol: fn(PortRange) -> ProtocolPorts = match protocol {
        "all" if text.is_empty() => return Some(vec![ProtocolPorts::All]),
        "all" => {
            refuse(
                "ports",
                "ports cannot be combined with protocol all".to_owned(),
                "remove ports, or set protocol to tcp or udp",
            );
            return None;
        }
        "tcp" => ProtocolPorts::Tcp,
        "udp" => ProtocolPorts::Udp,
        other => {
            refuse("protocol", format!("{other:?} is not tcp, udp or all"), "tcp, udp or all");
            return None;
        }
    };

    let count = text.split(',').count();
    if count > MAX_LISTED_PORTS {
        refuse("ports", format!("found {count} ports; the limit is {MAX_LISTED_PORTS}"), "merge them into ranges");
        return None;
    }

    let mut parsed = Vec::new();
    for item in text.split(',') {
        let Some(packets) = rules::parse_ports(item).map(with_protocol) else {
            refuse("ports", format!("{item:?} is not a port or a range of ports"), "for example 22 or 9200-9300");
            return None;
        };
        if !parsed.contains(&packets) {
            parsed.push(packets);
        }
    }
    Some(parsed)
}

/// Returns an error for each `denied` row that a rule contradicts.
pub(super) fn find_contradictions(network: &Network) -> Vec<ValidationError> {
    let contradiction = |row: &DeniedTraffic| {
        let forbidden = row.forbidden(&|group| member_addresses(network, group).into_iter().map(IpNet::V4).collect());
        let rule = network.rules().iter().find(|rule| allows_denied_traffic(network, rule, row.to, &forbidden))?;
        let reason = format!("rule {:?} of group {} allows this traffic", rule.description, rule.group.role());
        Some(validation_error(format!("denied[{}]", row.index), reason, "narrow the rule or the denied row"))
    };
    let mut errors: Vec<ValidationError> = network.denied.iter().filter_map(contradiction).collect();
    // A row of the file is expanded for each of its ports and groups, but is reported only once.
    errors.dedup_by(|error, previous| error.path == previous.path);
    errors
}

/// Returns whether `rule` lets a forbidden packet in to the members of `to`.
fn allows_denied_traffic(network: &Network, rule: &TrafficRule, to: ClusterGroup, forbidden: &PacketSet) -> bool {
    let senders = from_addresses(peer_addresses(network, rule.other).into_iter().map(IpNet::V4).collect());
    // Neither an outbound rule nor ICMP "fragmentation needed" (`TOO_LARGE`) gives anyone access.
    let grants_access = rule.direction == Direction::In && rule.packets != ProtocolPorts::TOO_LARGE;
    grants_access
        && blocks_overlap(&member_addresses(network, rule.group), &member_addresses(network, to))
        && senders.intersection(&to_ports(rule.packets)).overlaps(forbidden)
}

fn peer_addresses(network: &Network, peer: RulePeer) -> Vec<Ipv4Net> {
    match peer {
        RulePeer::Cidr(cidr) => vec![cidr],
        RulePeer::Group(group) => member_addresses(network, group),
        RulePeer::Foreign(_) => vec![network.vpc()],
    }
}

/// Returns the addresses of a group's members. Instances are in both the nodes and the monitoring group, and the load
/// balancer may use any address in the public subnets.
fn member_addresses(network: &Network, group: ClusterGroup) -> Vec<Ipv4Net> {
    match group {
        ClusterGroup::Nodes | ClusterGroup::Monitoring => {
            network.nodes().iter().map(|node: &AwsNode| node.address.into()).collect()
        }
        ClusterGroup::LoadBalancer => network.zones().iter().map(|zone| zone.public).collect(),
    }
}

fn blocks_overlap(one: &[Ipv4Net], other: &[Ipv4Net]) -> bool {
    one.iter().any(|one| other.iter().any(|other| one.contains(other) || other.contains(one)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validation_message(from: &str, to: &str, protocol: &str, ports: &str) -> String {
        let [from, to, protocol, ports] = [from, to, protocol, ports].map(str::to_owned);
        let denied = vec![DeniedSpec { from, to, protocol, ports, reason: "audit 7".to_owned(), except: Vec::new() }];
        match Network::parse(NetworkSpec { denied, ..NetworkSpec::default() }) {
            Ok(network) => format!("{} kept", network.denied().len()),
            Err(all) => all.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "),
        }
    }

    #[test]
    fn denied_row_is_rejected_only_if_a_rule_allows_it() {
        for (from, to, protocol, ports, expected) in [
            ("0.0.0.0/0", "nodes", "tcp", "22", "1 kept"),
            ("203.0.113.0/24", "nodes", "all", "", "1 kept"),
            ("10.1.0.0/16", "monitoring", "tcp", "9090", "1 kept"),
            ("lb", "nodes", "tcp", "7946", "1 kept"),
            ("lb", "nodes", "tcp", "22,7946,22", "2 kept"),
            (
                "lb",
                "nodes",
                "tcp",
                "22,8080",
                "denied[0]: rule \"REST from the network\" of group nodes allows this traffic",
            ),
            ("internet", "*", "tcp", "7946", "3 kept"),
            ("internet", "*", "all", "", "denied[0]: rule \"REST from clients\" of group lb allows this traffic"),
            ("10.0.0.99/32", "nodes", "tcp", "7946", "1 kept"),
            (
                "lb",
                "nodes",
                "tcp",
                "8080",
                "denied[0]: rule \"REST from the network\" of group nodes allows this traffic",
            ),
            // Instances are in both the nodes and the monitoring group.
            (
                "monitoring",
                "nodes",
                "udp",
                "1-9000",
                "denied[0]: rule \"membership between nodes\" of group nodes allows this traffic",
            ),
            (
                "10.0.0.0/24",
                "nodes",
                "tcp",
                "7946",
                "denied[0]: rule \"replication between nodes\" of group nodes allows this traffic",
            ),
            (
                "198.51.100.0/24",
                "lb",
                "all",
                "",
                "denied[0]: rule \"REST from clients\" of group lb allows this traffic",
            ),
        ] {
            assert_eq!(validation_message(from, to, protocol, ports), expected, "{from} to {to} {protocol} {ports}");
        }
    }

    #[test]
    fn invalid_row_reports_each_field() {
        insta::assert_snapshot!(validation_message("10.0.0.1/8", "knots", "icmp", "1").replace("; ", "\n"), @r#"
        denied[0].from: "10.0.0.1/8" is neither a security group nor a CIDR block
        denied[0].to: unknown security group "knots"
        denied[0].protocol: "icmp" is not tcp, udp or all
        "#);
        assert_eq!(
            validation_message("nodes", "nodes", "all", "1"),
            "denied[0].ports: ports cannot be combined with protocol all"
        );
        assert_eq!(
            validation_message("nodes", "nodes", "tcp", "9-8"),
            "denied[0].ports: \"9-8\" is not a port or a range of ports"
        );
    }
}
