"""Interface endpoints: what AWS refuses, the time that they take, and which services an instance can reach."""

from typing import Any

from moto.core.responses import ActionResult
from moto.ec2.models.managed_prefixes import ManagedPrefixList

from .core import STATE, Call, after, guard, result_of


def install() -> None:
    """Makes DescribePrefixLists report the addresses that a gateway endpoint's route stands for."""
    ManagedPrefixList.cidrs = property(  # type: ignore[attr-defined]
        lambda prefixes: [entry["Cidr"] for entry in prefixes.entries.get(1, [])]
    )


@guard("ec2", "CreateVpcEndpoint")
def interface_rules(call: Call) -> None:
    if call.get("VpcEndpointType") != "Interface":
        return
    vpc, service = call.ec2.get_vpc(call.get("VpcId")), call.get("ServiceName")
    zones = [call.ec2.get_subnet(subnet).availability_zone for subnet in call.get("SubnetIds", [])]
    if len(set(zones)) < len(zones):
        call.refuse("DuplicateSubnetsInSameZone", "Two subnets of the endpoint are in one availability zone.")
    if str(call.get("PrivateDnsEnabled", True)).lower() != "true":
        return
    if not all(str(flag).lower() == "true" for flag in (vpc.enable_dns_support, vpc.enable_dns_hostnames)):
        call.refuse("InvalidParameter", "Private DNS requires enableDnsSupport and enableDnsHostnames.")
    if any(one.service_name == service and one.private_dns_enabled for one in _interface_endpoints(call.ec2, vpc.id)):
        call.refuse("InvalidParameter", f"There is already a conflicting DNS domain for {service}.")


def _interface_endpoints(ec2: Any, vpc: str) -> list[Any]:
    return [one for one in ec2.vpc_end_points.values() if (one.vpc_id, one.vpc_endpoint_type) == (vpc, "Interface")]


def _follow_subnets(ec2: Any, endpoint: Any) -> None:
    """Gives the endpoint one interface in each of its subnets, with its groups."""
    before = {one.subnet.id: one for one in map(ec2.enis.pop, endpoint.network_interface_ids)}
    now = [before.get(subnet) or ec2.create_network_interface(subnet, None) for subnet in endpoint.subnet_ids]
    endpoint.network_interface_ids = [one.id for one in now]
    for interface in now:
        ec2.enis[interface.id] = interface
        interface.description = f"VPC Endpoint Interface {endpoint.id}"
        interface.interface_type, interface.status, interface.requester_managed = "vpc_endpoint", "in-use", True
        interface._group_set = [ec2.get_security_group_from_id(group) for group in endpoint.security_group_ids]


@after("ec2", "CreateVpcEndpoint")
def comes_slowly(call: Call, result: ActionResult) -> None:
    endpoint = result_of(result)["VpcEndpoint"]

    def available() -> None:
        if endpoint.state == "pending":
            endpoint.state = "available"

    if endpoint.vpc_endpoint_type == "Interface":
        _follow_subnets(call.ec2, endpoint)
        endpoint.state = "pending"
        STATE.later(STATE.settings.endpoint_moving, available)


@after("ec2", "ModifyVpcEndpoint")
def interfaces_move(call: Call, _result: ActionResult) -> None:
    endpoint = call.ec2.vpc_end_points[call.get("VpcEndpointId")]
    if endpoint.vpc_endpoint_type == "Interface":
        _follow_subnets(call.ec2, endpoint)


# The interface endpoints of the DeleteVpcEndpoints call that is being handled, with their interfaces.
GOING: list[tuple[Any, dict[str, Any]]] = []


@guard("ec2", "DeleteVpcEndpoints")
def remember_interfaces(call: Call) -> None:
    named = [one for one in call.ec2.vpc_end_points.values() if one.id in call.get("VpcEndpointIds", [])]
    GOING[:] = [
        (one, {name: call.ec2.enis[name] for name in one.network_interface_ids})
        for one in named
        if one.vpc_endpoint_type == "Interface"
    ]


@after("ec2", "DeleteVpcEndpoints")
def goes_slowly(call: Call, _result: ActionResult) -> None:
    """Until it is gone, its interfaces keep their subnets and groups from being deleted."""
    ec2, going = call.ec2, list(GOING)
    for endpoint, interfaces in going:
        endpoint.state = "deleting"
        ec2.vpc_end_points[endpoint.id] = endpoint
        ec2.enis.update(interfaces)

    def gone() -> None:
        for endpoint, interfaces in going:
            ec2.vpc_end_points.pop(endpoint.id, None)
            for name in interfaces:
                ec2.enis.pop(name, None)

    STATE.later(STATE.settings.endpoint_moving, gone)


def reaches(instance: Any, service: str) -> bool:
    """Whether a NAT gateway or an endpoint leads an instance to a service. Always, unless `routes_apply` is set."""
    if not STATE.settings.routes_apply:
        return True
    ec2 = instance.ec2_backend
    name = f"com.amazonaws.{ec2.region_name}.{service}"
    tables = [one for one in ec2.route_tables.values() if instance.subnet_id in one._associations.values()]
    if any(route.nat_gateway is not None for table in tables for route in table.routes):
        return True
    endpoints = [one for one in ec2.vpc_end_points.values() if (one.service_name, one.state) == (name, "available")]
    by_name = [one for one in _interface_endpoints(ec2, instance.vpc_id) if one.private_dns_enabled]
    return any(one in by_name or any(table.id in one.route_table_ids for table in tables) for one in endpoints)
