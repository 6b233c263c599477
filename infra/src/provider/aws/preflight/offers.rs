//! Reads where an account may launch some instance types, and how many instances.
//!
//! kvctl uses this after a refusal, to suggest settings that fit.

use std::collections::BTreeSet;

use super::availability::zones_offering_instance_type;
use super::vcpus;
use crate::provider::aws::client::clients::AwsClients;

/// The zones and the quota that the account has for one instance type.
#[derive(Debug)]
pub struct TypeOffer {
    pub instance_type: String,
    pub zones: BTreeSet<String>,
    /// The number of instances that fit the vCPU quota.
    pub room: usize,
}

/// Returns the offers for those of `types` that the region has, in the same order, or `None` if a read fails.
pub async fn read_offers(clients: &AwsClients, types: &[&str]) -> Option<Vec<TypeOffer>> {
    let call = || clients.ec2.describe_availability_zones().send();
    let response = clients.read("ec2:DescribeAvailabilityZones", call).await.ok()?;
    let usable = response.availability_zones().iter().filter(|zone| {
        super::availability::is_usable(zone) && zone.zone_type().is_none_or(|kind| kind == "availability-zone")
    });
    let usable: BTreeSet<String> = usable.filter_map(|zone| zone.zone_name.clone()).collect();

    let mut offers = Vec::new();
    for &instance_type in types {
        let zones = &zones_offering_instance_type(clients, instance_type).await.ok()? & &usable;
        if !zones.is_empty() {
            offers.push(TypeOffer { instance_type: instance_type.to_owned(), zones, room: usize::MAX });
        }
    }

    // A quota that cannot be read causes no refusal, so it limits nothing here.
    let types = offers.iter().map(|offer| &offer.instance_type).collect();
    let room_by_type = vcpus::room_by_type(clients, &types).await.unwrap_or_default();
    for offer in &mut offers {
        offer.room = room_by_type.get(&offer.instance_type).copied().unwrap_or(usize::MAX);
    }
    Some(offers)
}
