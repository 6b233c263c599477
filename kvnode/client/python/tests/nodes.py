"""Three real nodes that a test can kill, pause, replace and give a wrong clock."""

import http.client
import json
import os
import signal
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, NoReturn, TypeVar

import kvstore
import pytest

T = TypeVar("T")

ROOT = Path(__file__).resolve().parents[4]
KVNODE = Path(os.environ.get("KVNODE", ROOT / "target/debug/kvnode"))
KVCTL = Path(os.environ.get("KVCTL", ROOT / "target/debug/kvctl"))
PATIENCE = 60.0

deep = pytest.mark.skipif(os.environ.get("KVSTORE_DEEP") != "1", reason="deep: locks")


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

    def __init__(self, directory: Path, has_fake_clock: bool = True) -> None:
        self.directory = directory
        pid = os.getpid()
        self.hosts = [f"127.{pid % 200 + 20}.{pid // 200 % 250 + 1}.{number}" for number in (1, 2, 3)]
        self.ca_file = directory / "n0/ca.pem"
        self.token_file = directory / "authority/admin.token"
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.is_healthy = False
        self.set_clock("+0")
        self.has_fake_clock = has_fake_clock
        self.names = ["n0", "n1", "n2"]
        self.replacements = 0
        for index in range(3):
            self._make_credentials(index)
        self.limited_token_file = directory / "limited.token"
        self.limited_token_file.write_bytes(
            self._kvnode("make-token --tokens-file n0/tokens --name limited --role write --rate 10")
        )

    def _kvnode(self, arguments: str) -> bytes:
        return subprocess.run([KVNODE, *arguments.split()], cwd=self.directory, check=True, capture_output=True).stdout

    def _make_credentials(self, index: int) -> None:
        name = self.names[index]
        self._kvnode(f"make-credentials --authority authority --name {name} --host {self.hosts[index]} --out {name}")

    @property
    def endpoints(self) -> list[str]:
        return [f"https://{host}:8080" for host in self.hosts]

    @property
    def environment(self) -> dict[str, str]:
        return {
            "KVCTL_ENDPOINT": ",".join(self.endpoints),
            "KVCTL_CA_FILE": str(self.ca_file),
            "KVCTL_TOKEN_FILE": str(self.token_file),
        }

    def start(self, index: int) -> None:
        host, name = self.hosts[index], self.names[index]
        flags = (
            f"--name {name} --zone z{index} --data-dir data-{name} --worker-threads 1 --listen-api {host}:8080 "
            f"--listen-peer {host}:7946 --listen-gossip {host}:7947 --ca-file {name}/ca.pem --tokens-file n0/tokens "
            f"--cert-file {name}/node.pem --key-file {name}/node.key --gossip-key-file {name}/gossip.key "
        )
        flags += "".join(f" --join {other}:7946" for other in self.hosts if other != host)
        environment = {}
        if name == "n0":
            flags += " --bootstrap n0,n1,n2 --partitions 16"
        if index == 0 and self.has_fake_clock and (library := faketime()):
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

    def stop(self) -> None:
        for index in list(self.nodes):
            self.kill(index)

    def restart(self, index: int) -> None:
        self.nodes[index].terminate()
        self.nodes[index].wait()
        self.kill(index)
        self.heal()

    def replace(self, index: int) -> None:
        """Moves a node's data to a new node with another name and address, and stops the old one."""
        old_name, survivor = self.names[index], self.hosts[index - 1]
        self.nodes[-1] = self.nodes.pop(index)
        self.replacements += 1
        self.names[index] = f"n{2 + self.replacements}"
        self.hosts[index] = f"{survivor.rpartition('.')[0]}.{3 + self.replacements}"
        self._make_credentials(index)
        self.start(index)
        change = {"add": [self.names[index]], "remove": [old_name]}
        eventually(lambda: "epoch" in self._request(survivor, "/v1/admin/ring", change))

        def ring_members() -> set[str]:
            return {node["name"] for node in self._request(survivor, "/v1/nodes")["nodes"] if node["in_ring"]}

        eventually(lambda: ring_members() == set(self.names))
        self.restart(-1)

    def _request(self, host: str, path: str, body: object = None) -> Any:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(self.ca_file)
        headers = {"Authorization": f"Bearer {self.token_file.read_text().strip()}", "Content-Type": "application/json"}
        with closing(http.client.HTTPSConnection(host, 8080, context=tls, timeout=PATIENCE)) as node:
            node.request("POST" if body else "GET", path, json.dumps(body) if body else None, headers)
            return json.load(node.getresponse())

    def pause(self, index: int) -> None:
        self.is_healthy = False
        node = self.nodes[index]
        node.send_signal(signal.SIGSTOP)
        # On a busy machine, some threads keep serving for a while after the signal has been sent.
        if node.returncode is None:
            os.waitid(os.P_PID, node.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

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
            eventually(partial(self._accepts_writes, endpoint))
        self.is_healthy = True

    def _accepts_writes(self, endpoint: str) -> bool:
        # A client that lived longer would find the other nodes.
        with kvstore.Client(endpoint, ca_file=self.ca_file, token_file=self.token_file, timeout=1) as kv:
            try:
                return bool(kv.put("probe", "", ttl=1))
            except (kvstore.Unavailable, kvstore.OutcomeUnknown):
                return False
