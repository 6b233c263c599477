"""The part `consul`: `kvctl consul-proxy` on three nodes, beside three Consul servers.

Consul has its defaults, so it uses no TLS, and its clients reach the servers without an agent between them.
"""

import contextlib
import json
import os
import resource
import socket
import statistics
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from loads import ROUNDS, fill, measure, running, start
from stores import HOST, ROOT, WORK, Kvstore, Packaged, Store, free_ports, output

DATA = {"size": 256, "keys": 1000, "seconds": 3}
LOADS: dict[str, dict[str, object]] = {
    "consistent gets per second, 1 connection": {"mix": "get", "connections": 1},
    "consistent gets per second, 64 connections": {"mix": "get"},
    "puts per second, 1 connection": {"mix": "put", "connections": 1},
    "puts per second, 64 connections": {"mix": "put"},
    "from a put until a blocking query has it, median ms": {"task": "watch", "connections": 1},
}
BLOCKED_QUERIES = 1000


class Consul(Packaged):
    name = "Consul"
    protocol = "consul"

    def start(self) -> None:
        program = Path(output("sh", ROOT / ".ci/consul.sh", "--install").strip()) / "consul"
        ports = free_ports(9)
        for node in range(3):
            own = dict(zip(["http", "server", "serf_lan"], ports[node::3], strict=True))
            settings = {
                "server": True,
                "bootstrap_expect": 3,
                "node_name": f"n{node}",
                "data_dir": f"n{node}",
                "bind_addr": HOST,
                "ports": own | {"dns": -1, "serf_wan": -1},
                "retry_join": [f"{HOST}:{port}" for port in ports[6:]],
                "retry_interval": "1s",
                "disable_update_check": True,
            }
            (self.folder / f"n{node}.json").write_text(json.dumps(settings))
            with (WORK / f"consul-{node}.log").open("w") as log:
                command = [str(program), "agent", "-config-file", f"n{node}.json"]
                self.processes.append(subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log))
            self.pids.append(self.processes[-1].pid)
            self.endpoints.append(f"{HOST}:{own['http']}")


class Proxy(Store):
    name = "proxy"
    protocol = "consul"

    def __init__(self, cluster: Kvstore, process: subprocess.Popen[str]) -> None:
        assert process.stdout
        self.endpoints = [json.loads(process.stdout.readline())["address"]]
        self.pids = [process.pid, *cluster.pids]
        self.ca_file = cluster.ca_file
        self.token_file = cluster.token_file


@contextlib.contextmanager
def proxy_of(cluster: Kvstore) -> Iterator[Proxy]:
    with subprocess.Popen(cluster.command("consul-proxy", "--port", "0"), stdout=subprocess.PIPE, text=True) as process:
        try:
            yield Proxy(cluster, process)
        finally:
            process.terminate()


def memory_with_blocked_queries(cluster: Kvstore, keys: int) -> float:
    """Returns the peak MiB of a new proxy, whose queries are spread over this many keys."""
    with proxy_of(cluster) as proxy, contextlib.ExitStack() as stack:
        token = Path(str(proxy.token_file)).read_text().strip()
        host, port = proxy.endpoints[0].split(":")
        paths = [f"/v1/kv/blocked/{keys}/{number % keys}?token={token}" for number in range(BLOCKED_QUERIES)]

        def send(method: str, path: str, value: bytes | None = None) -> str:
            request = urllib.request.Request(f"http://{host}:{port}{path}", value, method=method)
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
                return str(response.headers["X-Consul-Index"])

        for path in paths[:keys]:
            send("PUT", path, b"old")
        queries = [stack.enter_context(socket.create_connection((host, int(port)), 20)) for _ in paths]
        for query, path in zip(queries, paths, strict=True):
            query.sendall(f"GET {path}&raw&index={send('GET', path)} HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
        time.sleep(3)

        for path in paths[:keys]:
            send("PUT", path, b"new")
        if not all(query.recv(4096).endswith(b"new") for query in queries):
            raise RuntimeError("a query did not block until its key changed")
        status = Path(f"/proc/{proxy.pids[0]}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) / 1024


def compare(stores: list[Store], load: dict[str, object]) -> dict[str, float]:
    runs: dict[str, list[float]] = {store.name: [] for store in stores}
    for turn in range(ROUNDS):
        for store in stores[::-1] if turn % 2 else stores:
            runs[store.name].append(measure(store, **(DATA | load))["p50" if "task" in load else "rate"])
    return {name: statistics.median(found) for name, found in runs.items()}


def consul() -> dict[str, object]:
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))

    with running("sled") as (cluster,):
        with proxy_of(cluster) as proxy, contextlib.ExitStack() as stack:
            servers = Consul(cluster.folder)
            stack.callback(servers.stop)
            start(servers)
            for store in (proxy, servers):
                fill(store, **DATA)
            os.sync()
            loads = {label: compare([proxy, servers], load) for label, load in LOADS.items()}
        memory = {keys: memory_with_blocked_queries(cluster, keys) for keys in (1, BLOCKED_QUERIES)}
    return {"loads": loads, "memory": memory}
