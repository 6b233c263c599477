//! Reads the policies of the cluster's buckets, and the public access blocks of its state buckets.
//!
//! A bucket that does not exist is left out. The policies are evaluated in `verify`.

use futures_util::future::try_join_all;

use crate::observed::ObservedCluster;
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::s3::bucket;
use crate::resource::{Kind, MANAGED_BY};
use crate::verify::snapshot::BucketAccess;

/// The names of the buckets that may hold a cluster's state. They are in no plan, and need not exist.
#[derive(Debug, Clone)]
pub struct StateBucketNames {
    pub record: String,
    /// The project's bucket for Terraform's states.
    pub terraform: String,
}

/// Returns the access settings of the buckets that exist.
pub(super) async fn read_access(
    clients: &AwsClients,
    observed: &ObservedCluster,
    state_buckets: &StateBucketNames,
) -> Result<Vec<BucketAccess>, CloudFailure> {
    let own = observed.of(Kind::Bucket).filter(|found| found.cluster() == Some(observed.cluster.as_str()));
    let planned = own.map(|found| read_policy(clients, found.role().unwrap_or(&found.name), &found.name));
    let mut buckets = try_join_all(planned).await?;

    let uses_terraform =
        observed.found.iter().any(|found| found.tags.get(MANAGED_BY).is_some_and(|by| by == "terraform"));
    let terraform = uses_terraform.then_some(("terraform-state", &state_buckets.terraform));
    for (role, name) in [("state", &state_buckets.record)].into_iter().chain(terraform) {
        if let Some(is_blocked) = bucket::read_public_access_block(clients, name).await? {
            buckets.push(BucketAccess {
                blocks_public_access: Some(is_blocked),
                ..read_policy(clients, role, name).await?
            });
        }
    }
    Ok(buckets)
}

async fn read_policy(clients: &AwsClients, role: &str, name: &str) -> Result<BucketAccess, CloudFailure> {
    let policy = bucket::read_policy(clients, name).await?;
    Ok(BucketAccess { role: role.to_owned(), name: name.to_owned(), policy, blocks_public_access: None })
}
