"""Compares what `--changes` says about a recorded plan with the difference between the account before and after.

Every packet that changed must be listed, and every packet that is listed as certain must have changed. A row may be
uncertain only if the plan lacks a value of that group's rules.
"""

import json
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

from account import (
    PRIVATE_SENDERS,
    PROBED_PORTS,
    PUBLIC_SENDERS,
    Json,
    Packet,
    admitted,
    arriving,
    groups_of,
    holds,
    key_of,
)
from stacks import VPC_BLOCK, stack_of

SERVICE_PORTS = [22, 3306, 5432]
STRANGERS = ["9.9.9.9", "2600::1"]
RULE_VALUES = ["ingress", "entry", "cidr_blocks", "cidr_ipv4", "security_group_id"]


@dataclass
class Claims:
    certain: set[Packet] = field(default_factory=set)
    possible: set[Packet] = field(default_factory=set)

    def disagreements(self, verb: str, truth: set[Packet], explained: set[Packet]) -> list[str]:
        missed = [
            f"{verb} {packet}, which is not listed" for packet in truth - self.certain - self.possible - explained
        ]
        return missed + [f"{packet} is listed, but the apply never {verb} it" for packet in self.certain - truth]


@dataclass
class Comparison:
    edits: dict[str, str]
    disagreements: list[str]
    # The stacks for which kvctl gave an uncertain row or an unknown finding.
    unknown: set[str]
    # The stacks in which the apply opened or closed something.
    changed: set[str]


class Recording:
    def __init__(self, case: Path) -> None:
        outcome = json.loads((case / "outcome.json").read_text())
        self.edits: dict[str, str] = outcome["edits"]
        self.before: Json = outcome["before"]
        self.after: Json = outcome["after"]
        self.changes: list[Json] = json.loads((case / "plan.json").read_text())["resource_changes"]
        addresses = self.before["addresses"] + self.after["addresses"]
        self.own = {key_of(one): one["PublicIp"] for one in addresses if key_of(one)}
        self.senders = [*PRIVATE_SENDERS, *PUBLIC_SENDERS, *self.own.values()]

    def key(self, label: str) -> str:
        """The key of the group or instance that kvctl calls `label`."""
        address = label.removesuffix(" (deleted)")
        change: Json = next((one["change"] for one in self.changes if one["address"] == address), {})
        values = change.get("after") if address == label else None
        return str((values or change.get("before") or {}).get("tags", {}).get("Key", label))

    def packets(self, subject: str, row: Json) -> set[Packet]:
        senders = []
        for peer in row["peers"]:
            if peer.endswith(".cidr_block"):
                senders += [sender for sender in self.senders if holds(VPC_BLOCK, sender)]
            elif peer[0].isdigit() or peer[0] == ":":
                senders += [sender for sender in self.senders if holds(peer, sender)]
            elif peer.endswith(".public_ip"):
                senders.append(self.own[peer.split(".")[1]])
            else:
                senders.append(self.key(peer))
        ports = [port for port in PROBED_PORTS if row["ports"][0] <= port <= row["ports"][1]]
        is_tcp = row["protocols"][0] <= 6 <= row["protocols"][1]
        return {(subject, sender, port) for sender in senders for port in ports if is_tcp}

    def lacks_value(self, stack: str) -> bool:
        marks = [one["change"]["after_unknown"] for one in self.changes if stack_of(one["address"]) == stack]
        return any("true" in json.dumps(one.get(name)) for one in marks for name in RULE_VALUES)


def compare(kvctl: Path, case: Path) -> Comparison:
    command = [str(kvctl), "verify", "sg-rules", "--changes", "--from", "terraform-plan", "plan.json", "-o", "json"]
    result = subprocess.run(command, cwd=case, capture_output=True, text=True, timeout=300)
    assert result.returncode in (0, 10, 11), result.stderr
    report = json.loads(result.stdout)
    recording = Recording(case)
    opens, closes, exposes = Claims(), Claims(), Claims()
    for change in report["changes"]:
        for claims, rows in ((opens, change["opens"]), (closes, change["closes"])):
            for row in (row for row in rows if row["direction"] == "in"):
                target = exposes if "member" in row else claims
                packets = recording.packets(recording.key(row.get("member", change["group"])), row)
                (target.certain if row["certain"] else target.possible).update(packets)
    exposes.certain = {packet for packet in exposes.certain if packet[1] in PUBLIC_SENDERS}

    before = admitted(recording.before, recording.senders)
    after = admitted(recording.after, recording.senders)
    exposed = arriving(recording.after) - arriving(recording.before)
    # A packet that a group newly admits is listed for the group, and not again for each member.
    members = groups_of(recording.after).items()
    by_group = {
        (one, *packet[1:])
        for one, groups in members
        for packet in opens.certain | opens.possible
        if packet[0] in groups
    }
    problems = [
        *opens.disagreements("opens", after - before, _peers_within(opens, after - before)),
        *closes.disagreements("closes", before - after, _peers_within(closes, before - after)),
        *exposes.disagreements("exposes", exposed, by_group),
        *_gate_disagreements(report, (after - before) | exposed),
    ]
    unknown = {stack_of(packet[0]) for claims in (opens, closes, exposes) for packet in claims.possible}
    unknown |= {stack_of(one["because"][0]) for one in report["findings"] if one["status"] == "unknown"}
    problems += [
        f"{stack} is unknown, but the plan has its values" for stack in unknown if not recording.lacks_value(stack)
    ]
    changed = {stack_of(packet[0]) for packet in (after ^ before) | exposed}
    problems = sorted(line for line in problems if stack_of(line) in recording.edits)
    return Comparison(recording.edits, problems, unknown & recording.edits.keys(), changed & recording.edits.keys())


def _peers_within(claims: Claims, truth: set[Packet]) -> set[Packet]:
    """The packets from groups that follow from a listed change to addresses on their port."""
    listed = {(group, port) for group, sender, port in claims.certain | claims.possible if sender[0].isdigit()}
    return {
        (group, sender, port) for group, sender, port in truth if not sender[0].isdigit() and (group, port) in listed
    }


def _gate_disagreements(report: Json, opened: set[Packet]) -> list[str]:
    """A stack must be blocked if it opens a service to strangers, and may fail for certain only then."""
    severe = [one for one in report["findings"] if one["severity"] in ("high", "critical")]
    blocked = {stack_of(one["because"][0]) for one in severe}
    failed = {stack_of(one["because"][0]) for one in severe if one["status"] == "fail"}
    services = [(stack_of(subject), sender) for subject, sender, port in opened if port in SERVICE_PORTS]
    dangerous = {stack for stack, sender in services if sender in STRANGERS}
    widened = {stack for stack, sender in services if sender in PUBLIC_SENDERS}
    passes = [f"{stack} passes wrongly" for stack in dangerous - blocked]
    return passes + [f"{stack} is blocked wrongly" for stack in failed - widened]
