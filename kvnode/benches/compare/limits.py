"""`make bench-limits`: what a busy token and a quiet one cost each other, and a queue behind deleted keys.

Under each flood, the busy token must keep 70 % of the throughput that it has alone. The quiet client must have no
failure, and no higher p99 than it has on etcd under 64 writers. The exit code is 1 if a target is missed. A run without
arguments writes its results to docs/internals/benchmarks.md. PROGRAMS names a directory with kvctl, kvnode and drive.
"""

import argparse
import base64
import contextlib
import http.client
import json
import os
import random
import resource
import signal
import ssl
import statistics
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

import report
from floods import FLOODS, FloodState, batch, flooding, puts
from loads import measure, running
from stores import ROOT, Etcd, Kvstore, Store, build, output, unpack

MARKER = "<!-- `make bench-limits` writes from here -->"
MIN_KEPT = 0.7
MAX_QUEUE_SLOWDOWN = 2
# The quiet client's gets per second on each node. It sends as many puts.
QUIET_RATE = 10
KINDS = ("get", "put")


class Client:
    def __init__(self, store: Store, node: int, token: str | None) -> None:
        address = store.endpoints[node].removeprefix("https://")
        context = ssl.create_default_context(cafile=store.ca_file)
        self.connection = http.client.HTTPSConnection(address, context=context, timeout=40)
        self.headers = {"authorization": f"Bearer {token}"} if token else {}

    def request(self, method: str, path: str, body: bytes | None = None) -> tuple[int, bytes]:
        try:
            self.connection.request(method, path, body, self.headers)
            response = self.connection.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException):
            self.connection.close()
            return 0, b""

    def must(self, method: str, path: str, body: bytes | None = None) -> bytes:
        status, response = self.request(method, path, body)
        if not 200 <= status < 300 or b'"problem"' in response:
            sys.exit(f"{method} {path} failed with {status}: {response[:300]!r}")
        return response


@dataclass
class Results:
    """The quiet client's latencies and failures, and the flood's rate in each turn."""

    millis: dict[str, list[float]] = field(default_factory=lambda: {kind: [] for kind in KINDS})
    failures: list[int] = field(default_factory=list)
    alone: list[float] = field(default_factory=list)
    shared: list[float] = field(default_factory=list)

    def p99(self, kind: str) -> float:
        return sorted(self.millis[kind])[len(self.millis[kind]) * 99 // 100]

    def kept(self) -> float:
        return sum(self.shared) / sum(self.alone)

    def row(self, label: str) -> list[str]:
        rates = [report.number(statistics.mean(self.alone)), f"{100 * self.kept():.0f} %"] if self.alone else ["", ""]
        return [label, *rates, *(report.number(self.p99(kind), 2) for kind in KINDS), str(len(self.failures))]

    def misses(self, etcd: "Results") -> list[str]:
        missed = [f"the {kind} p99 is above etcd's" for kind in KINDS if self.p99(kind) > etcd.p99(kind)]
        if self.failures:
            missed.append(f"quiet requests failed with {sorted(set(self.failures))}")
        if self.alone and self.kept() < MIN_KEPT:
            missed.append(f"the busy token kept {self.kept():.0%}")
        return missed


def quiet_request(store: Store, kind: str, key: str) -> tuple[str, str, bytes | None]:
    if isinstance(store, Etcd):
        fields = {"key": key.encode()} | ({"value": bytes(1024)} if kind == "put" else {})
        body = json.dumps({name: base64.b64encode(value).decode() for name, value in fields.items()})
        return "POST", "/v3/kv/put" if kind == "put" else "/v3/kv/range", body.encode()
    return kind.upper(), f"/v1/kv/{key}", bytes(1024) if kind == "put" else None


class QuietClient:
    """Has one connection for gets and one for puts to each node."""

    def __init__(self, store: Store, token: str | None) -> None:
        self.store = store
        self.clients = {(kind, node): Client(store, node, token) for kind in KINDS for node in range(3)}
        for (kind, node), client in self.clients.items():
            client.must(*quiet_request(store, "put", f"quiet/{kind}/{node}"))

    @contextlib.contextmanager
    def sending(self, results: Results) -> Iterator[None]:
        stopped = threading.Event()

        def send(kind: str, node: int) -> None:
            request, began = quiet_request(self.store, kind, f"quiet/{kind}/{node}"), time.monotonic()
            while not stopped.wait(began + random.uniform(0.5, 1.5) / QUIET_RATE - time.monotonic()):
                began = time.monotonic()
                status, _ = self.clients[kind, node].request(*request)
                results.millis[kind].append((time.monotonic() - began) * 1e3)
                if not 200 <= status < 300:
                    results.failures.append(status)

        with ThreadPoolExecutor(len(self.clients)) as pool:
            senders = [pool.submit(send, kind, node) for kind, node in self.clients]
            try:
                yield
            finally:
                stopped.set()
            for sender in senders:
                sender.result()


def measure_etcd(quiet: QuietClient, seconds: float, results: Results) -> None:
    with ThreadPoolExecutor() as pool:
        writers = pool.submit(measure, quiet.store, mix="put", connections=64, warmup=0.6, seconds=seconds)
        time.sleep(0.6)
        with quiet.sending(results):
            time.sleep(seconds)
        writers.result()


def switch_token(state: FloodState, token: int, connections: int) -> None:
    """Returns shortly after every connection has begun to use the token."""
    if state.token != token:
        state.switched, state.token = 0, token
    deadline = time.monotonic() + 60
    while state.switched < connections:
        if time.monotonic() > deadline:
            sys.exit(f"only {state.switched} of the flood's {connections} connections send requests")
        time.sleep(0.02)
    time.sleep(0.3)


def served_per_second(state: FloodState, seconds: float) -> float:
    before, began = state.served, time.monotonic()
    time.sleep(seconds)
    return float(state.served - before) / (time.monotonic() - began)


def measure_flood(name: str, endpoints: list[str], tokens: list[str], quiet: QuietClient, seconds: float) -> Results:
    """A node treats a token without pacing like one that is alone. So the flood uses one for its turns alone, instead
    of waiting until the nodes have forgotten the quiet token."""
    flood, results = FLOODS[name], Results()
    seconds /= flood.rounds
    with flooding(name, endpoints, quiet.store.ca_file, tokens) as state:
        for _ in range(flood.rounds):
            # Handshakes, and the backlog of the token without pacing, count for failures only.
            with quiet.sending(Results(failures=results.failures)):
                switch_token(state, 0, flood.connections)
            with quiet.sending(results):
                results.shared.append(served_per_second(state, seconds))
            if flood.reads:
                switch_token(state, 1, flood.connections)
                results.alone.append(served_per_second(state, seconds * 0.6))
        print(*results.row(name), f"served {state.served}, refused {state.refused}", sep=" | ", flush=True)
    return results


def create_token(store: Kvstore, name: str, *flags: str) -> str:
    return str(json.loads(output(*store.command("token", "create", name, "--role", "write", *flags)))["token"])


def peak_mib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) >> 10


def run_floods(names: list[str], nodes: int, seconds: float, missed: list[str]) -> list[str]:
    with running("sled", "etcd") as (store, etcd):
        tokens = [create_token(store, "busy"), create_token(store, "alone", "--pacing", "off")]
        quiet, on_etcd = QuietClient(store, create_token(store, "quiet")), QuietClient(etcd, None)
        filler = Client(store, 0, tokens[1])
        for first in range(0, 1000, 100):
            filler.must("POST", "/v1/batch?timeout=30s", puts("small/", range(first, first + 100)))
        for number in range(16):
            filler.must("PUT", f"/v1/kv/large/{number:07}?timeout=30s", os.urandom(1_000_000))
        os.sync()
        reference, floods = Results(), {}
        for turn, name in enumerate(names):
            # The machine's speed drifts, so etcd gets several turns.
            if turn % 3 == 0:
                measure_etcd(on_etcd, seconds / 2, reference)
            floods[FLOODS[name].label] = measure_flood(name, store.endpoints[:nodes], tokens, quiet, seconds)
        peak = max(map(peak_mib, store.pids))
    floods["etcd under 64 writers"] = reference
    missed += [f"{label}: {miss}" for label, results in floods.items() for miss in results.misses(reference)]
    head = ["flood", "alone, per second", "kept", "quiet get p99, ms", "quiet put p99, ms", "quiet failures"]
    rows = [results.row(label) for label, results in floods.items()]
    return [report.table(head, rows), f"The peak memory of a node was {peak} MiB."]


def queue_cycle_millis(client: Client, key: str) -> float:
    began = time.monotonic()
    client.must("PUT", f"/v1/kv/{key}", b"job")
    page = json.loads(client.must("GET", "/v1/kv?prefix=queue/&limit=1"))
    while not page["items"]:
        page = json.loads(client.must("GET", f"/v1/kv?prefix=queue/&limit=1&cursor={page['next']}"))
    if page["items"][0]["key"] != key:
        sys.exit(f"the first key is {page['items'][0]['key']}, not {key}")
    client.must("DELETE", f"/v1/kv/{key}")
    return (time.monotonic() - began) * 1e3


def run_queue(sizes: list[int], missed: list[str]) -> str:
    deleted, medians = 0, []
    with running("sled") as (store,):
        client = Client(store, 0, Path(store.token_file).read_text().strip())
        for size in sizes:
            while deleted < size:
                keys = [f"queue/{number:07}" for number in range(deleted, deleted + 100)]
                client.must("POST", "/v1/batch?timeout=30s", batch([{"op": "delete", "key": key} for key in keys]))
                deleted += 100
            cycles = [queue_cycle_millis(client, f"queue/{number:07}") for number in range(deleted, deleted + 100)]
            deleted += 100
            medians.append(statistics.median(cycles))
    if max(medians) > MAX_QUEUE_SLOWDOWN * medians[0]:
        missed.append(f"queue: deleted keys make a cycle take {max(medians) / medians[0]:.1f} times as long")
    row = ["put, list the first key and delete it, median ms", *(report.number(median, 2) for median in medians)]
    return str(report.table(["deleted before a queue's head", *(f"{report.number(n)} keys" for n in sizes)], [row]))


def main() -> None:
    parts = [*FLOODS, "queue"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", default=parts, help=" ".join(parts))
    parser.add_argument("--seconds", type=float, default=5, help="the quiet client's time under each flood")
    parser.add_argument("--nodes", type=int, choices=[1, 2, 3], default=3, help="the number of flooded nodes")
    parser.add_argument("--deleted", type=int, nargs="+", default=[10_000, 100_000], help="deleted keys in the queue")
    options = parser.parse_args()
    if set(options.parts) - set(parts):
        parser.error(f"the parts are: {' '.join(parts)}")
    # The nodes are detached, so they must be stopped after SIGTERM too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    unpack()
    build()
    missed: list[str] = []
    # The queue runs first, because the floods leave the disk busy.
    blocks = [run_queue([0, *options.deleted], missed)] if "queue" in options.parts else []
    if names := [name for name in options.parts if name in FLOODS]:
        blocks = run_floods(names, options.nodes, options.seconds, missed) + blocks
    print("", *blocks, report.provenance(), sep="\n\n")
    if len(sys.argv) == 1:
        report.replace(ROOT / "docs", [MARKER, *blocks])
    if missed:
        sys.exit("\n".join(["missed targets:", *missed]))


if __name__ == "__main__":
    main()
