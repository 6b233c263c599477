#!/usr/bin/env python3
"""Measures what one client can do to a node and to other clients, on three local nodes.

flood: one token floods a node with each kind of request in turn, while another puts and gets. Prints that token's p99
as a ratio to the idle node, its failures, and the node's peak memory. queue: put, list the first key, delete, behind
more and more deleted keys. Exits with 1 if a request of the quiet token failed, or a ratio is above its limit.
"""

import argparse
import asyncio
import base64
import contextlib
import http.client
import json
import multiprocessing
import os
import resource
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from multiprocessing.sharedctypes import SynchronizedArray
from pathlib import Path

HOST, PORT = "127.78.1.1", 28080
NODES = ["a1", "b1", "c1"]


@dataclass
class Flood:
    """So many connections that each repeat one request, or send it once and never read."""

    target: str
    connections: int
    body: bytes = b""
    reads: bool = True


def batch(operations: list[dict[str, str]]) -> bytes:
    return json.dumps({"operations": operations}).encode()


def puts(prefix: str, numbers: range, size: int) -> bytes:
    value = base64.b64encode(os.urandom(size)).decode()
    return batch([{"op": "put", "key": f"{prefix}{number:07}", "value": value} for number in numbers])


FLOODS = {
    "get": Flood("GET /v1/kv/small/0000001", 256),
    "put": Flood("PUT /v1/kv/flood/small", 256, bytes(1024)),
    "get 1 MB": Flood("GET /v1/kv/large/0000001", 256),
    "put 1 MB": Flood("PUT /v1/kv/flood/large", 64, bytes(1_000_000)),
    "list": Flood("GET /v1/kv?prefix=small/&limit=1000", 64),
    "list values": Flood("GET /v1/kv?prefix=large/&values=true", 64),
    "batch": Flood("POST /v1/batch", 64, puts("flood/", range(100), 1024)),
    "view": Flood("GET /v1/partitions", 64),
    "unread gets": Flood("GET /v1/kv?prefix=large/&values=true", 500, reads=False),
    "paused watchers": Flood("GET /v1/kv?watch&prefix=large/", 1500, reads=False),
}


class Client:
    def __init__(self, directory: Path, token: str) -> None:
        context = ssl.create_default_context(cafile=directory / "authority/ca.pem")
        self.connection = http.client.HTTPSConnection(HOST, PORT, context=context, timeout=40)
        self.headers = {"authorization": f"Bearer {token}"}

    def ask(self, method: str, path: str, body: bytes | None = None) -> tuple[int, bytes]:
        try:
            self.connection.request(method, path, body, self.headers)
            response = self.connection.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException):
            self.connection.close()
            return 0, b""

    def must(self, method: str, path: str, body: bytes | None = None) -> bytes:
        status, answer = self.ask(method, path, body)
        if not 200 <= status < 300 or b'"problem"' in answer:
            sys.exit(f"{method} {path} failed with {status}: {answer[:300]!r}")
        return answer


@contextlib.contextmanager
def cluster(kvnode: str, directory: Path, cgroup: Path | None) -> Iterator[tuple[int, dict[str, str]]]:
    """Yields the process id of the node under load, and the tokens by name."""

    def run(*arguments: str) -> str:
        return subprocess.run([kvnode, *arguments], cwd=directory, check=True, capture_output=True, text=True).stdout

    def enter_cgroup() -> None:
        if cgroup:
            (cgroup / "cgroup.procs").write_text(str(os.getpid()))

    hosts = {name: f"127.78.1.{number + 1}" for number, name in enumerate(NODES)}
    make = ["make-credentials", "--authority", "authority"]
    flags = {name: run(*make, "--name", name, "--host", host, "--out", name).split() for name, host in hosts.items()}
    make = ["make-token", "--tokens-file", "a1/tokens", "--role", "write", "--name"]
    tokens = {name: run(*make, name).strip() for name in ["quiet", "greedy"]}
    nodes: list[subprocess.Popen[bytes]] = []
    try:
        for name, host in hosts.items():
            command = [kvnode, *flags[name], "--name", name, "--zone", name[0], "--data-dir", f"{name}/data"]
            command += [f"--listen-api={host}:{PORT}", f"--listen-peer={host}:27946", f"--listen-gossip={host}:27947"]
            command += ["--bootstrap", ",".join(NODES), *(f"--join={other}:27946" for other in hosts.values())]
            before = None if nodes else enter_cgroup
            nodes.append(
                subprocess.Popen([*command, "--log-filter=error,kvnode::audit=off"], cwd=directory, preexec_fn=before)
            )
        client, deadline = Client(directory, tokens["quiet"]), time.monotonic() + 60
        while client.ask("PUT", "/v1/kv/quiet?consistency=all", b"v")[0] not in (201, 204):
            if time.monotonic() > deadline:
                sys.exit("the cluster did not start")
            time.sleep(0.1)
        yield nodes[0].pid, tokens
    finally:
        for node in nodes:
            node.kill()
            node.wait()


def send_flood(flood: Flood, directory: Path, token: str, counts: "SynchronizedArray[int]") -> None:
    """Runs in a process of its own until it is killed. Counts served and refused requests, connections, and clients
    that are past their first request."""
    # Real clients run on other machines. This one must not take the CPU from the nodes and the quiet client.
    # A nice value is not enough, because the kernel lets even the nicest process finish its time slice.
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    context = ssl.create_default_context(cafile=directory / "authority/ca.pem")
    head = f"{flood.target} HTTP/1.1\r\nhost: node\r\nauthorization: Bearer {token}\r\n"
    request = f"{head}content-length: {len(flood.body)}\r\n\r\n".encode() + flood.body

    async def repeat(all_connected: asyncio.Event) -> None:
        is_first = True
        while True:
            with contextlib.suppress(OSError, EOFError):
                reader, writer = await asyncio.open_connection(HOST, PORT, ssl=context)
                counts[2] += 1
                if counts[2] >= flood.connections:
                    all_connected.set()
                await all_connected.wait()
                while True:
                    writer.write(request)
                    answer = (await reader.readuntil(b"\r\n\r\n")).lower()
                    await reader.readexactly(int(answer.partition(b"content-length: ")[2].partition(b"\r")[0] or 0))
                    counts[0 if answer.startswith(b"http/1.1 2") else 1] += 1
                    counts[3] += is_first
                    is_first = False
            await asyncio.sleep(0.01)

    async def repeat_all() -> None:
        all_connected = asyncio.Event()
        await asyncio.gather(*(repeat(all_connected) for _ in range(flood.connections)))

    if flood.reads:
        asyncio.run(repeat_all())
    held = []
    for _ in range(flood.connections):
        plain = socket.socket()
        plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
        plain.connect((HOST, PORT))
        held.append(context.wrap_socket(plain, server_hostname=HOST))
        held[-1].sendall(request)
        counts[0] += 1
        counts[2] += 1
        counts[3] += 1
    time.sleep(3600)


@dataclass
class Samples:
    """The quiet token's latencies in seconds, and what became of both tokens' requests."""

    took: dict[str, list[float]] = field(default_factory=lambda: {"GET": [], "PUT": []})
    failed: int = 0
    served: int = 0
    refused: int = 0

    def measure(self, client: Client, seconds: float) -> "Samples":
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            for method, body in [("GET", None), ("PUT", bytes(1024))]:
                began = time.monotonic()
                self.failed += not 200 <= client.ask(method, "/v1/kv/quiet", body)[0] < 300
                self.took[method].append(time.monotonic() - began)
        return self

    def warm_up(self, client: Client, seconds: float) -> None:
        """Counts failures, but no latencies."""
        self.failed += Samples().measure(client, seconds).failed

    def p99(self, method: str) -> float:
        return sorted(self.took[method])[len(self.took[method]) * 99 // 100]


def peak_mib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) >> 10


def measure_flood(flood: Flood, directory: Path, token: str, quiet: Client, seconds: float, samples: Samples) -> None:
    counts = multiprocessing.Array("q", 4)
    process = multiprocessing.Process(target=send_flood, args=(flood, directory, token, counts))
    process.start()
    try:
        # Handshakes and the first wave of requests, which starts the pacing, count for failures only.
        deadline = time.monotonic() + 120
        while counts[3] < flood.connections:
            if not process.is_alive() or time.monotonic() > deadline:
                sys.exit(f"{flood.target}: only {counts[2]} connections and {counts[3]} first responses")
            samples.warm_up(quiet, 0.2)
        samples.warm_up(quiet, seconds / 2)
        samples.measure(quiet, seconds)
        samples.served += counts[0]
        samples.refused += counts[1]
    finally:
        process.kill()
        process.join()
    samples.warm_up(quiet, 1)


def run_floods(directory: Path, pid: int, tokens: dict[str, str], seconds: float, names: list[str]) -> bool:
    """A name may be repeated. Its p99 is then that of all its turns together."""
    quiet = Client(directory, tokens["quiet"])
    for first in range(0, 1000, 100):
        quiet.must("POST", "/v1/batch?timeout=30s", puts("small/", range(first, first + 100), 1024))
    for number in range(16):
        quiet.must("PUT", f"/v1/kv/large/{number:07}?timeout=30s", os.urandom(1_000_000))
    idle, floods = [], {name: Samples() for name in names}
    for name in names:
        idle.append(Samples().measure(quiet, seconds / 2))
        measure_flood(FLOODS[name], directory, tokens["greedy"], quiet, seconds, floods[name])
    # The machine's speed drifts. The median also keeps the aftermath of one flood from raising the idle level.
    idle_get, idle_put = (statistics.median(turn.p99(method) for turn in idle) for method in ("GET", "PUT"))
    print(f"idle: p99 of gets {idle_get * 1e3:.2f} ms, of puts {idle_put * 1e3:.2f} ms")
    print(f"{'flood':16} get p99  put p99  failed  served  refused")
    is_good = not any(turn.failed for turn in idle)
    for name, samples in floods.items():
        get, put = samples.p99("GET") / idle_get, samples.p99("PUT") / idle_put
        print(f"{name:16} {get:5.1f} x {put:6.1f} x {samples.failed:7} {samples.served:7} {samples.refused:8}")
        is_good &= samples.failed == 0 and max(get, put) <= 3 and samples.served > 0
    print(f"failed while idle: {sum(turn.failed for turn in idle)}; peak memory: {peak_mib(pid)} MiB")
    return is_good


def run_queue(directory: Path, token: str, sizes: list[int]) -> bool:
    client, deleted, medians = Client(directory, token), 0, []
    print("deleted keys  first listing  put, list, delete")
    for size in [0, *sizes]:
        while deleted < size:
            keys = [f"queue/{number:07}" for number in range(deleted, deleted + 100)]
            client.must("POST", "/v1/batch?timeout=30s", batch([{"op": "delete", "key": key} for key in keys]))
            deleted += 100
        took = []
        for number in range(deleted, deleted + 100):
            key, began = f"queue/{number:07}", time.monotonic()
            client.must("PUT", f"/v1/kv/{key}", b"job")
            page = json.loads(client.must("GET", "/v1/kv?prefix=queue/&limit=1"))
            while not page["items"]:
                page = json.loads(client.must("GET", f"/v1/kv?prefix=queue/&limit=1&cursor={page['next']}"))
            if page["items"][0]["key"] != key:
                sys.exit(f"the first key is {page['items'][0]['key']}, not {key}")
            client.must("DELETE", f"/v1/kv/{key}")
            took.append(time.monotonic() - began)
        deleted += 100
        medians.append(sorted(took)[50])
        print(f"{size:12} {took[0] * 1e3:11.1f} ms {medians[-1] * 1e3:8.2f} ms, {medians[-1] / medians[0]:.2f} x")
    return max(medians) <= 2 * medians[0]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("part", choices=["flood", "queue"])
    parser.add_argument("--kvnode", type=Path, default=Path("target/release/kvnode"))
    parser.add_argument("--seconds", type=float, default=4, help="of each measurement of flood")
    parser.add_argument("--rounds", type=int, default=2, help="how often each flood is measured")
    parser.add_argument("--only", action="append", choices=FLOODS, help="one kind of flood; may be repeated")
    parser.add_argument("--deleted", type=int, nargs="+", default=[10_000, 100_000], help="the sizes of queue")
    parser.add_argument("--cgroup", type=Path, help="an existing control group for the node under load")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        with cluster(str(options.kvnode.resolve()), directory, options.cgroup) as (pid, tokens):
            if options.part == "flood":
                names = (options.only or list(FLOODS)) * options.rounds
                is_good = run_floods(directory, pid, tokens, options.seconds, names)
            else:
                is_good = run_queue(directory, tokens["quiet"], options.deleted)
    sys.exit(0 if is_good else 1)


if __name__ == "__main__":
    main()
