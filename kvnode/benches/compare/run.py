"""`make bench-peers`: kvstore with each engine, etcd and Redis under the same loads, taking turns.

Arguments name parts; without one all run. What a part measured is kept under target/bench-peers, and `report` writes
its block of the manual as soon as it has ended. PROGRAMS names a directory with kvctl, kvnode and drive, instead
of building them. A failed operation ends its part, unless a fault was injected for it. The other parts still run.
"""

import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import report
from consul import consul
from loads import DEFAULT, ROUNDS, STORES, fill, job, measure, running
from mirror import mirror
from nodes import nodes
from stores import ROOT, WORK, Etcd, Kvstore, Redis, build, output, unpack
from tasks import tasks

MANY_KEYS = 300_000

# What applications do: a label, the task of `drive`, and the connections.
TASKS = [
    ("list 10 keys with values", "list-values", 1),
    ("list 10 keys with values", "list-values", 16),
    ("list 1 000 key names", "list-names", 1),
    ("batch of 100 puts, or a transaction", "batch", 4),
    ("compare-and-set", "swap", 1),
    ("compare-and-set", "swap", 64),
    ("create if absent", "create", 1),
    ("create if absent", "create", 64),
    ("one counter by compare-and-set", "swap-counter", 16),
    ("one counter by increment (etcd: compare-and-set)", "counter", 16),
    ("put until a watcher on another node has it", "watch", 1),
]


def compare(stores, rounds=1, **load):
    """Medians by store; each round begins with another one."""
    found = {store.name: [] for store in stores}
    for turn in range(rounds):
        for store in stores[turn:] + stores[:turn]:
            found[store.name].append(measure(store, **load))
    medians = {name: {key: statistics.median(one[key] for one in runs) for key in runs[0]} for name, runs in found.items()}
    return {"load": DEFAULT | load, "stores": medians}


def lose_a_node(store):
    """The longest time without a put through the other nodes; clients give a request up after a second."""
    node = store.dearest()
    threading.Timer(1, os.kill, (store.pids[node], signal.SIGKILL)).start()
    return json.loads(output(*job(store, mix="put", connections=16, seconds=5, timeout=1, pids=[])))["gaps"][node]


def small():
    with running(*STORES) as stores:
        for store in stores:
            fill(store)
        cases = [
            compare(stores, ROUNDS if connections in (1, 64) else 1, mix=mix, connections=connections)
            for mix in ("get", "put")
            for connections in (1, 16, 64, 256)
        ]
        cases += [compare(stores, mix=mix, zipfian=True) for mix in ("mixed:5", "mixed:50")]
        footprints = {store.name: store.footprint() for store in stores}
        gaps = {store.name: lose_a_node(store) for store in stores if not isinstance(store, Redis)}
        return {"cases": cases, "footprints": footprints, "gaps": gaps, "starts": {it.name: it.started for it in stores}}


def lock_handovers(store: Kvstore | Etcd, contenders: int = 8, seconds: float = 3) -> dict[str, float]:
    """Each contender runs the store's own lock command around `true`, again and again."""
    began = time.monotonic()

    def contend(number: int) -> int:
        held = 0
        while time.monotonic() - began < seconds:
            output(*store.lock_command(number % 3))
            held += 1
        return held

    with ThreadPoolExecutor(contenders) as pool:
        return {"rate": sum(pool.map(contend, range(contenders))) / (time.monotonic() - began)}


def applications() -> list[dict[str, object]]:
    rows: list[dict[str, object]] = []
    with running("sled", "etcd") as stores:
        for store in stores:
            fill(store, size=256, keys=20_000)
        for name, task, connections in TASKS:
            found = compare(stores, ROUNDS, task=task, connections=connections, size=256, keys=20_000)
            rows.append({"name": name, "connections": connections, "stores": found["stores"]})
        handovers = {store.name: lock_handovers(store) for store in stores}
        rows.append({"name": "lock hand-overs, `kvctl lock` and `etcdctl lock`", "connections": 8, "stores": handovers})
    return rows


def retries() -> dict[str, dict[str, float]]:
    """The rates of puts with and without an idempotency key, by the number of keys. etcd has no such keys."""
    rows: dict[str, dict[str, float]] = {}
    with running("sled", "etcd") as stores:
        for keys in (1, 20_000):
            for store in stores:
                fill(store, size=256, keys=keys)
            load = {"connections": 32, "size": 256, "keys": keys, "seconds": 3}
            plain = compare(stores, ROUNDS, mix="put", **load)["stores"]
            keyed = compare(stores, ROUNDS, task="keyed-put", **load)["stores"]
            rows[str(keys)] = {"plain": plain["sled"]["rate"], "keyed": keyed["sled"]["rate"], "etcd": keyed["etcd"]["rate"]}
    return rows


def sizes():
    cases = []
    with running(*STORES) as stores:
        for size, keys, connections in ((128, 10_000, 64), (16 << 10, 1000, 64), (1 << 20, 16, 4)):
            for store in stores:
                fill(store, size=size, keys=keys, connections=3)
            cases += [compare(stores, mix=mix, size=size, keys=keys, connections=connections) for mix in ("get", "put")]
    return {"cases": cases}


def many():
    with running("sled", "fjall", "etcd") as stores, ThreadPoolExecutor() as pool:
        list(pool.map(lambda store: fill(store, keys=MANY_KEYS), stores))
        os.sync()
        compare(stores, mix="get", keys=MANY_KEYS, seconds=3)
        cases = [compare(stores, ROUNDS, mix=mix, keys=MANY_KEYS) for mix in ("get", "put")]
        return {"cases": cases, "footprints": {store.name: store.footprint() for store in stores}}


def beside(work, measured):
    """Repeats some work for as long as a measurement takes."""
    with ThreadPoolExecutor() as pool:
        result = pool.submit(measured)
        while not result.done():
            work()
        return result.result()


def disturbed(store):
    """The p99 of the clients of two nodes: alone, and beside each kind of other work."""

    def p99():
        return measure(store, mix="mixed:50", seconds=1.5, endpoints=store.endpoints[:2], pids=[])["p99"]

    fill(store, keys=30_000)
    found, alone = {}, []
    for name, work in {
        "listing": lambda: store.get(0, "/v1/kv?limit=1000"),
        "batches": lambda: fill(store, connections=1, keys=3000),
        "repair": lambda: output(*store.command("repair")),
    }.items():
        alone.append(p99())
        found[name] = beside(work, p99)
    os.kill(store.pids[2], signal.SIGKILL)
    fill(store, keys=200_000, endpoints=store.endpoints[:2])
    store.start()
    owed = [line for line in store.get(0, "/metrics").splitlines() if line.startswith("kvnode_hints_pending")]
    if sum(float(line.split()[-1]) for line in owed) < 10_000:
        raise RuntimeError("the hints were delivered before their cost could be measured")
    return {"nothing": statistics.median(alone)} | found | {"hints": p99()}


def background():
    found = {}
    for engine in ("sled", "fjall"):
        with running(engine) as (store,):
            found[engine] = disturbed(store)
    return found


def in_namespace(script: str) -> object:
    """Runs a part that changes the network in a namespace of its own, and returns its results."""
    unshare = ["unshare", "--net", *(["--map-root-user"] if os.geteuid() else [])]
    with tempfile.NamedTemporaryFile(dir=WORK) as results:
        # Not `subprocess.run`: after Ctrl-C it would kill the part, which still has to stop its nodes.
        if subprocess.Popen([*unshare, sys.executable, "-B", Path(__file__).with_name(script), results.name]).wait():
            raise RuntimeError(f"{script} failed")
        return json.load(results)


def zones() -> object:
    return in_namespace("zones.py")


def distance() -> object:
    return in_namespace("distance.py")


def stalls() -> object:
    return in_namespace("stalls.py")


def main(names):
    # Many keys last: deleting them keeps the disk busy for a while.
    parts = {part.__name__: part for part in (applications, tasks, retries, small, nodes, zones, distance, stalls, consul, mirror, sizes, background, many)}
    if set(names) - set(parts):
        sys.exit(f"the parts are: {' '.join(parts)}")
    print("comparing with", unpack(), flush=True)
    build()
    files = {name: WORK / f"{name}.json" for name in parts}
    failed = []
    for name in names or parts:
        files[name].unlink(missing_ok=True)
    for name in names or parts:
        began = time.monotonic()
        try:
            files[name].write_text(json.dumps(parts[name]()))
            measured = {part: json.loads(file.read_text()) for part, file in files.items() if file.exists()}
            report.WRITERS[name](ROOT / "docs", measured)
        except Exception:
            traceback.print_exc()
            failed.append(name)
        print(f"{name} took {time.monotonic() - began:.0f} s", flush=True)
    if failed:
        sys.exit(f'some tables were not renewed; repeat their parts with: make bench-peers PARTS="{" ".join(failed)}"')


if __name__ == "__main__":
    main(sys.argv[1:])
