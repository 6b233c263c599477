//! Identifies the owner of a network interface from its attachment or description.
//!
//! AWS services keep their interfaces for minutes after the owner is deleted, and then only the description identifies
//! it. Descriptions are free text, so unrecognised ones are shown verbatim.

use aws_sdk_ec2::types::{NetworkInterface, NetworkInterfaceStatus, NetworkInterfaceType};

use super::RawHolder;

/// Description prefixes that precede the owner's id or name, each with the kind of owner.
const DESCRIPTION_PREFIXES: [(&str, &str); 3] =
    [("ELB ", "load balancer"), ("Interface for NAT Gateway ", "nat gateway"), ("VPC Endpoint Interface ", "endpoint")];

/// Describes an interface that blocks a deletion. Its owner is the instance that it is attached to, or else the
/// resource that its description names after a known prefix.
pub(super) fn to_holder(interface: &NetworkInterface) -> RawHolder {
    let state = interface.status().map_or("unknown", NetworkInterfaceStatus::as_str);
    let holder = RawHolder::new("network interface", interface.network_interface_id(), state);

    let instance = interface.attachment().and_then(|attachment| attachment.instance_id()).filter(|id| !id.is_empty());
    if let Some(instance) = instance {
        return with_owner(holder, "instance", instance);
    }

    let description = interface.description().unwrap_or_default();
    for (prefix, owner_kind) in DESCRIPTION_PREFIXES {
        if let Some(owner) = description.strip_prefix(prefix) {
            return with_owner(holder, owner_kind, owner);
        }
    }
    RawHolder { what: format!("{} ({})", holder.what, describe_unknown(interface)), ..holder }
}

/// Records the interface's owner, and appends it to `what`, the interface's label in messages.
fn with_owner(holder: RawHolder, owner_kind: &str, owner: &str) -> RawHolder {
    // A load balancer appears as `app/NAME/ID` and is recognised by its name. Other owners appear as EC2 ids.
    if owner_kind == "load balancer" {
        let what = format!("{} of {owner_kind} {}", holder.what, without_trailing_id(owner));
        return RawHolder { what, balancer: Some(balancer_name(owner).to_owned()), ..holder };
    }
    let what = format!("{} of {owner_kind} {owner}", holder.what);
    RawHolder { what, owners: vec![owner.to_owned()], ..holder }
}

/// Extracts the name from `app/kvstore-dev-alb/50dc6c495c0c9188`. A classic load balancer has only the name.
fn balancer_name(rest: &str) -> &str {
    rest.split('/').nth(1).unwrap_or(rest)
}

/// Strips the trailing id from a load balancer's path, for display.
fn without_trailing_id(rest: &str) -> &str {
    rest.rsplit_once('/').map_or(rest, |(front, _)| front)
}

/// Describes an interface with an unknown owner by its type, requester and description.
fn describe_unknown(interface: &NetworkInterface) -> String {
    let kind = interface.interface_type().map_or("interface", NetworkInterfaceType::as_str);
    let mut parts = vec![kind.to_owned()];
    if let Some(requester) = interface.requester_id().filter(|requester| !requester.is_empty()) {
        parts.push(format!("made by {requester}"));
    }
    if let Some(description) = interface.description().filter(|description| !description.is_empty()) {
        parts.push(description.to_owned());
    }
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use aws_sdk_ec2::types::NetworkInterfaceAttachment;

    use super::*;

    fn check(description: &str, instance: Option<&str>, what: &str, owners: &[&str], balancer: Option<&str>) {
        let attachment = instance.map(|instance| NetworkInterfaceAttachment::builder().instance_id(instance).build());
        let interface = NetworkInterface::builder()
            .network_interface_id("eni-1")
            .status(NetworkInterfaceStatus::InUse)
            .interface_type(NetworkInterfaceType::Interface)
            .requester_id("amazon-elb")
            .description(description)
            .set_attachment(attachment)
            .build();
        let expected = RawHolder {
            id: "eni-1".to_owned(),
            what: format!("network interface eni-1 {what}"),
            state: "in-use".to_owned(),
            owners: owners.iter().map(|owner| (*owner).to_owned()).collect(),
            balancer: balancer.map(str::to_owned),
        };
        assert_eq!(to_holder(&interface), expected, "{description}");
    }

    #[test]
    fn describes_interfaces_by_owner() {
        let alb = "ELB app/kvstore-dev-alb/50dc6c495c0c9188";
        check(alb, None, "of load balancer app/kvstore-dev-alb", &[], Some("kvstore-dev-alb"));
        check("ELB classic", None, "of load balancer classic", &[], Some("classic"));
        check("Interface for NAT Gateway nat-1", None, "of nat gateway nat-1", &["nat-1"], None);
        check("VPC Endpoint Interface vpce-1", None, "of endpoint vpce-1", &["vpce-1"], None);
        check("Primary network interface", Some("i-1"), "of instance i-1", &["i-1"], None);
        check("of the shop", None, "(interface, made by amazon-elb, of the shop)", &[], None);
        check("", None, "(interface, made by amazon-elb)", &[], None);
    }
}
