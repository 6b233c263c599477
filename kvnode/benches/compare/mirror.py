"""The part `mirror`: `kvctl mirror` from etcd and from a second cluster, beside `etcdctl make-mirror` and exports.

Every copy goes into a new cluster, and a dry run then checks it.
"""

import contextlib
import http.client
import json
import os
import random
import re
import ssl
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from loads import start
from stores import WORK, Etcd, Kvstore, output
from tasks import PREFIX, PREFIX_END, SEED, EtcdTools, KvstoreTools, Shape, encode

SIZES = (100_000, 1_000_000)
VALUE_BYTES = 100
LAG_SECONDS, WRITES_PER_SECOND, WRITES_PER_REQUEST, WRITERS = 10, 1000, 10, 8

Source = Etcd | Kvstore


@contextlib.contextmanager
def cluster(kind: str) -> Iterator[Any]:
    with tempfile.TemporaryDirectory(dir=WORK) as folder:
        store = Etcd(Path(folder)) if kind == "etcd" else Kvstore(Path(folder), "sled")
        try:
            start(store)
            yield store
        finally:
            store.stop()


def mirror_command(source: Source, target: Kvstore, *flags: str) -> list[str | Path]:
    if isinstance(source, Etcd):
        os.environ["ETCDCTL_CACERT"] = source.ca_file
        named = [f"etcd:{','.join(source.endpoints)}", "--leased-keys", "skip"]
    else:
        named = ["context:source"]
    command: list[str | Path] = target.command("mirror", *named, "--prefix", PREFIX, *flags)
    return command


@contextlib.contextmanager
def target_of(source: Source) -> Iterator[Kvstore]:
    with cluster("kvstore") as target:
        if isinstance(source, Kvstore):
            where = ["--endpoint", ",".join(source.endpoints), "--ca-file", source.ca_file]
            output(*target.command("context", "add", "source", *where, "--token-file", source.token_file))
            output(*target.command("context", "use", "local"))
        yield target
    os.environ.pop("ETCDCTL_CACERT", None)


def peak_mib(pid: int) -> float:
    found = re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(found[1]) / 1024 if found else 0


def measure(command: list[str | Path]) -> tuple[float, float]:
    """Returns the seconds and the peak memory of a command that must succeed."""
    began, peak = time.monotonic(), 0.0
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            peak = max(peak, peak_mib(process.pid))
            time.sleep(0.01)
    if process.returncode:
        raise RuntimeError(f"{command} exits with {process.returncode}")
    return time.monotonic() - began, peak


def make_mirror(source: Etcd, keys: int) -> float:
    with cluster("etcd") as target:
        flags = ["make-mirror", "--prefix", PREFIX, "--dest-cacert", target.ca_file, target.endpoints[0]]
        count = {"key": encode(PREFIX), "range_end": encode(PREFIX_END), "count_only": True}
        began = time.monotonic()
        with subprocess.Popen(EtcdTools(source, {}).etcdctl(*flags), stdout=subprocess.DEVNULL) as process:
            while (
                process.poll() is None
                and int(EtcdTools(target, {}).post("/v3/kv/range", [count]).get("count", 0)) < keys
            ):
                time.sleep(1)
            if process.returncode is not None:
                raise RuntimeError("etcdctl make-mirror has ended")
            process.kill()
        return time.monotonic() - began


def connect(store: Source) -> tuple[http.client.HTTPSConnection, dict[str, str]]:
    address = store.endpoints[0].removeprefix("https://")
    context = ssl.create_default_context(cafile=store.ca_file)
    headers: dict[str, str] = {}
    if store.token_file:
        headers["Authorization"] = f"Bearer {Path(store.token_file).read_text().strip()}"
    return http.client.HTTPSConnection(address, timeout=60, context=context), headers


def write_steadily(source: Source, writer: int) -> dict[str, float]:
    """Sends one writer's share of the requests, and returns the time at which each key was acknowledged."""
    connection, headers = connect(source)
    acknowledged: dict[str, float] = {}
    began = time.monotonic()
    for first in range(writer * WRITES_PER_REQUEST, LAG_SECONDS * WRITES_PER_SECOND, WRITERS * WRITES_PER_REQUEST):
        time.sleep(max(0, began + first / WRITES_PER_SECOND - time.monotonic()))
        keys = [f"{PREFIX}lag/{number}" for number in range(first, first + WRITES_PER_REQUEST)]
        value = encode("v" * VALUE_BYTES)
        if isinstance(source, Etcd):
            path, body = (
                "/v3/kv/txn",
                json.dumps({"success": [{"request_put": {"key": encode(key), "value": value}} for key in keys]}),
            )
        else:
            path, body = (
                "/v1/batch",
                json.dumps({"operations": [{"op": "put", "key": key, "value": value} for key in keys]}),
            )
        connection.request("POST", path, body, headers | {"Content-Type": "application/json"})
        connection.getresponse().read()
        acknowledged |= dict.fromkeys(keys, time.monotonic())
    if time.monotonic() - began > 1.1 * LAG_SECONDS:
        raise RuntimeError(f"{source.name} does not keep up with the writer")
    return acknowledged


def follow(source: Source, target: Kvstore) -> tuple[float, float]:
    """Returns the 99th percentile of the milliseconds until a watch of the target shows a write, and the follower's MiB."""
    connection, headers = connect(target)
    connection.request("GET", f"/v1/kv-watch?prefix={PREFIX}lag/&present=false", headers=headers)
    events = connection.getresponse()
    arrived: dict[str, float] = {}

    def receive() -> None:
        while len(arrived) < LAG_SECONDS * WRITES_PER_SECOND:
            if found := re.search(rb'"key":"([^"]+)"', events.readline()):
                arrived[found[1].decode()] = time.monotonic()

    with subprocess.Popen(mirror_command(source, target, "--follow"), stdout=subprocess.PIPE, text=True) as follower:
        try:
            assert follower.stdout and "in_sync" in follower.stdout.readline()
            receiver = threading.Thread(target=receive, daemon=True)
            receiver.start()
            with ThreadPoolExecutor(WRITERS) as pool:
                shares = list(pool.map(lambda writer: write_steadily(source, writer), range(WRITERS)))
            receiver.join(60)
            memory = peak_mib(follower.pid)
        finally:
            follower.terminate()
        # A follower that has fallen behind makes a pass, which explains a long lag.
        print(follower.stdout.read(), end="")
    lags = sorted(arrived[key] - acknowledged for share in shares for key, acknowledged in share.items())
    return 1000 * lags[len(lags) * 99 // 100], memory


def measure_source(kind: str, keys: int) -> dict[str, float]:
    data = Shape("", keys, VALUE_BYTES).draw(random.Random(SEED))
    with cluster(kind) as source, target_of(source) as target:
        if isinstance(source, Etcd):
            tools = EtcdTools(source, data)
            tools.load(tools.put)
            export = EtcdTools(source, {}).etcdctl("get", "--prefix", PREFIX, "-w", "json")
        else:
            output(*source.command("kv", "import", KvstoreTools(source, data).input_file, "--overwrite"))
            export = source.command("kv", "export", PREFIX)
        exports = measure(export)[0]
        results = {"make-mirror": make_mirror(source, keys)} if isinstance(source, Etcd) and keys == SIZES[0] else {}

        results["copy"], results["copy MiB"] = measure(mirror_command(source, target))
        results["pass"] = measure(mirror_command(source, target))[0]
        output(*mirror_command(source, target, "--dry-run"))
        results["exports"] = exports + measure(target.command("kv", "export", PREFIX))[0]
        results["lag"], results["follower MiB"] = follow(source, target)
    print(kind, keys, results, flush=True)
    return results


def mirror() -> dict[str, dict[str, float]]:
    return {
        f"{kind}, {keys:,} keys".replace(",0", " 0"): measure_source(kind, keys)
        for keys in SIZES
        for kind in ("etcd", "kvstore")
    }
