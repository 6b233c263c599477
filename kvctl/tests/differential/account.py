"""Reads what an account admits, packet by packet, without any of kvctl's code."""

from ipaddress import ip_address, ip_network
from typing import Any

from stacks import PORTS

Json = dict[str, Any]
# A group's or an instance's key, a sender and a TCP port. A sender is an address or a group's key.
Packet = tuple[str, str, int]

PRIVATE_SENDERS = ["10.1.1.200", "10.200.0.1"]
PUBLIC_SENDERS = ["9.9.9.9", "8.8.8.8", "200.1.1.1", "2600::1"]
PROBED_PORTS = [*PORTS, 3306]


def describe(ec2: Any) -> Json:
    lists = ec2.describe_managed_prefix_lists()["PrefixLists"]
    own = [one["PrefixListId"] for one in lists if one["OwnerId"].lower() != "aws"]
    return {
        "groups": ec2.describe_security_groups()["SecurityGroups"],
        "lists": {one: ec2.get_managed_prefix_list_entries(PrefixListId=one)["Entries"] for one in own},
        "instances": [one for found in ec2.describe_instances()["Reservations"] for one in found["Instances"]],
        "addresses": ec2.describe_addresses()["Addresses"],
        "tables": ec2.describe_route_tables()["RouteTables"],
        "acls": ec2.describe_network_acls()["NetworkAcls"],
    }


def key_of(resource: Json) -> str:
    return next((str(tag["Value"]) for tag in resource.get("Tags", []) if tag["Key"] == "Key"), "")


def holds(block: str, sender: str) -> bool:
    return sender[0].isdigit() and ip_address(sender) in ip_network(block, strict=False)


def admitted(account: Json, addresses: list[str]) -> set[Packet]:
    """The packets that each group admits. A port that is open to all addresses is open to every group."""
    keys = {group["GroupId"]: key_of(group) for group in account["groups"] if key_of(group)}
    packets: set[Packet] = set()
    for group in (group for group in account["groups"] if key_of(group)):
        stack = key_of(group).split("_")[0]
        for rule in group["IpPermissions"]:
            blocks = [one["CidrIp"] for one in rule["IpRanges"]] + [one["CidrIpv6"] for one in rule["Ipv6Ranges"]]
            blocks += [
                entry["Cidr"] for one in rule["PrefixListIds"] for entry in account["lists"][one["PrefixListId"]]
            ]
            senders = [sender for sender in addresses if any(holds(block, sender) for block in blocks)]
            senders += [keys[one["GroupId"]] for one in rule["UserIdGroupPairs"]]
            senders += [f"{stack}_peer"] if "0.0.0.0/0" in blocks else []
            ports = [port for port in PROBED_PORTS if rule["FromPort"] <= port <= rule["ToPort"]]
            packets.update((key_of(group), sender, port) for sender in senders for port in ports)
    return packets


def groups_of(account: Json) -> dict[str, list[str]]:
    keys = {group["GroupId"]: key_of(group) for group in account["groups"]}
    return {key_of(one): [keys[group["GroupId"]] for group in one["SecurityGroups"]] for one in account["instances"]}


def arriving(account: Json) -> set[Packet]:
    """The packets from the internet that reach each instance. No instance has an IPv6 address."""
    by_group = admitted(account, [sender for sender in PUBLIC_SENDERS if ":" not in sender])
    packets: set[Packet] = set()
    for instance in account["instances"]:
        table = _of_subnet(account["tables"], instance["SubnetId"])
        acl = _of_subnet(account["acls"], instance["SubnetId"])
        is_public = any(one.get("InstanceId") == instance["InstanceId"] for one in account["addresses"])
        if is_public and any(route.get("GatewayId", "").startswith("igw-") for route in table["Routes"]):
            groups = groups_of(account)[key_of(instance)]
            allowed = [
                (sender, port) for group, sender, port in by_group if group in groups and sender in PUBLIC_SENDERS
            ]
            packets.update(
                (key_of(instance), sender, port) for sender, port in allowed if _acl_allows(acl, sender, port)
            )
    return packets


def _of_subnet(candidates: list[Json], subnet: str) -> Json:
    return next(one for one in candidates if any(link.get("SubnetId") == subnet for link in one["Associations"]))


def _acl_allows(acl: Json, sender: str, port: int) -> bool:
    for entry in sorted((one for one in acl["Entries"] if not one["Egress"]), key=lambda one: int(one["RuleNumber"])):
        has_port = entry["Protocol"] == "-1" or entry["PortRange"]["From"] <= port <= entry["PortRange"]["To"]
        if has_port and holds(entry["CidrBlock"], sender):
            return bool(entry["RuleAction"] == "allow")
    return False
