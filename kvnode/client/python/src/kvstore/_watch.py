"""A map that a watch keeps current, across reconnects and `reset` events."""

import json
import logging
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Self

import httpx

from ._calls import MAX_RESPONSE_BYTES, Call, Caller, parsing, pauses, read_reply
from ._drivers import Cancel, now
from ._errors import Error, Refused, Unavailable
from ._keys import Entry, entry_of_item, key_of

# Nodes send a heartbeat every 10 s.
SILENCE_SECONDS = 25.0

log = logging.getLogger("kvstore")


class View:
    """The state that a stream of events describes. After a reset, the old values stay until the new are complete."""

    def __init__(self, every_event: bool = False) -> None:
        # Nodes may repeat an event, which is no change unless `every_event` is set.
        self._every_event = every_event
        self.entries: dict[str, Entry] = {}
        self.cursor: str | None = None
        self.changes = 0
        self._next: dict[str, Entry] | None = {}

    def reconnect(self) -> None:
        if self._next is not None:
            # Only a complete view can resume.
            self._next, self.cursor = {}, None

    def apply(self, event: bytes) -> None:
        fields = {
            name: value.strip() for name, _, value in (line.partition(":") for line in event.decode().split("\n"))
        }
        target = self.entries if self._next is None else self._next
        kind, is_new = fields.get("event"), False
        if kind == "put":
            entry = entry_of_item(json.loads(fields["data"]))
            is_new, target[entry.key] = target.get(entry.key) != entry, entry
        elif kind == "delete":
            is_new = target.pop(key_of(json.loads(fields["data"])["key"]), None) is not None
        elif kind == "reset":
            self._next = {}
        elif kind == "complete":
            is_new = not self.changes or target != self.entries
            self.entries, self._next = target, None
        if kind and (is_new or self._every_event) and self._next is None:
            self.changes += 1
        self.cursor = fields.get("id", self.cursor)


class AsyncWatchedMap(Mapping[str, Entry]):
    """A read-only map of keys to entries. Use it in a `with` block, or call `start` and `close`.

    While no node can be reached it keeps its last values. Once a node refuses the watch, for example because the token
    was revoked, reading it raises `Refused`.
    """

    def __init__(self, caller: Caller, selection: Mapping[str, str | bytes], every_event: bool = False) -> None:
        self._caller, self._selection = caller, selection
        self._view = View(every_event)
        self._seen = 0
        self._task: Cancel | None = None
        self._refusal: Refused | None = None
        self._failure = "no response"
        self._is_connected = False

    @property
    def connected(self) -> bool:
        """Whether a node is sending changes. If not, the values may be stale."""
        return self._is_connected and self._task in self._caller.tasks

    def __getitem__(self, key: str) -> Entry:
        return self._entries()[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self.snapshot())

    def __len__(self) -> int:
        return len(self._entries())

    def snapshot(self) -> dict[str, Entry]:
        """A copy that later changes do not affect."""
        return dict(sorted(self._entries().copy().items()))

    async def start(self) -> None:
        """Starts the watch and waits until the current values are loaded."""
        self._launch()
        try:
            if not self._view.changes and not await self.changed(self._caller.timeout):
                raise Unavailable(f"the watched keys were not loaded in time: {self._failure}")
        except BaseException:
            await self.close()
            raise

    def _launch(self) -> None:
        if self._task is None:
            self._task = self._caller.driver.spawn(self._follow)
            self._caller.tasks.add(self._task)

    async def changed(self, timeout: float | None = None) -> bool:
        """Waits for a change since the last call. Returns False on timeout, or if the map is closed."""
        await self._caller.driver.wait(
            lambda: self._view.changes != self._seen or self._refusal or self._task not in self._caller.tasks, timeout
        )
        self._entries()
        seen, self._seen = self._seen, self._view.changes
        return seen != self._seen

    async def close(self) -> None:
        """Ends the watch."""
        if self._task:
            await self._caller.stop(self._task)
            self._caller.driver.notify()

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def _entries(self) -> dict[str, Entry]:
        if self._refusal:
            raise self._refusal.with_traceback(None)
        return self._view.entries

    async def _follow(self) -> None:
        caller, backoff = self._caller, pauses()
        while not self._refusal:
            endpoint, started = caller.endpoint, now()
            try:
                await self._connect(endpoint)
            except (httpx.TransportError, OSError, Error) as error:
                self._failure = f"{endpoint}: {str(error) or type(error).__name__}"
                log.info("watch interrupted: %s", self._failure)
            self._is_connected = False
            # A cancelled watch ends here, before its node is blamed.
            await caller.sleep(0)
            caller.avoid(endpoint)
            if now() - started > SILENCE_SECONDS:
                backoff = pauses()
            await caller.sleep(next(backoff))

    async def _connect(self, endpoint: str) -> None:
        self._view.reconnect()
        call = Call("GET", "/v1/kv", {"watch": "true", **self._selection, "cursor": self._view.cursor})
        request = self._caller.request(endpoint, call, self._caller.timeout / 3)
        async with self._caller.driver.open(request, endless=True) as (response, read):
            if response.status_code == 200:
                # httpx reads the timeouts again when the body begins.
                request.extensions["timeout"]["read"] = SILENCE_SECONDS
                self._is_connected = True
                return await self._read(read)
            reply = await read_reply(response, read, now() + self._caller.timeout)
        if reply.status < 500 and not reply.is_transient:
            self._refusal = reply.refusal()
            self._caller.driver.notify()
        raise reply.refusal()

    async def _read(self, read: Callable[[], Awaitable[bytes]]) -> None:
        rest = b""
        while len(rest) < MAX_RESPONSE_BYTES and (chunk := await read()):
            *events, rest = (rest + chunk).split(b"\n\n")
            changes = self._view.changes
            with parsing():
                for event in events:
                    self._view.apply(event)
            if changes != self._view.changes:
                self._caller.driver.notify()
