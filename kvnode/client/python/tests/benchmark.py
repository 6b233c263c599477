"""`make bench-clients`: concurrent gets beside a loop, and lock hand-overs beside `etcdctl lock`.

Both stores run three nodes with TLS on this machine, and take turns. The results are medians, and the exit code is 1 if
a ratio is below 1. KVNODE and KVCTL name the programs; etcd and etcdctl must be installed.
"""

import argparse
import asyncio
import itertools
import os
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import kvstore
from nodes import KVCTL, Cluster, eventually

GETS = 2000


class Contention(NamedTuple):
    handovers_per_second: float
    median_gap_ms: float
    longest_wait_seconds: float
    # Of the tool and its job, without the servers.
    cpu_ms_per_turn: float


def children_cpu_seconds() -> float:
    return os.times().children_user + os.times().children_system


async def gets_per_second(is_concurrent: bool) -> float:
    async with kvstore.AsyncClient() as kv:
        await kv.put("benchmark", bytes(100))
        started, gets = time.monotonic(), (kv.get("benchmark") for _ in range(GETS))
        assert all(await asyncio.gather(*gets) if is_concurrent else [await get for get in gets])
        return GETS / (time.monotonic() - started)


def start_etcd(cluster: Cluster, stack: ExitStack) -> list[str]:
    """Returns the etcdctl command for a new cluster with the same addresses and certificates."""
    members = ",".join(f"{name}=https://{host}:22380" for name, host in zip(cluster.names, cluster.hosts, strict=True))
    log = stack.enter_context((cluster.directory / "etcd.log").open("w"))
    for name, host in zip(cluster.names, cluster.hosts, strict=True):
        client, peer = f"https://{host}:22379", f"https://{host}:22380"
        flags = (
            f"--name {name} --initial-cluster {members} --listen-client-urls {client} --advertise-client-urls {client} "
            f"--listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --peer-auto-tls "
            f"--cert-file {name}/node.pem --key-file {name}/node.key"
        )
        process = subprocess.Popen(["etcd", *flags.split()], cwd=cluster.directory, stdout=log, stderr=log)
        stack.callback(stack.enter_context(process).kill)
    endpoints = ",".join(f"https://{host}:22379" for host in cluster.hosts)
    command = ["etcdctl", f"--endpoints={endpoints}", f"--cacert={cluster.ca_file}"]
    eventually(lambda: subprocess.run([*command, "endpoint", "health"], capture_output=True).returncode == 0)
    return command


def contend(tool: list[str], workers: int, turns: int, hold: float) -> Contention:
    command = [*tool, "lock", "locks/benchmark", "--", "sh", "-c", f"date +%s.%N; sleep {hold}; date +%s.%N"]

    def take_turn(_: int) -> tuple[float, float, float]:
        asked = time.time()
        began, ended = map(float, subprocess.check_output(command, stdin=subprocess.DEVNULL).split())
        return began, ended, began - asked

    started, cpu_before = time.monotonic(), children_cpu_seconds()
    with ThreadPoolExecutor(workers) as pool:
        jobs = sorted(pool.map(take_turn, range(workers * turns)))
    gaps = [later[0] - earlier[1] for earlier, later in itertools.pairwise(jobs)]
    assert min(gaps) > 0, "two jobs ran at once"
    rate, cpu = len(jobs) / (time.monotonic() - started), (children_cpu_seconds() - cpu_before) / len(jobs)
    return Contention(rate, 1000 * statistics.median(gaps), max(job[2] for job in jobs), 1000 * cpu)


def measure(etcdctl: list[str], rounds: int) -> list[float]:
    samples = [[asyncio.run(gets_per_second(mode)) for mode in (True, False)] for _ in range(2 * rounds + 1)]
    gathered, looped = map(statistics.median, zip(*samples, strict=True))
    ratios = [gathered / looped]
    print(f"{GETS} gets: gather {gathered:.0f}/s, loop {looped:.0f}/s; ratio {ratios[-1]:.2f}")
    for workers, turns, hold in ((12, 10, 0), (40, 3, 0), (12, 2, 0.1)):
        runs = [[contend(tool, workers, turns, hold) for tool in ([str(KVCTL), "-q"], etcdctl)] for _ in range(rounds)]
        ours, theirs = (sorted(results)[rounds // 2] for results in zip(*runs, strict=True))
        ratios.append(ours[0] / theirs[0])
        print(f"{workers} workers that hold a lock for {hold} s: ratio {ratios[-1]:.2f}")
        for name, (rate, gap, wait, cpu) in (("kvctl", ours), ("etcdctl", theirs)):
            print(
                f"  with {name:8}{rate:6.1f} hand-overs/s, {gap:.1f} ms between jobs, longest wait {wait:.2f} s, "
                f"{cpu:.1f} ms of CPU a turn"
            )
    return ratios


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    rounds = parser.parse_args().rounds
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        cluster = Cluster(Path(directory), has_fake_clock=False)
        os.environ.update(cluster.environment, KVCTL_STATE_DIR=f"{directory}/state", ETCDCTL_API="3")
        stack.callback(cluster.stop)
        cluster.heal()
        sys.exit(min(measure(start_etcd(cluster, stack), rounds)) < 1)


if __name__ == "__main__":
    main()
