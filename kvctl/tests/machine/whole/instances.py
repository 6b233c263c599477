"""Connects the emulator's instances to the machines that `hypervisor.rs` runs: inventory, SSM agent and console.

The two sides share a directory. This side writes `world.json`. The hypervisor keeps, in a subdirectory for each machine,
its console and the file `agent`, which holds the machine's init process while the SSM agent is registered.
"""

import json
import subprocess
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from moto.core import DEFAULT_ACCOUNT_ID as ACCOUNT
from moto.ec2.models import ec2_backends
from moto.s3.models import s3_backends
from strict import consoles
from strict.core import STATE, Call, after, guard
from strict.endpoints import reaches

REGION = "us-east-1"
DATA_DEVICE = "/dev/sdf"
# EC2's reads are eventually consistent, so a deleted tag stays visible for a moment.
STALE_TAG_SECONDS = 3
# The agent runs a command from a file, as root, without HOME.
RUN_AS_AGENT = 'script=$(mktemp) && cat >"$script" && chmod 0700 "$script" && exec sh -c "$script" </dev/null'

REBOOTS: Counter[str] = Counter()
# The tags of a resource before the DeleteTags call that is being handled.
STALE: dict[str, dict[str, str]] = {}


def ec2() -> Any:
    return ec2_backends[ACCOUNT][REGION]


def machine_directory(directory: Path, instance: str) -> Path:
    return directory / instance[-8:]


@dataclass(frozen=True)
class Agent:
    """The SSM agent of a running machine, with the interface of `strict.stand_ins.StandIn`."""

    init: str

    def run(self, text: str, limit: int) -> subprocess.CompletedProcess[bytes]:
        enter = ["nsenter", "--target", self.init, "--mount", "--uts", "--ipc", "--pid", "--net"]
        command = [*enter, "env", "-i", "PATH=/usr/sbin:/usr/bin", "sh", "-c", RUN_AS_AGENT]
        return subprocess.run(command, input=text.encode(), capture_output=True, timeout=limit, check=False)

    def health(self, _port: int, _path: str) -> int:
        """The proxy checks the health of these machines."""
        return 200

    def halt(self) -> None:
        """The hypervisor cuts the power."""


def install(directory: Path) -> None:
    def console(instance: str) -> str:
        path = machine_directory(directory, instance) / "console.log"
        return path.read_bytes().decode(errors="replace") if path.exists() else ""

    consoles.READ = console


@after("ec2", "RebootInstances")
def reboots(call: Call, _result: object) -> None:
    REBOOTS.update(value for name, value in call.parameters().items() if name.startswith("InstanceId."))


@guard("ec2", "DeleteTags")
def remember_tags(call: Call) -> None:
    resource = call.parameters().get("ResourceId.1", "")
    STALE[resource] = dict(ec2().tags[resource])


@after("ec2", "DeleteTags")
def deletes_late(call: Call, _result: object) -> None:
    resource = call.parameters().get("ResourceId.1", "")
    tags = ec2().tags[resource]
    deleted = {key: value for key, value in STALE.pop(resource).items() if key not in tags}
    if resource.startswith("vol-"):
        tags.update(deleted)
        STATE.later(STALE_TAG_SECONDS, lambda: [tags.pop(key, None) for key in deleted])


def _instance(instance: Any) -> dict[str, object]:
    attached = (
        volume.id
        for volume in ec2().volumes.values()
        if (attachment := volume.attachment)
        and (attachment.instance, attachment.device, attachment.status) == (instance, DATA_DEVICE, "attached")
    )
    return {
        "id": instance.id,
        "node": ec2().tags[instance.id].get("kvstore:role", ""),
        "address": instance.private_ip,
        "architecture": instance.architecture,
        "user_data": instance.user_data.decode(),
        "volume": next(attached, None),
        "reboots": REBOOTS[instance.id],
    }


def publish(directory: Path) -> None:
    """Writes the running instances for the hypervisor, and registers their agents. Needs the emulator's lock."""
    running = [one for one in ec2().all_instances() if one._state.name == "running"]
    connected = (one for one in running if reaches(one, "ssm") and reaches(one, "ssmmessages"))
    agents = {one.id: machine_directory(directory, one.id) / "agent" for one in connected}
    STATE.machines = {name: Agent(init) for name, path in agents.items() if (init := _read(path))}
    tags = ec2().tags
    # The organisation copies an instance's tags to its root disk.
    disks = [one.id for one in ec2().volumes.values() if not (one.attachment and one.attachment.delete_on_termination)]
    world = {
        "instances": [_instance(one) for one in running],
        "volumes": {name: tags[name] for name in disks if "kvstore:role" in tags[name]},
        "others": [
            *(name for name in [*ec2().vpcs, *ec2().snapshots] if "kvstore:cluster" in tags.get(name, {})),
            *s3_backends[ACCOUNT]["aws"].buckets,
        ],
        "denied": STATE.denied,
    }
    text, path = json.dumps(world), directory / "world.json"
    if text != _read(path):
        path.with_suffix(".part").write_text(text)
        path.with_suffix(".part").replace(path)


def _read(path: Path) -> str:
    try:
        return path.read_text()
    except FileNotFoundError:
        return ""
