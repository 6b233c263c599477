"""A shared VPC as a participant sees it, after the VPC user guide's list of what participants may do.

The setting `shared_vpc` names it. The participant's security groups are those with the cluster's tag; every other group,
interface, NAT gateway and endpoint in the VPC is the owner's, and is invisible.
"""

from typing import Any

from moto.core.responses import ActionResult
from moto.ec2.models.vpcs import VPC

from .core import STATE, Call, after, guard, result_of

OWNER = "210987654321"
OWNERS_ACTIONS = (
    "AssociateRouteTable AttachInternetGateway CreateFlowLogs CreateNatGateway CreateNetworkAcl CreateNetworkAclEntry "
    "CreateRoute CreateRouteTable CreateSubnet CreateVpcEndpoint DeleteRoute DeleteSubnet DeleteVpc ModifySubnetAttribute "
    "ModifyVpcAttribute"
)


def install() -> None:
    """Makes the shared VPC report another owner."""
    VPC.owner_id = property(  # type: ignore[assignment]
        lambda vpc: OWNER if vpc.id == STATE.settings.shared_vpc else vpc.ec2_backend.account_id
    )


def _is_shared(call: Call, name: str) -> bool:
    subnets = {subnet.id: subnet for subnet in call.ec2.describe_subnets()}
    inside = subnets.get(name) or call.ec2.route_tables.get(name) or call.ec2.network_acls.get(name)
    return bool(STATE.settings.shared_vpc == (inside.vpc_id if inside else name))


@guard("ec2", *OWNERS_ACTIONS.split())
def only_the_owner(call: Call) -> None:
    if STATE.settings.shared_vpc and any(_is_shared(call, value) for value in call.parameters().values()):
        call.refuse("UnauthorizedOperation", "A participant of a shared VPC may not do this.", 403)


@guard("ec2", "CreateNetworkInterface")
def no_default_group(call: Call) -> None:
    if not call.get("Groups") and _is_shared(call, call.get("SubnetId")):
        call.refuse("InvalidGroup.NotFound", "The default security group belongs to the owner of the VPC.")


@after("ec2", "DescribeNetworkInterfaces", "DescribeNatGateways", "DescribeVpcEndpoints", "DescribeSecurityGroups")
def hide_the_owners(call: Call, result: ActionResult) -> ActionResult | None:
    def is_visible(one: Any) -> bool:
        groups = [one] if call.action == "DescribeSecurityGroups" else getattr(one, "group_set", [])
        vpc = one.subnet.vpc_id if call.action == "DescribeNetworkInterfaces" else one.vpc_id
        return vpc != STATE.settings.shared_vpc or any("kvstore:cluster" in call.ec2.tags[group.id] for group in groups)

    if not STATE.settings.shared_vpc:
        return None
    key = call.action.removeprefix("Describe")
    return ActionResult({key: [one for one in result_of(result)[key] if is_visible(one)]})


@after("ec2", "DescribeRouteTables")
def hide_unused_tables(_call: Call, result: ActionResult) -> ActionResult | None:
    """Subnets are shared, not VPCs, so a participant need not see even the main route table."""
    if not STATE.settings.shared_vpc:
        return None
    tables = result_of(result)["RouteTables"]
    visible = [one for one in tables if one.vpc_id != STATE.settings.shared_vpc or one._associations]
    return ActionResult({"RouteTables": visible})
