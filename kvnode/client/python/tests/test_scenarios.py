"""One table of fault scenarios for all libraries. Each scenario sends commands to an agent process (see `agent.py`).

kvctl's test `library::scenarios` runs this file with the Rust client's agent, which it names in `KVSTORE_AGENT`.
"""

import json
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import kvstore
import pytest
from nodes import KVCTL, KVNODE, PATIENCE, ROOT, Cluster, deep, eventually
from proxy import Exchange, Proxy, lose

AGENTS = {name: [sys.executable, "-B", Path(__file__).with_name("agent.py"), name] for name in ("blocking", "asyncio")}
if "KVSTORE_AGENT" in os.environ:
    AGENTS = {"rust": json.loads(os.environ["KVSTORE_AGENT"])}
# Shorter than the time after which any library gives up an attempt, so only hedging can succeed within it.
BEFORE_A_RETRY = 2.9


class Agent:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def __call__(self, command: str, key: str = "-", number: int = 1, seconds: float = PATIENCE) -> str:
        assert self.process.stdout
        print(seconds, command, key, number, file=self.process.stdin, flush=True)
        return next(line[2:].strip() for line in self.process.stdout if line.startswith("= "))

    def open_files(self) -> int:
        return len(os.listdir(f"/proc/{self.process.pid}/fd"))


Start = Callable[..., Agent]


@pytest.fixture(params=AGENTS)
def start(request: pytest.FixtureRequest, cluster: Cluster) -> Iterator[Start]:
    def start(*proxies: Proxy, **variables: object) -> Agent:
        variables["PYTHONPATH"] = ROOT / "kvnode/client/python/src"
        if proxies:
            variables["KVCTL_ENDPOINT"] = ",".join(proxy.endpoint for proxy in proxies)
        environment = os.environ | {name: str(value) for name, value in variables.items()}
        command, pipe = [str(word) for word in AGENTS[request.param]], subprocess.PIPE
        process = stack.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, env=environment))
        stack.callback(process.kill)
        return Agent(process)

    with ExitStack() as stack:
        yield start


@pytest.fixture
def other(cluster: Cluster) -> Iterator[kvstore.Client]:
    with kvstore.Client() as kv:
        yield kv


@pytest.fixture
def proxies(cluster: Cluster, proxy: Proxy) -> Iterator[list[Proxy]]:
    with Proxy(cluster) as second:
        yield [proxy, second]
        second.shutdown()


@pytest.fixture
def foreign(tmp_path: Path) -> Path:
    """The credentials of a node with another CA."""
    flags = ["--authority=authority", "--name=n", "--host=127.0.0.1", "--out=foreign"]
    subprocess.run([KVNODE, "make-credentials", *flags], cwd=tmp_path, check=True, capture_output=True)
    return tmp_path / "foreign"


def hang(exchange: Exchange) -> None:
    exchange.then = lambda: threading.Event().wait(PATIENCE)


def last_used(proxies: list[Proxy], agent: Agent, key: str) -> Proxy:
    assert agent("put", f"{key}-probe") == "ok"
    used = next(proxy for proxy in proxies if any(each.target.endswith("-probe") for each in proxy.seen))
    used.seen.clear()
    return used


def wait_for_renewals(other: kvstore.Client, key: str, count: int) -> None:
    versions: set[str] = set()

    def has_enough() -> bool:
        entry = other.get(key)
        assert entry, "the lock was lost"
        versions.add(entry.version)
        return len(versions) > count

    eventually(has_enough)


def test_clients_spread_over_the_endpoints(start: Start, proxies: list[Proxy], key: str) -> None:
    agent = start(*proxies)
    for proxy in proxies:
        assert any(agent("reconnect") == "ok" and last_used(proxies, agent, key) is proxy for _ in range(30))


@pytest.mark.parametrize(("command", "expected"), [("get", "absent"), ("increment", "1")])
def test_call_is_hedged(start: Start, proxies: list[Proxy], key: str, command: str, expected: str) -> None:
    agent = start(*proxies)
    last_used(proxies, agent, key).always = hang
    assert agent(command, key, seconds=BEFORE_A_RETRY) == expected == agent("get", key)


def test_hedged_calls_go_to_the_named_replica(start: Start, proxies: list[Proxy], key: str) -> None:
    agent = start(*proxies)
    for proxy, replica in zip(proxies, reversed(proxies), strict=True):
        proxy.replica = replica.endpoint

    def receivers(command: str) -> list[Proxy]:
        for proxy in proxies:
            proxy.seen.clear()
        assert not agent(command, key).startswith("error")
        return [proxy for proxy in proxies if any(key in each.target for each in proxy.seen)]

    def is_routed() -> bool:
        """Each proxy names the other, so routed calls alternate. A hedge on a slow machine spoils a try."""
        put, get, second_put, increment, second_get = map(receivers, ["put", "get", "put", "increment", "get"])
        return put == second_put and get == second_get and get + increment in (proxies, proxies[::-1])

    eventually(is_routed)
    named = proxies[1 - proxies.index(receivers("get")[0])]
    named.always = hang
    assert agent("get", key, seconds=BEFORE_A_RETRY) == "2"
    eventually(lambda: named not in receivers("get"))


def test_named_replica_must_be_an_endpoint(start: Start, proxies: list[Proxy], key: str) -> None:
    balancer, hidden = proxies
    agent, balancer.replica = start(balancer), hidden.endpoint
    assert [agent("get", key), agent("get", key)] == ["absent", "absent"]
    assert not hidden.seen


def test_silent_endpoint_is_avoided_until_it_recovers(start: Start, proxies: list[Proxy], key: str) -> None:
    agent = start(*proxies)
    silent = last_used(proxies, agent, key)
    silent.always = hang
    agent("get", key, seconds=0.15)
    assert last_used(proxies, agent, key) is not silent
    silent.always = lambda _: None
    eventually(lambda: last_used(proxies, agent, key) is silent)


def test_plain_write_is_never_repeated(start: Start, proxies: list[Proxy], key: str) -> None:
    agent = start(*proxies)
    assert agent("get", key) == "absent"
    proxies[0].once = proxies[1].once = [hang, lose]
    assert agent("put", key, seconds=0.6) == "cancelled"
    assert agent("put", key).startswith("error")
    assert sum(each.method == "PUT" for proxy in proxies for each in proxy.seen) == 2


def test_client_of_a_load_balancer_stays_there(start: Start, proxy: Proxy, key: str) -> None:
    agent = start(proxy)
    eventually(lambda: agent("get", key) and any(each.target == "/v1/nodes" for each in proxy.seen[:-3]))
    proxy.always = lose
    assert agent("get", key, seconds=0.3) == "cancelled"


def test_burst_beside_many_watches_uses_few_connections(start: Start, key: str) -> None:
    agent = start()
    assert agent("watch", key, 70) == "ok"
    before = agent.open_files()
    assert agent("gather", key, 500) == "ok"
    assert agent.open_files() <= before + 3 * 64


def test_cancelled_calls_close_their_connections(start: Start, proxy: Proxy, key: str) -> None:
    agent = start(proxy)
    assert agent("get", key) == "absent"
    before, proxy.always = agent.open_files(), hang
    assert {agent("get", key, seconds=step / 500) for step in range(1, 13)} == {"cancelled"}
    proxy.always = lambda _: None
    eventually(lambda: agent.open_files() <= before)


@pytest.mark.parametrize("writes_before", [0, 1, 2], ids=["acquiring", "holding", "releasing"])
def test_cancelled_task_frees_its_lock(
    start: Start, proxy: Proxy, other: kvstore.Client, key: str, writes_before: int
) -> None:
    def hold_back(exchange: Exchange) -> None:
        # On a slow machine the cancellation comes first, and this write may be the cleanup itself.
        if time.monotonic() < cancelled_at:
            held_back.set()
            hang(exchange)
            if exchange.method == "DELETE":
                exchange.then()

    agent, held_back = start(proxy), threading.Event()
    assert agent("get", key) == "absent"
    for seconds in (0.4, 0.8, 1.6, 2.4):
        proxy.once, cancelled_at = [*[lambda _: None] * writes_before, hold_back], time.monotonic() + seconds
        reply = agent("turn", key, seconds=seconds)
        with other.lock(key, timeout=PATIENCE / 2):
            if held_back.is_set():
                break
    assert held_back.is_set() and reply == "cancelled"


def test_interrupt_at_the_start_of_renewals_frees_the_lock(other: kvstore.Client, key: str) -> None:
    def interrupt(_: threading.Thread) -> None:
        patch.undo()
        raise KeyboardInterrupt

    lock = other.lock(key, ttl=600)
    assert other.get(key) is None
    with pytest.MonkeyPatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(threading.Thread, "start", interrupt)
        lock.acquire()
    assert not lock.held
    eventually(lambda: other.get(key) is None)


def test_waiters_are_served_in_order_with_linear_work(
    start: Start, proxy: Proxy, other: kvstore.Client, key: str
) -> None:
    agent, waiters = start(proxy), 12
    # The holder knows nothing of queues.
    other.put(key, "holder", create=True)
    script = f'"$0" kv put {key}-log -- "$("$0" kv get {key}-log)3 "'
    for number in range(1, waiters + 1):
        if number == 3:
            kvctl = subprocess.Popen([KVCTL, "lock", "--wait=2m", key, "--", "sh", "-c", script, KVCTL])
        else:
            agent("enqueue", key, number)
        eventually(lambda: other.count(f"{key}.~queue.") == number)  # noqa: B023
    assert agent("turn", key, 0, seconds=0.3) == "cancelled" and other.get(f"{key}-log") is None
    proxy.seen.clear()
    other.delete(key)
    assert agent("turn", key, waiters + 1) == "ok" and kvctl.wait() == 0
    assert agent("get", f"{key}-log").split() == [str(number) for number in range(1, waiters + 2)]
    assert sum(each.method == "PUT" and f"{key}?" in each.target for each in proxy.seen) <= 3 * waiters
    eventually(lambda: list(other.keys(key)) == [f"{key}-log"])


def test_dead_waiter_is_passed(start: Start, other: kvstore.Client, key: str) -> None:
    other.put(f"{key}.~queue.1", str(other.increment(f"{key}.~queue")), ttl=0.5)
    assert start()("turn", key) == "ok"


def test_lock_survives_a_used_up_rate_limit(start: Start, cluster: Cluster, other: kvstore.Client, key: str) -> None:
    agent = start(KVCTL_TOKEN_FILE=cluster.limited_token_file)
    assert agent("hold", key, 3) == agent("flood", key, 30) == "ok"
    wait_for_renewals(other, key, 2)
    assert agent("check") == "ok"


def test_rotated_files_are_followed(
    start: Start, cluster: Cluster, proxy: Proxy, other: kvstore.Client, foreign: Path, key: str
) -> None:
    def accept(token: str) -> None:
        real = cluster.token_file.read_text().strip()
        proxy.always = lambda exchange: exchange.headers.update(
            {name: f"Bearer {real}" for name, value in exchange.headers.items() if value == f"Bearer {token}"}
        )
        token_file.write_text(token)

    token_file, ca_file = foreign / "client.token", Path(shutil.copy(cluster.ca_file, foreign / "client.pem"))
    accept("old")
    agent = start(proxy, KVCTL_TOKEN_FILE=token_file, KVCTL_CA_FILE=ca_file)
    assert agent("hold", f"lock-{key}", 3) == agent("watch", key) == "ok"
    token_file.write_text("")
    ca_file.write_text(ca_file.read_text()[:100])
    wait_for_renewals(other, f"lock-{key}", 1)
    accept("new")
    shutil.copy(foreign / "ca.pem", ca_file)
    proxy.tls.load_cert_chain(foreign / "node.pem", foreign / "node.key")
    proxy.cut()
    assert agent("put", key, 7) == "ok"
    eventually(lambda: agent("watched", key) == "7")
    wait_for_renewals(other, f"lock-{key}", 1)
    assert agent("check") == "ok"


def test_wrong_credentials_are_named_at_once(start: Start, foreign: Path, key: str) -> None:
    wrong_ca = start(KVCTL_CA_FILE=foreign / "ca.pem")
    wrong_token = start(KVCTL_TOKEN_FILE=foreign.parent / "authority/admin.token")
    for command in ("get", "put", "increment", "hold", "watch"):
        assert str(foreign / "ca.pem") in wrong_ca(command, key, seconds=8)
        assert "token" in wrong_token(command, key, seconds=8)


def test_system_roots_are_trusted_only_on_request(start: Start, cluster: Cluster, foreign: Path, key: str) -> None:
    own, unrelated = cluster.ca_file, foreign / "ca.pem"
    for setting, roots, is_trusted in [
        ("system", own, True),
        (f"system:{own}", unrelated, True),
        (unrelated, own, False),
    ]:
        variables = {"KVCTL_CA_FILE": str(setting), "SSL_CERT_FILE": str(roots)}
        assert (start(**variables)("put", key) == "ok") == is_trusted
        kvctl = subprocess.run([KVCTL, "kv", "get", key], env=os.environ | variables, capture_output=True, check=False)
        assert (kvctl.returncode == 0) == is_trusted


@deep
def test_paused_and_replaced_nodes_are_left(start: Start, cluster: Cluster, key: str) -> None:
    agent, only_watching = start(), start()
    assert agent("hold", f"lock-{key}", 6) == agent("watch", key) == only_watching("watch", key) == "ok"
    for index in range(3):
        cluster.pause(index)
        assert agent("increment", key, seconds=BEFORE_A_RETRY) == str(index + 1)
        eventually(lambda: agent("watched", key) == agent("get", key))
        cluster.heal()
    for index in range(3):
        cluster.replace(index)
    assert agent("increment", key) == "4" and agent("check") == "ok"
    eventually(lambda: agent("watched", key) == only_watching("watched", key) == "4")


@deep
def test_quiet_watchers_follow_quickly_replaced_nodes(start: Start, cluster: Cluster, key: str) -> None:
    # One of them has no failure to learn from until the last of the old nodes is gone.
    watchers = [start(KVCTL_ENDPOINT=endpoint) for endpoint in cluster.endpoints]
    assert all(watcher("watch", key) == "ok" for watcher in watchers)
    # A client first reads the list of nodes after a second, and then only every 15 s.
    time.sleep(3)

    for index in range(3):
        cluster.replace(index)

    assert start(KVCTL_ENDPOINT=",".join(cluster.endpoints))("increment", key) == "1"
    eventually(lambda: all(watcher("watched", key) == "1" for watcher in watchers))
