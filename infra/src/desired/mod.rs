//! The desired resources of a cluster in AWS, as a pure function of its network, account and kvnode binary.
//!
//! References are keys, names and tags are complete, and implicit dependencies are listed in `needs`. Each family of
//! resources has its own file. Comparing and ordering are left to the planner.

mod alerts;
mod balancer;
mod endpoints;
mod firewall;
mod instances;
mod jobs;
mod list;
mod operator;
mod policies;
mod routing;
mod services;
#[cfg(test)]
mod tests;

use crate::network::Network;
use crate::resource::{DesiredResource, Object};
use list::ResourceList;

pub use alerts::accept_earlier_alarms;
pub use instances::DATA_DEVICE;
pub use jobs::{BACKUP_POLICY, add_job_files, is_job_file};
// The argument of `add_job_files`.
pub(crate) use crate::user_data::scripts::JobDigests;
pub use operator::operator_policy;
pub use operator::{MAX_POLICY_LENGTH, PolicyPart, writes_unbounded_roles};
pub use policies::merged_policy;
pub use services::{existing_nodes_role, flow_logs_role, nodes_role};

/// The values besides the network that determine the desired resources.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DesiredInputs {
    /// The 12-digit AWS account id, used in bucket names and policies.
    pub account: String,
    /// SHA-256 of the daemon's binary in lower-case hexadecimal.
    pub artifact_sha256: String,
}

/// Path of the daemon's binary in the artifact bucket.
#[must_use]
pub fn artifact_path(sha256: &str) -> String {
    Object::artifact_path(sha256)
}

/// Returns all desired resources in reading order. Keys are unique.
#[must_use]
pub fn resources(network: &Network, inputs: &DesiredInputs) -> Vec<DesiredResource> {
    let mut list = ResourceList::new(network, inputs);
    if network.vpc_id().is_none() {
        routing::add(&mut list);
    }
    firewall::add(&mut list);
    endpoints::add(&mut list);
    services::add(&mut list);
    balancer::add(&mut list);
    instances::add(&mut list);
    jobs::add_backup_bucket(&mut list);
    alerts::add(&mut list);
    list.create_prerequisites_first();
    list.resources()
}
