"""Small Terraform stacks, and the random edits that pull requests make to them.

Each stack has its own VPC, so one plan can carry an independent edit for each. A group's tag `Key` identifies it across
renames and replacements, without relying on how kvctl matches groups.
"""

import json
import re
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from random import Random

VPC_BLOCK = "10.1.0.0/16"
PORTS = [22, 443, 5432, 8080]
BLOCKS = ["0.0.0.0/0", "0.0.0.0/0", "0.0.0.0/1", "8.8.8.0/24", "10.0.0.0/8"]
# `address` is an Elastic IP, `vpc` comes from a data source, and `opaque` from a function that kvctl does not evaluate.
SOURCES = [*BLOCKS, "::/0", "list", "group", "address", "vpc", "opaque"]
STYLES = ["inline", "dynamic", "legacy", "vpc", "counted"]


@dataclass(frozen=True)
class Rule:
    port: int
    source: str


@dataclass
class Group:
    style: str
    rules: list[Rule]
    # Changing `name` replaces the group; changing `address` moves it.
    name: int = 0
    address: int = 0
    # A rule resource beside inline rules, which Terraform creates and revokes in turns.
    has_stray_rule: bool = False


@dataclass
class Stack:
    name: str
    is_opentofu: bool
    groups: dict[str, Group]
    # The groups that one block creates with `count`, by their ports.
    counted: list[int] = field(default_factory=lambda: PORTS[:3])
    entries: list[str] = field(default_factory=lambda: ["8.8.8.0/24"])
    attached: list[str] = field(default_factory=lambda: ["a"])
    has_elastic_ip: bool = True
    has_route: bool = True
    acl_denies: int = 0
    # Changing these replaces the Elastic IP of the source `address`, and defers the data sources.
    address: int = 0
    trigger: int = 0
    # `on`, `off` or `forgotten`.
    optional: str = "on"


def stack_of(name: str) -> str:
    """The stack of a key such as `s1_a`, of an address, or of a message about either."""
    return str(re.findall(r"\bs\d+", name)[0])


def new_stack(name: str, is_opentofu: bool, random: Random) -> Stack:
    groups = {key: Group(random.choice(STYLES), []) for key in "abc"}
    for group in groups.values():
        for _ in range(3):
            _add(group, random)
    return Stack(name, is_opentofu, groups, has_elastic_ip=random.random() < 0.7, has_route=random.random() < 0.7)


def _add(group: Group, random: Random) -> None:
    rule = Rule(random.choice(PORTS), random.choice(SOURCES))
    if rule not in group.rules:
        group.rules.insert(random.randint(0, len(group.rules)), rule)


def edit(stack: Stack, random: Random) -> str:
    """Makes one random edit, and returns its name."""
    group = random.choice(list(stack.groups.values()))

    def toggle(values: list[str], value: str) -> None:
        values.remove(value) if value in values else values.append(value)

    def change_rule() -> None:
        changed = replace(group.rules[0], source=random.choice(SOURCES))
        if changed not in group.rules:
            group.rules[0] = changed

    def bump(owner: object, name: str) -> None:
        setattr(owner, name, getattr(owner, name) + 1)

    def flip(owner: object, name: str) -> None:
        setattr(owner, name, not getattr(owner, name))

    edits: dict[str, Callable[[], object]] = {
        "add a rule": lambda: _add(group, random),
        "change a rule": change_rule,
        "move a group": lambda: bump(group, "address"),
        "rename a group": lambda: bump(stack.groups["c"], "name"),
        "edit the prefix list": lambda: toggle(stack.entries, random.choice(["0.0.0.0/0", "address", "10.0.0.0/8"])),
        "attach or detach a group": lambda: toggle(stack.attached, "b"),
        "add or remove the Elastic IP": lambda: flip(stack, "has_elastic_ip"),
        "add or remove the route": lambda: flip(stack, "has_route"),
        "edit the network ACL": lambda: setattr(stack, "acl_denies", 0 if stack.acl_denies else random.choice(PORTS)),
        "replace a source address": lambda: bump(stack, "address"),
        "defer the data sources": lambda: bump(stack, "trigger"),
        "shift counted groups": lambda: setattr(stack, "counted", stack.counted[1:] or PORTS[:3]),
    }
    if len(group.rules) > 1:
        edits["remove the first rule"] = lambda: group.rules.pop(0)
    if group.style in ("inline", "dynamic"):
        edits["mix rule styles"] = lambda: flip(group, "has_stray_rule")
    if stack.optional != "forgotten":
        states = ["off", "forgotten"] if stack.optional == "on" else ["on"]
        edits["disable, enable or forget a rule"] = lambda: setattr(stack, "optional", random.choice(states))
    name = random.choice(sorted(edits))
    edits[name]()
    return name


def _block(header: str, *lines: str) -> str:
    return "\n".join([header + " {", *lines, "}"])


def _group_address(stack: Stack, key: str) -> str:
    return f"aws_security_group.{stack.name}_{key}{stack.groups[key].address}"


def _resource(address: str, *lines: str) -> str:
    kind, name = address.split(".")
    return _block(f'resource "{kind}" "{name}"', *lines)


def _source(stack: Stack, source: str) -> tuple[int, str]:
    """The kind of a source (IPv4, IPv6, prefix list or group), and its expression."""
    address = f"aws_eip.{stack.name}_source{stack.address}.public_ip"
    return {
        "::/0": (1, '"::/0"'),
        "list": (2, f"aws_ec2_managed_prefix_list.{stack.name}.id"),
        "group": (3, f"aws_security_group.{stack.name}_peer.id"),
        "address": (0, f'"${{{address}}}/32"'),
        "vpc": (0, f"data.aws_vpc.{stack.name}.cidr_block"),
        "opaque": (0, f'cidrsubnet("${{{address}}}/31", 0, 0)'),
    }.get(source, (0, json.dumps(source)))


def _rule_lines(stack: Stack, rule: Rule, style: str) -> list[str]:
    kind, value = _source(stack, rule.source)
    ports = [f"from_port = {rule.port}", f"to_port = {rule.port}"]
    if style == "vpc":
        name = ["cidr_ipv4", "cidr_ipv6", "prefix_list_id", "referenced_security_group_id"][kind]
        return ['ip_protocol = "tcp"', *ports, f"{name} = {value}"]
    if style == "legacy" and kind == 3:
        return ['protocol = "tcp"', *ports, f"source_security_group_id = {value}"]
    name = ["cidr_blocks", "ipv6_cidr_blocks", "prefix_list_ids", "security_groups"][kind]
    return ['protocol = "tcp"', *ports, f"{name} = [{value}]"]


def _separate_rule(stack: Stack, name: str, group: str, rule: Rule, style: str, *more: str) -> str:
    lines = [f"security_group_id = {group}.id", *_rule_lines(stack, rule, style), *more]
    if style == "vpc":
        return _resource(f"aws_vpc_security_group_ingress_rule.{name}", *lines)
    return _resource(f"aws_security_group_rule.{name}", 'type = "ingress"', *lines)


def _render_group(stack: Stack, key: str) -> list[str]:
    group = stack.groups[key]
    address = _group_address(stack, key)
    prefix = f"{stack.name}_{key}"
    listed = [
        rule for rule in group.rules if group.style in ("dynamic", "counted") and _source(stack, rule.source)[0] == 0
    ]
    rows = ", ".join(f"{{ port = {rule.port}, cidr = {_source(stack, rule.source)[1]} }}" for rule in listed)
    blocks = [_block("locals", f"{prefix} = [{rows}]")]
    inline = []

    def from_row(row: str) -> list[str]:
        return ['protocol = "tcp"', f"from_port = {row}.port", f"to_port = {row}.port", f"cidr_blocks = [{row}.cidr]"]

    if group.style == "dynamic":
        content = _block("content", *from_row("ingress.value"))
        inline.append(_block('dynamic "ingress"', f"for_each = local.{prefix}", content))
    if group.style == "counted":
        head = [f"count = length(local.{prefix})", 'type = "ingress"', f"security_group_id = {address}.id"]
        blocks.append(_resource(f"aws_security_group_rule.{prefix}", *head, *from_row(f"local.{prefix}[count.index]")))
    for rule in (rule for rule in group.rules if rule not in listed):
        if group.style in ("inline", "dynamic"):
            inline.append(_block("ingress", *_rule_lines(stack, rule, "inline")))
        else:
            name = f"{prefix}_{rule.port}_{SOURCES.index(rule.source)}"
            blocks.append(_separate_rule(stack, name, address, rule, "vpc" if group.style == "vpc" else "legacy"))
    if group.has_stray_rule:
        blocks.append(_separate_rule(stack, f"{prefix}_stray", address, Rule(3306, "0.0.0.0/0"), "legacy"))
    blocks.append(_resource(address, *_group_head(stack, f'"{prefix}{group.name}"', f'"{prefix}"'), *inline))
    for old in range(group.address):
        stem = f"aws_security_group.{prefix}"
        blocks.append(_block("moved", f"from = {stem}{old}", f"to = {stem}{old + 1}"))
    return blocks


def _group_head(stack: Stack, name: str, key: str) -> list[str]:
    vpc = f"vpc_id = aws_vpc.{stack.name}.id"
    return [f"name = {name}", vpc, f"tags = {{ Key = {key} }}", 'timeouts { delete = "20s" }']


def _render_network(stack: Stack) -> list[str]:
    name = stack.name
    vpc = f"vpc_id = aws_vpc.{name}.id"
    subnet = f"subnet_id = aws_subnet.{name}.id"
    table = f"route_table_id = aws_route_table.{name}.id"
    groups = ", ".join(f"{_group_address(stack, key)}.id" for key in stack.attached)

    def entry(number: int, action: str, protocol: str, port: int) -> str:
        lines = [f"rule_no = {number}", f'action = "{action}"', f'protocol = "{protocol}"', 'cidr_block = "0.0.0.0/0"']
        return _block("ingress", *lines, f"from_port = {port}", f"to_port = {port}")

    entries = [
        entry(200, "allow", "-1", 0),
        *([entry(100, "deny", "tcp", stack.acl_denies)] if stack.acl_denies else []),
    ]
    machine = ["ami = var.image", 'instance_type = "t3.micro"', subnet, f"vpc_security_group_ids = [{groups}]"]
    blocks = [
        _resource(f"aws_vpc.{name}", f'cidr_block = "{VPC_BLOCK}"'),
        _resource(f"aws_subnet.{name}", vpc, 'cidr_block = "10.1.1.0/24"'),
        _resource(f"aws_internet_gateway.{name}", vpc),
        _resource(f"aws_route_table.{name}", vpc),
        _resource(f"aws_route_table_association.{name}", subnet, table),
        _resource(f"aws_network_acl.{name}", vpc, f"subnet_ids = [aws_subnet.{name}.id]", *entries),
        _resource(
            f"aws_instance.{name}", *machine, f'tags = {{ Key = "{name}" }}', "lifecycle { ignore_changes = [ami] }"
        ),
    ]
    if stack.has_route:
        gateway = f"gateway_id = aws_internet_gateway.{name}.id"
        blocks.append(_resource(f"aws_route.{name}", table, 'destination_cidr_block = "0.0.0.0/0"', gateway))
    if stack.has_elastic_ip:
        blocks.append(_resource(f"aws_eip.{name}", 'domain = "vpc"', f"instance = aws_instance.{name}.id"))
    return blocks


def _render_optional_rule(stack: Stack) -> str:
    """A rule of a group that a data source looks up."""
    name = f"{stack.name}_optional"
    if stack.optional == "forgotten":
        keep = "lifecycle { destroy = false }"
        return _block("removed", f"from = aws_security_group_rule.{name}", keep)
    is_on = json.dumps(stack.optional == "on")
    switch = f"lifecycle {{ enabled = {is_on} }}" if stack.is_opentofu else f"count = {is_on} ? 1 : 0"
    return _separate_rule(stack, name, f"data.aws_security_group.{stack.name}", Rule(22, "0.0.0.0/0"), "legacy", switch)


def render(stack: Stack) -> str:
    name = stack.name
    deferred = f"depends_on = [terraform_data.{name}]"
    entries = ", ".join(_source(stack, source)[1] for source in stack.entries)
    entry = _block('dynamic "entry"', f"for_each = distinct([{entries}])", "content { cidr = entry.value }")
    port = f"{json.dumps(stack.counted)}[count.index]"
    key = f'"{name}_n${{{port}}}"'
    ingress = _block(
        "ingress", 'protocol = "tcp"', f"from_port = {port}", f"to_port = {port}", 'cidr_blocks = ["0.0.0.0/0"]'
    )
    peer = f"aws_security_group.{name}_peer"
    blocks = [
        *_render_network(stack),
        *(block for key in stack.groups for block in _render_group(stack, key)),
        _resource(peer, *_group_head(stack, f'"{name}_peer"', f'"{name}_peer"')),
        _resource(
            f"aws_security_group.{name}_n", f"count = {len(stack.counted)}", *_group_head(stack, key, key), ingress
        ),
        _resource(f"aws_eip.{name}_source{stack.address}", f'tags = {{ Key = "{name}_source{stack.address}" }}'),
        _resource(
            f"aws_ec2_managed_prefix_list.{name}",
            f'name = "{name}"',
            'address_family = "IPv4"',
            "max_entries = 5",
            entry,
        ),
        _resource(f"terraform_data.{name}", f"input = {stack.trigger}"),
        _block(f'data "aws_vpc" "{name}"', f"id = aws_vpc.{name}.id", deferred),
        _block(f'data "aws_security_group" "{name}"', f"name = {peer}.name", deferred),
        _render_optional_rule(stack),
    ]
    return "\n".join(blocks) + "\n"
