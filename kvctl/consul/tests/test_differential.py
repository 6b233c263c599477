"""Random requests get the same responses from a real Consul and from two proxies, apart from the values of indexes."""

import base64
import contextlib
import itertools
import json
import random
import select
import time
import urllib.parse
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from programs import SEED, Agent, Programs, Reply, finish

KEYS = ["a/x", "a/y", "b", "c d/é"]
WRITES = ["destroy", "delete", "delete-cas"] + 2 * ["put", "cas", "release"] + 5 * ["acquire"]
VERBS = ["set", "cas", "lock", "unlock", "delete", "delete-cas", "get", "check-index", "check-session"]
VERBS += ["check-not-exists"]
SESSION_VERBS = ["lock", "unlock", "check-session"]
OPERATIONS = WRITES + ["create", "renew", "info", "delete-tree", "keys", "raw"] + 2 * ["list"] + 4 * ["get", "txn"]
LASTING = {"TTL": "600s", "LockDelay": "0s"}


@dataclass
class Step:
    operation: str
    key: str
    value: bytes
    flags: int
    choice: int
    session: dict[str, str]
    verbs: list[str]


def draw(rng: random.Random, operations: list[str], sessions: list[dict[str, str]]) -> Step:
    return Step(
        operation=rng.choice(operations),
        key=rng.choice(KEYS).replace(" ", "%20").replace("é", "%C3%A9"),
        value=rng.choice([b"", b"1", b"\xff\x00"]),
        flags=rng.choice([0, 0, 2**63 + 5]),
        choice=rng.randrange(12),
        session=rng.choice(sessions) | {"Behavior": rng.choice(["release", "delete"]), "Name": "n"},
        verbs=rng.choices(VERBS, k=rng.choice([1, 1, 2, 3])),
    )


class Side:
    """One history on Consul or on the proxies. An index belongs to one proxy, so only the first gets those."""

    def __init__(self, root: str, agents: list[Agent]) -> None:
        self.root = root
        self.agents = agents
        self.sessions: list[str] = []
        self.indexes: dict[str, int] = {}
        self.has_delays = False

    def do(self, step: Step) -> object:
        first = self.agents[0]
        agent = self.agents[step.choice // 6 % len(self.agents)]
        if step.operation == "create" or not self.sessions:
            self.sessions.append(agent.session(**step.session))
            self.has_delays |= step.session["LockDelay"] != "0s"
            return None

        path = f"{self.root}{step.key}"
        session = self.sessions[-1 - step.choice % min(3, len(self.sessions))]
        if step.operation == "acquire":
            # The proxy writes even if nothing changes, so its index differs from Consul's by design.
            self.indexes.pop(step.key, None)
        index = self.indexes.get(step.key, 0) if step.choice % 4 else 0
        if step.operation == "txn":
            return self.transact(step, session, index)
        target, method, request = {
            "destroy": (agent, "PUT", f"session/destroy/{session}"),
            "renew": (agent, "PUT", f"session/renew/{session}"),
            "info": (agent, "GET", f"session/info/{session}"),
            "acquire": (agent, "PUT", f"{path}?acquire={session}&flags={step.flags}"),
            "release": (agent, "PUT", f"{path}?release={session}&flags={step.flags}"),
            "put": (agent, "PUT", f"{path}?flags={step.flags}"),
            "cas": (first, "PUT", f"{path}?cas={index}"),
            "delete": (agent, "DELETE", path),
            "delete-cas": (first, "DELETE", f"{path}?cas={index}"),
            "delete-tree": (agent, "DELETE", f"{self.root}a/?recurse"),
            "keys": (agent, "GET", f"{self.root}?keys&{['separator=/', '', 'seperator=x'][step.choice % 3]}"),
            "raw": (agent, "GET", f"{path}?raw"),
            "list": (first, "GET", f"{self.root}?recurse"),
            "get": (first, "GET", path),
        }[step.operation]

        reply = target.send(method, request, step.value if method == "PUT" and request.startswith("kv/") else b"")
        if step.operation == "get" and reply.status == 200:
            self.indexes[step.key] = reply.json()[0]["ModifyIndex"]
        return (reply.status, reply.body) if step.operation == "raw" else self.comparable(reply)

    def transact(self, step: Step, session: str, index: int) -> object:
        key = urllib.parse.unquote(f"{self.root}{step.key}").removeprefix("kv/")
        fields = {"Key": key, "Value": base64.b64encode(step.value).decode(), "Flags": step.flags, "Index": index}
        operations = [
            {"KV": fields | {"Verb": verb} | ({"Session": session} if verb in SESSION_VERBS else {})}
            for verb in step.verbs
        ]
        reply = self.agents[0].send("PUT", "txn", json.dumps(operations).encode())
        if reply.status == 409:
            # Consul reports each failure, but checks all lock delays before the first operation.
            may_be_delayed = self.has_delays and "lock" in step.verbs[1:]
            return 409, None if may_be_delayed else json.loads(reply.body)["Errors"][0]["OpIndex"]

        results = reply.json()["Results"] or []
        if "lock" in step.verbs:
            self.indexes.pop(step.key, None)
        elif results:
            self.indexes[step.key] = results[-1]["KV"]["ModifyIndex"]
        return self.comparable(Reply(200, json.dumps(results).encode(), 0))

    def comparable(self, reply: Reply) -> tuple[int, Any]:
        if reply.status != 200:
            return reply.status, b"invalid session" in reply.body

        text = reply.body.decode()
        for number, session in enumerate(self.sessions):
            text = text.replace(session, f"session {number}")
        ignored = ("CreateIndex", "ModifyIndex", "Node", "NodeChecks")
        return 200, json.loads(text, object_hook=lambda fields: {k: v for k, v in fields.items() if k not in ignored})

    def listing(self) -> object:
        """Reads through every proxy, so that each notices the sessions that have ended."""
        listings = [self.comparable(agent.send("GET", f"{self.root}?recurse")) for agent in self.agents]
        assert listings[0] == listings[-1]
        return listings[0]

    def follow_until(self, deadline: float) -> object:
        """Returns the last listing that a loop of blocking queries has been given. None of them ends by its wait."""
        reply = self.agents[0].send("GET", f"{self.root}?recurse")
        with contextlib.suppress(TimeoutError):
            while (left := deadline - time.monotonic()) > 0:
                reply = self.agents[0].send("GET", f"{self.root}?recurse&index={reply.index}", timeout=left)
        return self.comparable(reply)


class History:
    def __init__(self, seed: int, consul: Agent, proxies: list[Agent]) -> None:
        self.seed = seed
        self.rng = random.Random(seed)
        root = f"kv/differential/{consul.port}-{seed}/"
        self.sides = [Side(root, [consul]), Side(root, proxies)]
        self.steps: list[tuple[Step, object]] = []

    def compare(self, step: Step) -> object:
        expected, actual = (side.do(step) for side in self.sides)
        self.steps.append((step, expected))
        assert actual == expected, f"seed {self.seed}:\n" + "\n".join(map(str, self.steps))
        return expected

    def run(self, count: int, sessions: list[dict[str, str]]) -> None:
        for _ in range(count):
            self.compare(draw(self.rng, OPERATIONS, sessions))

    def listing(self) -> object:
        expected, actual = (side.listing() for side in self.sides)
        assert actual == expected, f"seed {self.seed}"
        return expected


def test_random_requests(programs: Programs, consul: Agent) -> None:
    proxies: list[Agent] = [programs.proxy(), programs.proxy()]
    results: Counter[str] = Counter()
    for seed in range(SEED, SEED + 40):
        history = History(seed, consul, proxies)
        history.run(80, [LASTING])
        results.update(f"{step.operation} {result}" for step, result in history.steps)

    for operation in ("acquire", "release", "cas", "delete-cas"):
        assert results[f"{operation} (200, True)"] and results[f"{operation} (200, False)"], operation
    assert all(results[f"txn (409, {number})"] for number in range(3))
    assert results["acquire (500, True)"] and results["renew (404, False)"]


def run_through_expiry(history: History) -> Counter[str]:
    """Compares before the sessions expire, during their lock delays, and afterwards.

    A session of the proxy ends up to a second later than Consul's, and its delay begins when a proxy notices that.
    No request is sent within those margins.
    """
    expiring = {"TTL": "5s", "LockDelay": "30s"}
    lasting = {"TTL": "600s", "LockDelay": "10s"}
    began = time.monotonic()
    for operation in 3 * ["create", "acquire", "acquire"]:
        history.compare(draw(history.rng, [operation], [expiring, expiring, lasting]))
    history.run(15, [expiring, lasting])
    before = history.listing()
    assert time.monotonic() - began < 8, "the machine is too slow to stay outside the margins"

    deadline = time.monotonic() + 14
    with ThreadPoolExecutor() as pool:
        expected, actual = pool.map(lambda side: side.follow_until(deadline), history.sides)
    assert actual == expected == history.listing(), f"seed {history.seed}"
    seen = Counter(expiries=int(expected != before))

    for phase in ("during the delay", "after it"):
        history.compare(draw(history.rng, ["create"], [LASTING]))
        for _ in range(4):
            step = draw(history.rng, ["acquire"], [LASTING])
            step.choice -= step.choice % 3  # The newest session.
            seen[f"{history.compare(step)} {phase}"] += 1
        history.run(15, [LASTING])
        history.listing()
        if phase == "during the delay":
            assert time.monotonic() - deadline < 7, "the machine is too slow to stay outside the margins"
            time.sleep(31)
    return seen


def test_random_requests_with_expiry_and_lock_delay(programs: Programs, consul: Agent) -> None:
    proxies: list[Agent] = [programs.proxy(), programs.proxy()]
    with ThreadPoolExecutor(20) as pool:
        runs = []
        for seed in range(SEED, SEED + 20):
            runs.append(pool.submit(run_through_expiry, History(seed, consul, proxies)))
            time.sleep(1)
        seen = sum((run.result() for run in runs), Counter[str]())

    print(dict(seen))
    assert seen["expiries"] >= 5
    assert seen["(200, False) during the delay"] > seen["(200, False) after it"]


def test_blocking_queries_return_after_a_change_and_only_then(programs: Programs, consul: Agent) -> None:
    history = History(SEED, consul, [programs.proxy(), programs.proxy()])
    changes = 0
    for _ in range(150):
        history.run(2, [LASTING])
        step = draw(history.rng, WRITES, [LASTING])
        path = history.sides[0].root + history.rng.choice([f"{step.key}?", "?recurse&"])
        agents = [side.agents[0] for side in history.sides]
        before = [agent.send("GET", path) for agent in agents]
        queries = [agent.begin("GET", f"{path}index={old.index}") for agent, old in zip(agents, before, strict=True)]

        history.compare(step)
        expected = history.sides[0].comparable(consul.send("GET", path))
        if expected != history.sides[0].comparable(before[0]):
            changes += 1
            began = time.monotonic()
            for side, query, old in zip(history.sides, queries, before, strict=True):
                reply = finish(query)
                assert side.comparable(reply) == expected, step
                assert reply.index > old.index
            assert time.monotonic() - began < 5
        elif step.operation != "acquire":
            assert not select.select([queries[1].sock], [], [], 0.05)[0], step
        for query in queries:
            query.close()
    assert changes > 20


def test_indexes_have_the_same_relations(programs: Programs, consul: Agent) -> None:
    """After each write: whether the listing's index has grown, and whether it is the highest of its keys."""

    def relations(agent: Agent) -> list[object]:
        rng = random.Random(SEED)
        root = f"kv/relations-{consul.port}/"
        agent.send("PUT", f"{root}always").json()
        last = agent.send("GET", f"{root}?recurse").index
        seen: list[object] = []
        for _ in range(200):
            method, key = rng.choice(["PUT", "PUT", "DELETE"]), rng.choice(["a", "b", "c/d"])
            agent.send(method, root + key, rng.choice([b"1", b"2"])).json()
            got = agent.send("GET", root + key) if rng.random() < 0.5 else None

            listing = agent.send("GET", f"{root}?recurse")
            indexes = {entry["Key"]: entry["ModifyIndex"] for entry in listing.json()}
            assert listing.index >= max(last, *indexes.values())
            if got and got.status == 200:
                assert got.index == got.json()[0]["ModifyIndex"] == indexes[got.json()[0]["Key"]]
            seen.append((method, key, listing.index > last, listing.index == max(indexes.values())))
            last = listing.index
        return seen

    assert relations(programs.proxy()) == relations(consul)


def test_odd_paths_are_redirected_alike(programs: Programs, consul: Agent) -> None:
    def redirect(agent: Agent, method: str, path: str) -> str | None:
        with contextlib.closing(agent.begin(method, path)) as connection:
            response = connection.getresponse()
            location = urllib.parse.unquote(response.getheader("Location", ""))
            return location if response.status == 301 else None

    proxy = programs.proxy()
    segments = ["odd", "", ".", "..", "%2E", "%2F", "a%20b", "..."]
    paths = ["kv/" + "/".join(chosen) for count in (1, 2, 3) for chosen in itertools.product(segments, repeat=count)]
    rng = random.Random(SEED)
    for path in paths:
        request = rng.choice(["GET", "PUT", "DELETE"]), path + rng.choice(["", "?flags=1&x=//"])
        assert redirect(proxy, *request) == redirect(consul, *request), request


def test_a_blocking_query_without_a_change_ends_after_its_wait(programs: Programs, consul: Agent) -> None:
    for agent in (consul, programs.proxy()):
        agent.send("PUT", "kv/quiet", b"1").json()
        before = agent.send("GET", "kv/quiet")
        began = time.monotonic()
        assert agent.send("GET", f"kv/quiet?index={before.index}&wait=1.5s") == before
        assert time.monotonic() - began >= 1.5
