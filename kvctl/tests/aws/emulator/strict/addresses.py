"""Private addresses: no two interfaces share one, and EC2 picks them as inconveniently as it may.

AWS promises nothing about the address that it picks. Here it is always the one that kvctl would give to a node next.
The public addresses of load balancers are listed among the Elastic IPs, and use none of their quota.
"""

from ipaddress import IPv4Address
from itertools import chain
from typing import Any

from moto.core.responses import ActionResult
from moto.ec2.models.elastic_network_interfaces import NetworkInterfaceBackend
from moto.ec2.models.subnets import Subnet

from .core import Call, after, guard, result_of

# Offsets in a subnet: AWS reserves the addresses before the first, and kvctl starts at the second.
FIRST_USABLE, FIRST_NODE = 4, 11
BALANCER_ROOM = 8


def install() -> None:
    """Replaces moto's choices, which may be in use or even outside the subnet."""
    create = NetworkInterfaceBackend.create_network_interface

    def create_network_interface(ec2: Any, subnet: Any, private_ip_address: Any, *more: Any, **named: Any) -> Any:
        subnet = ec2.get_subnet(subnet) if isinstance(subnet, str) else subnet
        several = more[0] if more else named.get("private_ip_addresses")
        is_outside = isinstance(private_ip_address, str) and IPv4Address(private_ip_address) not in subnet.cidr
        if subnet is not None and not several and (not private_ip_address or is_outside):
            private_ip_address = _pick(subnet)
        return create(ec2, subnet, private_ip_address, *more, **named)

    def get_available_subnet_ip(subnet: Any, instance: Any) -> str:
        address = _pick(subnet)
        subnet._subnet_ips[address] = instance
        return address

    NetworkInterfaceBackend.create_network_interface = create_network_interface  # type: ignore[method-assign, assignment]
    Subnet.get_available_subnet_ip = get_available_subnet_ip  # type: ignore[method-assign, assignment]


def _taken(subnet: Any) -> set[str]:
    interfaces = (one for one in subnet.ec2_backend.enis.values() if one.subnet.id == subnet.id)
    return {entry["PrivateIpAddress"] for one in interfaces for entry in one.private_ip_addresses}


def _pick(subnet: Any) -> str:
    taken = _taken(subnet) | set(subnet._subnet_ips)
    offsets = chain(range(FIRST_NODE, subnet.cidr.num_addresses - 1), range(FIRST_USABLE, FIRST_NODE))
    return next(address for offset in offsets if (address := str(subnet.cidr[offset])) not in taken)


@guard("ec2", "RunInstances", "CreateNetworkInterface")
def address_is_free(call: Call) -> None:
    own = {name: call.get(name) for name in ("SubnetId", "PrivateIpAddress")}
    for asked in [own, *call.get("NetworkInterfaces", [])]:
        subnet, address = asked.get("SubnetId"), asked.get("PrivateIpAddress")
        if subnet and address and address in _taken(call.ec2.get_subnet(subnet)):
            call.refuse("InvalidIPAddress.InUse", f"Address {address} is in use.")


@guard("elasticloadbalancing", "CreateLoadBalancer")
def room_for_a_balancer(call: Call) -> None:
    for subnet in map(call.ec2.get_subnet, call.get("Subnets", [])):
        if subnet.available_ip_address_count < BALANCER_ROOM:
            call.refuse("InvalidSubnet", f"Not enough IP space available in {subnet.id}.")


@after("ec2", "DescribeAddresses")
def list_addresses_of_balancers(call: Call, result: ActionResult) -> ActionResult | None:
    if call.get("AllocationIds") or call.get("PublicIps") or call.get("Filters"):
        return None
    public = [one for one in call.elb.load_balancers.values() if one.scheme != "internal"]
    managed = [
        {
            "AllocationId": interface.id.replace("eni", "eipalloc"),
            "AssociationId": interface.id.replace("eni", "eipassoc"),
            "NetworkInterfaceId": interface.id,
            "PublicIp": interface.public_ip,
            "Domain": "vpc",
            "PublicIpv4Pool": "amazon",
            "ServiceManaged": "alb",
        }
        for balancer in public
        for interface in balancer.strict_interfaces
    ]
    return ActionResult({"Addresses": [*result_of(result)["Addresses"], *managed]})
