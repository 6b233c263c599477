"""Three real nodes that a test can kill, pause and give a wrong clock."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn, TypeVar

import kvstore
import pytest

T = TypeVar("T")

ROOT = Path(__file__).resolve().parents[4]
KVNODE = Path(os.environ.get("KVNODE", ROOT / "target/debug/kvnode"))
KVCTL = Path(os.environ.get("KVCTL", ROOT / "target/debug/kvctl"))
PATIENCE = 60.0


def eventually(condition: Callable[[], T]) -> T:
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition was not met in time"
        time.sleep(0.02)
    return result


def leave_out(reason: str) -> NoReturn:
    assert os.environ.get("CI") != "true", reason
    print(f"\nLEFT OUT: {reason}", file=sys.__stderr__)
    pytest.skip(f"LEFT OUT: {reason}")


def faketime() -> Path | None:
    return next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)


class Cluster:
    """Only node 0 can have a wrong clock. Addresses derive from the process id, so test runs do not collide."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        pid = os.getpid()
        self.hosts = [f"127.{pid % 200 + 20}.{pid // 200 % 250 + 1}.{number}" for number in (1, 2, 3)]
        self.endpoints = [f"https://{host}:8080" for host in self.hosts]
        self.ca_file = directory / "n0/ca.pem"
        self.token_file = directory / "authority/admin.token"
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.is_healthy = False
        self.set_clock("+0")
        for index, host in enumerate(self.hosts):
            flags = f"--authority authority --name n{index} --host {host} --out n{index}"
            subprocess.run([KVNODE, "make-credentials", *flags.split()], cwd=directory, check=True, capture_output=True)

    @property
    def environment(self) -> dict[str, str]:
        return {
            "KVCTL_ENDPOINT": ",".join(self.endpoints),
            "KVCTL_CA_FILE": str(self.ca_file),
            "KVCTL_TOKEN_FILE": str(self.token_file),
        }

    def start(self, index: int) -> None:
        host, name = self.hosts[index], f"n{index}"
        flags = (
            f"--name {name} --zone z{index} --data-dir data{index} --worker-threads 1 --listen-api {host}:8080 "
            f"--listen-peer {host}:7946 --listen-gossip {host}:7947 --ca-file {name}/ca.pem --tokens-file {name}/tokens "
            f"--cert-file {name}/node.pem --key-file {name}/node.key --gossip-key-file {name}/gossip.key "
        )
        flags += "".join(f" --join {other}:7946" for other in self.hosts if other != host)
        environment = {}
        if index == 0:
            flags += " --bootstrap n0,n1,n2 --partitions 16"
        if index == 0 and (library := faketime()):
            environment = {
                "LD_PRELOAD": str(library),
                "FAKETIME_TIMESTAMP_FILE": str(self.directory / "offset"),
                "FAKETIME_DONT_FAKE_MONOTONIC": "1",
                "FAKETIME_NO_CACHE": "1",
            }
        with (self.directory / f"{name}.log").open("ab") as log:
            self.nodes[index] = subprocess.Popen(
                [KVNODE, *flags.split()], cwd=self.directory, env=environment, stdout=log, stderr=log
            )

    def kill(self, index: int) -> None:
        self.is_healthy = False
        node = self.nodes.pop(index)
        node.kill()
        node.wait()
        # libfaketime leaves these behind, and they would break the next process with this id.
        for name in ("faketime_shm", "sem.faketime_sem"):
            Path(f"/dev/shm/{name}_{node.pid}").unlink(missing_ok=True)

    def pause(self, index: int) -> None:
        self.is_healthy = False
        self.nodes[index].send_signal(signal.SIGSTOP)

    def resume(self, index: int) -> None:
        self.nodes[index].send_signal(signal.SIGCONT)

    def set_clock(self, offset: str) -> None:
        self.is_healthy = False
        (self.directory / "offset.new").write_text(offset)
        (self.directory / "offset.new").replace(self.directory / "offset")

    def heal(self) -> None:
        """Ends all faults, and waits until every node accepts a write with a TTL."""
        if self.is_healthy:
            return
        self.set_clock("+0")
        for index in range(3):
            if index not in self.nodes:
                self.start(index)
            self.resume(index)
        for endpoint in self.endpoints:
            with kvstore.Client(endpoint, ca_file=self.ca_file, token_file=self.token_file, timeout=1) as kv:
                eventually(lambda: _accepts_writes(kv))
        self.is_healthy = True


def _accepts_writes(kv: kvstore.Client) -> bool:
    try:
        return bool(kv.put("probe", "", ttl=1))
    except (kvstore.Unavailable, kvstore.OutcomeUnknown):
        return False
