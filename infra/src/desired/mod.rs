//! The desired resources of a cluster in AWS, as a pure function of its network and two facts.
//!
//! References are keys, names and tags are complete, and implicit dependencies are listed in `needs`. Each family of
//! resources has its own file. Comparing and ordering are left to the planner.

mod balancer;
mod endpoints;
mod filters;
mod instances;
mod list;
mod operator;
mod policies;
mod routing;
mod services;
#[cfg(test)]
mod tests;

use crate::network::Network;
use crate::resource::{Object, Resource};
use list::List;

pub use instances::DATA_DEVICE;
pub use operator::operator_policy;
pub use policies::merged_policy;
pub use services::{flow_logs_role, nodes_role};

/// What a network's resources depend on beside the network itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inputs {
    /// The account it is made in: 12 digits. Names of buckets and policies hold it.
    pub account: String,
    /// SHA-256 of the daemon's binary in lower-case hexadecimal.
    pub artifact_sha256: String,
}

/// Path of the daemon's binary in the artifact bucket.
#[must_use]
pub fn artifact_path(sha256: &str) -> String {
    Object::artifact_path(sha256)
}

/// All desired resources, in an order people read well; keys are unique.
#[must_use]
pub fn resources(network: &Network, inputs: &Inputs) -> Vec<Resource> {
    let mut list = List::new(network, inputs);
    if network.vpc_id().is_none() {
        routing::add(&mut list);
    }
    filters::add(&mut list);
    endpoints::add(&mut list);
    services::add(&mut list);
    balancer::add(&mut list);
    instances::add(&mut list);
    list.resources()
}
