"""8 processes contend for a lock and 8 for leadership, under kills, pauses and a wrong clock.

The holders' writes reach two resources: one that rejects old fencing tokens, and one that ignores tokens. The first
must never accept two holders. The second must, which shows that the faults bite and that the check can fail.
`KVSTORE_DEEP=1` runs for five minutes.
"""

import itertools
import os
import random
import select
import signal
import statistics
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from nodes import PATIENCE, ROOT, Cluster, faketime, leave_out

DEEP = os.environ.get("KVSTORE_DEEP") == "1"
SECONDS = 300 if DEEP else 0
TTL = 3.0
OFFSETS = ["+2", "-2", "+5", "-5", "+3600", "-3600"]


class Step(NamedTuple):
    tenure: str
    token: str
    at: float


def fenced(writes: Iterable[Step]) -> Iterator[Step]:
    """The writes that a resource accepts if it checks tokens."""
    greatest = ""
    for write in writes:
        if write.token >= greatest:
            greatest = write.token
            yield write


def returns(steps: Iterable[Step]) -> int:
    """How often a holder acted again after another one had."""
    turns = [tenure for tenure, _ in itertools.groupby(step.tenure for step in steps)]
    return len(turns) - len(set(turns))


class Contest:
    """The contenders for one key, the faults of its holders, and the record of their steps."""

    def __init__(self, kind: str, key: str) -> None:
        self.kind, self.key = kind, f"{key}/{kind}"
        self.reader, self.writer = os.pipe()
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.checks: list[Step] = []
        self.writes: list[Step] = []
        self.faults: Counter[str] = Counter()
        self.takeovers: list[float] = []

    def spawn(self) -> None:
        command = [sys.executable, "-B", str(Path(__file__).with_name("contender.py")), self.kind, self.key, str(TTL)]
        environment = os.environ | {"PYTHONPATH": str(ROOT / "kvnode/client/python/src")}
        process = subprocess.Popen(command, stdout=self.writer, env=environment)
        self.processes[process.pid] = process

    def next_check(self) -> Step:
        while True:
            assert select.select([self.reader], [], [], PATIENCE)[0], f"nobody holds the {self.kind}"
            before = len(self.checks)
            # Lines are written atomically, and the pipe holds less than is read here.
            for line in os.read(self.reader, 1 << 20).decode().splitlines():
                kind, tenure, token, at = line.split()
                (self.checks if kind == "check" else self.writes).append(Step(tenure, token, float(at)))
            if len(self.checks) > before:
                return self.checks[-1]

    def strike(self, fault: str) -> None:
        """Kills the holder, or pauses it until its successor has written."""
        holder = self.next_check()
        process = self.processes[int(holder.tenure.partition("-")[0])]
        process.send_signal(signal.SIGKILL if fault == "kill" else signal.SIGSTOP)
        struck = time.monotonic()
        while (successor := self.next_check()).tenure == holder.tenure:
            pass
        self.takeovers.append(successor.at - struck)
        self.faults[fault] += 1
        self.next_check()
        if fault == "kill":
            self.processes.pop(process.pid).wait()
            self.spawn()
        else:
            process.send_signal(signal.SIGCONT)

    def run(self) -> None:
        end = time.monotonic() + SECONDS
        try:
            for _ in range(8):
                self.spawn()
            while time.monotonic() < end or not returns(self.writes):
                assert time.monotonic() < end + PATIENCE, "no paused holder wrote late"
                for fault in ("pause", "kill"):
                    calm = time.monotonic() + (random.uniform(1, 8) if DEEP else 0.3)
                    while self.next_check().at < calm:
                        pass
                    self.strike(fault)
            assert all(process.poll() is None for process in self.processes.values()), "a contender has crashed"
        finally:
            for process in self.processes.values():
                process.kill()
                process.wait()
            os.close(self.reader)
            os.close(self.writer)

    def verify(self, wrong_clock: list[tuple[float, float]]) -> None:
        accepted = list(fenced(self.writes))
        tokens = {step.tenure: step.token for step in self.checks}
        checks = sorted(self.checks, key=lambda step: step.at)
        overlaps = [later.at for earlier, later in itertools.pairwise(checks) if later.token < earlier.token]
        print(
            f"\n{self.kind}: {len(tokens)} holders, {dict(self.faults)}; {len(accepted)} writes accepted, "
            f"{len(self.writes) - len(accepted)} rejected; two holders {returns(accepted)} times with fencing, "
            f"{returns(self.writes)} without; {len(overlaps)} overlaps of leases; takeover with a TTL of {TTL:g} s: "
            f"median {statistics.median(self.takeovers):.1f} s, longest {max(self.takeovers):.1f} s"
        )
        assert returns(accepted) == 0
        assert returns(self.writes) > 0
        assert len(set(tokens.values())) == len(tokens), "two holders had the same token"
        # A clock that has just jumped back can end a lease early. Otherwise holders take turns, in token order.
        assert all(any(start <= at <= end + TTL for start, end in wrong_clock) for at in overlaps)


def test_contention(cluster: Cluster, key: str) -> None:
    if not faketime():
        leave_out("a wrong clock needs Debian's package faketime")
    contests = [Contest("lock", key), Contest("election", key)]
    faults: Counter[str] = Counter()
    slow_clock: list[tuple[float, float]] = []
    with ThreadPoolExecutor() as pool:
        runs = [pool.submit(contest.run) for contest in contests]
        for fault in itertools.cycle(["kill", "pause", "clock"]):
            time.sleep(random.uniform(1, 4) if DEEP else 0.5)
            if len(faults) == 3 and all(run.done() for run in runs):
                break
            node, offset, start = random.randrange(3), OFFSETS[faults["clock"] % len(OFFSETS)], time.monotonic()
            if fault == "clock":
                cluster.set_clock(offset)
            else:
                (cluster.kill if fault == "kill" else cluster.pause)(node)
            time.sleep(random.uniform(2, 7) if DEEP else 1.5)
            cluster.heal()
            faults[fault] += 1
            if fault == "clock" and offset.startswith("-"):
                slow_clock.append((start, time.monotonic()))
    print(f"\nfaults of nodes: {dict(faults)}")
    for run, contest in zip(runs, contests, strict=True):
        run.result()
        contest.verify(slow_clock)
