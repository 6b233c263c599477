"""All waiting and background work, once for asyncio and once for threads.

The coroutines of `Threads` block instead of suspending, so `run` can complete any logic that awaits only them.
A driver belongs to one process, but not to one event loop.
"""

import asyncio
import os
import selectors
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from typing import Any, Protocol, TypeVar, cast

T = TypeVar("T")
Work = Callable[[], Coroutine[Any, Any, None]]

INITIAL_CONCURRENT_CALLS, MAX_CONCURRENT_CALLS = 8, 64
SLOT_GROWTH_SECONDS = 0.05
# How soon a background thread that waits for a socket notices that it was cancelled.
CANCEL_CHECK_SECONDS = 0.5


def now() -> float:
    """Seconds on a monotonic clock. On Linux it includes suspension, during which leases also run out."""
    return time.clock_gettime(time.CLOCK_BOOTTIME) if hasattr(time, "CLOCK_BOOTTIME") else time.monotonic()


class Selectable(Protocol):
    wants_to_write: bool

    def fileno(self) -> int: ...


class Task(Protocol):
    def cancel(self) -> object: ...

    def done(self) -> bool: ...


class Driver(Protocol):
    async def wait_for_sockets(self, sockets: Sequence[Selectable], seconds: float) -> None:
        """Returns when a socket is ready or the time is over, and possibly earlier."""

    async def wait(self, ready: Callable[[], object], seconds: float | None) -> bool:
        """Waits until `ready()`, which is evaluated after each `notify`. Returns False on timeout."""

    def notify(self) -> None: ...

    def call_slot(self, seconds: float) -> AbstractAsyncContextManager[bool]:
        """Waits until another call may run. Gives False on timeout."""

    def spawn(self, work: Work, is_cleanup: bool = False) -> Task:
        """Runs work in the background, and calls `notify` at its end."""

    async def close(self, seconds: float) -> None:
        """Waits this long for cleanups, and cancels all other work."""


def _select(sockets: Sequence[Selectable], seconds: float) -> None:
    # Unlike epoll, poll needs no descriptor of its own. Windows has only select.
    with getattr(selectors, "PollSelector", selectors.SelectSelector)() as selector:
        for each in sockets:
            selector.register(each.fileno(), selectors.EVENT_WRITE if each.wants_to_write else selectors.EVENT_READ)
        selector.select(seconds)


class _CallSlots(asyncio.Semaphore):
    """The limit on the concurrent calls of one event loop, which grows while calls wait.

    Each slot needs a connection, whose handshake costs the CPU time of about ten calls. That pays only if the loop
    would otherwise be idle, so the limit doubles in that case. In a busy process it grows by one if calls are slow.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(INITIAL_CONCURRENT_CALLS)
        self.loop, self._limit, self._is_growth_due = loop, INITIAL_CONCURRENT_CALLS, False
        self.finished_calls = 0

    def schedule_growth(self) -> None:
        if not self._is_growth_due and self._limit < MAX_CONCURRENT_CALLS and self.locked():
            self._is_growth_due, self.finished_calls = True, 0
            self.loop.call_later(SLOT_GROWTH_SECONDS, self._grow, now(), time.process_time())

    def _grow(self, scheduled_at: float, cpu_seconds_before: float) -> None:
        # A late timer means that the process has waited for a CPU.
        late_seconds = now() - scheduled_at - SLOT_GROWTH_SECONDS
        was_idle = late_seconds + time.process_time() - cpu_seconds_before < SLOT_GROWTH_SECONDS / 4
        are_calls_slow = self.finished_calls < 2 * self._limit
        for _ in range(min(self._limit if was_idle else int(are_calls_slow), MAX_CONCURRENT_CALLS - self._limit)):
            self._limit += 1
            self.release()
        self._is_growth_due = False
        self.schedule_growth()


class Asyncio:
    def __init__(self) -> None:
        self._pid = os.getpid()
        self._waiters: dict[asyncio.Event, Callable[[], object]] = {}
        # Each task, and whether it is a cleanup.
        self._tasks: dict[asyncio.Task[None], bool] = {}
        self._slots: _CallSlots | None = None

    async def wait_for_sockets(self, sockets: Sequence[Selectable], seconds: float) -> None:
        loop, woken = asyncio.get_running_loop(), asyncio.Event()
        timer, registered = loop.call_later(seconds, woken.set), []
        try:
            for each in sockets:
                (loop.add_writer if each.wants_to_write else loop.add_reader)(each.fileno(), woken.set)
                registered.append((loop.remove_writer if each.wants_to_write else loop.remove_reader, each.fileno()))
            await woken.wait()
        except NotImplementedError:
            # The default loop of Windows cannot wait for readiness. Short waits leave its executor to others.
            await asyncio.to_thread(_select, sockets, min(seconds, 0.02))
        finally:
            timer.cancel()
            # A forked child shares the loop's epoll instance with its parent.
            if self._pid == os.getpid():
                for remove, descriptor in registered:
                    remove(descriptor)

    async def wait(self, ready: Callable[[], object], seconds: float | None) -> bool:
        self._waiters[woken := asyncio.Event()] = ready
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    while not ready():
                        await woken.wait()
                        woken.clear()
        finally:
            del self._waiters[woken]
        return bool(ready())

    def notify(self) -> None:
        for woken, ready in list(self._waiters.items()):
            if ready():
                woken.set()

    @asynccontextmanager
    async def call_slot(self, seconds: float) -> AsyncIterator[bool]:
        loop, is_acquired = asyncio.get_running_loop(), False
        if not self._slots or self._slots.loop is not loop:
            self._slots = _CallSlots(loop)
        slots = self._slots
        slots.schedule_growth()
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds) if slots.locked() else nullcontext():
                    is_acquired = await slots.acquire()
            yield is_acquired
        finally:
            if is_acquired:
                slots.finished_calls += 1
                slots.release()

    def spawn(self, work: Work, is_cleanup: bool = False) -> Task:
        def forget(task: asyncio.Task[None]) -> None:
            del self._tasks[task]
            self.notify()

        task = asyncio.get_running_loop().create_task(work())
        self._tasks[task] = is_cleanup
        task.add_done_callback(forget)
        return task

    async def close(self, seconds: float) -> None:
        try:
            await self.wait(lambda: not any(self._tasks.values()), seconds)
        finally:
            tasks = [task for task in self._tasks if task.get_loop() is asyncio.get_running_loop() and task.cancel()]
        if tasks:
            await asyncio.wait(tasks)


class _Cancelled(BaseException):
    pass


class _Thread(threading.Thread):
    driver: "Threads"
    is_over = False

    def cancel(self) -> None:
        self.is_over = True
        self.driver.notify()

    def done(self) -> bool:
        return self.is_over


def check_cancelled() -> None:
    """Ends the current background thread if it was cancelled."""
    if isinstance(thread := threading.current_thread(), _Thread) and thread.is_over:
        raise _Cancelled


class Threads:
    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._threads: set[_Thread] = set()

    async def wait_for_sockets(self, sockets: Sequence[Selectable], seconds: float) -> None:
        _select(sockets, min(seconds, CANCEL_CHECK_SECONDS))
        check_cancelled()

    async def wait(self, ready: Callable[[], object], seconds: float | None) -> bool:
        def is_ready() -> bool:
            check_cancelled()
            return bool(ready())

        with self._changed:
            return self._changed.wait_for(is_ready, seconds)

    def notify(self) -> None:
        with self._changed:
            self._changed.notify_all()

    def call_slot(self, seconds: float) -> AbstractAsyncContextManager[bool]:
        # The application's threads already bound its calls.
        return nullcontext(True)

    def spawn(self, work: Work, is_cleanup: bool = False) -> Task:
        def main() -> None:
            try:
                with suppress(_Cancelled):
                    run(work())
            finally:
                with self._changed:
                    self._threads.discard(thread)
                    thread.cancel()

        # A program that ends with Ctrl-C still waits for its cleanups.
        thread = _Thread(target=main, name="kvstore", daemon=not is_cleanup)
        thread.driver = self
        with self._changed:
            thread.start()
            self._threads.add(thread)
        return thread

    async def close(self, seconds: float) -> None:
        try:
            await self.wait(lambda: all(thread.daemon for thread in self._threads), seconds)
        finally:
            for thread in list(self._threads):
                thread.cancel()


def run(work: Awaitable[T]) -> T:
    """Completes a coroutine that awaits only `Threads`."""
    try:
        next(work.__await__())
    except StopIteration as done:
        return cast(T, done.value)
    raise TypeError("kvstore.Client cannot await; use kvstore.AsyncClient")
