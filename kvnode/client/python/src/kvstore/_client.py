"""The operations of both clients."""

import inspect
import json
import math
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from typing import Any, ClassVar, Self

from . import _batch, _keys
from ._caller import Caller
from ._calls import Call, parsing, pauses, raw
from ._config import File, resolve
from ._drivers import Asyncio, Threads, now
from ._errors import ConditionFailed, OutcomeUnknown, Refused
from ._keys import Entry, Written
from ._lock import DEFAULT_TTL, AsyncLock
from ._watch import AsyncWatchedMap

NewValue = str | bytes | None
Bound = str | bytes | None


class AsyncClient:
    """A client for asyncio. It connects to the cluster that kvctl would use, unless arguments name another.

    The arguments match kvctl's global options. `timeout` limits each request with its retries. Durations are seconds.
    """

    _driver: ClassVar[type[Asyncio | Threads]] = Asyncio

    def __init__(
        self,
        endpoints: str | Sequence[str] = (),
        *,
        context: str | None = None,
        ca_file: File | None = None,
        token_file: File | None = None,
        token: str | None = None,
        timeout: float = 10.0,
    ) -> None:
        if not 0 < timeout < math.inf:
            raise ValueError(f"timeout must be a positive number of seconds, not {timeout}")
        config = resolve(os.environ, endpoints, context, ca_file, token_file, token)
        self._caller = Caller(config, self._driver, timeout)

    async def get(self, key: str | bytes) -> Entry | None:
        """Returns the key's entry, or None if it has no value."""
        try:
            return _keys.entry_of_reply(key, await self._caller.send(_keys.on_key("GET", key)))
        except Refused as error:
            if error.kind == "key-absent":
                return None
            raise

    async def put(
        self,
        key: str | bytes,
        value: str | bytes,
        *,
        ttl: float | None = None,
        keep_ttl: bool = False,
        create: bool = False,
        if_match: str | None = None,
        content_type: str | None = None,
    ) -> Written:
        """Writes a value, which is permanent without `ttl`. With `keep_ttl`, an existing key keeps its expiry time.

        Raises `ConditionFailed` if `create` finds a value, or `if_match` is not the current ETag.
        """
        call = _keys.put(key, value, ttl, keep_ttl, create, if_match, content_type)
        return _keys.written(await self._caller.send(call))

    async def delete(self, key: str | bytes, *, if_match: str | None = None) -> None:
        """Deletes a key. Without `if_match`, it also succeeds if the key has no value."""
        await self._caller.send(_keys.delete(key, if_match))

    async def increment(self, key: str | bytes, by: int = 1, *, ttl: float | None = None) -> int:
        """Adds to a counter and returns the sum. A missing key counts as 0, and only then does `ttl` apply."""
        reply = await self._caller.send(_keys.increment(key, by, ttl))
        with parsing(OutcomeUnknown):
            return int(reply.body)

    async def renew(self, key: str | bytes, ttl: float, *, if_match: str | None = None) -> Written | None:
        """Gives a value a new TTL. Returns None if the key has no value."""
        try:
            return _keys.written(await self._caller.send(_keys.renew(key, ttl, if_match)))
        except Refused as error:
            if error.kind == "key-absent":
                return None
            raise

    async def update(
        self,
        key: str | bytes,
        function: Callable[[bytes | None], NewValue | Awaitable[NewValue]],
        *,
        ttl: float | None = None,
    ) -> Written | None:
        """Atomically replaces a value with `function(value)`, where None stands for no value.

        The function runs again after each conflict, so it must have no side effects. The value keeps its content type,
        and its TTL unless `ttl` is given. Raises `ConditionFailed` if conflicts last for the client's timeout.
        """
        deadline, backoff = now() + self._caller.timeout, pauses()
        while True:
            old = await self.get(key)
            new = function(old.value if old else None)
            if inspect.isawaitable(new):
                new = await new
            try:
                if new is None:
                    if old:
                        await self.delete(key, if_match=old.etag)
                    return None
                if old is None:
                    return await self.put(key, new, ttl=ttl, create=True)
                keep_ttl = ttl is None and old.expires_at is not None
                return await self.put(
                    key, new, ttl=ttl, keep_ttl=keep_ttl, if_match=old.etag, content_type=old.content_type
                )
            except ConditionFailed:
                if now() >= deadline:
                    raise
            await self._caller.sleep(next(backoff) / 10)

    async def batch(self, operations: Iterable[_batch.Operation]) -> list[_batch.BatchResult]:
        """Runs up to 100 operations in one request, not atomically. Those on one key run in their order.

        A write that is rejected, as for its condition, has an `error` in its result. Any other failure is raised.
        """
        if not (listed := list(operations)):
            return []
        call = _batch.build_call(listed)
        return _batch.parse_results(listed, call, await self._caller.send(call))

    async def items(self, prefix: str | bytes = "", *, start: Bound = None, end: Bound = None) -> AsyncIterator[Entry]:
        """Iterates over the entries under a prefix in byte order, a page at a time. It is not a snapshot.

        `start` is the first key of a range, and `end` the first key after it.
        """
        async for entries in self._entry_pages(prefix, start, end):
            for entry in entries:
                yield entry

    async def keys(
        self, prefix: str | bytes = "", *, delimiter: str | bytes | None = None, start: Bound = None, end: Bound = None
    ) -> AsyncIterator[str]:
        """Iterates over the keys under a prefix. Keys that contain `delimiter` after it collapse to a common prefix."""
        query = {"prefix": prefix, "start": start, "end": end, "delimiter": delimiter, "limit": "1000"}
        async for page in self._pages(query):
            with parsing():
                names = [item["key"] for item in page["items"]] + [it["prefix"] for it in page.get("prefixes", [])]
            for key in sorted(map(_keys.key_of, names), key=raw):
                yield key

    async def count(self, prefix: str | bytes = "", *, start: Bound = None, end: Bound = None) -> int:
        """Counts the keys under a prefix."""
        pages = self._pages({"prefix": prefix, "start": start, "end": end, "count": "true"})
        with parsing():
            return sum([int(page["count"]) async for page in pages])

    def watch(self, prefix: str | bytes = "") -> AsyncWatchedMap:
        """A map of the keys under a prefix that follows their changes."""
        return AsyncWatchedMap(self._caller, {"prefix": prefix})

    def watch_key(self, key: str | bytes) -> AsyncWatchedMap:
        """The same for exactly one key, such as the name of an election."""
        return AsyncWatchedMap(self._caller, {"key": key})

    def lock(self, name: str | bytes, *, ttl: float = DEFAULT_TTL, timeout: float | None = None) -> AsyncLock:
        """A lock on the key `name` that is renewed in the background. It expires `ttl` seconds after its holder dies.

        `timeout` limits the wait of a `with` block, which then raises `LockTimeout`.
        """
        return AsyncLock(self._caller, name, None, ttl, timeout)

    def election(
        self, name: str | bytes, value: str | bytes, *, ttl: float = DEFAULT_TTL, timeout: float | None = None
    ) -> AsyncLock:
        """A candidacy: a lock whose holder leads and publishes `value`, usually its address."""
        return AsyncLock(self._caller, name, value, ttl, timeout)

    async def leader(self, name: str | bytes) -> Entry | None:
        """The entry that the leader of an election has published, or None if there is no leader."""
        return await self.get(name)

    async def close(self) -> None:
        """Closes the connections, and ends all watches and renewals. Locks that are still held expire."""
        await self._caller.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _entry_pages(self, prefix: str | bytes, start: Bound, end: Bound) -> AsyncIterator[list[Entry]]:
        query = {"prefix": prefix, "start": start, "end": end, "form": "records", "limit": "1000"}
        async for page in self._pages(query):
            with parsing():
                entries = [_keys.entry_of_item(item) for item in page["items"]]
            yield entries

    async def _pages(self, query: dict[str, str | bytes | None]) -> AsyncIterator[dict[str, Any]]:
        while True:
            reply = await self._caller.send(Call("GET", "/v1/kv", query, {"kv-history": "false"}))
            with parsing():
                page = json.loads(reply.body)
                query["cursor"] = page.get("next")
            yield page
            if not query["cursor"]:
                return
