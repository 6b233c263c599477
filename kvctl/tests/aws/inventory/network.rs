//! Inventories EC2 resources, ordered so that each resource is named before another refers to it.

use super::{AccountInventory, NEIGHBOUR, ec2_tags};
use crate::client::EmulatorClient;
use crate::xml::XmlElement;

/// States of resources that are gone but still listed.
const GONE_STATES: [&str; 5] = ["deleted", "deleting", "terminated", "shutting-down", "failed"];

pub(super) fn observe(client: EmulatorClient, inventory: &mut AccountInventory) {
    let defaults = record_vpcs(client, inventory);
    let ours = |element: &XmlElement| !defaults.contains(&element.text_at("vpcId").to_owned());
    record_gateways(client, inventory);
    for subnet in list(client, "DescribeSubnets", "subnetSet").iter().filter(|subnet| ours(subnet)) {
        let rest = [
            inventory.name(subnet.text_at("vpcId")),
            subnet.text_at("cidrBlock").to_owned(),
            subnet.text_at("availabilityZone").to_owned(),
            format!("public-addresses={}", subnet.text_at("mapPublicIpOnLaunch")),
        ];
        inventory.add("subnet", subnet.text_at("subnetId"), ec2_tags(subnet), &rest.join(" "));
    }
    record_nat_gateways(client, inventory);
    record_security_groups(client, inventory, &ours);
    record_acls(client, inventory, &ours);
    record_route_tables(client, inventory, &ours);
    record_endpoints(client, inventory);
    record_flow_logs(client, inventory);
    record_instances(client, inventory);
    record_leaked_interfaces(client, inventory, &ours);
}

/// Records leaked network interfaces, which belong to neither an instance nor a service.
fn record_leaked_interfaces(
    client: EmulatorClient,
    inventory: &mut AccountInventory,
    ours: &impl Fn(&XmlElement) -> bool,
) {
    for interface in list(client, "DescribeNetworkInterfaces", "networkInterfaceSet").iter().filter(|one| ours(one)) {
        if interface.text_at("requesterManaged") != "true" && interface.child("attachment").is_none() {
            let rest = inventory.name(interface.text_at("subnetId"));
            inventory.add("eni", interface.text_at("networkInterfaceId"), ec2_tags(interface), &rest);
        }
    }
}

fn list(client: EmulatorClient, action: &str, path: &str) -> Vec<XmlElement> {
    client.ec2(action, &[]).xml().list(path).to_vec()
}

/// Records the VPCs and returns the ids of the omitted ones: the default VPC and the neighbours'.
fn record_vpcs(client: EmulatorClient, inventory: &mut AccountInventory) -> Vec<String> {
    let mut defaults = Vec::new();
    for vpc in list(client, "DescribeVpcs", "vpcSet") {
        let id = vpc.text_at("vpcId");
        if vpc.text_at("isDefault") == "true" || ec2_tags(&vpc).get("Name").is_some_and(|name| name == NEIGHBOUR) {
            defaults.push(id.to_owned());
            inventory.register_name(id, "default");
            continue;
        }
        let attribute = |name: &str, path: &str| {
            let root = client.ec2("DescribeVpcAttribute", &[("VpcId", id), ("Attribute", name)]).xml();
            root.text_at(path).to_owned()
        };
        let support = attribute("enableDnsSupport", "enableDnsSupport/value");
        let hostnames = attribute("enableDnsHostnames", "enableDnsHostnames/value");
        let rest = format!("{} dns-support={support} dns-hostnames={hostnames}", vpc.text_at("cidrBlock"));
        inventory.add("vpc", id, ec2_tags(&vpc), &rest);
    }
    defaults
}

fn record_gateways(client: EmulatorClient, inventory: &mut AccountInventory) {
    for gateway in list(client, "DescribeInternetGateways", "internetGatewaySet") {
        let attached: Vec<String> =
            gateway.list("attachmentSet").iter().map(|one| inventory.name(one.text_at("vpcId"))).collect();
        if attached != ["default"] {
            let rest = format!("attached to [{}]", attached.join(" "));
            inventory.add("igw", gateway.text_at("internetGatewayId"), ec2_tags(&gateway), &rest);
        }
    }
    for address in list(client, "DescribeAddresses", "addressesSet") {
        // Such an address is part of its load balancer.
        if address.child("serviceManaged").is_some() {
            continue;
        }
        inventory.add("eip", address.text_at("allocationId"), ec2_tags(&address), "");
    }
}

fn record_nat_gateways(client: EmulatorClient, inventory: &mut AccountInventory) {
    for nat in list(client, "DescribeNatGateways", "natGatewaySet") {
        let state = nat.text_at("state");
        if GONE_STATES.contains(&state) {
            continue;
        }
        let address = nat.list("natGatewayAddressSet").first().map(|one| one.text_at("allocationId").to_owned());
        let (subnet, address) = (inventory.name(nat.text_at("subnetId")), inventory.name(&address.unwrap_or_default()));
        let rest = format!("in {subnet} with {address} {state}");
        inventory.add("nat", nat.text_at("natGatewayId"), ec2_tags(&nat), &rest);
    }
}

fn record_security_groups(
    client: EmulatorClient,
    inventory: &mut AccountInventory,
    ours: &impl Fn(&XmlElement) -> bool,
) {
    let groups = list(client, "DescribeSecurityGroups", "securityGroupInfo");
    let groups: Vec<&XmlElement> = groups.iter().filter(|group| ours(group)).collect();
    for group in &groups {
        let (id, tags) = (group.text_at("groupId"), ec2_tags(group));
        let default = group.text_at("groupName") == "default";
        let name = match tags.get("Name") {
            Some(name) => name.clone(),
            None => format!("(unnamed {})", group.text_at("groupName")),
        };
        let rest = format!(
            "{} called {} \"{}\"",
            inventory.name(group.text_at("vpcId")),
            group.text_at("groupName"),
            group.text_at("groupDescription"),
        );
        // A VPC's default group is only marked as such. The rule lines show whether it was emptied.
        inventory.add_named("sg", id, &name, tags, if default { "the network's own" } else { &rest });
    }
    for rule in list(client, "DescribeSecurityGroupRules", "securityGroupRuleSet") {
        if groups.iter().any(|group| group.text_at("groupId") == rule.text_at("groupId")) {
            record_rule(inventory, &rule);
        }
    }
}

fn record_rule(inventory: &mut AccountInventory, rule: &XmlElement) {
    let direction = if rule.text_at("isEgress") == "true" { "out" } else { "in" };
    let group = inventory.name(rule.text_at("groupId"));
    let peer = match (rule.text_at("cidrIpv4"), rule.text_at("cidrIpv6")) {
        ("", "") => inventory.name(rule.text_at("referencedGroupInfo/groupId")),
        (four, six) => format!("{four}{six}"),
    };
    let ports = format!("{}-{}", rule.text_at("fromPort"), rule.text_at("toPort"));
    let rest = format!(
        "{group} {direction} {} {ports} {peer} \"{}\"",
        rule.text_at("ipProtocol"),
        rule.text_at("description")
    );
    inventory.add_line("sg-rule", &rest);
    inventory.register_name(rule.text_at("securityGroupRuleId"), &format!("{group}/{direction}/{ports}/{peer}"));
    inventory.tags.push((format!("sg-rule {group} {direction} {ports} {peer}"), ec2_tags(rule)));
}

fn record_acls(client: EmulatorClient, inventory: &mut AccountInventory, ours: &impl Fn(&XmlElement) -> bool) {
    for acl in list(client, "DescribeNetworkAcls", "networkAclSet").iter().filter(|acl| ours(acl)) {
        let default = acl.text_at("default") == "true";
        let id = acl.text_at("networkAclId");
        if default {
            inventory.register_name(id, "(the network's own acl)");
        } else {
            let rest = inventory.name(acl.text_at("vpcId"));
            inventory.add("acl", id, ec2_tags(acl), &rest);
        }
        for entry in acl.list("entrySet") {
            if !default && entry.text_at("ruleNumber") != "32767" {
                let rest = format!("{} {}", inventory.name(id), format_acl_entry(entry));
                inventory.add_line("acl-entry", &rest);
            }
        }
        for association in acl.list("associationSet") {
            let (subnet, acl) = (inventory.name(association.text_at("subnetId")), inventory.name(id));
            inventory.add_line("acl-association", &format!("{subnet} uses {acl}"));
            inventory.register_name(association.text_at("networkAclAssociationId"), &format!("{subnet}/acl"));
        }
    }
}

fn format_acl_entry(entry: &XmlElement) -> String {
    let direction = if entry.text_at("egress") == "true" { "out" } else { "in" };
    let icmp = matches!(entry.text_at("protocol"), "1" | "58");
    let ports = match entry.child(if icmp { "icmpTypeCode" } else { "portRange" }) {
        Some(message) if icmp => format!("{}/{}", message.text_at("type"), message.text_at("code")),
        Some(range) => format!("{}-{}", range.text_at("from"), range.text_at("to")),
        None => "any".to_owned(),
    };
    let cidr = format!("{}{}", entry.text_at("cidrBlock"), entry.text_at("ipv6CidrBlock"));
    let number: u32 = entry.text_at("ruleNumber").parse().unwrap_or(0);
    format!("{direction} {number:05} {} {} {ports} {cidr}", entry.text_at("ruleAction"), entry.text_at("protocol"))
}

fn record_route_tables(client: EmulatorClient, inventory: &mut AccountInventory, ours: &impl Fn(&XmlElement) -> bool) {
    for table in list(client, "DescribeRouteTables", "routeTableSet").iter().filter(|table| ours(table)) {
        let id = table.text_at("routeTableId");
        let main = table.list("associationSet").iter().any(|association| association.text_at("main") == "true");
        if main {
            inventory.register_name(id, "(the network's own table)");
        } else {
            let rest = inventory.name(table.text_at("vpcId"));
            inventory.add("rtb", id, ec2_tags(table), &rest);
        }
        for route in table.list("routeSet") {
            let (gateway, nat) = (route.text_at("gatewayId"), route.text_at("natGatewayId"));
            if gateway == "local" || gateway.starts_with("vpce-") {
                continue;
            }
            let target = if nat.is_empty() { gateway } else { nat };
            let destination = route.text_at("destinationCidrBlock");
            let rest =
                [&inventory.name(id), destination, "to", &inventory.name(target), route.text_at("state")].join(" ");
            inventory.add_line("route", &rest);
        }
        for association in table.list("associationSet") {
            if association.text_at("main") != "true" {
                let subnet = inventory.name(association.text_at("subnetId"));
                let rest = format!("{subnet} uses {}", inventory.name(id));
                inventory.add_line("rtb-association", &rest);
                inventory.register_name(association.text_at("routeTableAssociationId"), &format!("{subnet}/table"));
            }
        }
    }
}

fn record_endpoints(client: EmulatorClient, inventory: &mut AccountInventory) {
    for endpoint in list(client, "DescribeVpcEndpoints", "vpcEndpointSet") {
        let mut tables: Vec<String> =
            endpoint.list("routeTableIdSet").iter().map(|table| inventory.name(&table.text)).collect();
        tables.sort();
        let rest = format!("{} for {}", endpoint.text_at("serviceName"), tables.join(" "));
        inventory.add("endpoint", endpoint.text_at("vpcEndpointId"), ec2_tags(&endpoint), &rest);
    }
}

fn record_flow_logs(client: EmulatorClient, inventory: &mut AccountInventory) {
    for log in list(client, "DescribeFlowLogs", "flowLogSet") {
        let rest = [
            inventory.name(log.text_at("resourceId")),
            log.text_at("trafficType").to_owned(),
            format!("to {}", log.text_at("logGroupName")),
            format!("by {}", log.text_at("deliverLogsPermissionArn").rsplit('/').next().unwrap_or_default()),
            format!("every {}s", log.text_at("maxAggregationInterval")),
            log.text_at("deliverLogsStatus").to_owned(),
        ];
        inventory.add("flow-log", log.text_at("flowLogId"), ec2_tags(&log), &rest.join(" "));
    }
}

fn record_instances(client: EmulatorClient, inventory: &mut AccountInventory) {
    for reservation in list(client, "DescribeInstances", "reservationSet") {
        for instance in reservation.list("instancesSet") {
            let state = instance.text_at("instanceState/name");
            if GONE_STATES.contains(&state) {
                continue;
            }
            let interfaces = instance.list("networkInterfaceSet").iter().flat_map(|one| one.list("groupSet"));
            let mut groups: Vec<String> = interfaces
                .chain(instance.list("groupSet"))
                .map(|group| inventory.name(group.text_at("groupId")))
                .collect();
            groups.sort();
            groups.dedup();
            let profile = instance.text_at("iamInstanceProfile/arn");
            let rest = [
                inventory.name(instance.text_at("subnetId")),
                instance.text_at("privateIpAddress").to_owned(),
                instance.text_at("instanceType").to_owned(),
                groups.join(","),
                profile.rsplit('/').next().unwrap_or_default().to_owned(),
                format!("tokens={}", instance.text_at("metadataOptions/httpTokens")),
                format!("public=[{}]", instance.text_at("ipAddress")),
                state.to_owned(),
            ];
            inventory.add("instance", instance.text_at("instanceId"), ec2_tags(instance), &rest.join(" "));
        }
    }
    for volume in list(client, "DescribeVolumes", "volumeSet") {
        record_volume(inventory, &volume);
    }
}

fn record_volume(inventory: &mut AccountInventory, volume: &XmlElement) {
    let attachments: Vec<String> = volume
        .list("attachmentSet")
        .iter()
        .map(|one| format!("{} as {}", inventory.name(one.text_at("instanceId")), one.text_at("device")))
        .collect();
    let tags = ec2_tags(volume);
    // Skip root volumes, which share their instance's lifetime, and the volumes behind AWS's images.
    let root = attachments.iter().any(|attachment| !attachment.ends_with("/dev/sdf"));
    if root || (attachments.is_empty() && tags.is_empty()) {
        return;
    }
    let rest = [
        volume.text_at("availabilityZone"),
        volume.text_at("size"),
        volume.text_at("volumeType"),
        &format!("encrypted={}", volume.text_at("encrypted")),
        &format!("in [{}]", attachments.join(" ")),
    ];
    inventory.add("volume", volume.text_at("volumeId"), tags, &rest.join(" "));
}
