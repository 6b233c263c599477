"""`make bench-scale`: what ten times the keys cost. Exits 1 if a ratio or the memory exceeds its limit.

Each part imports sessions into a small and a large cluster. The two then take turns, so that a machine whose speed drifts
favours neither. Costs are the CPU time of all nodes, with their background work, plus that of kvctl.
"""

import argparse
import base64
import contextlib
import json
import os
import random
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import report
from loads import ROUNDS, fill, measure
from stores import ROOT, WORK, Kvstore, build

GROWTH = 10
MAX_REQUEST_RATIO = 2
MAX_TASK_RATIO = 15
# The tasks that kvctl carries out have a stricter limit, in clusters whose data fits the cache.
BULK_TASKS = ("import", "backup", "prefix delete", "restore", "up --restore-from")
MAX_BULK_TASK_RATIO = 11
MAX_KVCTL_MEMORY_RATIO = 1.5
VALUE_BYTES = 200
HOT_KEYS = 10_000
# After this many gets per hot key, each replica has read about 96 % of them.
WARMING_GETS_PER_KEY = 5
# `drive` uses the value size as the prefix of its keys.
SESSIONS: dict[str, object] = {"size": VALUE_BYTES, "keys": HOT_KEYS}
SETTINGS: dict[str, object] = {"size": 256, "keys": 1000}
# Reads come first, because rewritten keys are served from the write-ahead log.
REQUESTS = {
    "list 10 keys with values": SETTINGS | {"task": "list-values"},
    "list 1 000 key names": SETTINGS | {"task": "list-names"},
    "get": SESSIONS | {"mix": "get"},
    "put": SESSIONS | {"mix": "put"},
    "compare-and-set": SESSIONS | {"task": "swap"},
    "put and watch": SESSIONS | {"task": "watch"},
}
# What docs/operations/sizing.md allows besides the cache and the key index: twice the smallest budget, and the process.
OTHER_MEMORY_MIB = 2 * 128 + 200
WAIT_SECONDS = 3600


@dataclass(frozen=True)
class Part:
    keys: int
    # None leaves the size to kvctl.
    cache_mib: int | None


PARTS = {"small-cache": Part(100_000, 128), "default-cache": Part(300_000, None)}


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {WAIT_SECONDS} s for {what}")
        time.sleep(0.25)


def process_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def peak_memory_mib(pid: int) -> int:
    """Returns 0 for a process that has exited."""
    return sum(int(kib) >> 10 for kib in re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text()))


class Cluster:
    """Three nodes, and what was measured on them."""

    def __init__(self, directory: Path, engine: str, keys: int, part: Part) -> None:
        directory.mkdir()
        self.store = Kvstore(directory, engine)
        self.keys = keys
        self.part = part
        self.cache_mib = 0
        self.peak_mib = 0
        self.kvctl_peak_mib = 0
        self.backup_file = self.store.folder / "backup.jsonl"
        self.samples: dict[str, list[float]] = defaultdict(list)

    def start(self) -> None:
        cache_mib = self.part.cache_mib
        self.store.start()
        self.cache_mib = cache_mib or int(self.node_flag("--cache-size").removesuffix("MiB"))
        if cache_mib:
            config = self.store.folder / "kvnode.toml"
            config.write_text(f'cache-size = "{cache_mib}MiB"\n')
            self.kvctl("rolling-restart", "--config", config)
            self.store.start()

    def kvctl(self, *words: str | Path) -> str:
        command = self.store.command("--context", "local", *words)
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            while process.returncode is None:
                self.kvctl_peak_mib = max(self.kvctl_peak_mib, peak_memory_mib(process.pid))
                with contextlib.suppress(subprocess.TimeoutExpired):
                    printed, _ = process.communicate(timeout=0.2)
        if process.returncode:
            raise subprocess.CalledProcessError(process.returncode, command)
        return printed

    def node_flag(self, name: str) -> str:
        """Returns the value of one of the last node's flags."""
        words = Path(f"/proc/{self.store.pids[-1]}/cmdline").read_text().split("\0")
        return words[words.index(name) + 1]

    def cpu_seconds(self) -> float:
        times = os.times()
        return times.children_user + times.children_system + sum(map(process_seconds, self.store.pids))

    @contextlib.contextmanager
    def timing(self, task: str) -> Iterator[None]:
        began = time.monotonic()
        cpu_before = self.cpu_seconds()
        yield
        costs = {"CPU s": self.cpu_seconds() - cpu_before, "elapsed s": time.monotonic() - began}
        print(f"{task} of {self.keys} keys:", {unit: round(cost, 2) for unit, cost in costs.items()}, flush=True)
        for unit, cost in costs.items():
            self.samples[f"{task}, {unit}"].append(cost)
        self.peak_mib = max(self.peak_mib, *map(peak_memory_mib, self.store.pids))

    def import_sessions(self) -> None:
        """Imports keys in random order. The hot ones are spread evenly among them, so few share a page of the engine."""
        file = self.store.folder / "sessions.jsonl"
        with file.open("w") as lines:
            for number in random.sample(range(self.keys), self.keys):
                suffix = "" if number < HOT_KEYS else f"-{random.randbytes(16).hex()}"
                value = base64.b64encode(random.randbytes(VALUE_BYTES)).decode()
                lines.write(f'{{"key":"{VALUE_BYTES}/{number % HOT_KEYS:08}{suffix}","value":"{value}"}}\n')
        fill(self.store, **SETTINGS)
        with self.timing("import"):
            self.kvctl("kv", "import", "--overwrite", file)
        file.unlink()

    def warm_up(self) -> None:
        """Makes the hot keys hot. A fixed time would leave most of them unread on a slow machine."""
        gets = 0.0
        while gets < WARMING_GETS_PER_KEY * HOT_KEYS:
            gets += measure(self.store, connections=16, warmup=0, seconds=1, **REQUESTS["get"])["rate"]

    def backup(self) -> None:
        with self.timing("backup"):
            saved = json.loads(self.kvctl("backup", self.backup_file))["keys"]
        if saved < self.keys:
            raise RuntimeError(f"the backup has {saved} of {self.keys} keys")

    def delete_sessions(self) -> None:
        with self.timing("prefix delete"):
            self.kvctl("kv", "delete", "--prefix", f"{VALUE_BYTES}/")
        if json.loads(self.store.get(0, f"/v1/kv?prefix={VALUE_BYTES}/&count&timeout=30s"))["count"]:
            raise RuntimeError("the prefix delete has left keys")

    def restore(self) -> None:
        """Uses a new cluster. In the old one, only the longer restore would overlap the GC of the deleted keys."""
        self.store.stop()
        self.start()
        with self.timing("restore"):
            stored = json.loads(self.kvctl("restore", self.backup_file))["stored"]
        if stored < self.keys:
            raise RuntimeError(f"the restore has stored {stored} of {self.keys} keys")

    def recover(self) -> None:
        """Starts a new cluster from the backup, as after an outage."""
        self.store.stop()
        self.store.pids = []
        self.store.backup_to_restore = self.backup_file
        with self.timing("up --restore-from"):
            self.store.start()
        stored = json.loads(self.kvctl("kv", "count", ""))["count"]
        if stored < self.keys:
            raise RuntimeError(f"the new cluster has {stored} of {self.keys} keys")

    def repair(self) -> None:
        with self.timing("repair"):
            self.kvctl("repair")

    def rebuild(self) -> None:
        data = self.node_flag("--data-dir")
        pid = self.store.pids.pop()
        os.kill(pid, signal.SIGKILL)
        wait_until("the node to exit", lambda: not Path(f"/proc/{pid}/exe").exists())
        shutil.rmtree(data)
        with self.timing("rebuild"):
            self.store.start()
            wait_until("the rebuild", self.is_rebuilt)

    def is_rebuilt(self) -> bool:
        if "change" in json.loads(self.store.get(0, "/v1/ring")):
            return False
        (copied,) = re.findall(r"\nkvnode_transferred_bytes_total (\d+)", self.store.get(-1, "/metrics"))
        return int(copied) >= self.keys * VALUE_BYTES


def measure_clusters(clusters: list[Cluster]) -> None:
    for cluster in clusters:
        cluster.import_sessions()
        # The listings below could have only the small cluster index all its keys, which would speed up its backup.
        cluster.backup()
        cluster.warm_up()
    for name, load in REQUESTS.items():
        for cluster in clusters * ROUNDS:
            found = measure(cluster.store, connections=16, warmup=1, **load)
            cluster.samples[f"{name}, CPU µs"].append(found["cpu"])
    tasks = [Cluster.repair, Cluster.rebuild, Cluster.delete_sessions, Cluster.restore]
    # A new cluster starts with the default cache.
    if clusters[0].part.cache_mib is None:
        tasks.append(Cluster.recover)
    for task in tasks:
        for cluster in clusters:
            task(cluster)


def ratio_limit(label: str, part: Part) -> int:
    if label.endswith("µs"):
        return MAX_REQUEST_RATIO
    return MAX_BULK_TASK_RATIO if label.startswith(BULK_TASKS) and part.cache_mib is None else MAX_TASK_RATIO


def compare(small: Cluster, large: Cluster, is_busy: bool, missed: list[str]) -> str:
    """Returns the table, and adds the limits that were exceeded to `missed`."""
    rows = []
    for label in sorted(small.samples, key=lambda label: not label.endswith("µs")):
        if is_busy and "elapsed" in label:
            continue
        costs = [statistics.median(cluster.samples[label]) for cluster in (small, large)]
        ratio = costs[1] / costs[0]
        limit = ratio_limit(label, large.part)
        rows.append([label, *map(report.number, costs), f"{ratio:.1f}"])
        if ratio > limit:
            missed.append(f"{large.keys} keys: {label} grew {ratio:.1f} times; the limit is {limit}")
    rows.append(["peak memory of a node, MiB", report.number(small.peak_mib), report.number(large.peak_mib), ""])
    rows.append(["peak memory of kvctl, MiB", *(report.number(it.kvctl_peak_mib) for it in (small, large)), ""])
    if large.kvctl_peak_mib > MAX_KVCTL_MEMORY_RATIO * small.kvctl_peak_mib:
        missed.append(f"{large.keys} keys: kvctl took {large.kvctl_peak_mib} MiB instead of {small.kvctl_peak_mib}")
    allowed_mib = 3 * large.cache_mib + large.cache_mib // 8 + OTHER_MEMORY_MIB
    if large.peak_mib > allowed_mib:
        missed.append(f"{large.keys} keys: a node took {large.peak_mib} MiB; the limit is {allowed_mib}")
    sizes = [f"{report.number(cluster.keys)} keys" for cluster in (small, large)]
    return str(report.table([f"cache of {report.number(large.cache_mib)} MiB", *sizes, "ratio"], rows))


def run_part(part: Part, engine: str) -> list[Cluster]:
    with tempfile.TemporaryDirectory(dir=WORK) as directory, contextlib.ExitStack() as stack:
        clusters = [Cluster(Path(directory, str(keys)), engine, keys, part) for keys in (part.keys, part.keys * GROWTH)]
        for cluster in clusters:
            stack.callback(cluster.store.stop)
            cluster.start()
        measure_clusters(clusters)
    return clusters


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", default=list(PARTS), help=" ".join(PARTS))
    parser.add_argument("--engine", choices=["sled", "fjall"], default="sled", help="only sled rewrites the manual")
    parser.add_argument("--busy", action="store_true", help="ignore elapsed times, because the machine has other work")
    options = parser.parse_args()
    if set(options.parts) - set(PARTS):
        parser.error(f"the parts are: {' '.join(PARTS)}")
    # The nodes are detached, so they must be stopped after SIGTERM too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    WORK.mkdir(parents=True, exist_ok=True)
    build()
    missed: list[str] = []
    for name in options.parts:
        small, large = run_part(PARTS[name], options.engine)
        table = compare(small, large, options.busy, missed)
        print(table, flush=True)
        if options.engine == "sled":
            report.replace(ROOT / "docs", [f"<!-- `make bench-scale` writes {name} from here -->", table])
    if missed:
        sys.exit("\n".join(["missed targets:", *missed]))


if __name__ == "__main__":
    main()
