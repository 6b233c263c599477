//! Finds free addresses in a shared VPC, where the interfaces of other accounts are invisible.
//!
//! EC2 picks an address for a temporary interface, which is then deleted. A participant may not use the VPC's default
//! security group, so the interfaces get a temporary one. Whatever an interrupted probe left is removed by the next.

use std::net::Ipv4Addr;

use aws_sdk_ec2::types::{NetworkInterface, ResourceType, TagSpecification};

use super::tags::{ec2_tags, filter, incomplete_response};
use super::{network_interface, security_group};
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::retry::Patience;
use crate::provider::aws::operation::none_if_not_found;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{CLUSTER_TAG, Tags};

const CREATE: &str = "ec2:CreateNetworkInterface";

/// Returns a distinct free address for each of `subnets`. `name` names the temporary security group.
///
/// # Errors
/// A call failed. Calling again cleans up.
pub async fn probe_addresses(
    clients: &AwsClients,
    cluster: &str,
    vpc: &str,
    name: &str,
    mut tags: Tags,
    subnets: &[&str],
) -> Result<Vec<Ipv4Addr>, CloudFailure> {
    tags.insert(CLUSTER_TAG.to_owned(), cluster.to_owned());
    let group = ensure_group(clients, cluster, vpc, name, &tags).await?;

    // Interfaces that an interrupted probe left in the group are deleted with the new ones.
    let mut interfaces = network_interface::list(clients, filter("group-id", &group)).await?;
    let reservation = reserve_addresses(clients, subnets, &group, &tags, &mut interfaces).await;
    // A failed reservation is reported only after this cleanup.
    delete_interfaces_and_group(clients, &interfaces, &group).await?;
    reservation
}

/// Creates an interface in each subnet and returns their addresses, which differ because the interfaces exist at the
/// same time. Each is added to `interfaces_to_delete`, so that the caller can clean up after a failure too.
async fn reserve_addresses(
    clients: &AwsClients,
    subnets: &[&str],
    group: &str,
    tags: &Tags,
    interfaces_to_delete: &mut Vec<NetworkInterface>,
) -> Result<Vec<Ipv4Addr>, CloudFailure> {
    let mut addresses = Vec::new();
    for subnet in subnets {
        if let Some(interface) = create_interface(clients, subnet, group, tags).await? {
            addresses.extend(private_address(&interface));
            interfaces_to_delete.push(interface);
        }
    }

    if addresses.len() != subnets.len() {
        return Err(incomplete_response(CREATE, "address", FailureClass::Unknown));
    }
    Ok(addresses)
}

/// Deletes the temporary interfaces and then their security group. Any that is already gone counts as deleted.
async fn delete_interfaces_and_group(
    clients: &AwsClients,
    interfaces: &[NetworkInterface],
    group: &str,
) -> Result<(), CloudFailure> {
    for id in interfaces.iter().filter_map(|interface| interface.network_interface_id()) {
        let call = clients.ec2.delete_network_interface().network_interface_id(id);
        let delete = || clients.call("ec2:DeleteNetworkInterface", CallEffect::Idempotent, call.clone().send());
        none_if_not_found(with_retries(clients, delete).await)?;
    }
    none_if_not_found(with_retries(clients, || security_group::delete(clients, group)).await)?;
    Ok(())
}

/// Creates a temporary interface. Returns `None` if EC2's response does not describe it.
async fn create_interface(
    clients: &AwsClients,
    subnet: &str,
    group: &str,
    tags: &Tags,
) -> Result<Option<NetworkInterface>, CloudFailure> {
    let call = clients
        .ec2
        .create_network_interface()
        .subnet_id(subnet)
        .groups(group)
        .tag_specifications(tag_specification(ResourceType::NetworkInterface, tags));
    let create = || async {
        clients.call(CREATE, CallEffect::Create, call.clone().send()).await.map_err(classify_missing_group)
    };
    Ok(with_retries(clients, create).await?.network_interface)
}

fn private_address(interface: &NetworkInterface) -> Option<Ipv4Addr> {
    interface.private_ip_address()?.parse().ok()
}

fn tag_specification(kind: ResourceType, tags: &Tags) -> TagSpecification {
    TagSpecification::builder().resource_type(kind).set_tags(Some(ec2_tags(tags))).build()
}

/// Returns the id of the temporary security group: that of an interrupted probe, or a new one.
async fn ensure_group(
    clients: &AwsClients,
    cluster: &str,
    vpc: &str,
    name: &str,
    tags: &Tags,
) -> Result<String, CloudFailure> {
    let action = "ec2:CreateSecurityGroup";
    let filters = [filter("vpc-id", vpc), filter("group-name", name), super::tags::cluster_filter(cluster)];
    let id = match security_group::describe(clients, &filters).await?.pop() {
        Some(leftover) => leftover.group_id,
        None => {
            let call = clients
                .ec2
                .create_security_group()
                .vpc_id(vpc)
                .group_name(name)
                .description("temporary; kvctl looks for free addresses")
                .tag_specifications(tag_specification(ResourceType::SecurityGroup, tags));
            clients.call(action, CallEffect::Create, call.send()).await?.group_id
        }
    };
    id.ok_or_else(|| incomplete_response(action, "group id", FailureClass::Unknown))
}

/// EC2 may not know the new group yet.
fn classify_missing_group(failure: CloudFailure) -> CloudFailure {
    if failure.class == FailureClass::Gone && failure.code.contains("Group") {
        return CloudFailure { class: FailureClass::NotYet, ..failure };
    }
    failure
}

/// Repeats `call` while EC2 throttles it or has not caught up with an earlier change.
async fn with_retries<T, F: Future<Output = Result<T, CloudFailure>>>(
    clients: &AwsClients,
    call: impl Fn() -> F,
) -> Result<T, CloudFailure> {
    clients.retry_on(Patience::Brief, &[FailureClass::NotYet, FailureClass::InUse, FailureClass::Throttled], call).await
}
