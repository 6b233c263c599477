"""Locks stay exclusive across proxies while nodes are killed or paused, a clock is wrong, or a proxy is cut off."""

import contextlib
import random
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from nodes import eventually
from programs import SEED, Agent, Programs, Proxy

FAULT_SECONDS = 6
# The kernel's file locks are the oracle: a job takes one of the slots for as long as it lives, or reports an overlap.
JOB = """
for slot in $(seq "$2"); do
    exec 9>"$1.$slot"
    if flock --nonblock 9; then
        echo held >>"$1.events"
        exec sleep "$3"
    fi
done
echo overlap >>"$1.events"
"""


def job(programs: Programs, name: str, limit: int, seconds: float) -> list[str]:
    return ["sh", "-c", JOB, "job", str(programs.directory / name), str(limit), str(seconds)]


def events(programs: Programs, name: str) -> Counter[str]:
    file = programs.directory / f"{name}.events"
    return Counter(file.read_text().split() if file.exists() else [])


def consul_lock(programs: Programs, agent: Agent, name: str, limit: int, seconds: float) -> subprocess.Popen[bytes]:
    command = ["consul", "lock", "-shell=false", f"-n={limit}", f"locks/{name}", *job(programs, name, limit, seconds)]
    return programs.start(name, *command, env=agent.environment)


def test_the_jobs_notice_an_overlap(programs: Programs) -> None:
    for _ in range(3):
        programs.start("control", *job(programs, "control", 2, 600))
    eventually(lambda: events(programs, "control") == {"held": 2, "overlap": 1})


def test_a_holder_that_is_cut_off_stops_before_its_successor_starts(programs: Programs) -> None:
    isolated, healthy = programs.proxy(), programs.proxy()
    limits = {"cut-mutex": 1, "cut-semaphore": 2}

    def have_all_seen(rounds: int) -> bool:
        return all(events(programs, name).total() == rounds * limit for name, limit in limits.items())

    def start_holders(agent: Agent) -> None:
        for name, limit in limits.items():
            for _ in range(limit):
                consul_lock(programs, agent, name, limit, 600)

    start_holders(isolated)
    eventually(lambda: have_all_seen(1))
    start_holders(healthy)
    with isolated.cut_off():
        # Sessions of `consul lock` last 30 s, and their delay 15 s more.
        time.sleep(15)
        eventually(lambda: have_all_seen(2))
    assert [events(programs, name) for name in limits] == [{"held": 2}, {"held": 4}]


class LockHistory:
    """Clients that let short sessions run to the edge of their expiry, and keep using a lock after a failed release.

    Once another client has got the lock, one that still takes itself for the holder must never renew its session.
    """

    def __init__(self) -> None:
        self.mutex = threading.Lock()
        self.holders: dict[str, float] = {}
        self.displaced: set[str] = set()
        self.counts: Counter[str] = Counter()

    def record_acquired(self, session: str, sent: float) -> None:
        with self.mutex:
            # A later report may have overtaken this one, so only those from before the request count.
            earlier = {other for other, since in self.holders.items() if since < sent and other != session}
            self.displaced |= earlier
            self.counts["displaced"] += len(earlier)
            self.holders = {other: since for other, since in self.holders.items() if other not in earlier}
            self.holders[session] = time.monotonic()
            self.counts["acquired"] += 1

    def use_sessions(self, agents: list[Proxy], rng: random.Random, stop: threading.Event) -> None:
        while not stop.is_set():
            self.use_one_session(agents, rng, stop)

    def use_one_session(self, agents: list[Proxy], rng: random.Random, stop: threading.Event) -> None:
        agent = rng.choice(agents)
        created = agent.send("PUT", "session/create", b'{"TTL": "1s", "LockDelay": "0s"}')
        if created.status != 200:
            assert created.status == 500, created
            return

        session = created.json()["ID"]
        while not stop.is_set():
            self.act(agent, session, rng)
            # The session's key is served for two TTLs and a second.
            time.sleep(rng.uniform(2.5, 3.5) if session in self.holders and rng.random() < 0.3 else 0.05)

            was_displaced = session in self.displaced
            renewed = agent.send("PUT", f"session/renew/{session}")
            assert renewed.status in (200, 404, 500), renewed
            assert not (was_displaced and renewed.status == 200), "two live sessions hold the lock"
            self.counts[f"renewal {renewed.status}"] += 1
            if renewed.status == 404:
                return

    def act(self, agent: Agent, session: str, rng: random.Random) -> None:
        if session in self.holders and rng.random() < 0.5:
            with self.mutex:
                self.holders.pop(session, None)
            if agent.send("PUT", f"kv/locks/short?release={session}").status == 500:
                reply = agent.send("GET", "kv/locks/short")
                assert reply.status in (200, 404, 500), reply
                if session.encode() in reply.body:
                    with self.mutex:
                        self.holders[session] = time.monotonic()
            return

        sent = time.monotonic()
        if agent.send("PUT", f"kv/locks/short?acquire={session}").body == b"true":
            self.record_acquired(session, sent)


def test_the_history_notices_two_live_holders(programs: Programs) -> None:
    proxy = programs.proxy()
    history = LockHistory()
    stop = threading.Event()
    other = proxy.session(TTL="600s")
    with ThreadPoolExecutor() as pool:
        client = pool.submit(history.use_sessions, [proxy], random.Random(SEED), stop)

        def steal_the_lock() -> bool:
            proxy.send("DELETE", "kv/locks/short")
            sent = time.monotonic()
            if proxy.send("PUT", f"kv/locks/short?acquire={other}").json():
                history.record_acquired(other, sent)
            proxy.send("DELETE", "kv/locks/short")
            return client.done()

        try:
            eventually(steal_the_lock)
        finally:
            stop.set()
    with pytest.raises(AssertionError, match="two live sessions"):
        client.result()


def inject_faults(programs: Programs, proxies: list[Proxy], rng: random.Random) -> None:
    cluster = programs.cluster
    faults = 3 * ["kill", "pause", "pause two", "cut off"]
    rng.shuffle(faults)
    for number, fault in enumerate(faults):
        cluster.set_clock("+0.4" if number % 2 else "-0.4")
        time.sleep(FAULT_SECONDS)

        nodes = rng.sample(range(3), 2 if fault == "pause two" else 1)
        with rng.choice(proxies).cut_off() if fault == "cut off" else contextlib.nullcontext():
            for node in nodes if fault != "cut off" else []:
                (cluster.kill if fault == "kill" else cluster.pause)(node)
            time.sleep(FAULT_SECONDS)
        cluster.heal()


def test_holders_never_overlap_under_faults(programs: Programs) -> None:
    proxies = [programs.proxy() for _ in range(3)]
    history = LockHistory()
    stop = threading.Event()

    def run_job(name: str, limit: int, rng: random.Random) -> None:
        process = consul_lock(programs, rng.choice(proxies), name, limit, rng.uniform(0.2, 2))
        while process.poll() is None and not stop.wait(0.1):
            pass

    def repeat(action: Callable[[random.Random], None], seed: int) -> None:
        rng = random.Random(seed)
        while not stop.is_set():
            action(rng)

    def write_natively(rng: random.Random) -> None:
        with contextlib.suppress(subprocess.CalledProcessError):
            programs.kvctl("kv", *rng.choice([("put", "locks/short", "native"), ("delete", "locks/short")]))
        stop.wait(1)

    actions: list[Callable[[random.Random], None]] = [write_natively]
    actions += 4 * [partial(history.use_one_session, proxies, stop=stop)]
    actions += 3 * [partial(run_job, "mutex", 1)] + 5 * [partial(run_job, "semaphore", 2)]
    with ThreadPoolExecutor(len(actions)) as pool:
        clients = [pool.submit(repeat, action, SEED + number) for number, action in enumerate(actions)]
        try:
            inject_faults(programs, proxies, random.Random(SEED))
        finally:
            stop.set()
        for client in clients:
            client.result()

    seen = {name: events(programs, name) for name in ("mutex", "semaphore")}
    print(seen, history.counts)
    assert all(counts["overlap"] == 0 and counts["held"] >= 5 for counts in seen.values())
    assert history.counts["displaced"] >= 3 and history.counts["renewal 500"] > 0
