//! Reads network interfaces, which link security groups to addresses.
//!
//! All interfaces in a VPC are reported, including those of load balancers, gateways and other accounts' services,
//! because a group's rules also apply to foreign interfaces that use it.

use std::net::IpAddr;

use aws_sdk_ec2::types::NetworkInterface;

use super::vpc_filter;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::network_interface::{self, DESCRIBE};
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::{CloudFailure, FailureClass};
use crate::verify::snapshot::Interface;

/// Returns every interface in the given VPCs.
pub(super) async fn list_in_vpcs(clients: &AwsClients, vpcs: &[String]) -> Result<Vec<Interface>, CloudFailure> {
    if vpcs.is_empty() {
        return Ok(Vec::new());
    }
    let all = network_interface::list(clients, vpc_filter(vpcs)).await?;
    let convert = |interface| {
        to_interface(interface)
            .ok_or_else(|| incomplete_response(DESCRIBE, "readable interface", FailureClass::Transient))
    };
    all.iter().map(convert).collect()
}

/// Returns the distinct private IPv4 and IPv6 addresses, the primary one first, or `None` if any is malformed.
fn assigned_addresses(interface: &NetworkInterface) -> Option<Vec<IpAddr>> {
    let private = interface.private_ip_addresses().iter().filter_map(|address| address.private_ip_address());
    // A response may omit the primary address from the address list, so it is read from its own field too.
    let primary = interface.private_ip_address().into_iter();
    let v6 = interface.ipv6_addresses().iter().filter_map(|address| address.ipv6_address());
    let mut addresses: Vec<IpAddr> = Vec::new();
    for text in primary.chain(private).chain(v6) {
        let address = text.parse().ok()?;
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Some(addresses)
}

/// Returns the interface's own public address, or else the first one that belongs to any of its private addresses.
fn public_ipv4(interface: &NetworkInterface) -> Option<&str> {
    let own_address = interface.association().and_then(|association| association.public_ip());
    own_address
        .or_else(|| interface.private_ip_addresses().iter().find_map(|address| address.association()?.public_ip()))
}

/// Converts EC2's description. Returns `None` if it lacks the id or subnet, or has a malformed private or IPv6 address.
fn to_interface(interface: &NetworkInterface) -> Option<Interface> {
    Some(Interface {
        id: interface.network_interface_id()?.to_owned(),
        subnet: interface.subnet_id()?.to_owned(),
        addresses: assigned_addresses(interface)?,
        public: public_ipv4(interface).and_then(|text| text.parse().ok()),
        groups: interface.groups().iter().filter_map(|group| group.group_id().map(str::to_owned)).collect(),
        instance: interface.attachment().and_then(|attachment| attachment.instance_id()).map(str::to_owned),
        description: interface.description().unwrap_or_default().to_owned(),
        kind: interface.interface_type().map_or("interface", |kind| kind.as_str()).to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use aws_sdk_ec2::types::{
        GroupIdentifier, NetworkInterfaceAssociation, NetworkInterfaceAttachment, NetworkInterfaceIpv6Address,
        NetworkInterfacePrivateIpAddress, NetworkInterfaceType,
    };

    use super::*;

    fn private(address: &str) -> NetworkInterfacePrivateIpAddress {
        NetworkInterfacePrivateIpAddress::builder().private_ip_address(address).build()
    }

    #[test]
    fn converts_sdk_interface() {
        let one = NetworkInterface::builder()
            .network_interface_id("eni-1")
            .subnet_id("subnet-1")
            .private_ip_address("10.0.0.11")
            .private_ip_addresses(private("10.0.0.11"))
            .private_ip_addresses(private("10.0.0.12"))
            .ipv6_addresses(NetworkInterfaceIpv6Address::builder().ipv6_address("2001:db8::1").build())
            .association(NetworkInterfaceAssociation::builder().public_ip("198.51.100.7").build())
            .attachment(NetworkInterfaceAttachment::builder().instance_id("i-1").build())
            .groups(GroupIdentifier::builder().group_id("sg-1").build())
            .interface_type(NetworkInterfaceType::Interface)
            .description("d")
            .build();
        let expected = Interface {
            id: "eni-1".to_owned(),
            subnet: "subnet-1".to_owned(),
            addresses: ["10.0.0.11", "10.0.0.12", "2001:db8::1"].map(|text| text.parse().unwrap()).into(),
            public: Some("198.51.100.7".parse().unwrap()),
            groups: vec!["sg-1".to_owned()],
            instance: Some("i-1".to_owned()),
            description: "d".to_owned(),
            kind: "interface".to_owned(),
        };
        assert_eq!(to_interface(&one), Some(expected));
    }

    #[test]
    fn rejects_incomplete_interface() {
        let one = NetworkInterface::builder().network_interface_id("eni-1");
        assert_eq!(to_interface(&one.clone().build()), None);
        assert_eq!(to_interface(&one.subnet_id("subnet-1").private_ip_address("nonsense").build()), None);
    }
}
