//! Detects steps that open an existing security group to public addresses.
//!
//! A plan reverts manual changes, including deliberate ones: a load balancer that was restricted to one office in an
//! emergency would be public again. The warning says so, and explains how to keep the restriction.

use std::fmt;

use ipnet::IpNet;
use serde::Serialize;

use super::{Plan, StepAction};
use crate::resource::{Direction, Peer, PortRange, Reference, SecurityGroupRule, Spec};

/// A block with a shorter prefix always includes public addresses.
const MIN_PRIVATE_PREFIX: u8 = 8;

/// Public access that a plan adds to an existing security group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NewPublicAccess {
    /// The security group that is opened: `nodes`, `lb` or `monitoring`.
    pub group: String,
    /// The protocol and ports, for example `tcp 8080`.
    pub packets: String,
    /// The CIDR block that will be allowed.
    pub from: String,
    /// The sources that undesired rules currently allow on the same protocol and ports.
    pub now: Vec<String>,
}

impl Plan {
    /// Returns the public access that this plan adds. `drift` is the full plan, of which this one may be a subset.
    #[must_use]
    pub fn openings(&self, drift: &Self) -> Vec<NewPublicAccess> {
        let mut openings = Vec::new();
        for step in &self.steps {
            if let StepAction::Create { resource } = &step.action
                && let Spec::SecurityGroupRule(rule) = &resource.spec
            {
                openings.extend(self.access_added_by(rule, drift));
            }
        }
        openings
    }

    /// Describes the inbound rules that this plan adds for address ranges: all of them in an existing group, and the
    /// public ones in a new group.
    #[must_use]
    pub fn describe_opened_ports(&self) -> Vec<String> {
        let describe = |rule: &SecurityGroupRule| {
            let (Peer::Cidr(source) | Peer::PrefixList(source)) = &rule.peer else { return None };
            let group = rule.group.key()?;
            let is_notable = self.ids.iter().any(|(key, _)| key == group) || public_source(rule).is_some();
            let text = format!("security group {} admits {source} ({})", group.role, format_packets(rule));
            (grants_access(rule) && is_notable).then_some(text)
        };

        let created = self.steps.iter().filter_map(|step| match &step.action {
            StepAction::Create { resource } => Some(&resource.spec),
            _ => None,
        });
        created
            .filter_map(|spec| if let Spec::SecurityGroupRule(rule) = spec { describe(rule) } else { None })
            .collect()
    }

    /// Returns the public access that creating `rule` adds to an existing group, if any.
    fn access_added_by(&self, rule: &SecurityGroupRule, full_plan: &Self) -> Option<NewPublicAccess> {
        let group = rule.group.key()?;
        // `ids` lists only existing resources, so the rules of a new group are skipped.
        let (_, group_id) = self.ids.iter().find(|(key, _)| key == group)?;
        let from = public_source(rule)?.to_owned();
        Some(NewPublicAccess {
            group: group.role.clone(),
            packets: format_packets(rule),
            from,
            now: current_sources(full_plan, group_id, rule),
        })
    }
}

/// Returns the source of an inbound rule, if it is a public CIDR block.
fn public_source(rule: &SecurityGroupRule) -> Option<&str> {
    let Peer::Cidr(cidr) = &rule.peer else { return None };
    let block: IpNet = cidr.parse().ok()?;
    (grants_access(rule) && !is_private_ipv4(block)).then_some(cidr)
}

fn grants_access(rule: &SecurityGroupRule) -> bool {
    // The rule for ICMP "fragmentation needed" serves path MTU discovery and grants no access.
    let is_fragmentation_needed = rule.protocol == "icmp" && rule.ports == Some(PortRange::TOO_LARGE);
    rule.direction == Direction::In && !is_fragmentation_needed
}

fn is_private_ipv4(block: IpNet) -> bool {
    matches!(block, IpNet::V4(block) if block.prefix_len() >= MIN_PRIVATE_PREFIX && block.network().is_private())
}

/// Returns the sources that `group` now allows in place of `desired`: those of its rules for the same traffic that the
/// plan deletes.
fn current_sources(full_plan: &Plan, group: &str, desired: &SecurityGroupRule) -> Vec<String> {
    let group_id = Reference::Id(group.to_owned());
    let covers_same_traffic = |rule: &SecurityGroupRule| {
        (&rule.group, rule.direction, &rule.protocol, rule.ports)
            == (&group_id, desired.direction, &desired.protocol, desired.ports)
    };

    let mut sources = Vec::new();
    for step in &full_plan.steps {
        if let StepAction::Delete { found } = &step.action
            && let Spec::SecurityGroupRule(rule) = &found.spec
            && covers_same_traffic(rule)
        {
            sources.push(match &rule.peer {
                Peer::Cidr(text) | Peer::PrefixList(text) => text.clone(),
                Peer::Group(peer_group) => peer_group.to_string(),
            });
        }
    }
    sources
}

fn format_packets(rule: &SecurityGroupRule) -> String {
    let protocol = if rule.protocol == "-1" { "everything" } else { &rule.protocol };
    match rule.ports {
        Some(ports) => format!("{protocol} {ports}"),
        None => protocol.to_owned(),
    }
}

impl fmt::Display for NewPublicAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, packets, from, now: current_sources } = self;
        let is_load_balancer = group == "lb";
        let setting = if is_load_balancer { "client_cidrs" } else { "rules" };
        let allowed = if current_sources.is_empty() { "nobody".to_owned() } else { current_sources.join(", ") };
        write!(
            f,
            "security group {group} will allow {from} ({packets}), as cluster.yaml specifies; it currently allows \
             {allowed}. To keep the current rules, change {setting} in cluster.yaml"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::NetworkSpec;
    use crate::plan::tests::build_desired_resources;
    use crate::plan::tests::cloud_model::CloudModel;
    use crate::resource::Kind;

    #[test]
    fn warns_before_reopening_restricted_load_balancer() {
        let desired = build_desired_resources(NetworkSpec::default());
        let mut world = CloudModel::of(&desired);
        let first = Plan::between(&desired, &CloudModel::empty().observed);
        assert_eq!(first.openings(&first), [], "a new group was never shut");
        let clients = world.ids(|one| {
            matches!(&one.spec, Spec::SecurityGroupRule(rule)
            if rule.protocol == "tcp" && rule.direction == Direction::In && rule.peer == Peer::Cidr("0.0.0.0/0".to_owned()))
        });
        let [(kind, id)] = &clients[..] else { panic!("one rule for clients: {clients:?}") };
        let Spec::SecurityGroupRule(open) = world.get_mut(*kind, id).spec.clone() else { panic!("a rule") };
        world.remove(*kind, id);
        let warnings = |world: &CloudModel| {
            let plan = Plan::between(&desired, &world.observed);
            plan.openings(&plan).iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let nobody = "security group lb will allow 0.0.0.0/0 (tcp 8080), as cluster.yaml specifies; it currently \
                      allows nobody. To keep the current rules, change client_cidrs in cluster.yaml";
        assert_eq!(warnings(&world), [nobody]);
        let office = SecurityGroupRule { peer: Peer::Cidr("198.51.100.0/24".to_owned()), ..open };
        let _id = world.push_untagged(Spec::SecurityGroupRule(office));
        assert_eq!(warnings(&world), [nobody.replace("nobody", "198.51.100.0/24")]);
        // A rule for the VPC's own addresses is not reported.
        let mut world = CloudModel::of(&desired);
        let inside = world.ids(|one| {
            matches!(&one.spec, Spec::SecurityGroupRule(rule)
            if rule.direction == Direction::In && rule.peer == Peer::Cidr("10.0.0.0/16".to_owned()))
        });
        inside.iter().for_each(|(kind, id)| world.remove(*kind, id));
        assert!(inside.iter().all(|(kind, _)| *kind == Kind::SecurityGroupRule));
        assert_eq!(warnings(&world), [""; 0]);
    }
}
