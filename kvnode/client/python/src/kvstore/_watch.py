"""A map that a watch keeps current, across reconnects and `reset` events."""

import json
import logging
import math
import os
from collections.abc import Iterator, Mapping
from contextlib import closing
from typing import Self

from ._caller import Caller
from ._calls import Call, parsing, pauses
from ._drivers import Task, now
from ._errors import Error, Refused, Unavailable, Untrusted
from ._http import Exchange
from ._keys import Entry, entry_of_item, key_of

# Nodes send a heartbeat every 10 s.
SILENCE_SECONDS = 25.0
# How often an idle watch checks whether other calls have found its node silent.
CHECK_SECONDS = 1.0
# The comment with which a node announces a new ring.
EPOCH_COMMENT = b": epoch "

log = logging.getLogger("kvstore")


class View:
    """The state that a stream of events describes. After a reset, the old values stay until the new are complete."""

    def __init__(self, every_event: bool = False) -> None:
        # Nodes may repeat an event, which is no change unless `every_event` is set.
        self._every_event = every_event
        self.entries: dict[str, Entry] = {}
        self.cursor: str | None = None
        self.changes = 0
        self.is_loaded = False
        self._next: dict[str, Entry] | None = {}

    def for_reload(self) -> "View":
        """A view with the same values that loads them again."""
        view = View(self._every_event)
        view.entries, view.changes = self.entries.copy(), self.changes
        return view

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
            self.entries, self._next, self.is_loaded = target, None, True
        if kind and (is_new or self._every_event) and self._next is None:
            self.changes += 1
        self.cursor = fields.get("id", self.cursor)


class EventStream:
    """The connection that feeds a view. It reconnects when it is read after an error."""

    def __init__(self, caller: Caller, selection: Mapping[str, str | bytes], view: View) -> None:
        self._caller, self._selection, self.view = caller, selection, view
        self._exchange: Exchange | None = None

    @property
    def is_open(self) -> bool:
        return self._exchange is not None

    async def read(self, deadline: float = math.inf) -> None:
        """Connects, or waits briefly for events and applies them."""
        caller = self._caller
        if not (exchange := self._exchange):
            self.view.reconnect()
            query = {"watch": "true", **self._selection, "cursor": self.view.cursor}
            reply = await caller.send(
                Call("GET", "/v1/kv", query, is_urgent=True), min(caller.timeout, deadline - now())
            )
            exchange = self._exchange = reply.stream
            assert exchange
        else:
            caller.refresh_if_due()
            await caller.driver.wait_for_sockets([exchange], min(CHECK_SECONDS, deadline - now()))
            exchange.advance()
        try:
            self._apply_events(exchange)
        except Error:
            caller.endpoints.record_failure(exchange.endpoint, now())
            self.close()
            raise

    def close(self) -> None:
        exchange, self._exchange = self._exchange, None
        if exchange:
            exchange.close()

    def _apply_events(self, exchange: Exchange) -> None:
        *events, exchange.body = exchange.body.split(b"\n\n")
        with parsing():
            for event in events:
                if event.startswith(EPOCH_COMMENT):
                    self._caller.endpoints.record_epoch(event.removeprefix(EPOCH_COMMENT).decode())
                self.view.apply(bytes(event))
        endpoint, heard_at = exchange.endpoint, exchange.last_progress
        if exchange.is_done:
            raise Unavailable(f"{endpoint}: {exchange.error or 'the node ended the watch'}")
        has_failed = self._caller.endpoints.has_failed_between(endpoint, heard_at, now() - CHECK_SECONDS)
        if has_failed or now() > heard_at + SILENCE_SECONDS:
            raise Unavailable(f"{endpoint}: the node is silent")


class AsyncWatchedMap(Mapping[str, Entry]):
    """A read-only map of keys to entries. Use it in a `with` block, or call `start` and `close`.

    While no node can be reached it keeps its last values. While nodes refuse the watch, for example because the token
    was revoked, reading it raises `Refused`.
    """

    def __init__(self, caller: Caller, selection: Mapping[str, str | bytes], every_event: bool = False) -> None:
        self._caller, self._selection = caller, selection
        self._view = View(every_event)
        self._stream = EventStream(caller, selection, self._view)
        self._seen = 0
        self._task: Task | None = None
        # The process that runs the task, and until when readers in a forked child wait for current values.
        self._pid, self._resume_deadline = os.getpid(), 0.0
        self._is_closed = False
        self._refusal: Error | None = None
        self._failure = "no response"

    @property
    def connected(self) -> bool:
        """Whether a node is sending changes. If not, the values may be stale."""
        return self._is_running() and self._stream.is_open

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
            # The stream's own error, which names the cause, comes just after the same timeout.
            await self._wait_until_loaded(self._caller.timeout + 0.1)
            self._entries()
            if not self._view.is_loaded:
                raise Unavailable(f"the watched keys were not loaded in time: {self._failure}")
            self._seen = self._seen or self._view.changes
        except BaseException:
            await self.close()
            raise

    async def changed(self, timeout: float | None = None) -> bool:
        """Waits for a change since the last call. Returns False on timeout, or if the map is closed."""
        if self._is_inherited():
            self._launch()
        await self._caller.driver.wait(
            lambda: self._view.changes != self._seen or self._refusal or not self._is_running(), timeout
        )
        self._entries()
        seen, self._seen = self._seen, self._view.changes
        return seen != self._seen

    async def close(self) -> None:
        """Ends the watch."""
        if self._task and self._is_running():
            self._task.cancel()
        self._is_closed = True
        self._caller.driver.notify()

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def _is_running(self) -> bool:
        return bool(self._task and self._pid == os.getpid() and not self._is_closed and not self._task.done())

    def _is_inherited(self) -> bool:
        return bool(self._task and self._pid != os.getpid() and not (self._is_closed or self._caller.is_closed))

    def _launch(self) -> None:
        with self._caller.process.mutex:
            if self._is_running():
                return
            if self._caller.is_closed:
                raise Error("the client is closed")
            if self._is_inherited():
                self._resume_deadline = now() + self._caller.timeout
            self._view, self._refusal = self._view.for_reload(), None
            stream = self._stream = EventStream(self._caller, self._selection, self._view)
            self._task = self._caller.driver.spawn(lambda: self._follow(stream))
            self._pid, self._is_closed = os.getpid(), False

    async def _resume_after_fork(self) -> None:
        if self._is_inherited():
            self._launch()
        if not self._view.is_loaded:
            await self._wait_until_loaded(self._resume_deadline - now())

    async def _wait_until_loaded(self, seconds: float) -> None:
        await self._caller.driver.wait(lambda: self._view.is_loaded or self._refusal or not self._is_running(), seconds)

    def _entries(self) -> dict[str, Entry]:
        if self._is_inherited():
            raise Error("the watch belongs to the parent process; call `await start()` after the fork")
        if self._refusal:
            raise self._refusal.with_traceback(None)
        return self._view.entries

    async def _follow(self, stream: EventStream) -> None:
        view, backoff, failed_at = stream.view, pauses(), now()
        with closing(stream):
            while True:
                before, pause = (view.changes, view.is_loaded, self._refusal), 0.0
                try:
                    await stream.read()
                    self._refusal = None
                except Error as error:
                    self._record_failure(error)
                    if now() - failed_at > SILENCE_SECONDS:
                        backoff = pauses()
                    failed_at, pause = now(), next(backoff)
                if before != (view.changes, view.is_loaded, self._refusal):
                    self._caller.driver.notify()
                if pause:
                    await self._caller.sleep(pause)

    def _record_failure(self, error: Error) -> None:
        self._failure = str(error)
        log.info("watch interrupted: %s", error)
        is_refused = isinstance(error, Refused) and error.status < 500
        if is_refused or (isinstance(error, Untrusted) and not self._view.changes):
            self._refusal = error
