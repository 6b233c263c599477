//! Finds the clusters of a region by the tags of their VPCs, instances and volumes.
//!
//! A cluster that is down keeps its volumes, and one whose first `up` stopped early has only its VPC.

use std::collections::BTreeMap;

use aws_sdk_ec2::types::{InstanceStateName, Tag};

use super::tags::{filter, from_ec2_tags};
use super::{instance, volume, vpc};
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::resource::CLUSTER_TAG;

/// The resources that were found of one cluster.
#[derive(Debug, Default)]
pub struct DiscoveredCluster {
    pub running_instances: usize,
    pub volumes: usize,
}

/// Returns the clusters of the clients' region by their tag, which may be any text.
///
/// # Errors
/// A read failed.
pub async fn discover_clusters(clients: &AwsClients) -> Result<BTreeMap<String, DiscoveredCluster>, CloudFailure> {
    let tagged = [filter("tag-key", CLUSTER_TAG)];
    let mut clusters = BTreeMap::<String, DiscoveredCluster>::new();
    for name in vpc::list(clients, &tagged).await?.iter().filter_map(|vpc| cluster_of(vpc.tags())) {
        clusters.entry(name).or_default();
    }
    for name in volume::list(clients, &tagged).await?.iter().filter_map(|volume| cluster_of(volume.tags())) {
        clusters.entry(name).or_default().volumes += 1;
    }
    for instance in instance::list(clients, &tagged).await? {
        let is_running = instance.state().and_then(|state| state.name()) == Some(&InstanceStateName::Running);
        if is_running && let Some(name) = cluster_of(instance.tags()) {
            clusters.entry(name).or_default().running_instances += 1;
        }
    }
    Ok(clusters)
}

fn cluster_of(tags: &[Tag]) -> Option<String> {
    from_ec2_tags(tags).remove(CLUSTER_TAG)
}
