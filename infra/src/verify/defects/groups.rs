//! Security group defects.
//!
//! A variant carries the rules that its advice names. Whether packets pass is decided in `checks::sg_rules`.

use super::{Defect, join_with_commas, list_truncated};
use crate::network::{ClusterGroup, Network, ProtocolPorts, RulePeer, TrafficRule};
use crate::observed::ObservedResource;
use crate::plan::FieldDifference;
use crate::resource::{Direction, PortRange, ResourceKey};
use crate::verify::layers::groups::RuleTraffic;
use crate::verify::snapshot::Interface;

#[derive(thiserror::Error, Debug)]
pub(in crate::verify) enum GroupDefect<'a> {
    #[error("the internet ({}) may reach {ports} of {group}", list_truncated(.blocks))]
    OpenToInternet {
        group: ClusterGroup,
        ports: &'a RuleTraffic,
        blocks: Vec<String>,
        intent: IntendedTraffic<'a>,
        rules: RulesToRevoke<'a>,
    },
    #[error("{peer} may reach {ports} of {group}")]
    OpenFrom {
        group: ClusterGroup,
        ports: &'a RuleTraffic,
        peer: &'a str,
        intent: IntendedTraffic<'a>,
        rules: RulesToRevoke<'a>,
    },
    #[error("{group} may reach {ports} of {peer}")]
    OpenTo {
        group: ClusterGroup,
        ports: &'a RuleTraffic,
        peer: &'a str,
        intent: IntendedTraffic<'a>,
        rules: RulesToRevoke<'a>,
    },
    #[error("the traffic that a rule allows {} {group} could not be determined: {reason}", direction_preposition(*.direction))]
    Unreadable { group: ClusterGroup, direction: Direction, reason: &'a str },
    #[error("{} needs {}, and not all of it passes", .row.group, describe(.network, .row))]
    Blocked { network: &'a Network, row: &'a TrafficRule, missing: &'a [ResourceKey] },
    #[error("{} has no rule of its own for {}: only another group of the same instances allows it", .row.group, describe(.network, .row))]
    ByOtherGroup { network: &'a Network, row: &'a TrafficRule, missing: &'a [ResourceKey] },
    #[error("{group} has an unintended rule for {ports} {} {peer}; it currently has no effect", direction_preposition(*.direction))]
    Dormant {
        group: ClusterGroup,
        direction: Direction,
        ports: &'a RuleTraffic,
        peer: &'a str,
        rules: RulesToRevoke<'a>,
    },
    #[error("a rule of {group} for {ports} {} {peer} is redundant", direction_preposition(*.direction))]
    Redundant { group: ClusterGroup, direction: Direction, ports: &'a str, peer: &'a str, rule: &'a str },
    #[error("a rule of {group} for {ports} names a group that does not exist")]
    PeerIsGone { group: ClusterGroup, ports: &'a str, rule: &'a str },
    #[error("{group} allows {ports} per address, so a new node would be locked out")]
    SingleAddresses { group: ClusterGroup, ports: &'a RuleTraffic },
    #[error("{rule} is missing, but other rules allow its traffic")]
    Equivalent { rule: &'a ResourceKey },
    #[error("{rule} has {}", if .change.from.is_empty() { "no description".to_owned() } else { format!("the description {:?}", .change.from) })]
    Description { rule: &'a ResourceKey, change: &'a FieldDifference },
    #[error("{group} has {count} rules {direction}; the usual quota is {quota}")]
    NearlyFull { group: ClusterGroup, direction: Direction, count: usize, quota: usize },
    #[error("the VPC's default group is unmanaged and allows traffic between its members")]
    DefaultUnmanaged,
    #[error("the network's default group has {} rules", .rules.len())]
    DefaultHasRules { rules: &'a [String] },
    #[error("{} is tagged as the cluster's ({role}) but is not in the specification", .group.name)]
    Orphan { group: &'a ObservedResource, role: &'a str },
    #[error("{instance} lacks {}", join_with_commas(*.groups))]
    Lacks { instance: &'a str, groups: &'a [String] },
    #[error("{instance} has {} attached, which is not intended", join_with_commas(*.groups))]
    Carries { instance: &'a str, groups: &'a [String] },
    #[error("the internet ({}) may reach {ports} of {host} through {}", list_truncated(&.ports.remotes), join_with_commas(*.groups))]
    OpenByExtraGroup { host: &'a str, ports: &'a RuleTraffic, groups: &'a [String], rules: &'a [String] },
    #[error("{group} lets traffic reach {host} that cluster.yaml denies: {reason}")]
    Denied { host: &'a str, group: &'a str, reason: &'a str, rules: &'a [String] },
    #[error("{group} is attached to {} ({address}, {}), which is not the cluster's", .interface.id, interface_owner(.interface))]
    GuardsUnmanaged { group: ClusterGroup, interface: &'a Interface, address: &'a str },
}

/// The intended traffic for the ports of a finding.
#[derive(Debug)]
pub(in crate::verify) struct IntendedTraffic<'a> {
    pub network: &'a Network,
    /// The intended rules that overlap the finding's ports.
    pub rules: Vec<&'a TrafficRule>,
    /// The reason of the matching `denied` row in cluster.yaml, if any.
    pub denied: Option<&'a str>,
}

/// The rules to revoke, and the desired rules that must be authorised first to replace them.
#[derive(Debug)]
pub(in crate::verify) struct RulesToRevoke<'a> {
    pub ids: &'a [String],
    pub replacements: &'a [ResourceKey],
}

impl Defect for GroupDefect<'_> {
    fn is_unknown(&self) -> bool {
        matches!(self, Self::Unreadable { .. })
    }

    fn intended(&self) -> Option<String> {
        match self {
            Self::OpenToInternet { ports, intent, .. } | Self::OpenFrom { ports, intent, .. } => {
                Some(intent.describe(ports, Direction::In))
            }
            Self::OpenTo { ports, intent, .. } => Some(intent.describe(ports, Direction::Out)),
            Self::Blocked { network, row, .. } | Self::ByOtherGroup { network, row, .. } => {
                Some(format!("{} ({})", describe(network, row), row.description))
            }
            Self::Description { change, .. } => Some(change.to.clone()),
            _ => None,
        }
    }

    fn fix(&self) -> Option<String> {
        Some(match self {
            Self::OpenToInternet { rules, .. }
            | Self::OpenFrom { rules, .. }
            | Self::OpenTo { rules, .. }
            | Self::Dormant { rules, .. } => match rules.replacements {
                [] => format!("revoke {}", join_with_commas(rules.ids)),
                replacements => {
                    format!(
                        "authorise {} first, then revoke {}",
                        join_with_commas(replacements),
                        join_with_commas(rules.ids)
                    )
                }
            },
            Self::Unreadable { .. } => "allow ec2:GetManagedPrefixListEntries, or revoke the rule".to_owned(),
            Self::Blocked { missing, .. } | Self::ByOtherGroup { missing, .. } => {
                format!("authorise {}", join_with_commas(*missing))
            }
            Self::Redundant { rule, .. } | Self::PeerIsGone { rule, .. } => format!("revoke {rule}"),
            Self::DefaultHasRules { rules } => format!("revoke {}", join_with_commas(*rules)),
            Self::OpenByExtraGroup { groups, rules: [], .. } => format!("detach {}", join_with_commas(*groups)),
            Self::OpenByExtraGroup { groups, rules, .. } => {
                format!("revoke or narrow {}, or detach {}", join_with_commas(*rules), join_with_commas(*groups))
            }
            Self::Denied { rules: rules @ [_, ..], .. } => format!("revoke or narrow {}", join_with_commas(*rules)),
            Self::Orphan { group, .. } => format!("delete {}", group.id),
            _ => return None,
        })
    }
}

impl IntendedTraffic<'_> {
    /// Describes what should be allowed on `ports`, and adds the reason if cluster.yaml denies the reported traffic.
    fn describe(&self, ports: &RuleTraffic, direction: Direction) -> String {
        let descriptions: Vec<String> = self.rules.iter().map(|rule| describe(self.network, rule)).collect();
        let allowed = if descriptions.is_empty() {
            format!("{ports} {} nobody", direction_preposition(direction))
        } else {
            format!("only {}", descriptions.join("; "))
        };
        match self.denied {
            Some(reason) => format!("{allowed}; cluster.yaml denies it: {reason}"),
            None => allowed,
        }
    }
}

/// Describes a rule, for example `tcp/7946 from kvstore-dev-sg-nodes`.
fn describe(network: &Network, rule: &TrafficRule) -> String {
    let packets = match rule.packets {
        ProtocolPorts::All => "all".to_owned(),
        ProtocolPorts::Tcp(ports) => format!("tcp/{ports}"),
        ProtocolPorts::Udp(ports) => format!("udp/{ports}"),
        ProtocolPorts::Icmp(PortRange::TOO_LARGE) => "path MTU discovery (icmp 3/4)".to_owned(),
        // For ICMP, AWS puts the type in `from` and the code in `to`, and -1 means any.
        ProtocolPorts::Icmp(PortRange { from: -1, .. }) => "icmp".to_owned(),
        ProtocolPorts::Icmp(PortRange { from, to: -1 }) => format!("icmp {from}"),
        ProtocolPorts::Icmp(PortRange { from, to }) => format!("icmp {from}/{to}"),
    };
    let other = match rule.other {
        RulePeer::Cidr(cidr) => cidr.to_string(),
        RulePeer::Group(group) => network.name(&format!("sg-{group}")),
        RulePeer::Foreign(id) => id.to_string(),
    };
    format!("{packets} {} {other}", direction_preposition(rule.direction))
}

const fn direction_preposition(direction: Direction) -> &'static str {
    match direction {
        Direction::In => "from",
        Direction::Out => "to",
    }
}

fn interface_owner(interface: &Interface) -> &str {
    interface.instance.as_deref().unwrap_or(&interface.description)
}
