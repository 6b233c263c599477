//! Lists network interfaces.
//!
//! The cluster has none as a resource of its own, so nothing is created or deleted here.

use aws_sdk_ec2::types::{Filter, NetworkInterface};

use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;

pub(crate) const DESCRIBE: &str = "ec2:DescribeNetworkInterfaces";

/// Includes the interfaces of managed services, which EC2 hides by default. They hold addresses and use security groups
/// like any other.
pub(crate) async fn list(clients: &AwsClients, filter: Filter) -> Result<Vec<NetworkInterface>, CloudFailure> {
    let request = clients.ec2.describe_network_interfaces().include_managed_resources(true).filters(filter);
    let page = |token| request.clone().set_next_token(token).send();
    clients.pages(DESCRIBE, page, |response| (response.network_interfaces, response.next_token)).await
}
