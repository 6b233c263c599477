//! Reads the listeners of a region's public network load balancers, and their targets.
//!
//! Other kinds of load balancer always have security groups, which are checked instead. A private address can repeat
//! in several VPCs, so the VPC takes the place that the region has in a plan.

use std::collections::BTreeSet;

use aws_sdk_elasticloadbalancingv2::types::{self, LoadBalancerSchemeEnum, LoadBalancerTypeEnum};
use futures_util::future::{try_join, try_join_all};

use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::elb::{listener, load_balancer, target_group, target_registration};
use crate::resource::Spec;
use crate::verify::exposure::inventory::{Forwarding, GroupMember, Listener, TargetGroup, TargetRegistration};
use crate::verify::snapshot::Interface;

/// EC2 describes the interface of a network load balancer as `ELB net/NAME/ID`.
const DESCRIPTION_START: &str = "ELB net/";
const PRESERVES_ADDRESS: &str = "preserve_client_ip.enabled";

pub(super) fn is_public_network_balancer(interface: &Interface) -> bool {
    interface.description.starts_with(DESCRIPTION_START) && interface.public.is_some()
}

/// Reads everything but the interfaces, which [`add_interface`] adds.
pub(super) async fn read_public(clients: &AwsClients) -> Result<Forwarding, CloudFailure> {
    let mut balancers = load_balancer::list(clients).await?;
    balancers.retain(|balancer| {
        balancer.r#type() == Some(&LoadBalancerTypeEnum::Network)
            && balancer.scheme() == Some(&LoadBalancerSchemeEnum::InternetFacing)
    });
    let mut forwarding = Forwarding::default();
    if balancers.is_empty() {
        return Ok(forwarding);
    }

    let arns = balancers.iter().filter_map(types::LoadBalancer::load_balancer_arn);
    let listeners = try_join_all(arns.map(|arn| listener::list_by_load_balancer(clients, arn)));
    let (listeners, groups) = try_join(listeners, target_group::list(clients)).await?;
    forwarding.listeners.extend(listeners.iter().flatten().flat_map(to_listeners));

    let used: BTreeSet<&String> =
        forwarding.listeners.iter().flat_map(|one| one.target_groups.iter().flatten()).collect();
    let groups = groups.iter().filter_map(|group| Some((group.target_group_arn.as_ref()?, group)));
    let reads = groups.filter(|(arn, _)| used.contains(arn)).map(|(arn, group)| read_target_group(clients, arn, group));
    for (arn, group, registrations) in try_join_all(reads).await? {
        forwarding.target_groups.insert(arn, group);
        forwarding.registrations.extend(registrations);
    }
    Ok(forwarding)
}

/// Records an interface as a possible target, and as a part of its load balancer if it has one.
pub(super) fn add_interface(
    forwarding: &mut Forwarding,
    interface: &Interface,
    member: &GroupMember,
    vpc: Option<&str>,
) {
    let addresses = interface.addresses.iter().map(ToString::to_string);
    for identifier in addresses.chain(interface.instance.clone()) {
        forwarding.places.insert((identifier, member.place.clone(), vpc.map(str::to_owned)));
    }
    if let Some(name_and_id) = interface.description.strip_prefix(DESCRIPTION_START) {
        forwarding.looked_up_balancers.entry(name_and_id.to_owned()).or_default().push(member.clone());
    }
}

fn to_listeners(listener: &types::Listener) -> Vec<Listener> {
    let arn = listener.load_balancer_arn().unwrap_or_default();
    let name_and_id = arn.rsplit("loadbalancer/net/").next().unwrap_or(arn);
    let name = name_and_id.split('/').next().unwrap_or_default();
    let port = listener.port().and_then(|port| u16::try_from(port).ok());

    let mut groups = BTreeSet::new();
    for action in listener.default_actions() {
        let weighted = action.forward_config().into_iter().flat_map(types::ForwardActionConfig::target_groups);
        let arns = weighted.filter_map(|group| group.target_group_arn()).chain(action.target_group_arn());
        groups.extend(arns.map(str::to_owned));
    }

    let for_protocol = |&protocol| Listener {
        place: format!("the listener {name}:{}", port.unwrap_or_default()),
        balancer: name_and_id.to_owned(),
        is_accelerator: false,
        protocol,
        ports: port.map(|port| (port, port)),
        target_groups: Some(groups.iter().cloned().collect()),
    };
    Listener::ip_protocols(listener.protocol().map_or("", types::ProtocolEnum::as_str))
        .iter()
        .map(for_protocol)
        .collect()
}

async fn read_target_group(
    clients: &AwsClients,
    arn: &str,
    group: &types::TargetGroup,
) -> Result<(String, TargetGroup, Vec<TargetRegistration>), CloudFailure> {
    let attribute = target_group::read_attribute(clients, arn, PRESERVES_ADDRESS);
    let (preserves_address, targets) = try_join(attribute, target_registration::list(clients, arn)).await?;

    let registrations = targets.into_iter().filter_map(|found| match found.spec {
        Spec::TargetRegistration(target) => Some(TargetRegistration {
            target_group: arn.to_owned(),
            target: Some(target.instance.to_string()),
            region: group.vpc_id.clone(),
            own_port: Some(target.port),
        }),
        _ => None,
    });
    let settings = TargetGroup::new(
        group.port().and_then(|port| u16::try_from(port).ok()),
        group.target_type().map(types::TargetTypeEnum::as_str),
        group.protocol().map(types::ProtocolEnum::as_str),
        preserves_address,
    );
    Ok((arn.to_owned(), settings, registrations.collect()))
}
