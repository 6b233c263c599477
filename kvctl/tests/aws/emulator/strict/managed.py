"""Resources that AWS manages for its customers, and that moto cannot create.

An interface with the description `managed` stands for one of a managed service, such as EKS Auto Mode. Every route to a
VPN gateway stands for one that the gateway propagates.
"""

from moto.core.responses import ActionResult
from moto.ec2.models.route_tables import Route

from .core import Call, after, guard, result_of

PROPAGATED = "EnableVgwRoutePropagation"


def install() -> None:
    """Makes routes to VPN gateways report that they were propagated."""
    Route.origin = property(_origin)  # type: ignore[assignment, method-assign]


def _origin(route: Route) -> str:
    if (route.gateway_id or "").startswith("vgw-"):
        return PROPAGATED
    return "CreateRouteTable" if route.local else "CreateRoute"


@guard("ec2", "DeleteRoute", "ReplaceRoute")
def keep_propagated_routes(call: Call) -> None:
    table = call.ec2.route_tables.get(call.get("RouteTableId"))
    for route in table.routes if table else []:
        if route.origin == PROPAGATED and route.destination_cidr_block == call.get("DestinationCidrBlock"):
            call.refuse("InvalidParameterValue", "A propagated route cannot be changed.")


@after("ec2", "DescribeNetworkInterfaces")
def hide_managed_interfaces(call: Call, result: ActionResult) -> ActionResult | None:
    asked = call.parameters()
    if asked.get("IncludeManagedResources") == "true" or "NetworkInterfaceId.1" in asked:
        return None
    interfaces = result_of(result)["NetworkInterfaces"]
    return ActionResult({"NetworkInterfaces": [one for one in interfaces if one.description != "managed"]})
