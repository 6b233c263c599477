"""Starts stores and runs `drive` against them, for all parts of the benchmark.

The keyword arguments of a load are the fields of `drive`'s job.
"""

import contextlib
import json
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from stores import PROGRAMS, WORK, Etcd, Kvstore, Redis, Store, output

DEFAULT: dict[str, object] = {
    "mix": None,
    "connections": 64,
    "size": 1024,
    "keys": 10_000,
    "zipfian": False,
    "seconds": 1,
    "timeout": 30,
    "warmup": 0.3,
}
ROUNDS = 3
STORES: dict[str, Callable[[Path], Any]] = {
    "sled": lambda at: Kvstore(at, "sled"),
    "fjall": lambda at: Kvstore(at, "fjall"),
    "etcd": Etcd,
    "Redis": Redis,
}
SIX_NODES = "sled-6"
CLUSTERS = STORES | {SIX_NODES: lambda at: Kvstore(at, "sled", 6), "sled-30": lambda at: Kvstore(at, "sled", 30)}


def job(store: Store, **load: object) -> list[str | Path]:
    where = {key: getattr(store, key) for key in ("protocol", "endpoints", "ca_file", "token_file", "pids")}
    return [PROGRAMS / "drive", json.dumps(DEFAULT | where | load)]


def fill(store: Store, **load: object) -> None:
    output(*job(store, **({"connections": 9} | load)))


def measure(store: Store, **load: object) -> dict[str, float]:
    found: dict[str, float] = json.loads(output(*job(store, **load)))
    del found["gaps"]
    shown = {key: value for key, value in load.items() if key != "endpoints"}
    print(f"{store.name:6}", shown, {key: round(value, 1) for key, value in found.items()}, flush=True)
    if found.pop("errors"):
        raise RuntimeError(f"operations of {store.name} failed")
    return found


def start(store: Any) -> float:
    """Seconds until the first write is acknowledged."""
    began = time.monotonic()
    store.start()
    while subprocess.run(job(store, connections=1, keys=1), capture_output=True, check=False).returncode:
        if time.monotonic() - began > 60:
            raise RuntimeError(f"{store.name} takes no write; see the logs in {WORK}")
        time.sleep(0.02)
    return time.monotonic() - began


@contextlib.contextmanager
def preloading_faults() -> Iterator[None]:
    """Preloads `faults.c` into the nodes that start meanwhile."""
    with tempfile.TemporaryDirectory(dir=WORK) as directory:
        library = f"{directory}/faults.so"
        output("cc", "-shared", "-fPIC", "-O", "-o", library, Path(__file__).with_name("faults.c"))
        os.environ.update(LD_PRELOAD=library, HUNG_DISKS=directory)
        try:
            yield
        finally:
            del os.environ["LD_PRELOAD"]


@contextlib.contextmanager
def running(*names: str) -> Iterator[list[Any]]:
    with tempfile.TemporaryDirectory(dir=WORK) as folder, contextlib.ExitStack() as stack:
        stores = [CLUSTERS[name](Path(folder)) for name in names]
        for store in stores:
            stack.callback(store.stop)
            store.started = {"seconds": start(store)} | store.footprint()
        yield stores
    # What was deleted must not keep the disk busy under the next part.
    os.sync()
