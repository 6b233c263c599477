//! Lists the EBS snapshots that hold a cluster's data.
//!
//! kvctl never deletes one, because it cannot know whose it is.

use std::collections::BTreeSet;

use aws_sdk_ec2::types::Filter;

use super::tags::cluster_filter;
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::operation::MAX_FILTER_VALUES;

/// Returns the ids of the account's snapshots that have the cluster's tag, or were taken of one of the `volumes`.
///
/// # Errors
/// A listing failed.
pub async fn list_data_snapshots(
    clients: &AwsClients,
    cluster: &str,
    volumes: &[String],
) -> Result<BTreeSet<String>, CloudFailure> {
    let of_volumes = |ids: &[String]| Filter::builder().name("volume-id").set_values(Some(ids.to_vec())).build();

    let mut ids = BTreeSet::new();
    for filter in volumes.chunks(MAX_FILTER_VALUES).map(of_volumes).chain([cluster_filter(cluster)]) {
        let request = clients.ec2.describe_snapshots().owner_ids("self").filters(filter);
        let page = |token| request.clone().set_next_token(token).send();
        let found = clients.pages("ec2:DescribeSnapshots", page, |response| (response.snapshots, response.next_token));
        ids.extend(found.await?.into_iter().filter_map(|snapshot| snapshot.snapshot_id));
    }
    Ok(ids)
}
