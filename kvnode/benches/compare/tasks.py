"""The part `tasks`: whole tasks through kvctl, both clients and the Consul proxy, beside the peer's own tools.

Each task is a pair of functions that do the same work on kvstore and on its peer. Each returns a check of its result,
which runs after the clock has stopped. Every round has new clusters, because etcd's snapshot includes its history.
"""

import base64
import contextlib
import http.client
import json
import os
import random
import ssl
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import kvstore
from consul import Consul, proxy_of
from loads import ROUNDS, running, start
from stores import PACKAGES, PROGRAMS, ROOT, WORK, Etcd, Kvstore, output

SEED = int(os.environ.get("KVSTORE_SEED", "0"))
PREFIX = "task/"
# The end of the range of PREFIX.
PREFIX_END = "task0"
# etcd accepts 128 operations and 1.5 MiB in a transaction.
BATCH_OPERATIONS, BATCH_BYTES = 100, 1 << 20
CONCURRENT_BATCHES = 8
# Consul's commands send one key at a time, and the proxy limits a listing.
MAX_CONSUL_BYTES = 1 << 20

Data = dict[str, str]
Check = Callable[[], bool]
Task = tuple[str, Callable[[], Check], Callable[[], Check]]


@dataclass
class Shape:
    name: str
    keys: int
    value_bytes: int = 300
    common_bytes: int = 0

    def draw(self, rng: random.Random) -> Data:
        common = PREFIX + "p" * self.common_bytes
        keys = sorted(common + rng.randbytes(18).hex()[1:] for _ in range(self.keys))
        return {key: encode(rng.randbytes(self.value_bytes * 3 // 4)) for key in keys}


SHAPES = [
    Shape("1 000 keys", 1000),
    Shape("100 000 keys", 100_000),
    Shape("500 values of 100 KiB", 500, value_bytes=100 << 10),
    Shape("20 000 keys with a long prefix", 20_000, common_bytes=500),
]


def encode(value: str | bytes) -> str:
    return base64.b64encode(value.encode() if isinstance(value, str) else value).decode()


def decode(text: str) -> str:
    return base64.b64decode(text).decode()


def run(command: list[str | Path], check: Callable[[str], bool], env: dict[str, str] | None = None) -> Check:
    printed = output(*command, env=env, stderr=subprocess.DEVNULL)
    return lambda: check(printed)


class KvstoreTools:
    def __init__(self, store: Kvstore, data: Data) -> None:
        self.store = store
        self.data = data
        self.input_file = store.folder / "input.jsonl"
        self.input_file.write_text("".join(json.dumps({"key": k, "value": encode(v)}) + "\n" for k, v in data.items()))
        self.backup_file = store.folder / "backup.jsonl"

    def kvctl(self, *words: str | Path) -> list[str | Path]:
        """Returns a command with the output that people see."""
        return [word for word in self.store.command(*words) if word not in ("-o", "json")]

    def parse_export(self, text: str) -> Data:
        lines = map(json.loads, text.splitlines())
        return {line["key"]: decode(line["value"]) for line in lines if "key" in line}

    def has(self, expected: Data) -> bool:
        return self.parse_export(output(*self.kvctl("kv", "export", PREFIX))) == expected

    def change(self, expected: Data, *words: str | Path) -> Check:
        return run(self.kvctl(*words), lambda _: self.has(expected))

    def items(self) -> Check:
        where = {"endpoints": self.store.endpoints, "ca_file": self.store.ca_file, "token_file": self.store.token_file}
        with kvstore.Client(**where) as client:
            found = {entry.key: entry.text for entry in client.items(PREFIX)}
        return lambda: found == self.data

    def scan(self, check: Callable[[str], bool]) -> Check:
        env = {
            "KVCTL_ENDPOINT": ",".join(self.store.endpoints),
            "KVCTL_CA_FILE": self.store.ca_file,
            "KVCTL_TOKEN_FILE": str(self.store.token_file),
        }
        return run([PROGRAMS / "drive", "scan", PREFIX], check, env)

    def first_snapshot(self) -> Check:
        command = self.kvctl("kv", "watch", "--prefix", PREFIX)
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as watch:
            assert watch.stdout
            lines = [watch.stdout.readline() for _ in self.data]
            watch.kill()
        return lambda: all(key in line for key, line in zip(self.data, lines, strict=True))


class EtcdTools:
    def __init__(self, store: Etcd, data: Data) -> None:
        self.store = store
        self.data = data
        self.backup_file = store.folder / "snapshot.db"
        self.tls = ssl.create_default_context(cafile=store.ca_file)

    def etcdctl(self, *words: str | Path) -> list[str | Path]:
        where = ["--endpoints", self.store.endpoints[0], "--cacert", self.store.ca_file, "--command-timeout", "5m"]
        return [PACKAGES / "usr/bin/etcdctl", *where, *words]

    def parse_range(self, document: Any) -> Data:
        return {decode(entry["key"]): decode(entry["value"]) for entry in document.get("kvs", [])}

    def has(self, expected: Data) -> bool:
        return self.parse_range(json.loads(output(*self.etcdctl("get", "--prefix", PREFIX, "-w", "json")))) == expected

    def post(self, path: str, bodies: list[object], node: int = 0) -> Any:
        """Sends requests to etcd's JSON gateway over one connection, and returns the last response."""
        address = self.store.endpoints[node % 3].removeprefix("https://")
        document = None
        with contextlib.closing(http.client.HTTPSConnection(address, context=self.tls)) as connection:
            for body in bodies:
                connection.request("POST", path, json.dumps(body))
                response = connection.getresponse()
                document = json.load(response)
                if response.status != 200:
                    raise RuntimeError(f"etcd refuses {path}: {document}")
        return document

    def put(self, key: str, value: str) -> object:
        return {"request_put": {"key": encode(key), "value": encode(value)}}

    def create(self, key: str, value: str) -> object:
        is_absent = {"key": encode(key), "target": "CREATE", "create_revision": 0}
        return {"request_txn": {"compare": [is_absent], "success": [self.put(key, value)]}}

    def load(self, write: Callable[[str, str], object]) -> Check:
        """etcdctl has no import, so this sends transactions of writes, as many at once as kvctl does."""
        puts = [write(key, value) for key, value in self.data.items()]
        size = min(BATCH_OPERATIONS, BATCH_BYTES // len(json.dumps(puts[0])))
        batches: list[object] = [{"success": puts[first : first + size]} for first in range(0, len(puts), size)]
        with ThreadPoolExecutor(CONCURRENT_BATCHES) as pool:
            shares = range(CONCURRENT_BATCHES)
            list(pool.map(lambda share: self.post("/v3/kv/txn", batches[share::CONCURRENT_BATCHES], share), shares))
        return lambda: self.has(self.data)

    def items(self) -> Check:
        found = self.parse_range(self.post("/v3/kv/range", [{"key": encode(PREFIX), "range_end": encode(PREFIX_END)}]))
        return lambda: found == self.data

    def restore(self) -> Check:
        """Writes the data directories of three members. Starting them is not counted."""
        directories = [self.store.folder / f"restored-{member}" for member in range(3)]
        commands = [self.etcdctl("snapshot", "restore", self.backup_file, "--data-dir", it) for it in directories]
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda command: output(*command, stderr=subprocess.DEVNULL), commands))
        return lambda: all(self.is_snapshot(directory / "member/snap/db") for directory in directories)

    def is_snapshot(self, file: Path) -> bool:
        status = output(*self.etcdctl("snapshot", "status", file, "-w", "json"), stderr=subprocess.DEVNULL)
        return int(json.loads(status)["totalKey"]) >= len(self.data)


def reading_tasks(ours: KvstoreTools, etcd: EtcdTools, data: Data) -> Iterator[Task]:
    def commands(words: list[str], theirs: list[str], check: Callable[[str], bool]) -> Task:
        name = f"`kv {words[0]}`"
        return name, lambda: run(ours.kvctl("kv", *words), check), lambda: run(etcd.etcdctl("get", *theirs), check)

    key = next(iter(data))
    yield commands(["get", key], [key, "--print-value-only"], lambda text: text.strip() == data[key])
    count = ["--prefix", PREFIX, "--count-only", "-w", "fields"]
    yield commands(["count", PREFIX], count, lambda text: text.split()[-1] == str(len(data)))
    yield commands(["list", PREFIX], ["--prefix", PREFIX, "--keys-only"], lambda text: text.split() == list(data))

    def get_all(*format: str) -> list[str | Path]:
        return etcd.etcdctl("get", "--prefix", PREFIX, *format)

    def has_entries(text: str) -> bool:
        return text.split() == [word for entry in data.items() for word in entry]

    yield (
        "`kv export`",
        lambda: run(ours.kvctl("kv", "export", PREFIX), lambda text: ours.parse_export(text) == data),
        lambda: run(get_all("-w", "json"), lambda text: etcd.parse_range(json.loads(text)) == data),
    )
    yield "`kv watch` until it has all values, beside `get`", ours.first_snapshot, lambda: run(get_all(), has_entries)
    yield "Rust's `scan`, beside `get`", lambda: ours.scan(has_entries), lambda: run(get_all(), has_entries)
    yield "Python's `items`, beside etcd's JSON gateway", ours.items, etcd.items


def etcd_tasks(cluster: Kvstore, peer: Etcd, data: Data) -> Iterator[Task]:
    ours, etcd = KvstoreTools(cluster, data), EtcdTools(peer, data)
    yield (
        "`kv import`, beside batches from Python",
        lambda: ours.change(data, "kv", "import", ours.input_file),
        lambda: etcd.load(etcd.put),
    )
    yield from reading_tasks(ours, etcd, data)
    yield (
        "`backup`, beside `snapshot save`",
        # The restore below checks its content.
        lambda: run(ours.kvctl("backup", ours.backup_file), lambda _: ours.backup_file.exists()),
        lambda: run(etcd.etcdctl("snapshot", "save", etcd.backup_file), lambda _: etcd.is_snapshot(etcd.backup_file)),
    )
    with recovery_task(ours.backup_file, etcd.backup_file, data) as task:
        yield task
    yield (
        "`kv delete --prefix`",
        lambda: ours.change({}, "kv", "delete", "--prefix", PREFIX),
        lambda: run(etcd.etcdctl("del", "--prefix", PREFIX), lambda _: etcd.has({})),
    )
    yield "`restore`, beside `snapshot restore`", lambda: ours.change(data, "restore", ours.backup_file), etcd.restore


def overwriting_task(cluster: Kvstore, peer: Etcd, data: Data) -> Task:
    """Unlike a plain import, this one has no condition, and so does the same work as etcd's puts."""
    ours, etcd = KvstoreTools(cluster, data), EtcdTools(peer, data)
    return (
        "`kv import --overwrite`, beside batches from Python",
        lambda: ours.change(data, "kv", "import", "--overwrite", ours.input_file),
        lambda: etcd.load(etcd.put),
    )


def creating_task(cluster: Kvstore, peer: Etcd, data: Data) -> Task:
    """Both stores write each key only if it is absent."""
    ours, etcd = KvstoreTools(cluster, data), EtcdTools(peer, data)
    return (
        "`kv import`, beside transactions that create each key",
        lambda: ours.change(data, "kv", "import", ours.input_file),
        lambda: etcd.load(etcd.create),
    )


@contextlib.contextmanager
def recovery_task(cluster_backup: Path, peer_backup: Path, data: Data) -> Iterator[Task]:
    """The time from a backup until a new cluster has acknowledged its first write."""
    with tempfile.TemporaryDirectory(dir=WORK) as folder, contextlib.ExitStack() as stack:
        cluster, peer = Kvstore(Path(folder), "sled"), Etcd(Path(folder))
        ours, etcd = KvstoreTools(cluster, data), EtcdTools(peer, data)

        def recover(tools: KvstoreTools | EtcdTools, backup: Path) -> Check:
            tools.store.backup_to_restore = backup
            stack.callback(tools.store.stop)
            start(tools.store)
            return lambda: tools.has(data)

        name = "from a backup to three serving nodes"
        yield name, lambda: recover(ours, cluster_backup), lambda: recover(etcd, peer_backup)


def consul_tasks(cluster: Kvstore, data: Data) -> Iterator[Task]:
    """Runs Consul's own commands against the proxy and against Consul."""
    program = Path(output("sh", ROOT / ".ci/consul.sh", "--install").strip()) / "consul"
    file = cluster.folder / "consul.json"
    file.write_text(json.dumps([{"key": key, "flags": 0, "value": encode(value)} for key, value in data.items()]))
    token = Path(str(cluster.token_file)).read_text().strip()

    def task(addresses: list[str], words: list[str], expected: Data) -> Task:
        def on(address: str) -> Check:
            env = {"CONSUL_HTTP_ADDR": address, "CONSUL_HTTP_TOKEN": token}

            def is_stored(_: str) -> bool:
                exported = json.loads(output(program, "kv", "export", PREFIX, env=env))
                return {entry["key"]: decode(entry["value"]) for entry in exported} == expected

            return run([program, "kv", *words], is_stored, env)

        return f"`consul kv {words[0]}`, beside Consul", lambda: on(addresses[0]), lambda: on(addresses[1])

    with proxy_of(cluster) as proxy, contextlib.ExitStack() as stack:
        servers = Consul(cluster.folder)
        stack.callback(servers.stop)
        start(servers)
        addresses = [proxy.endpoints[0], servers.endpoints[0]]
        yield task(addresses, ["import", f"@{file}"], data)
        yield task(addresses, ["export", PREFIX], data)
        yield task(addresses, ["delete", "-recurse", PREFIX], {})


def time_task(name: str, work: Callable[[], Check]) -> float:
    began = time.monotonic()
    check = work()
    seconds = time.monotonic() - began
    if not check():
        raise RuntimeError(f"{name} has a wrong result")
    return seconds


def all_tasks(data: Data) -> Iterator[Task]:
    for importing_task in (overwriting_task, creating_task):
        with running("sled", "etcd") as (cluster, peer):
            yield importing_task(cluster, peer, data)
    with running("sled", "etcd") as (cluster, peer):
        yield from etcd_tasks(cluster, peer, data)
    if sum(map(len, data.values())) <= MAX_CONSUL_BYTES:
        with running("sled") as (cluster,):
            yield from consul_tasks(cluster, data)


def tasks() -> dict[str, dict[str, list[float]]]:
    """Returns the median seconds of kvstore and of its peer, by shape and task."""
    results = {}
    for shape in SHAPES:
        runs: dict[str, tuple[list[float], list[float]]] = defaultdict(lambda: ([], []))
        for turn in range(ROUNDS):
            for name, *sides in all_tasks(shape.draw(random.Random(SEED + turn))):
                for side in (turn % 2, 1 - turn % 2):
                    runs[name][side].append(time_task(name, sides[side]))
                print(f"{shape.name}, {name}:", *(f"{seconds[-1]:.3f} s" for seconds in runs[name]), flush=True)
        results[shape.name] = {name: [statistics.median(side) for side in sides] for name, sides in runs.items()}
    return results
