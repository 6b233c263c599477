"""The queue of a lock's waiters, which the Rust client and kvctl share (docs/adr/0031-clients-hedge-and-queue.md).

A waiter draws a number from a counter, keeps a ticket key alive, and watches the nearest ticket before its own. The
queue decides only who tries next. The lock's own key excludes other holders, so a waiter just tries if the queue fails.
"""

from contextlib import suppress

from . import _batch, _keys
from ._caller import Caller
from ._calls import Call, Reply, parsing, raw
from ._drivers import now
from ._errors import Error

COUNTER_SUFFIX = b".~queue"
COUNTER_TTL = 86400.0
# Ticket keys are reused, which bounds the tombstones of a busy lock.
TICKET_KEYS = 4096
# A waiter counts as the first if this many tickets before its own are gone.
LOOK_BACK = 8
REQUEST_SECONDS = 3.0


class Ticket:
    def __init__(self, caller: Caller, name: str | bytes, ttl: float, deadline: float) -> None:
        self._caller, self._counter, self._ttl, self._deadline = caller, raw(name) + COUNTER_SUFFIX, ttl, deadline
        self._name = raw(name)
        # 0 until a number is drawn.
        self.number = 0
        self._counter_etag = ""
        self._renew_at = 0.0
        self._ahead: int | None = None
        self._is_first = False

    async def has_waiters(self) -> bool:
        # Half of the time is left for the attempt on the lock, whose error is the one to report.
        seconds = min(REQUEST_SECONDS, self._caller.timeout, (self._deadline - now()) / 2)
        with suppress(Error):
            return bool(await self._caller.send(_keys.on_key("GET", self._counter), seconds))
        return False

    async def find_ahead(self, has_moved: bool) -> bytes | None:
        """Joins the queue or stays in it. Returns the ticket or lock to wait for, or None to try the lock."""
        try:
            if not self.number:
                reply = await self._send(_keys.increment(self._counter, 1, COUNTER_TTL))
                with parsing():
                    self.number, self._counter_etag = int(reply.body), reply.headers["etag"]
            if now() >= self._renew_at:
                await self._send(_keys.put(self._key(self.number), str(self.number), self._ttl))
                self._renew_at = now() + self._ttl / 4
            if self._is_first:
                return None
            if self._ahead and not has_moved and await self._read([self._key(self._ahead)]) == [b"%d" % self._ahead]:
                return self._key(self._ahead)
            return await self._look_back()
        except Error:
            return None

    async def leave(self) -> None:
        self._deadline = now() + REQUEST_SECONDS
        with suppress(Error):
            await self._send(_keys.delete(self._key(self.number), None))
            if self._is_first and self._counter_etag:
                # The ETag matches only if nobody has joined since, and the queue is then empty.
                await self._send(_keys.delete(self._counter, self._counter_etag))

    def _key(self, number: int) -> bytes:
        return b"%s.%d" % (self._counter, number % TICKET_KEYS)

    async def _look_back(self) -> bytes | None:
        """Also reads the lock and the counter, which saves two conditional writes that would fail."""
        earlier = range(self.number - 1, 0, -1)[:LOOK_BACK]
        holder, last, *tickets = await self._read([self._name, self._counter, *map(self._key, earlier)])
        if last != b"%d" % self.number:
            self._counter_etag = ""
        for number, ticket in zip(earlier, tickets, strict=True):
            if ticket == b"%d" % number:
                self._ahead = number
                return self._key(number)
        self._is_first = True
        return None if holder is None else self._name

    async def _read(self, keys: list[bytes]) -> list[bytes | None]:
        gets = [_batch.Get(key) for key in keys]
        call = _batch.build_call(gets)
        return [result.value for result in _batch.parse_results(gets, call, await self._send(call))]

    async def _send(self, call: Call) -> Reply:
        # A ticket that is written twice costs at most some waiting.
        call.is_harmless = call.named is None
        return await self._caller.send(call, min(REQUEST_SECONDS, self._caller.timeout, self._deadline - now()))
