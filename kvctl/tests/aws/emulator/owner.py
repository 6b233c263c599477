"""The owner of an emulated account, who provides a VPC without internet access, and IAM roles.

Usage: `owner.py vpc` creates the VPC and prints its id. `owner.py role NAME TRUST POLICY` creates a role and an instance
profile from two JSON documents. `owner.py describe` prints everything about networks and identities, for comparisons.
The endpoint and the credentials come from the environment.
"""

import json
import sys
import time
from typing import Any

import boto3

ZONES = ("us-east-1a", "us-east-1b", "us-east-1c")
CIDR = "10.0.0.0/16"
# Offsets in every subnet, which include those where the reference network has its nodes.
NEIGHBOURS = range(4, 16)
TAGS = [{"Key": "ManagedBy", "Value": "network-team"}]
NETWORKS = (
    "flow_logs internet_gateways nat_gateways network_acls network_interfaces route_tables security_group_rules "
    "security_groups subnets vpc_endpoints vpcs"
)


def create_vpc(session: Any) -> tuple[str, dict[str, str]]:
    """Creates a private subnet in each zone, and endpoints. Returns the ids of the VPC and of the subnets by zone."""
    ec2 = session.client("ec2")
    vpc = ec2.create_vpc(CidrBlock=CIDR)["Vpc"]["VpcId"]
    ec2.modify_vpc_attribute(VpcId=vpc, EnableDnsHostnames={"Value": True})
    table = ec2.create_route_table(VpcId=vpc)["RouteTable"]["RouteTableId"]
    subnets = {}
    for number, zone in enumerate(ZONES):
        subnet = ec2.create_subnet(VpcId=vpc, AvailabilityZone=zone, CidrBlock=f"10.0.{number}.0/24")["Subnet"]
        subnets[zone] = subnet["SubnetId"]
        ec2.associate_route_table(RouteTableId=table, SubnetId=subnets[zone])
        for offset in NEIGHBOURS:
            ec2.create_network_interface(SubnetId=subnets[zone], PrivateIpAddress=f"10.0.{number}.{offset}")
    group = ec2.create_security_group(VpcId=vpc, GroupName="endpoints", Description="endpoints")["GroupId"]
    ec2.authorize_security_group_ingress(GroupId=group, IpProtocol="tcp", FromPort=443, ToPort=443, CidrIp=CIDR)
    ec2.create_vpc_endpoint(VpcId=vpc, ServiceName="com.amazonaws.us-east-1.s3", RouteTableIds=[table])
    for service in ("ssm", "ssmmessages", "ec2"):
        ec2.create_vpc_endpoint(
            VpcId=vpc,
            VpcEndpointType="Interface",
            ServiceName=f"com.amazonaws.us-east-1.{service}",
            SubnetIds=list(subnets.values()),
            SecurityGroupIds=[group],
        )
    ec2.create_tags(Resources=[vpc, table, group, *subnets.values()], Tags=TAGS)
    while any(one["State"] != "available" for one in ec2.describe_vpc_endpoints()["VpcEndpoints"]):
        time.sleep(0.1)
    return vpc, subnets


def create_role(session: Any, name: str, trust: str, policy: str) -> None:
    iam = session.client("iam")
    iam.create_role(RoleName=name, AssumeRolePolicyDocument=trust, Tags=TAGS)
    iam.put_role_policy(RoleName=name, PolicyName="kvstore", PolicyDocument=policy)
    iam.create_instance_profile(InstanceProfileName=name)
    iam.add_role_to_instance_profile(InstanceProfileName=name, RoleName=name)


def describe(session: Any) -> str:
    ec2 = session.client("ec2")
    responses = {kind: getattr(ec2, f"describe_{kind}")() for kind in NETWORKS.split()}
    responses["identities"] = session.client("iam").get_account_authorization_details(Filter=["Role"])
    for response in responses.values():
        del response["ResponseMetadata"]
    return json.dumps(responses, indent=1, default=str, sort_keys=True)


def main() -> None:
    session = boto3.Session()
    match sys.argv[1:]:
        case ["vpc"]:
            print(create_vpc(session)[0])
        case ["role", name, trust, policy]:
            create_role(session, name, trust, policy)
        case ["describe"]:
            print(describe(session))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
