"""The part `stalls`: failed requests and the longest wait while one node is faulty, beside etcd with a paused leader.

`run.py` starts it in a new network namespace. The arguments are the file for the results and, optionally, the seconds
of each fault and a text that selects faults by name. Each fault gets a new cluster, in which no node is avoided yet.
"""

import json
import os
import signal
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import batches
from loads import ROUNDS, SIX_NODES, job, preloading_faults, running
from network import Namespace
from stores import Kvstore, Store, output

WARMUP_SECONDS = 1.0
LEAD_SECONDS = 0.3
# A node that returns must delay nobody either.
RECOVERY_SECONDS = 1.5
# After batches, it also has many hints to take.
BATCH_RECOVERY_SECONDS = 3.0
# etcd elects a leader within 2 s, or within 4 s after a split vote.
LEADER_PAUSE_SECONDS = 4.0
SHORT_PAUSE_SECONDS = 0.4


def pause(pid: int, seconds: float) -> None:
    try:
        os.kill(pid, signal.SIGSTOP)
        time.sleep(seconds)
    finally:
        os.kill(pid, signal.SIGCONT)


@dataclass
class FaultyNode:
    """The last node of a cluster. Each fault returns when it has ended."""

    store: Kvstore
    namespace: Namespace
    seconds: float

    @property
    def address(self) -> str:
        return str(urlsplit(self.store.endpoints[-1]).hostname)

    def stay_healthy(self) -> None:
        time.sleep(self.seconds)

    def pause_once(self) -> None:
        pause(self.store.pids[-1], self.seconds)

    def pause_repeatedly(self) -> None:
        for _ in range(max(int(self.seconds), 1)):
            pause(self.store.pids[-1], SHORT_PAUSE_SECONDS)
            time.sleep(1 - SHORT_PAUSE_SECONDS)

    def kill_and_restart(self) -> None:
        os.kill(self.store.pids[-1], signal.SIGKILL)
        time.sleep(self.seconds)
        self.store.start()

    def hang_disk(self) -> None:
        hang_file = Path(os.environ["HUNG_DISKS"], self.address)
        try:
            hang_file.touch()
            time.sleep(self.seconds)
            if not hang_file.stat().st_size:
                raise RuntimeError("no sync hung; kvnode must be linked dynamically")
        finally:
            hang_file.unlink()

    def lose_packets(self, ends: list[str], percent: int = 100) -> None:
        matches = [f"ip {end} {self.address} numgen random mod 100 <= {percent - 1}" for end in ends]
        with self.namespace.dropping(self.store.peer_ports, matches):
            time.sleep(self.seconds)


@dataclass
class Scenario:
    name: str
    fault: Callable[[FaultyNode], None]
    store: str = "sled"
    through_faulty_node: bool = False


SCENARIOS = [
    Scenario("is healthy", FaultyNode.stay_healthy),
    Scenario("is paused", FaultyNode.pause_once),
    Scenario("is paused, of six nodes", FaultyNode.pause_once, store=SIX_NODES),
    Scenario(f"pauses for {SHORT_PAUSE_SECONDS} s in every second", FaultyNode.pause_repeatedly),
    Scenario("has a hung disk", FaultyNode.hang_disk),
    Scenario("has a hung disk, and clients use it too", FaultyNode.hang_disk, through_faulty_node=True),
    Scenario("loses 20 % of its packets", lambda node: node.lose_packets(["saddr", "daddr"], 20)),
    Scenario("can send but not receive", lambda node: node.lose_packets(["daddr"])),
    Scenario("can receive but not send", lambda node: node.lose_packets(["saddr"])),
]
BATCH_SCENARIOS = [
    Scenario("is healthy", FaultyNode.stay_healthy),
    Scenario("is paused, and resumes", FaultyNode.pause_once),
    Scenario("is killed, and returns", FaultyNode.kill_and_restart),
]


def load_during(fault: Callable[[], None], store: Store, seconds: float, **load: object) -> Any:
    """Returns the output of `drive`. The fault runs on the main thread, so that Ctrl-C ends it."""
    with ThreadPoolExecutor() as pool:
        result = pool.submit(output, *job(store, warmup=WARMUP_SECONDS, seconds=LEAD_SECONDS + seconds, **load))
        time.sleep(WARMUP_SECONDS + LEAD_SECONDS)
        fault()
        return json.loads(result.result())


def etcd_outage_millis() -> float:
    """Returns the longest time without a put through the followers.

    A put that was forwarded to the paused leader waits for 7 s. Clients abandon it early, so that the result is etcd's
    outage and not that timeout.
    """
    with running("etcd") as (store,):
        leader = store.dearest()
        fault = partial(pause, store.pids[leader], LEADER_PAUSE_SECONDS)
        found = load_during(fault, store, LEADER_PAUSE_SECONDS, mix="put", connections=12, size=8, timeout=0.1)
        return float(found["gaps"][leader] * 1000)


def measure_scenario(scenario: Scenario, namespace: Namespace, seconds: float) -> Any:
    with running(scenario.store) as (store,):
        endpoints = store.endpoints if scenario.through_faulty_node else store.endpoints[:-1]
        fault = partial(scenario.fault, FaultyNode(store, namespace, seconds))
        found = load_during(fault, store, seconds + RECOVERY_SECONDS, stalls=True, connections=32, endpoints=endpoints)
    print(f"one node {scenario.name}: counters {found['counters']}")
    for keys in ("hot", "cold"):
        for kind in found[keys]:
            line = "{kind:16}{requests:6} requests, longest {longest_wait_millis:5.0f} ms, failed {failed}"
            print(f"  {keys:4}", line.format(**kind), flush=True)
    if found["counters"]["wrong"]:
        raise RuntimeError(f"counters are wrong after one node {scenario.name}")
    return found


def measure_batches(scenario: Scenario, namespace: Namespace, seconds: float) -> dict[str, float]:
    with running(scenario.store) as (store,):

        def inject_fault() -> None:
            time.sleep(WARMUP_SECONDS + LEAD_SECONDS)
            scenario.fault(FaultyNode(store, namespace, seconds))
            time.sleep(BATCH_RECOVERY_SECONDS)

        found = batches.send_during(inject_fault, store)
        found["memory"] = batches.peak_memory_mib(store)
        differences = batches.count_differences(store)
    print(f"batches while one node {scenario.name}:", {key: round(value) for key, value in found.items()}, flush=True)
    if differences:
        raise RuntimeError(f"replicas differ in {differences} records after one node {scenario.name}")
    return found


def main(results: str, seconds: str = "5", selection: str = "") -> None:
    namespace = Namespace()
    outages = [etcd_outage_millis() for _ in range(0 if selection else ROUNDS)]
    with preloading_faults():
        selected = [scenario for scenario in SCENARIOS if selection in scenario.name]
        faults = {scenario.name: measure_scenario(scenario, namespace, float(seconds)) for scenario in selected}
    selected = [scenario for scenario in BATCH_SCENARIOS if selection in f"batches while one node {scenario.name}"]
    batched = {scenario.name: measure_batches(scenario, namespace, float(seconds)) for scenario in selected}
    Path(results).write_text(json.dumps({"etcd_outages_millis": outages, "faults": faults, "batches": batched}))


if __name__ == "__main__":
    main(*sys.argv[1:])
