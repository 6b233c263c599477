//! Follows the listeners of public network load balancers and accelerators to targets, which need no public address.
//!
//! A target that sees the client's address filters it with its own rules, so `arrival` only extends the path. A rule
//! that admits the load balancer itself admits all its clients, and for that the target's group gets a relayed rule.
//! That is how a web service is meant to work, so only administration and database ports are relayed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::LazyLock;

use ipnet::IpNet;
use packets::{PacketSet, all_addresses};

use super::arrival::Reach;
use super::index::InventoryIndex;
use super::inventory::{Forwarding, GroupMember, Listener, PortSpan, TargetGroup, TargetRegistration};
use super::opening::{SERVICE_PORTS, is_public};
use super::rules::{ParsedRule, RulePeer, parse_rules};
use super::sets::{ALL_PORTS, IpFamily, from_sources, sources_of, to_set, with_sources};
use crate::resource::Direction;
use crate::verify::layers::groups::RuleTraffic;

/// Stands for a load balancer that the input lacks.
static UNSEEN_BALANCER: LazyLock<GroupMember> = LazyLock::new(GroupMember::default);

/// The way from one listener to one target.
pub(super) struct ForwardedPath<'a> {
    pub(super) listener: &'a Listener,
    /// The load balancer in each of its subnets.
    pub(super) balancer: Vec<&'a GroupMember>,
    pub(super) preserves_client_address: bool,
    /// Whether the load balancer or the target is in another stack, so that the plan's groups say nothing about it.
    pub(super) leaves_input: bool,
    /// Whether the packets come from an accelerator, so that no route or ACL can stop them before the load balancer.
    pub(super) is_accelerated: bool,
    target_ports: Option<PortSpan>,
    /// The packets that the load balancer's own groups admit.
    admitted: Reach,
}

/// One target of a listener.
struct Target<'a> {
    /// `None` if the input lacks the target.
    place: Option<&'a str>,
    /// Whether the target belongs to another stack, rather than being unknown until the apply.
    is_foreign: bool,
    settings: TargetGroup,
}

impl ForwardedPath<'_> {
    /// The packets that leave for the target, given those that reach the load balancer.
    pub(super) fn forward(&self, reaching: &Reach) -> Reach {
        let translate = |packets: &PacketSet| to_set([&self.traffic(self.target_ports, self.clients(packets))]);

        let possible = translate(&reaching.possible.intersection(&self.admitted.possible));
        let are_ports_known = self.listener.ports.is_some() && self.target_ports.is_some();
        let certain = if are_ports_known {
            translate(&reaching.certain.intersection(&self.admitted.certain))
        } else {
            PacketSet::none()
        };
        Reach { certain, possible }
    }

    /// The senders of those packets that go to the listener's port.
    fn clients(&self, packets: &PacketSet) -> Vec<IpNet> {
        sources_of(&packets.intersection(&to_set([&self.traffic(self.listener.ports, all_addresses())])))
    }

    fn traffic(&self, ports: Option<PortSpan>, remotes: Vec<IpNet>) -> RuleTraffic {
        let protocol = self.listener.protocol;
        let ports = ports.map_or(ALL_PORTS, |(first, last)| first..=last);
        RuleTraffic { protocols: protocol..=protocol, ports, remotes }
    }

    /// Whether this is the path of an accelerator that may deliver to a port of the `next` listener.
    fn accelerates(&self, next: &Listener) -> bool {
        let accepted = self.traffic(next.ports, Vec::new());
        self.listener.is_accelerator
            && self.listener.protocol == next.protocol
            && self.traffic(self.target_ports, Vec::new()).overlaps_ports(&accepted)
    }
}

/// Returns the paths from the internet, by their target's place: its AWS id or Terraform address. A listener has no
/// path if its load balancer is internal, unless an accelerator leads to it.
pub(super) fn find_paths<'a>(index: &InventoryIndex<'a>) -> BTreeMap<&'a str, Vec<ForwardedPath<'a>>> {
    let forwarding = &index.inventory.forwarding;
    let (accelerators, balancers): (Vec<_>, Vec<_>) = forwarding.listeners.iter().partition(|one| one.is_accelerator);

    let mut paths: BTreeMap<&str, Vec<ForwardedPath<'a>>> = BTreeMap::new();
    for listener in accelerators.into_iter().chain(balancers) {
        let visible = visible_balancer(index, listener);
        let balancer = if visible.is_empty() { vec![&*UNSEEN_BALANCER] } else { visible.clone() };
        let interface = balancer[0];
        let mut paths_to_balancer = paths.get(interface.place.as_str()).into_iter().flatten();
        let is_accelerated = listener.is_accelerator || paths_to_balancer.any(|path| path.accelerates(listener));
        let is_internal = interface.has_public_ipv4 == Some(false);
        if is_internal && !is_accelerated {
            continue;
        }

        let admitted = admitted_by_balancer(index, interface);
        for Target { place, is_foreign, settings } in targets_of(forwarding, listener) {
            // A path of which the input lacks an end is filed under the listener itself.
            let known_target = place.filter(|place| !visible.is_empty() && !index.interfaces(place).is_empty());
            paths.entry(known_target.unwrap_or(&listener.place)).or_default().push(ForwardedPath {
                listener,
                balancer: balancer.clone(),
                leaves_input: is_foreign || visible.is_empty(),
                preserves_client_address: settings.preserves_client_address,
                is_accelerated,
                target_ports: settings.ports,
                admitted: admitted.clone(),
            });
        }
    }
    paths
}

/// Returns the interfaces of a listener's load balancer. A public one that is only looked up counts only if the input
/// also has its groups, which decide who its clients are.
pub(super) fn visible_balancer<'a>(index: &InventoryIndex<'a>, listener: &Listener) -> Vec<&'a GroupMember> {
    let forwarding = &index.inventory.forwarding;
    if let Some(place) = forwarding.places_of(&listener.balancer, None).first() {
        return index.interfaces(place).to_vec();
    }
    let interfaces = forwarding.looked_up_balancers.get(&listener.balancer).into_iter().flatten();
    let has_visible_groups = |one: &GroupMember| one.groups.iter().flatten().all(|id| !index.is_unseen(id));
    interfaces.filter(|one| one.has_public_ipv4 == Some(false) || has_visible_groups(one)).collect()
}

/// Returns a listener's targets, with `place: None` for those that the input lacks. A target group that the input lacks
/// is assumed to use the listener's port.
fn targets_of<'a>(forwarding: &'a Forwarding, listener: &Listener) -> Vec<Target<'a>> {
    let assumed = TargetGroup { ports: listener.ports, preserves_client_address: true };
    let Some(ids) = &listener.target_groups else {
        return vec![Target { place: None, is_foreign: false, settings: assumed }];
    };

    let mut targets = Vec::new();
    for id in ids {
        let settings =
            forwarding.target_groups.get(id).or(forwarding.looked_up_target_groups.get(id)).copied().unwrap_or(assumed);
        let count_before = targets.len();
        for registration in forwarding.registrations.iter().filter(|registration| registration.target_group == *id) {
            let ports = registration.own_port.map(|port| (port, port)).or(settings.ports);
            targets.extend(registered_targets(forwarding, registration, TargetGroup { ports, ..settings }));
        }
        // A target group without registrations is assumed to get its targets from outside the input.
        if targets.len() == count_before {
            targets.push(Target { place: None, is_foreign: true, settings });
        }
    }
    targets
}

/// Returns the members that a registration may name, and one target without a place if its region has none of them.
fn registered_targets<'a>(
    forwarding: &'a Forwarding,
    registration: &TargetRegistration,
    settings: TargetGroup,
) -> Vec<Target<'a>> {
    let Some(identifier) = &registration.target else {
        return vec![Target { place: None, is_foreign: false, settings }];
    };

    let mut targets = Vec::new();
    let mut places = forwarding.places_of(identifier, registration.region.as_deref());
    if places.is_empty() {
        targets.push(Target { place: None, is_foreign: true, settings });
        // Unlike a name, an address or an id also means something in a peered VPC.
        if identifier.parse::<IpAddr>().is_ok() || identifier.starts_with("i-") {
            places = forwarding.places_of(identifier, None);
        }
    }
    targets.extend(places.into_iter().map(|place| Target { place: Some(place), is_foreign: false, settings }));
    targets
}

/// The packets that a network load balancer's own security groups admit. Without groups, it admits everything. If its
/// groups are unknown, every packet is possible and none is certain.
fn admitted_by_balancer(index: &InventoryIndex<'_>, balancer: &GroupMember) -> Reach {
    let everyone =
        from_sources(if balancer.has_public_ipv6 == Some(true) { all_addresses() } else { IpFamily::V4.addresses() });
    let Some(ids) = &balancer.groups else { return Reach { certain: PacketSet::none(), possible: everyone } };
    if ids.is_empty() {
        return Reach { certain: everyone.clone(), possible: everyone };
    }

    admitted_by_groups(index, ids, &everyone)
}

/// Returns the part of `everyone` that the groups admit. A group that the input lacks possibly admits all of it.
fn admitted_by_groups(index: &InventoryIndex<'_>, ids: &[String], everyone: &PacketSet) -> Reach {
    let mut certain = Vec::new();
    let mut possible = Vec::new();
    for id in ids {
        // Sensitive ports and peers are treated as unknown, because the target's findings would reveal them.
        let group = index.group(id).filter(|group| !group.has_sensitive_ports);
        if group.is_none() || index.is_unseen(id) {
            possible.push(everyone.clone());
        }

        let rules = group.map(|group| parse_rules(index, group, Direction::In)).unwrap_or_default();
        for rule in rules.iter().filter(|rule| rule.has_addresses()) {
            if rule.has_sensitive_peer {
                possible.push(to_set([&with_sources(&rule.form, all_addresses())]));
                continue;
            }
            possible.push(to_set([&rule.form]));
            if rule.unknown.is_none() {
                certain.push(to_set([&rule.form]));
            }
        }
    }
    Reach {
        certain: PacketSet::union_of(&certain).intersection(everyone),
        possible: PacketSet::union_of(&possible).intersection(everyone),
    }
}

/// Returns, by group id, rules for the clients that each group admits indirectly by admitting their load balancer.
pub(super) fn relayed_rules<'a>(index: &InventoryIndex<'a>) -> BTreeMap<&'a str, Vec<ParsedRule<'a>>> {
    let mut relayed: BTreeMap<&str, Vec<ParsedRule<'a>>> = BTreeMap::new();
    for (place, paths) in &index.forwarded {
        let ids: BTreeSet<&String> =
            index.interfaces(place).iter().flat_map(|interface| interface.groups.iter().flatten()).collect();
        for group in ids.into_iter().filter_map(|id| index.group(id)) {
            let rules = parse_rules(index, group, Direction::In);
            for rule in paths.iter().filter_map(|path| relayed_rule(index, path, &rules)) {
                let known = relayed.entry(&group.id).or_default();
                if !known.contains(&rule) {
                    known.push(rule);
                }
            }
        }
    }
    relayed
}

/// Returns a rule from the load balancer's clients to the target's port, if the target's `rules` may admit the load
/// balancer on an administration or database port.
fn relayed_rule<'a>(
    index: &InventoryIndex<'_>,
    path: &ForwardedPath<'a>,
    rules: &[ParsedRule<'_>],
) -> Option<ParsedRule<'a>> {
    let target_ports = path.target_ports?;
    let clients = path.clients(&path.admitted.certain);
    let form = path.traffic(Some(target_ports), clients);
    let forwarded = to_set([&form]);
    if !forwarded.overlaps(&SERVICE_PORTS) {
        return None;
    }

    // A rule that admits the clients directly has its own finding, so nothing needs to be relayed.
    let admitted_directly = to_set(rules.iter().filter(|rule| rule.has_known_addresses()).map(|rule| &rule.form));
    if forwarded.is_subset_of(&admitted_directly) {
        return None;
    }

    let place = path.listener.place.as_str();
    let on_port = rules.iter().filter(|rule| rule.unknown.is_none() && rule.form.overlaps_ports(&form));
    let strongest_admission = on_port.map(|rule| admits_balancer(index, path, rule)).max()?;
    let unknown = match strongest_admission {
        Admission::Refused => return None,
        Admission::Possible => Some(format!("whether the targets of {place} admit its load balancer")),
        Admission::Certain => None,
    };
    Some(ParsedRule {
        place,
        form,
        peer: RulePeer::Addresses,
        unknown,
        has_sensitive_peer: false,
        has_unknown_path: false,
    })
}

/// Whether a rule admits a load balancer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Admission {
    Refused,
    Possible,
    Certain,
}

/// Whether a target's rule admits the load balancer in at least one of its subnets.
fn admits_balancer(index: &InventoryIndex<'_>, path: &ForwardedPath<'_>, rule: &ParsedRule<'_>) -> Admission {
    path.balancer
        .iter()
        .map(|interface| admits_interface(index, path, rule, interface))
        .max()
        .unwrap_or(Admission::Refused)
}

/// Whether a target's rule admits `member`, the load balancer's interface in one subnet.
fn admits_interface(
    index: &InventoryIndex<'_>,
    path: &ForwardedPath<'_>,
    rule: &ParsedRule<'_>,
    member: &GroupMember,
) -> Admission {
    // An account shows the interface's address, and a plan or state only its subnet.
    let address = member.addresses.first().copied().map(IpNet::from);
    let subnet = address.or_else(|| index.inventory.subnets.get(member.subnet.as_ref()?)?.block);
    let sources = &rule.form.remotes;
    let is_single_host = |block: &IpNet| block.prefix_len() == block.max_prefix_len();
    let is_private_range = |block: &IpNet| !is_public(block) && !is_single_host(block);

    match (&rule.peer, subnet) {
        // A reference to the load balancer's group also matches packets that keep the client's address.
        (RulePeer::Group { id, .. }, _) if member.groups.iter().flatten().any(|own| own == id) => Admission::Certain,
        // The other rules match by address, and the target never sees the load balancer's address here.
        _ if path.preserves_client_address => Admission::Refused,
        (RulePeer::Addresses, Some(subnet)) if sources.iter().any(|block| block.contains(&subnet)) => {
            Admission::Certain
        }
        // If the subnet is unknown, or the plan has yet to create the rule's block, the block may hold the subnet.
        (RulePeer::Addresses, None) if sources.iter().any(is_private_range) => Admission::Possible,
        (RulePeer::Own { name, is_public: false }, _) if name.ends_with(".cidr_block") => Admission::Possible,
        _ => Admission::Refused,
    }
}
