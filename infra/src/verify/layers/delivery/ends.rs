//! Finds the obstacles at the two ends of a connection: security groups, listeners, and hosts that are not there.
//!
//! A host has the groups that are attached to it, including foreign ones.

use std::collections::BTreeMap;

use ipnet::{IpNet, Ipv6Net};
use packets::{ICMP, PacketBlock, PacketSet, TCP, all_addresses};

use super::{Cause, Delivery, Effect, Obstacle, Place};
use crate::resource::{Direction, Kind, Spec};
use crate::verify::layers::groups::{ResolvedGroups, RulePeerKind, RuleTraffic};
use crate::verify::layers::hosts::{Host, HostRole, HostState, addresses_of, working};
use crate::verify::layers::routes::{packets_from, packets_to};
use crate::verify::snapshot::Snapshot;

impl Delivery {
    pub(super) fn add_groups(&mut self, snapshot: &Snapshot, groups: &ResolvedGroups<'_>, direction: Direction) {
        let mut alike: BTreeMap<_, Vec<&Host>> = BTreeMap::new();
        for host in &groups.hosts {
            alike.entry((host.role, &host.groups)).or_default().push(host);
        }

        for ((role, ids), hosts) in alike {
            let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
            let locals = addresses_of(hosts.iter().copied());
            let admitted = groups.admitted(&ids, direction, &locals);
            let (place, all) = match direction {
                Direction::In => (Place::Receiver, packets_to(locals.clone())),
                Direction::Out => (Place::Sender, packets_from(locals.clone())),
            };
            let refused = all.difference(&admitted);
            if direction == Direction::In {
                let known = self.admitted.entry(role).or_insert_with(PacketSet::none);
                *known = known.union(&admitted);
            }

            // The groups refuse a packet together, so one is named for all of them.
            let host = hosts[0].id.as_str();
            let own = role.intended_groups().iter().filter_map(|group| groups.id(*group)).find(|id| ids.contains(id));
            let reason = format!("no security group of {host} admits it");
            let obstacle = Obstacle::new(Cause::Groups(role), place, own.unwrap_or(host), reason, refused);
            let unread = unread_traffic(snapshot, groups, hosts[0], direction);
            self.obstacles.push(Obstacle { requests: obstacle.requests.difference(&unread), ..obstacle.clone() });
            let reason = format!("a security group of {host}, or a prefix list in its rules, was not read");
            self.obstacles.extend(Obstacle { effect: Effect::Hides, reason, ..obstacle }.within(&unread));
        }
    }

    pub(super) fn add_hosts(&mut self, snapshot: &Snapshot) {
        for host in &self.hosts {
            let state = match host.state {
                HostState::Running if host.role == HostRole::Balancer => {
                    self.obstacles.push(closed_ports(snapshot, host));
                    continue;
                }
                HostState::Running => continue,
                HostState::Stopped => "is stopped",
                HostState::Missing => "does not exist",
            };
            let down = |place, requests| {
                let cause = Cause::Down(host.role, host.name.clone());
                Obstacle::new(cause, place, &host.id, format!("{} {state}", host.name), requests)
            };
            self.obstacles.push(down(Place::Receiver, packets_to(host.addresses.clone())));
            self.obstacles.push(down(Place::Sender, packets_from(host.addresses.clone())));
        }

        // IPv6 is not followed. It cannot arrive as long as no host has such an address.
        let has_ipv6 = addresses_of(&self.hosts).iter().any(|block| block.addr().is_ipv6());
        let ipv6 = packets_to(vec![IpNet::V6(Ipv6Net::default())]);
        let effect = if has_ipv6 { Effect::Hides } else { Effect::Drops };
        self.obstacles
            .push(Obstacle { effect, ..Obstacle::new(Cause::Unread, Place::Receiver, "", String::new(), ipv6) });
    }
}

/// Returns the packets that a host's groups may allow through rules that could not be read or resolved.
fn unread_traffic(snapshot: &Snapshot, groups: &ResolvedGroups<'_>, host: &Host, direction: Direction) -> PacketSet {
    if !groups.unread_groups(host).is_empty() {
        return PacketSet::all();
    }

    // Before the nodes exist, any group in an endpoint's rule may turn out to be theirs.
    let are_members_unknown = matches!(host.role, HostRole::Endpoint(_)) && snapshot.surroundings.interfaces.is_none();
    let ids: Vec<&str> = host.groups.iter().map(String::as_str).collect();
    let mut blocks = Vec::new();
    for rule in groups.rules_of(&ids, direction) {
        if rule.form.is_err() || (are_members_unknown && matches!(rule.peer, RulePeerKind::Foreign(_))) {
            let Some(traffic) = RuleTraffic::of(rule.rule, all_addresses()) else { return PacketSet::all() };
            blocks.push(traffic.block(direction, &all_addresses()));
        }
    }
    PacketSet::of(&blocks)
}

/// A load balancer takes only the connections for which it has a listener, and ICMP about them.
fn closed_ports(snapshot: &Snapshot, balancer: &Host) -> Obstacle {
    let all = PacketBlock::between(all_addresses(), balancer.addresses.clone());
    let mut open = vec![PacketBlock { protocols: ICMP..=ICMP, ..all.clone() }];
    for found in working(snapshot, Kind::Listener) {
        if let Spec::Listener(listener) = &found.spec
            && listener.load_balancer.to_string() == balancer.id
        {
            open.push(PacketBlock {
                protocols: TCP..=TCP,
                destination_ports: listener.port..=listener.port,
                ..all.clone()
            });
        }
    }

    let closed = PacketSet::of(&[all]).difference(&PacketSet::of(&open));
    let (effect, reason) = if snapshot.is_unread(Kind::Listener) {
        (Effect::Hides, "the load balancer's listeners were not read".to_owned())
    } else {
        (Effect::Drops, "the load balancer has no listener on that port".to_owned())
    };
    Obstacle { effect, ..Obstacle::new(Cause::NoListener, Place::Receiver, &balancer.id, reason, closed) }
}
