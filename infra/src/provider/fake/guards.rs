//! The precondition checks of the fake cloud, with AWS's error codes.
//!
//! They cover what AWS enforces and emulators often do not: deletion order, conflicting names and addresses, resource
//! states, and propagation delays. They change no resources.

use std::time::Duration;

use super::defaults;
use super::resource::FakeResource;
use super::state::{FakeCloudState, LingeringHold, cloud_failure};
use crate::provider::{CloudFailure, FailureClass, ResourceHolder};
use crate::resource::{CLUSTER_TAG, IdentifiedBy, Instance, Kind, NatGateway, Reference, Spec, VolumeAttachment};

type GuardResult = Result<(), CloudFailure>;

/// Checks whether a resource can be created.
pub(super) fn check_create(world: &mut FakeCloudState, action: &str, name: &str, spec: &Spec) -> GuardResult {
    let kind = spec.kind();
    let count = || world.resources.values().filter(|stored| stored.kind() == kind).count();
    if world.faults.quotas.get(&kind).is_some_and(|quota| count() >= *quota) {
        return Err(cloud_failure(action, &format!("{}LimitExceeded", kind.noun()), FailureClass::Quota));
    }
    if let Some(other) = world.resources.values().find(|stored| conflicts_with(stored, name, spec)) {
        return Err(match other.deleted_at {
            Some(_) => cloud_failure(action, "ResourceInUse", FailureClass::InUse),
            None => cloud_failure(action, "AlreadyExists", FailureClass::Exists),
        });
    }
    match spec {
        Spec::NatGateway(gateway) => address_is_free(world, action, gateway),
        Spec::Instance(instance) => instance_can_start(world, action, instance),
        Spec::VolumeAttachment(attachment) => check_instance_running(world, action, attachment),
        _ => Ok(()),
    }
}

/// Returns whether an existing resource has a name, block or identity that the new one needs.
fn conflicts_with(stored: &FakeResource, name: &str, spec: &Spec) -> bool {
    if stored.kind() != spec.kind() {
        return false;
    }
    match (&stored.spec, spec) {
        // Switching an association replaces it.
        (Spec::NetworkAclAssociation(_), _) => false,
        (Spec::Subnet(old), Spec::Subnet(new)) => {
            old.vpc == new.vpc && (old.cidr.contains(&new.cidr) || new.cidr.contains(&old.cidr))
        }
        (Spec::SecurityGroup(old), Spec::SecurityGroup(new)) => old.vpc == new.vpc && stored.name == name,
        (Spec::GatewayEndpoint(old), Spec::GatewayEndpoint(new)) => old.vpc == new.vpc && old.service == new.service,
        (Spec::FlowLog(old), Spec::FlowLog(new)) => old.vpc == new.vpc && old.log_group == new.log_group,
        _ => match spec.kind().identity() {
            IdentifiedBy::Name => stored.name == name,
            IdentifiedBy::Content => stored.has_same_identity(spec),
            IdentifiedBy::Tag => false,
        },
    }
}

fn address_is_free(world: &FakeCloudState, action: &str, gateway: &NatGateway) -> GuardResult {
    let address = gateway.address.to_string();
    let used = world.resources.values().any(|stored| stored.kind() == Kind::NatGateway && stored.refers_to(&address));
    match used || has_lingering_hold(world, &address) {
        true => Err(cloud_failure(action, "Resource.AlreadyAssociated", FailureClass::InUse)),
        false => Ok(()),
    }
}

fn instance_can_start(world: &mut FakeCloudState, action: &str, instance: &Instance) -> GuardResult {
    if instance.profile.as_ref().is_some_and(|profile| is_propagating(world, profile)) {
        return Err(cloud_failure(action, "InvalidParameterValue", FailureClass::NotYet));
    }
    let taken = world.resources.values().any(|stored| {
        matches!(&stored.spec, Spec::Instance(other) if other.subnet == instance.subnet && other.address == instance.address)
    });
    if taken {
        return Err(cloud_failure(action, "InvalidIPAddress.InUse", FailureClass::InUse));
    }
    match world.rng.permille(world.faults.no_capacity) {
        true => Err(cloud_failure(action, "InsufficientInstanceCapacity", FailureClass::Capacity)),
        false => Ok(()),
    }
}

fn check_instance_running(world: &FakeCloudState, action: &str, attachment: &VolumeAttachment) -> GuardResult {
    let ready = |reference: &Reference| {
        world
            .resources
            .get(&reference.to_string())
            .is_some_and(|stored| stored.ready_at <= world.now && stored.deleted_at.is_none())
    };
    match ready(&attachment.instance) && ready(&attachment.volume) {
        true => Ok(()),
        false => Err(cloud_failure(action, "IncorrectState", FailureClass::InUse)),
    }
}

/// Whether a role or profile is not yet known to other services.
fn is_propagating(world: &FakeCloudState, reference: &Reference) -> bool {
    let created_at = world.resources.get(&reference.to_string()).map(|stored| stored.created_at);
    created_at.is_some_and(|created_at| world.now < created_at + world.faults.propagation)
}

/// Returns the reason that a resource will fail after its creation is accepted, if any.
pub(super) fn failure_reason(world: &mut FakeCloudState, spec: &Spec) -> Option<String> {
    match spec {
        Spec::NatGateway(gateway) => {
            let subnet = world.resources.get(&gateway.subnet.to_string())?;
            let Spec::Subnet(subnet) = &subnet.spec else { return None };
            let attached = world.resources.values().any(
                |stored| matches!(&stored.spec, Spec::InternetGateway(igw) if igw.vpc.as_ref() == Some(&subnet.vpc)),
            );
            match (attached, world.rng.permille(world.faults.failing_gateways)) {
                (false, _) => Some("Gateway.NotAttached".to_owned()),
                (true, true) => Some("InternalError".to_owned()),
                (true, false) => None,
            }
        }
        Spec::FlowLog(log) => is_propagating(world, &log.role).then(|| "Access error".to_owned()),
        _ => None,
    }
}

/// Checks whether a resource can be changed to `spec`.
pub(super) fn check_configure(world: &FakeCloudState, action: &str, id: &str, spec: &Spec) -> GuardResult {
    if world.resources.get(id).is_some_and(|stored| stored.deleted_at.is_some()) {
        return Err(cloud_failure(action, "IncorrectState", FailureClass::InUse));
    }
    let Spec::InternetGateway(desired) = spec else { return Ok(()) };
    let taken = world.resources.values().any(|stored| {
        matches!(&stored.spec, Spec::InternetGateway(other) if stored.id != id && other.vpc.is_some() && other.vpc == desired.vpc)
    });
    match taken {
        true => Err(cloud_failure(action, "Resource.AlreadyAssociated", FailureClass::InUse)),
        false => Ok(()),
    }
}

/// Checks whether a resource can be deleted.
pub(super) fn check_delete(world: &FakeCloudState, action: &str, id: &str) -> GuardResult {
    let Some(stored) = world.resources.get(id) else { return Ok(()) };
    if matches!(&stored.spec, Spec::SecurityGroup(group) if group.default) {
        return Err(cloud_failure(action, "CannotDelete", FailureClass::Invalid));
    }
    match blocking_resources(world, stored).next().is_some() || has_lingering_hold(world, id) {
        // EC2 returns `AuthFailure` for an address in use, which the AWS provider classifies as `InUse`.
        true if stored.kind() == Kind::ElasticIp => Err(cloud_failure(action, "AuthFailure", FailureClass::InUse)),
        true => Err(cloud_failure(action, "DependencyViolation", FailureClass::InUse)),
        false => Ok(()),
    }
}

/// Returns the resources that block a deletion.
pub(super) fn find_holders(world: &FakeCloudState, id: &str) -> Vec<ResourceHolder> {
    let Some(stored) = world.resources.get(id) else { return Vec::new() };
    let resources = blocking_resources(world, stored).map(|holder| ResourceHolder {
        id: holder.id.clone(),
        what: format!("{} {} ({})", holder.kind().noun(), holder.id, holder.name),
        state: if holder.deleted_at.is_some() { "deleting" } else { "in-use" }.to_owned(),
        ours: !holder.kind().takes_tags() || holder.tags.get(CLUSTER_TAG) == stored.tags.get(CLUSTER_TAG),
    });
    let remnants = world.lingering_holds.iter().filter(|hold| hold.holds.iter().any(|held| held == id)).map(|hold| {
        ResourceHolder {
            id: "eni-of-the-service".to_owned(),
            what: hold.what.clone(),
            state: "in-use".to_owned(),
            ours: true,
        }
    });
    resources.chain(remnants).collect()
}

fn blocking_resources<'a>(
    world: &'a FakeCloudState,
    stored: &'a FakeResource,
) -> impl Iterator<Item = &'a FakeResource> {
    world.resources.values().filter(move |other| match stored.kind() {
        Kind::InternetGateway => has_public_addresses_via_gateway(world, stored, other),
        kind => {
            defaults::blocking_kinds(kind).contains(&other.kind())
                && other.refers_to(&stored.id)
                && !defaults::is_deleted_with(other, &stored.id)
        }
    })
}

/// Returns whether `other` has public addresses that depend on the internet gateway.
fn has_public_addresses_via_gateway(world: &FakeCloudState, gateway: &FakeResource, other: &FakeResource) -> bool {
    let Spec::InternetGateway(gateway) = &gateway.spec else { return false };
    let Some(vpc) = &gateway.vpc else { return false };
    let inside = |subnet: &Reference| {
        world.resources.get(&subnet.to_string()).is_some_and(|found| found.refers_to(&vpc.to_string()))
    };
    match &other.spec {
        Spec::NatGateway(nat) => inside(&nat.subnet),
        Spec::LoadBalancer(balancer) => balancer.internet_facing && balancer.subnets.iter().any(inside),
        _ => false,
    }
}

fn has_lingering_hold(world: &FakeCloudState, id: &str) -> bool {
    world.lingering_holds.iter().any(|hold| world.now < hold.until && hold.holds.iter().any(|held| held == id))
}

/// Returns the hold on other resources that outlasts the deletion of `id`, if any.
pub(super) fn lingering_hold(world: &FakeCloudState, id: &str, until: Duration) -> Option<LingeringHold> {
    let stored = world.resources.get(id)?;
    match &stored.spec {
        Spec::NatGateway(gateway) => Some(LingeringHold {
            holds: vec![gateway.address.to_string()],
            what: format!("mapping of nat gateway {id}"),
            until,
        }),
        Spec::LoadBalancer(balancer) => {
            let named = balancer.subnets.iter().chain(&balancer.groups).map(ToString::to_string);
            let gateways = world.resources.values().filter(|other| {
                other.kind() == Kind::InternetGateway && has_public_addresses_via_gateway(world, other, stored)
            });
            let holds = named.chain(gateways.map(|gateway| gateway.id.clone())).collect();
            Some(LingeringHold {
                holds,
                what: format!("network interface of load balancer app/{}", stored.name),
                until,
            })
        }
        _ => None,
    }
}
