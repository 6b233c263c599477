"""Runs the commands of `test_scenarios` with the Python client: `agent.py blocking|asyncio`.

Each input line is `SECONDS COMMAND KEY NUMBER`, and each reply is `= RESULT`. A command is cancelled after `SECONDS`.
`kvctl/tests/it/library/scenarios.rs` does the same with the Rust client.
"""

import asyncio
import inspect
import signal
import sys
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import kvstore
from kvstore._drivers import run

IS_BLOCKING = sys.argv[1:] == ["blocking"]
CLIENT: Any = kvstore.Client if IS_BLOCKING else kvstore.AsyncClient


async def result(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value


async def concurrently(count: int, work: Callable[[], Coroutine[Any, Any, Any]]) -> list[Any]:
    if IS_BLOCKING:
        with ThreadPoolExecutor(16) as pool:
            return list(pool.map(lambda _: run(work()), range(count)))
    return await asyncio.gather(*(work() for _ in range(count)))


class Commands:
    def __init__(self) -> None:
        self.kv = CLIENT()
        self.tasks: list[asyncio.Task[Any]] = []

    def _spawn(self, work: Coroutine[Any, Any, Any]) -> None:
        if IS_BLOCKING:
            threading.Thread(target=run, args=[work], daemon=True).start()
        else:
            self.tasks.append(asyncio.create_task(work))

    async def get(self, key: str, _: int) -> str:
        entry = await result(self.kv.get(key))
        return str(entry.text) if entry else "absent"

    async def put(self, key: str, number: int) -> None:
        await result(self.kv.put(key, str(number)))

    async def increment(self, key: str, number: int) -> Any:
        return await result(self.kv.increment(key, number))

    async def gather(self, key: str, count: int) -> None:
        await concurrently(count, lambda: self.get(key, 0))

    async def reconnect(self, _key: str, _: int) -> None:
        self.kv = CLIENT()

    async def flood(self, key: str, count: int) -> None:
        async def read_for_ever() -> None:
            while True:
                with suppress(kvstore.Error):
                    await self.get(key, 0)

        for _ in range(count):
            self._spawn(read_for_ever())

    async def hold(self, key: str, ttl: int) -> None:
        self.lock = self.kv.lock(key, ttl=ttl)
        await result(self.lock.acquire())

    async def check(self, _key: str, _: int) -> None:
        self.lock.check()

    async def turn(self, key: str, number: int) -> None:
        """Appends the number to `KEY-log` under the lock."""
        lock = self.kv.lock(key, ttl=600)
        await result(lock.acquire())
        try:
            await result(self.kv.update(f"{key}-log", lambda old: b"%s%d " % (old or b"", number)))
        finally:
            await result(lock.release())

    async def enqueue(self, key: str, number: int) -> None:
        self._spawn(self.turn(key, number))

    async def watch(self, key: str, count: int) -> None:
        for _ in range(count):
            self.map = self.kv.watch(key)
            await result(self.map.start())

    async def watched(self, key: str, _: int) -> str:
        return str(self.map[key].text) if key in self.map else "absent"

    async def execute(self, line: str) -> None:
        seconds, command, key, number = line.split()
        work = getattr(self, command)(key, int(number))
        try:
            if IS_BLOCKING:
                signal.setitimer(signal.ITIMER_REAL, float(seconds))
            reply = await (work if IS_BLOCKING else asyncio.wait_for(work, float(seconds)))
        except (TimeoutError, KeyboardInterrupt):
            reply = "cancelled"
        except kvstore.Error as error:
            reply = f"error: {error}"
        signal.setitimer(signal.ITIMER_REAL, 0)
        print("=", "ok" if reply is None else reply, flush=True)


async def main() -> None:
    commands = Commands()
    while line := sys.stdin.readline() if IS_BLOCKING else await asyncio.to_thread(sys.stdin.readline):
        await commands.execute(line)


if __name__ == "__main__":
    signal.signal(signal.SIGALRM, signal.default_int_handler)
    if IS_BLOCKING:
        run(main())
    else:
        asyncio.run(main())
