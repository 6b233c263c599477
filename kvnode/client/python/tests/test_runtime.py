"""What only Python programs meet: fork, several event loops, and loops that cannot wait for readiness."""

import asyncio
import os
import socket
import threading
import traceback
from collections.abc import Callable

import kvstore
import pytest
from conftest import Connect
from kvstore._drivers import Asyncio
from nodes import PATIENCE, Cluster, eventually
from proxy import Proxy

pytestmark = pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")


def in_child(work: Callable[[], object]) -> None:
    if (child := os.fork()) == 0:
        try:
            work()
            os._exit(0)
        finally:
            traceback.print_exc()
            os._exit(1)
    assert os.waitpid(child, 0)[1] == 0


def test_child_neither_holds_nor_releases_the_lock(cluster: Cluster, key: str) -> None:
    def child() -> None:
        assert not lock.held and lock.wait_lost()
        lock.release()
        with pytest.raises(kvstore.LockTimeout):
            lock.acquire(0)
        kv.close()

    with kvstore.Client() as kv, kv.lock(key) as lock:
        in_child(child)
        assert kv.get(key)


def test_inherited_map_is_current_at_its_first_reading(cluster: Cluster, key: str) -> None:
    def child() -> None:
        kv.put(key, "child")
        assert not watched.connected
        assert watched[key].text == "child" and watched.connected
        watched.close()

    with kvstore.Client() as kv, kv.watch(key) as watched:
        in_child(child)
        kv.put(key, "parent")
        eventually(lambda: key in watched and watched[key].text == "parent")


def test_inherited_async_map_must_be_started_again(cluster: Cluster, key: str) -> None:
    async def child() -> None:
        with pytest.raises(kvstore.Error, match="fork"):
            len(watched)
        await kv.put(key, "child")
        await watched.start()
        assert watched[key].text == "child"

    async def parent() -> None:
        async with kv, watched:
            in_child(lambda: asyncio.run(child()))
            assert await watched.changed(PATIENCE)

    kv = kvstore.AsyncClient()
    watched = kv.watch(key)
    asyncio.run(parent())


def test_client_works_on_successive_loops_of_any_kind(cluster: Cluster, key: str) -> None:
    class LikeWindows(asyncio.SelectorEventLoop):
        def add_reader(self, *_: object) -> None:
            raise NotImplementedError

    kv = kvstore.AsyncClient()
    assert asyncio.run(kv.increment(key)) == 1
    with asyncio.Runner(loop_factory=LikeWindows) as runner:
        assert runner.run(kv.increment(key)) == 2


def test_timeout_covers_name_resolution(
    connect: Connect, proxy: Proxy, key: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    resolve, may_resolve = socket.getaddrinfo, threading.Event()

    def slowly(host: str, port: int, family: int = 0, type: int = 0, flags: int = 0) -> object:
        if not flags:
            may_resolve.wait(PATIENCE)
        return resolve(host, port, family, type, flags=flags)

    monkeypatch.setattr(socket, "getaddrinfo", slowly)
    with pytest.raises(kvstore.Unavailable, match="timed out"):
        connect(f"localhost:{proxy.server_port}", timeout=0.1).put(key, "")
    may_resolve.set()
    assert connect(f"localhost:{proxy.server_port}").get(key) is None


def test_a_burst_starts_with_few_calls_and_grows_to_the_limit() -> None:
    async def burst() -> None:
        driver, running = Asyncio(), []

        async def call() -> None:
            async with driver.call_slot(PATIENCE) as is_admitted:
                running.append(is_admitted)
                driver.notify()
                await asyncio.Event().wait()

        for _ in range(100):
            driver.spawn(call)
        await asyncio.sleep(0)
        assert len(running) == 8
        assert await driver.wait(lambda: len(running) >= 64, PATIENCE)
        await asyncio.sleep(0.2)
        assert running == 64 * [True]
        await driver.close(0)

    asyncio.run(burst())
