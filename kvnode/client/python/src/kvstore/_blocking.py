"""The blocking API: the coroutines of the asyncio classes, run on the driver for threads."""

import functools
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from ._client import AsyncClient, Bound
from ._drivers import Threads, run
from ._keys import Entry
from ._lock import AsyncLock
from ._watch import AsyncWatchedMap

P = ParamSpec("P")
T = TypeVar("T")
U = TypeVar("U")


def _wrap(method: Callable[Concatenate[Any, P], T], convert: Callable[[T], U]) -> Callable[Concatenate[Any, P], U]:
    @functools.wraps(method)
    def wrapper(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> U:
        return convert(method(self._inner, *args, **kwargs))

    return wrapper


def _blocking(method: Callable[Concatenate[Any, P], Awaitable[T]]) -> Callable[Concatenate[Any, P], T]:
    return _wrap(method, run)


def _iterating(method: Callable[Concatenate[Any, P], AsyncIterator[T]]) -> Callable[Concatenate[Any, P], Iterator[T]]:
    def iterate(items: AsyncIterator[T]) -> Iterator[T]:
        while (item := run(anext(items, None))) is not None:
            yield item

    return _wrap(method, iterate)


class Lock:
    """The blocking form of `AsyncLock`. A thread renews the lease."""

    def __init__(self, inner: AsyncLock) -> None:
        self._inner = inner

    acquire = _blocking(AsyncLock.acquire)
    release = _blocking(AsyncLock.release)
    wait_lost = _blocking(AsyncLock.wait_lost)

    @property
    def token(self) -> str:
        """The fencing token. Every later holder has a greater one, compared as strings."""
        return self._inner.token

    @property
    def held(self) -> bool:
        """Whether the lease is still running."""
        return self._inner.held

    def check(self) -> None:
        """Raises `LockLost` unless the lock is held."""
        self._inner.check()

    def __enter__(self) -> Self:
        self.acquire()
        return self

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        run(self._inner.__aexit__(error))


class WatchedMap(Mapping[str, Entry]):
    """The blocking form of `AsyncWatchedMap`. A thread updates it, so loop over a `snapshot()`."""

    def __init__(self, inner: AsyncWatchedMap) -> None:
        self._inner = inner

    start = _blocking(AsyncWatchedMap.start)
    changed = _blocking(AsyncWatchedMap.changed)
    close = _blocking(AsyncWatchedMap.close)

    @property
    def connected(self) -> bool:
        """Whether a node is sending changes. If not, the values may be stale."""
        return self._inner.connected

    def snapshot(self) -> dict[str, Entry]:
        """A copy that later changes do not affect."""
        return self._current().snapshot()

    def __getitem__(self, key: str) -> Entry:
        return self._current()[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self._current())

    def __len__(self) -> int:
        return len(self._current())

    def _current(self) -> AsyncWatchedMap:
        run(self._inner._resume_after_fork())
        return self._inner

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class _ThreadedClient(AsyncClient):
    _driver = Threads


def _constructor(make: Callable[P, AsyncClient]) -> Callable[Concatenate[Any, P], None]:
    @functools.wraps(AsyncClient.__init__)
    def construct(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> None:
        self._inner = make(*args, **kwargs)

    return construct


class Client:
    """A blocking client with the arguments and methods of `AsyncClient`. Threads may share it."""

    __init__ = _constructor(_ThreadedClient)

    get = _blocking(AsyncClient.get)
    put = _blocking(AsyncClient.put)
    delete = _blocking(AsyncClient.delete)
    increment = _blocking(AsyncClient.increment)
    renew = _blocking(AsyncClient.renew)
    update = _blocking(AsyncClient.update)
    batch = _blocking(AsyncClient.batch)
    _entry_pages = _iterating(AsyncClient._entry_pages)
    keys = _iterating(AsyncClient.keys)
    count = _blocking(AsyncClient.count)
    watch = _wrap(AsyncClient.watch, WatchedMap)
    watch_key = _wrap(AsyncClient.watch_key, WatchedMap)
    lock = _wrap(AsyncClient.lock, Lock)
    election = _wrap(AsyncClient.election, Lock)
    leader = _blocking(AsyncClient.leader)
    close = _blocking(AsyncClient.close)

    def items(self, prefix: str | bytes = "", *, start: Bound = None, end: Bound = None) -> Iterator[Entry]:
        """Iterates over the entries under a prefix, like `AsyncClient.items`."""
        # Running a coroutine for each entry would take a tenth of the time.
        for entries in self._entry_pages(prefix, start, end):
            yield from entries

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
