//! The input of the exposure checks: security groups, the resources that use them, and their subnets.
//!
//! This is plain data, read from AWS or from Terraform's JSON. `None` always means "not known", never "absent".

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use packets::{TCP, UDP};

use crate::resource::{Kind, RouteTarget, SecurityGroupRule};
use crate::verify::finding::{FindingSubject, SourceLocation};
use crate::verify::snapshot::{SnapshotAclEntry, UnseenQuery};

/// Replaces a value that Terraform marks as sensitive.
pub(crate) const SENSITIVE: &str = "(sensitive)";

/// The start of the id of a source group that is known only after the apply.
pub(crate) const UNKNOWN_GROUP: &str = "(unknown:";

/// The label of a group that is known only through one of its rules.
pub(crate) fn unidentified_label(rule: &str) -> String {
    format!("the group of {rule}")
}

/// The security groups, members and subnets that the exposure checks examine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inventory {
    /// All security groups.
    pub groups: Vec<InventoryGroup>,
    /// The blocks of each prefix list whose entries are all known, by id.
    pub prefix_lists: BTreeMap<String, Vec<IpNet>>,
    /// The resources that use security groups.
    pub members: Vec<GroupMember>,
    /// Whether `members` is complete, so that a group without members is unused.
    pub has_all_members: bool,
    /// The subnets of the members, by id.
    pub subnets: BTreeMap<String, InventorySubnet>,
    /// The query that AWS refused, and without which no check is conclusive.
    pub refused: Option<UnseenQuery>,
    /// The reason why the input may lack groups or rules.
    pub gap: Option<InputGap>,
    /// The units of Terragrunt that should have left a plan, and did not.
    pub missing_units: Vec<String>,
    /// The addresses that a plan creates, by the Terraform reference that rules hold in place of a CIDR block.
    pub own_addresses: BTreeMap<String, OwnAddress>,
    /// The places in the Terraform source, by the address of a group, rule or member.
    pub locations: BTreeMap<String, SourceLocation>,
    /// The listeners of network load balancers, and their targets.
    pub forwarding: Forwarding,
    /// The launch templates, and the users whose template is in no resource of their own configuration.
    pub launches: Launches,
    /// The place of each database, with its port if that is configured.
    pub database_ports: BTreeMap<String, Option<u16>>,
    /// The names of the groups that data sources look up, by id.
    pub looked_up_names: BTreeMap<String, String>,
    /// Whether a group that the input lacks is taken to belong to another stack. It then gets a note rather than an
    /// unknown finding.
    pub tolerates_unseen_groups: bool,
    /// The groups before a plan is applied.
    pub prior: Option<Box<Inventory>>,
}

/// The reason why an input is incomplete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InputGap {
    /// Planning failed.
    Errored,
    /// The plan is targeted, defers changes or only refreshes.
    Partial,
    Empty,
    /// A listing has further pages.
    OnePage,
}

impl InputGap {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Errored => "errored",
            Self::Partial | Self::OnePage => "partial",
            Self::Empty => "empty",
        }
    }
}

/// An address or block that AWS assigns to a resource of the plan, such as an Elastic IP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwnAddress {
    pub is_public: bool,
    pub is_v4: bool,
}

/// A rule with values that are known only after the apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PossibleRule {
    pub place: String,
    /// Names the unknown attributes.
    pub unknown: String,
    /// The rule with the widest value for each unknown one.
    pub worst_case: SecurityGroupRule,
}

/// A security group with its rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InventoryGroup {
    /// The id that rules and members refer to: the id in AWS, or the Terraform address before it exists.
    pub id: String,
    /// The group's name in AWS; empty if unknown.
    pub name: String,
    /// The group's label in findings and fingerprints: its Terraform address or a name unique in the inventory.
    pub label: String,
    /// Whether this is a placeholder for the unknown group that a rule in a Terraform plan will belong to.
    pub is_unidentified: bool,
    /// Each rule, with its id in AWS or its Terraform address.
    pub rules: Vec<(String, SecurityGroupRule)>,
    /// Terraform addresses of inbound rules about which nothing is known.
    pub unknown: Vec<String>,
    pub possible_rules: Vec<PossibleRule>,
    /// Whether a plan creates the group, so that no resource outside the plan uses it.
    pub is_new: bool,
    /// Whether the group belongs to another configuration, so that it may have further rules.
    pub is_foreign: bool,
    /// Whether the resources that use the group are defined where its rules are, out of sight.
    pub has_hidden_members: bool,
    /// Further words by which a `denied` row names the group, such as its name before a plan.
    pub aliases: Vec<String>,
    /// The addresses of the rules whose peers are sensitive.
    pub sensitive_peers: BTreeSet<String>,
    pub has_sensitive_ports: bool,
    pub has_sensitive_name: bool,
    pub has_sensitive_id: bool,
}

impl InventoryGroup {
    pub(super) fn subject(&self) -> FindingSubject {
        let name = if self.name.is_empty() || self.has_sensitive_name { &self.label } else { &self.name };
        let id = if self.has_sensitive_id { &self.label } else { &self.id };
        FindingSubject { kind: Some(Kind::SecurityGroup), id: id.clone(), name: name.clone() }
    }

    /// Whether a group name in a policy matches this group.
    pub(super) fn matches_name(&self, word: &str) -> bool {
        word == "*" || [&self.id, &self.name, &self.label].into_iter().chain(&self.aliases).any(|known| known == word)
    }
}

/// A network interface, or a Terraform resource that has some, in one subnet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupMember {
    /// The member's AWS id or Terraform address.
    pub place: String,
    /// The ids of the member's security groups.
    pub groups: Option<Vec<String>>,
    /// The id of the member's subnet.
    pub subnet: Option<String>,
    /// The known private IPv4 addresses and IPv6 addresses.
    pub addresses: Vec<IpAddr>,
    /// Whether the member has a public IPv4 address.
    pub has_public_ipv4: Option<bool>,
    /// Whether the member has a publicly routable IPv6 address.
    pub has_public_ipv6: Option<bool>,
}

impl GroupMember {
    /// Whether nothing is known but that the resource may use any group.
    pub(crate) const fn is_placeholder(&self) -> bool {
        self.groups.is_none() && self.has_public_ipv4.is_none()
    }
}

/// Whether a resource has, or will get, a public address of one family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Addressing {
    Public,
    Private,
    /// The input does not say.
    Unknown,
}

impl Addressing {
    pub(crate) const fn public_if(is_public: bool) -> Self {
        if is_public { Self::Public } else { Self::Private }
    }

    /// Falls back to another source of information if this one does not say.
    pub(crate) fn or(self, fallback: Self) -> Self {
        if self == Self::Unknown { fallback } else { self }
    }

    /// Returns `None` if the input does not say.
    pub(crate) const fn is_public(self) -> Option<bool> {
        match self {
            Self::Public => Some(true),
            Self::Private => Some(false),
            Self::Unknown => None,
        }
    }
}

/// Launch templates and their users, kept to be joined across stacks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Launches {
    pub(crate) templates: Vec<LaunchTemplate>,
    pub(crate) users: Vec<TemplateUser>,
    pub(crate) subnets: BTreeMap<String, SubnetAddressing>,
    /// The places of the templates and users whose other half is not in the input.
    pub(crate) unjoined: BTreeSet<String>,
}

/// The addresses that a subnet gives to new instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SubnetAddressing {
    pub(crate) ipv4: Addressing,
    pub(crate) ipv6: Addressing,
}

/// The settings that a launch template or its user gives new instances. An empty list is unset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LaunchSettings {
    pub(crate) groups: Option<Vec<String>>,
    pub(crate) subnets: Option<Vec<String>>,
    /// Here, `None` leaves the choice to the template or the subnet.
    pub(crate) ipv4: Option<Addressing>,
    pub(crate) ipv6: Addressing,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LaunchTemplate {
    pub(crate) place: String,
    pub(crate) id: Option<String>,
    pub(crate) name: Option<String>,
    pub(crate) region: Option<String>,
    pub(crate) is_looked_up: bool,
    /// Whether a resource of the same configuration launches from it.
    pub(crate) has_local_user: bool,
    pub(crate) settings: LaunchSettings,
}

impl LaunchTemplate {
    /// Stands for a template that the input lacks.
    pub(crate) fn unseen(name: Option<&String>) -> Self {
        let place = name.cloned().unwrap_or_default();
        let groups = Some(vec![format!("the groups of {place}")]);
        let settings =
            LaunchSettings { groups, subnets: None, ipv4: Some(Addressing::Unknown), ipv6: Addressing::Private };
        Self { place, id: None, name: None, region: None, is_looked_up: true, has_local_user: false, settings }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TemplateUser {
    pub(crate) place: String,
    pub(crate) template_id: Option<String>,
    pub(crate) template_name: Option<String>,
    pub(crate) region: Option<String>,
    pub(crate) settings: LaunchSettings,
}

/// The listeners and targets of network load balancers and accelerators.
/// They refer to each other by id, also across stacks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Forwarding {
    pub(crate) listeners: Vec<Listener>,
    pub(crate) target_groups: BTreeMap<String, TargetGroup>,
    pub(crate) registrations: Vec<TargetRegistration>,
    /// Each id, name or address through which a listener or a registration may name a member, with the member's place
    /// and region. Names and private addresses can repeat.
    pub(crate) places: BTreeSet<(String, String, Option<String>)>,
    /// The load balancers that are no members, by id: accelerators, and those of data sources or of an account.
    pub(crate) looked_up_balancers: BTreeMap<String, Vec<GroupMember>>,
    pub(crate) looked_up_target_groups: BTreeMap<String, TargetGroup>,
}

impl Forwarding {
    /// Returns the places of the members that may have this id, name or address in a region.
    pub(super) fn places_of<'a>(&'a self, identifier: &str, region: Option<&str>) -> Vec<&'a str> {
        let from_first = self.places.range((identifier.to_owned(), String::new(), None)..);
        let named = from_first.take_while(|(name, ..)| name == identifier);
        named.filter(|(.., own)| may_be_same_region(own.as_deref(), region)).map(|(_, place, _)| &**place).collect()
    }
}

/// A region that is not known may be any.
pub(crate) fn may_be_same_region(one: Option<&str>, other: Option<&str>) -> bool {
    one.zip(other).is_none_or(|(one, other)| one == other)
}

/// The first and the last port of a range.
pub(crate) type PortSpan = (u16, u16);

/// One protocol of a listener that forwards connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Listener {
    /// The listener's address. The member with this place stands for the targets that are not known.
    pub(crate) place: String,
    /// The id of its load balancer; empty if that is not known.
    pub(crate) balancer: String,
    /// Whether it belongs to Global Accelerator, which needs no route or public address in the VPC.
    pub(crate) is_accelerator: bool,
    pub(crate) protocol: u8,
    pub(crate) ports: Option<PortSpan>,
    pub(crate) target_groups: Option<Vec<String>>,
}

impl Listener {
    /// Returns the IP protocols of a listener's protocol, or none if it is not one of a network load balancer.
    pub(crate) fn ip_protocols(name: &str) -> &'static [u8] {
        match name.to_ascii_uppercase().as_str() {
            "TCP" | "TLS" => &[TCP],
            "UDP" | "QUIC" => &[UDP],
            "TCP_UDP" | "TCP_QUIC" => &[TCP, UDP],
            _ => &[],
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TargetGroup {
    pub(crate) ports: Option<PortSpan>,
    /// Whether targets see the client's address, rather than the load balancer's.
    pub(crate) preserves_client_address: bool,
}

impl TargetGroup {
    /// Unless `preserves` is set, AWS hides the client's address only from addresses behind TCP and TLS.
    pub(crate) fn new(
        port: Option<u16>,
        target_type: Option<&str>,
        protocol: Option<&str>,
        preserves: Option<bool>,
    ) -> Self {
        let is_proxied = target_type == Some("ip") && matches!(protocol, Some("TCP" | "TLS"));
        Self { ports: port.map(|port| (port, port)), preserves_client_address: preserves.unwrap_or(!is_proxied) }
    }
}

/// A target's membership in a target group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TargetRegistration {
    pub(crate) target_group: String,
    pub(crate) target: Option<String>,
    pub(crate) region: Option<String>,
    /// The port that replaces the target group's, if there is one.
    pub(crate) own_port: Option<u16>,
}

/// The filters between an internet gateway and the interfaces in a subnet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InventorySubnet {
    /// The IPv4 CIDR block.
    pub block: Option<IpNet>,
    /// The id of the subnet's route table, and its routes by destination.
    pub routes: Option<(String, BTreeMap<String, RouteTarget>)>,
    /// The id of the subnet's network ACL, and its entries.
    pub acl: Option<(String, Vec<SnapshotAclEntry>)>,
}
