//! Drift in the VPC and its gateways, routes and subnets.

use super::DriftCall::{Ec2, Elb, Wait};
use super::{DriftCase, check_all};

#[test]
#[ignore = "deep: aws-commands"]
fn plan_reverts_vpc_drift() {
    check_all(&VPC_EDITS);
}

#[test]
#[ignore = "deep: aws"]
fn plan_reverts_route_and_gateway_drift() {
    check_all(&ROUTING_EDITS);
}

pub(super) const VPC_EDITS: [DriftCase; 12] = [
    DriftCase {
        name: "DNS names off",
        calls: &[Ec2("ModifyVpcAttribute", &[("VpcId", "@vpc"), ("EnableDnsHostnames.Value", "false")])],
        steps: &["change vpc/main: dns hostnames"],
        recreated: &[],
    },
    DriftCase {
        name: "DNS off",
        calls: &[
            Ec2("ModifyVpcAttribute", &[("VpcId", "@vpc"), ("EnableDnsHostnames.Value", "false")]),
            Ec2("ModifyVpcAttribute", &[("VpcId", "@vpc"), ("EnableDnsSupport.Value", "false")]),
        ],
        steps: &["change vpc/main: dns support, dns hostnames"],
        recreated: &[],
    },
    DriftCase {
        name: "a private subnet gives out public addresses",
        calls: &[Ec2(
            "ModifySubnetAttribute",
            &[("SubnetId", "@subnet-private-us-east-1a"), ("MapPublicIpOnLaunch.Value", "true")],
        )],
        steps: &["change subnet/private-us-east-1a: public addresses"],
        recreated: &[],
    },
    DriftCase {
        name: "a tag changed",
        calls: &[Ec2(
            "CreateTags",
            &[("ResourceId.1", "@subnet-public-us-east-1b"), ("Tag.1.Key", "Environment"), ("Tag.1.Value", "prod")],
        )],
        steps: &["change subnet/public-us-east-1b: tag Environment"],
        recreated: &[],
    },
    DriftCase {
        name: "a tag removed",
        calls: &[Ec2("DeleteTags", &[("ResourceId.1", "@nat-us-east-1a"), ("Tag.1.Key", "Project")])],
        steps: &["change nat-gateway/us-east-1a: tag Project"],
        recreated: &[],
    },
    DriftCase {
        name: "a name changed",
        calls: &[Ec2("CreateTags", &[("ResourceId.1", "@vpc"), ("Tag.1.Key", "Name"), ("Tag.1.Value", "mine")])],
        steps: &["change vpc/main: tag Name"],
        recreated: &[],
    },
    DriftCase {
        name: "a role changed",
        calls: &[Ec2(
            "CreateTags",
            &[("ResourceId.1", "@rtb-public"), ("Tag.1.Key", "kvstore:role"), ("Tag.1.Value", "mine")],
        )],
        steps: &["change route-table/public: tag kvstore:role"],
        recreated: &[],
    },
    DriftCase {
        name: "another subnet with our tags",
        calls: &[Ec2(
            "CreateSubnet",
            &[
                ("VpcId", "@vpc"),
                ("CidrBlock", "10.0.255.0/24"),
                ("AvailabilityZone", "us-east-1a"),
                ("TagSpecification.1.ResourceType", "subnet"),
                ("TagSpecification.1.Tag.1.Key", "kvstore:cluster"),
                ("TagSpecification.1.Tag.1.Value", "kvstore-dev"),
                ("TagSpecification.1.Tag.2.Key", "kvstore:role"),
                ("TagSpecification.1.Tag.2.Value", "private-us-east-1a"),
            ],
        )],
        steps: &["delete subnet/*"],
        recreated: &[],
    },
    DriftCase {
        name: "another network with our tags",
        calls: &[Ec2(
            "CreateVpc",
            &[
                ("CidrBlock", "10.0.0.0/16"),
                ("TagSpecification.1.ResourceType", "vpc"),
                ("TagSpecification.1.Tag.1.Key", "kvstore:cluster"),
                ("TagSpecification.1.Tag.1.Value", "kvstore-dev"),
                ("TagSpecification.1.Tag.2.Key", "kvstore:role"),
                ("TagSpecification.1.Tag.2.Value", "main"),
            ],
        )],
        steps: &["delete vpc/*"],
        recreated: &[],
    },
    DriftCase {
        name: "the flow log deleted",
        calls: &[Ec2("DeleteFlowLogs", &[("FlowLogId.1", "@fl-vpc")])],
        steps: &["create flow-log/flow-logs"],
        recreated: &["kvstore-dev-fl-vpc"],
    },
    DriftCase {
        name: "the endpoint deleted",
        calls: &[Ec2("DeleteVpcEndpoints", &[("VpcEndpointId.1", "@vpce-s3")])],
        steps: &["create gateway-endpoint/s3"],
        recreated: &["kvstore-dev-vpce-s3"],
    },
    DriftCase {
        name: "the endpoint taken out of a table",
        calls: &[Ec2(
            "ModifyVpcEndpoint",
            &[("VpcEndpointId", "@vpce-s3"), ("RemoveRouteTableId.1", "@rtb-private-us-east-1b")],
        )],
        steps: &["change gateway-endpoint/s3: tables"],
        recreated: &[],
    },
];

pub(super) const ROUTING_EDITS: [DriftCase; 11] = [
    DriftCase {
        name: "a route deleted",
        calls: &[Ec2(
            "DeleteRoute",
            &[("RouteTableId", "@rtb-private-us-east-1b"), ("DestinationCidrBlock", "0.0.0.0/0")],
        )],
        steps: &["create route/private-us-east-1b/0.0.0.0/0"],
        recreated: &[],
    },
    DriftCase {
        name: "a route through another zone's gateway",
        calls: &[Ec2(
            "ReplaceRoute",
            &[
                ("RouteTableId", "@rtb-private-us-east-1a"),
                ("DestinationCidrBlock", "0.0.0.0/0"),
                ("NatGatewayId", "@nat-us-east-1b"),
            ],
        )],
        steps: &["change route/private-us-east-1a/0.0.0.0/0: target"],
        recreated: &[],
    },
    DriftCase {
        name: "a private subnet's route straight to the internet",
        calls: &[Ec2(
            "ReplaceRoute",
            &[
                ("RouteTableId", "@rtb-private-us-east-1c"),
                ("DestinationCidrBlock", "0.0.0.0/0"),
                ("GatewayId", "@igw"),
            ],
        )],
        steps: &["change route/private-us-east-1c/0.0.0.0/0: target"],
        recreated: &[],
    },
    DriftCase {
        name: "a route added",
        calls: &[Ec2(
            "CreateRoute",
            &[
                ("RouteTableId", "@rtb-private-us-east-1c"),
                ("DestinationCidrBlock", "198.51.100.0/24"),
                ("GatewayId", "@igw"),
            ],
        )],
        steps: &["delete route/kvstore-dev-rtb-private-us-east-1c/198.51.100.0/24"],
        recreated: &[],
    },
    DriftCase {
        name: "a subnet moved to another table",
        calls: &[Ec2(
            "ReplaceRouteTableAssociation",
            &[("AssociationId", "@@kvstore-dev-subnet-private-us-east-1a/table"), ("RouteTableId", "@rtb-public")],
        )],
        steps: &["change route-table-association/private-us-east-1a: table"],
        recreated: &["kvstore-dev-subnet-private-us-east-1a/table"],
    },
    DriftCase {
        name: "a subnet without a table",
        calls: &[Ec2("DisassociateRouteTable", &[("AssociationId", "@@kvstore-dev-subnet-public-us-east-1b/table")])],
        steps: &["create route-table-association/public-us-east-1b"],
        recreated: &["kvstore-dev-subnet-public-us-east-1b/table"],
    },
    DriftCase {
        name: "a NAT gateway deleted",
        calls: &[Ec2("DeleteNatGateway", &[("NatGatewayId", "@nat-us-east-1c")]), Wait],
        steps: &["change route/private-us-east-1c/0.0.0.0/0: target", "create nat-gateway/us-east-1c"],
        recreated: &["kvstore-dev-nat-us-east-1c"],
    },
    DriftCase {
        name: "a NAT gateway still going",
        calls: &[Ec2("DeleteNatGateway", &[("NatGatewayId", "@nat-us-east-1c")])],
        steps: &["change route/private-us-east-1c/0.0.0.0/0: target", "create nat-gateway/us-east-1c"],
        recreated: &["kvstore-dev-nat-us-east-1c"],
    },
    DriftCase {
        name: "an address released",
        calls: &[
            Ec2("DeleteNatGateway", &[("NatGatewayId", "@nat-us-east-1a")]),
            Wait,
            Ec2("ReleaseAddress", &[("AllocationId", "@eip-us-east-1a")]),
        ],
        steps: &[
            "change route/private-us-east-1a/0.0.0.0/0: target",
            "create elastic-ip/us-east-1a",
            "create nat-gateway/us-east-1a",
        ],
        recreated: &["kvstore-dev-eip-us-east-1a", "kvstore-dev-nat-us-east-1a"],
    },
    DriftCase {
        name: "another address with our tags",
        calls: &[Ec2(
            "AllocateAddress",
            &[
                ("Domain", "vpc"),
                ("TagSpecification.1.ResourceType", "elastic-ip"),
                ("TagSpecification.1.Tag.1.Key", "kvstore:cluster"),
                ("TagSpecification.1.Tag.1.Value", "kvstore-dev"),
                ("TagSpecification.1.Tag.2.Key", "kvstore:role"),
                ("TagSpecification.1.Tag.2.Value", "us-east-1a"),
            ],
        )],
        steps: &["delete elastic-ip/*"],
        recreated: &[],
    },
    DriftCase {
        // AWS refuses to detach a gateway while public addresses are mapped through it.
        name: "the internet gateway detached, and all that needed it gone",
        calls: &[
            Elb("DeleteLoadBalancer", &[("LoadBalancerArn", "@alb")]),
            Ec2("DeleteNatGateway", &[("NatGatewayId", "@nat-us-east-1a")]),
            Ec2("DeleteNatGateway", &[("NatGatewayId", "@nat-us-east-1b")]),
            Ec2("DeleteNatGateway", &[("NatGatewayId", "@nat-us-east-1c")]),
            Wait,
            Ec2("DetachInternetGateway", &[("InternetGatewayId", "@igw"), ("VpcId", "@vpc")]),
        ],
        steps: &[
            "change internet-gateway/main: attached to",
            "change route/private-us-east-1a/0.0.0.0/0: target",
            "change route/private-us-east-1b/0.0.0.0/0: target",
            "change route/private-us-east-1c/0.0.0.0/0: target",
            "change route/public/0.0.0.0/0: target",
            "create listener-rule/main/8080/1",
            "create listener/main/8080",
            "create load-balancer/main",
            "create nat-gateway/us-east-1a",
            "create nat-gateway/us-east-1b",
            "create nat-gateway/us-east-1c",
        ],
        recreated: &[
            "kvstore-dev-alb",
            "kvstore-dev-alb:8080",
            "kvstore-dev-alb:8080/1",
            "kvstore-dev-nat-us-east-1a",
            "kvstore-dev-nat-us-east-1b",
            "kvstore-dev-nat-us-east-1c",
        ],
    },
];
