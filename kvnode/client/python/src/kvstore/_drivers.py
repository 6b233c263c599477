"""All I/O and waiting, once for asyncio and once for threads.

The coroutines of `Threads` block instead of suspending, so `run` can complete any logic that awaits only them.
Both drivers use httpx's transports directly: no proxies, redirects or cookies, no keys in logs, no decoding of values.
"""

import asyncio
import os
import socket
import ssl
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from typing import Any, Protocol, TypeVar, cast

import httpx

T = TypeVar("T")
# A response, and a function that returns the next chunk of its body, or nothing at the end.
Opened = tuple[httpx.Response, Callable[[], Awaitable[bytes]]]
Cancel = Callable[[], Awaitable[None]]

LIMITS = httpx.Limits(max_connections=1024, max_keepalive_connections=32, keepalive_expiry=60)


def now() -> float:
    """Seconds on a monotonic clock. On Linux it includes suspension, during which leases also run out."""
    return time.clock_gettime(time.CLOCK_BOOTTIME) if hasattr(time, "CLOCK_BOOTTIME") else time.monotonic()


class Driver(Protocol):
    def open(self, request: httpx.Request, endless: bool = False) -> AbstractAsyncContextManager[Opened]:
        """Sends a request. Cancellation interrupts the reading of an `endless` response."""

    async def wait(self, ready: Callable[[], object], seconds: float | None) -> bool:
        """Waits until `ready()`, which is evaluated after each `notify`. Returns False on timeout."""

    def notify(self) -> None: ...

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> Cancel: ...

    async def close(self) -> None: ...


class Asyncio:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._transport = httpx.AsyncHTTPTransport(verify=tls, limits=LIMITS)
        self._changed = asyncio.Event()

    @asynccontextmanager
    async def open(self, request: httpx.Request, endless: bool = False) -> AsyncIterator[Opened]:
        response = await self._transport.handle_async_request(request)
        chunks = aiter(cast(httpx.AsyncByteStream, response.stream))
        try:
            yield response, lambda: anext(chunks, b"")
        finally:
            await response.aclose()

    async def wait(self, ready: Callable[[], object], seconds: float | None) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not ready():
                    await self._changed.wait()
        return bool(ready())

    def notify(self) -> None:
        self._changed.set()
        self._changed.clear()

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> Cancel:
        task = asyncio.create_task(work())

        async def cancel() -> None:
            # anyio, below httpx, can swallow a cancellation that coincides with one of its own.
            while task.cancel():
                await asyncio.wait([task], timeout=0.1)

        return cancel

    async def close(self) -> None:
        await self._transport.aclose()


class _Cancelled(BaseException):
    pass


class _Task(threading.Thread):
    cancelled = False
    connection: socket.socket | None = None


def _check_cancelled() -> None:
    if isinstance(task := threading.current_thread(), _Task) and task.cancelled:
        raise _Cancelled


class Threads:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._tls = tls
        self._reset()

    def _reset(self) -> None:
        self._transport = httpx.HTTPTransport(verify=self._tls, limits=LIMITS)
        self._changed = threading.Condition()
        self._pid = os.getpid()

    @asynccontextmanager
    async def open(self, request: httpx.Request, endless: bool = False) -> AsyncIterator[Opened]:
        if self._pid != os.getpid():
            # A forked worker must not write to its parent's connections.
            self._reset()
        _check_cancelled()
        response = self._transport.handle_request(request)
        chunks: Iterator[bytes] = iter(cast(httpx.SyncByteStream, response.stream))
        task = threading.current_thread()

        async def read() -> bytes:
            _check_cancelled()
            return next(chunks, b"")

        try:
            if endless and isinstance(task, _Task):
                task.connection = response.extensions["network_stream"].get_extra_info("socket")
            yield response, read
        finally:
            if isinstance(task, _Task):
                with self._changed:
                    task.connection = None
            response.close()

    async def wait(self, ready: Callable[[], object], seconds: float | None) -> bool:
        def is_ready() -> bool:
            _check_cancelled()
            return bool(ready())

        with self._changed:
            return self._changed.wait_for(is_ready, seconds)

    def notify(self) -> None:
        with self._changed:
            self._changed.notify_all()

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> Cancel:
        def main() -> None:
            with suppress(_Cancelled):
                run(work())

        task = _Task(target=main, name="kvstore", daemon=True)
        task.start()

        async def cancel() -> None:
            # The thread is not joined: a request to a paused node cannot be interrupted, and ends with its timeout.
            with self._changed, suppress(OSError):
                task.cancelled = True
                self._changed.notify_all()
                if task.connection:
                    # Below TLS, whose state belongs to the reading thread.
                    socket.socket.shutdown(task.connection, socket.SHUT_RDWR)

        return cancel

    async def close(self) -> None:
        self._transport.close()


def run(work: Awaitable[T]) -> T:
    """Completes a coroutine that awaits only `Threads`."""
    try:
        next(work.__await__())
    except StopIteration as done:
        return cast(T, done.value)
    raise TypeError("kvstore.Client cannot await; use kvstore.AsyncClient")
