"""Starts proxies and other programs for a test, and talks to Consul's API."""

import contextlib
import http.client
import json
import os
import signal
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from nodes import KVCTL, Cluster

SEED = int(os.environ.get("KVSTORE_SEED", "0"))
# Each proxy runs in a group of its own, by which the firewall recognises its packets.
FIRST_GROUP = 61000


@dataclass
class Reply:
    status: int
    body: bytes
    index: int

    def json(self) -> Any:
        assert self.status == 200, self
        return json.loads(self.body)


@dataclass
class Agent:
    """The API of a proxy or of Consul, with one token."""

    port: int
    token: str = ""

    @property
    def environment(self) -> dict[str, str]:
        return {"CONSUL_HTTP_ADDR": f"127.0.0.1:{self.port}", "CONSUL_HTTP_TOKEN": self.token}

    def begin(self, method: str, path: str, body: bytes = b"", timeout: float = 30) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=timeout)
        connection.request(method, f"/v1/{path}", body, {"X-Consul-Token": self.token})
        return connection

    def send(self, method: str, path: str, body: bytes = b"", timeout: float = 30) -> Reply:
        return finish(self.begin(method, path, body, timeout))

    def session(self, **settings: str) -> str:
        return str(self.send("PUT", "session/create", json.dumps(settings).encode()).json()["ID"])


def finish(connection: http.client.HTTPConnection) -> Reply:
    with contextlib.closing(connection):
        response = connection.getresponse()
        return Reply(response.status, response.read(), int(response.getheader("X-Consul-Index", "0")))


def try_get(port: int, path: str) -> bytes | None:
    """Returns the body of a successful response, or None while the server is not ready."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=5)) as connection:
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.read() if response.status == 200 else None
        except OSError:
            return None


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


@dataclass
class Proxy(Agent):
    process: subprocess.Popen[bytes] | None = None
    group: int = 0

    @contextlib.contextmanager
    def cut_off(self, only: str = "") -> Iterator[None]:
        """Drops the proxy's packets to the nodes, or those that match an nftables expression."""
        table = f"table inet cut{self.group}"
        chain = f"type filter hook output priority 0; meta skgid {self.group} tcp dport 8080 {only} drop;"
        subprocess.run(["nft", f"{table} {{ chain out {{ {chain} }}; }}"], check=True)
        try:
            yield
        finally:
            subprocess.run(["nft", f"delete {table}"], check=True)


class Programs:
    """The processes of one test. Their output is in its directory."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster = cluster
        self.directory = directory
        self.processes: list[subprocess.Popen[bytes]] = []

    def start(self, name: str, *command: str | Path, env: dict[str, str] | None = None) -> subprocess.Popen[bytes]:
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory)} | (env or {})
        with (self.directory / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(
                command, cwd=self.directory, env=environment, stdout=log, stderr=log, start_new_session=True
            )
        self.processes.append(process)
        return process

    def token(self, name: str) -> str:
        return (self.cluster.directory / f"{name}.token").read_text().strip()

    def proxy(self, *flags: str, token: str = "writer") -> Proxy:
        """Starts a proxy as a service does: without a home directory, a context or a token."""
        group = FIRST_GROUP + len(self.processes)
        where = ["--endpoint", ",".join(self.cluster.endpoints), "--ca-file", str(self.cluster.ca_file)]
        with (self.directory / f"proxy-{group}.log").open("ab") as log:
            process = subprocess.Popen(
                [str(KVCTL), "consul-proxy", "--port", "0", *where, *flags],
                env={},
                stdout=subprocess.PIPE,
                stderr=log,
                group=group,
                start_new_session=True,
            )
        self.processes.append(process)

        assert process.stdout
        with process.stdout as output:
            port = int(output.readline().removeprefix(b"export CONSUL_HTTP_ADDR=127.0.0.1:"))
        return Proxy(port, self.token(token), process, group)

    def log_of(self, proxy: Proxy) -> str:
        return (self.directory / f"proxy-{proxy.group}.log").read_text()

    def kvctl(self, *arguments: str) -> str:
        environment = self.cluster.environment
        return subprocess.run([KVCTL, *arguments], env=environment, check=True, text=True, capture_output=True).stdout

    def stop(self) -> None:
        for process in self.processes:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
