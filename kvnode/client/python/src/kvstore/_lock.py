"""A lock with a lease and a fencing token. It excludes `kvctl lock` and the Rust client's lock of the same name.

The lock is held while its key has a value, and ownership is decided by the ETag. A lease is counted from before the
first attempt of the request that granted it, so it ends here before it ends in the cluster.
"""

import logging
import math
import os
import socket
import threading
from contextlib import closing, suppress
from dataclasses import dataclass, field
from typing import Self

from . import _keys
from ._caller import Caller
from ._calls import Call, raw
from ._drivers import Task, now
from ._errors import ConditionFailed, Error, LockLost, LockTimeout, OutcomeUnknown, Refused, Unavailable, Untrusted
from ._queue import Ticket
from ._watch import EventStream, View

DEFAULT_TTL, MIN_TTL = 15.0, 1.0
# A waiter renews its ticket this often, and checks without its watch, in case the node that serves it hangs.
POLL_SECONDS = 2.0
# The time for the requests of a very short wait, and for the last attempt at the end of any wait.
MIN_ACQUIRE_SECONDS, LAST_ATTEMPT_SECONDS = 1.0, 0.25
RETRY_SECONDS = 0.2

log = logging.getLogger("kvstore")


@dataclass
class _Lease:
    token: str
    etag: str
    ends: float
    # The acquisition or renewal whose result is not known yet, and when it was first sent.
    renewal: tuple[Call, float] | None = None
    renewer: Task | None = None
    is_over: bool = False
    error: Error | None = None
    pid: int = field(default_factory=os.getpid)
    thread: int = field(default_factory=threading.get_ident)

    def left(self) -> float:
        """Seconds until the end. Once that was 0, a late renewal does not revive the lease. A forked child has 0."""
        if (left := self.ends - now()) <= 0 or self.pid != os.getpid():
            self.is_over = True
        return 0.0 if self.is_over else left


class _KeyWatch:
    """Waits for keys to disappear, one after the other. It keeps its connection while the key stays the same."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self._watched: tuple[str | bytes, EventStream] | None = None

    async def wait_until_absent(self, key: str | bytes, deadline: float) -> bool:
        if not self._watched or self._watched[0] != key:
            self.close()
            # After a short tenure, the watch may report only the deletion of a value that it never showed.
            self._watched = key, EventStream(self._caller, {"key": key}, View(every_event=True))
        stream = self._watched[1]
        seen = stream.view.changes
        try:
            while now() < deadline:
                await stream.read(deadline)
                if stream.view.changes != seen and not stream.view.entries:
                    return True
        except Error as error:
            pause = POLL_SECONDS if isinstance(error, Refused) else RETRY_SECONDS
            await self._caller.sleep(min(pause, deadline - now()))
        return False

    def close(self) -> None:
        if self._watched:
            self._watched[1].close()


class AsyncLock:
    """Use it in a `with` block, or call `acquire` and `release`. It is not reentrant: use one object per holder."""

    def __init__(
        self, caller: Caller, name: str | bytes, value: str | bytes | None, ttl: float, timeout: float | None = None
    ) -> None:
        if not MIN_TTL <= ttl < math.inf:
            raise ValueError(f"a lock's ttl must be at least {MIN_TTL:g} second, not {ttl}")
        self._caller, self._name, self._ttl = caller, name, ttl
        self._value, self._timeout = value, timeout
        self._leaving_queue: Task | None = None
        self._lease: _Lease | None = None

    @property
    def token(self) -> str:
        """The fencing token. Every later holder has a greater one, compared as strings."""
        if not self._lease:
            raise LockLost(f"lock {self._name!r} is not acquired")
        return self._lease.token

    @property
    def held(self) -> bool:
        """Whether the lease is still running. This reads the clock, so it is correct right after a pause."""
        return bool(self._lease and self._lease.left())

    def check(self) -> None:
        """Raises `LockLost` unless the lock is held."""
        if not self.held:
            cause = f" (its renewal failed: {self._lease.error})" if self._lease and self._lease.error else ""
            raise LockLost(f"lock {self._name!r} is not held{cause}; another process may have it")

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until the lock is lost or released. Returns False if it is still held after `timeout` seconds."""
        deadline = math.inf if timeout is None else now() + timeout
        while (lease := self._lease) and lease.left() and now() < deadline:
            await self._caller.driver.wait(lambda: not self.held, min(lease.left(), deadline - now(), POLL_SECONDS))
        return not self.held

    async def acquire(self, timeout: float | None = None) -> str:
        """Waits for the lock, also through outages, and returns the fencing token. `timeout=0` tries once."""
        if self.held:
            raise RuntimeError(f"lock {self._name!r} is already held by this object")
        await self.release()
        try:
            return await self._acquire(self._timeout if timeout is None else timeout)
        except BaseException:
            # Ctrl-C can arrive after the lock was taken, for example while the renewing thread starts.
            if (lease := self._lease) and not lease.renewer and lease.thread == threading.get_ident():
                self._lease = None
                self._abandon(lease)
            raise

    async def _acquire(self, timeout: float | None) -> str:
        if timeout is not None and timeout <= 0:
            lease = await self._try(now() + self._caller.timeout, may_retry=False)
        else:
            lease = await self._wait_in_queue(math.inf if timeout is None else now() + timeout)
        if not lease:
            raise LockTimeout(f"lock {self._name!r} was not free within {timeout} s")
        lease.renewer = self._caller.driver.spawn(lambda: self._keep(lease))
        return lease.token

    async def release(self) -> None:
        """Frees the lock if this object still owns it. If no node confirms that, the lock expires by itself."""
        lease, self._lease = self._lease, None
        if not lease or lease.pid != os.getpid():
            return
        try:
            self._caller.driver.notify()
            if lease.renewer:
                lease.renewer.cancel()
            await self._delete(lease)
        except BaseException:
            self._abandon(lease)
            raise
        # The event loop may end next, and a ticket that stays would delay the next waiter.
        await self._wait_until_left_queue()

    async def __aenter__(self) -> Self:
        await self.acquire()
        return self

    async def __aexit__(self, error: type[BaseException] | None, *_: object) -> None:
        """Releases the lock, and raises `LockLost` if the block outlived the lease."""
        try:
            if error is None and self._lease:
                self.check()
        finally:
            await self.release()

    def _lease_call(self, etag: str | None) -> Call:
        """Builds the write that takes the lock, or renews the lease with this ETag."""
        value = f"{socket.gethostname()}:{os.getpid()}" if self._value is None else self._value
        call = _keys.put(self._name, value, self._ttl, create=etag is None, if_match=etag)
        assert call.named
        # A long lease must outlast an outage. The condition excludes other holders even if a retry counts as new.
        call.named.may_reissue = True
        call.uses_lock_pool = True
        return call.for_lease() if etag else call

    async def _wait_in_queue(self, deadline: float) -> _Lease | None:
        limit = max(deadline, now() + MIN_ACQUIRE_SECONDS)
        ticket = Ticket(self._caller, self._name, 3 * POLL_SECONDS, limit)
        if not await ticket.has_waiters() and (lease := await self._try(limit)):
            return lease
        try:
            if lease := await self._take_in_turn(ticket, deadline, limit):
                return lease
        finally:
            self._leaving_queue = self._caller.try_spawn(ticket.leave, is_cleanup=True) if ticket.number else None
        # The lock may be free behind the ticket of a waiter that has died.
        with suppress(Unavailable, OutcomeUnknown):
            if lease := await self._try(max(limit, now() + LAST_ATTEMPT_SECONDS), may_retry=False):
                return lease
            await self._wait_until_left_queue()
        return None

    async def _take_in_turn(self, ticket: Ticket, deadline: float, limit: float) -> _Lease | None:
        with closing(_KeyWatch(self._caller)) as watch:
            has_moved = False
            while now() < deadline:
                ahead = await ticket.find_ahead(has_moved)
                try:
                    if not ahead and (lease := await self._try(limit)):
                        return lease
                except (Unavailable, OutcomeUnknown):
                    if now() < deadline:
                        raise
                has_moved = await watch.wait_until_absent(ahead or raw(self._name), min(deadline, now() + POLL_SECONDS))
        return None

    async def _wait_until_left_queue(self) -> None:
        leaving, self._leaving_queue = self._leaving_queue, None
        if leaving:
            await self._caller.driver.wait(leaving.done, LAST_ATTEMPT_SECONDS)

    async def _try(self, limit: float, may_retry: bool = True) -> _Lease | None:
        """Returns None if the lock is taken. If it is interrupted, it frees whatever it may have taken."""
        while True:
            call, sent = self._lease_call(None), now()
            lease = _Lease("", "", sent + self._ttl, (call, sent))
            try:
                written = await self._send_acquisition(call, limit, may_retry)
                lease.token, lease.etag, lease.renewal = written.version, written.etag, None
                if 0 < lease.left() < self._ttl * 2 / 3:
                    await self._renew(lease)
                if lease.left():
                    self._lease = lease
                    return lease
                await self._delete(lease)
            except ConditionFailed:
                return None
            except BaseException:
                if call.in_doubt:
                    self._abandon(lease)
                raise
            if now() >= limit or not may_retry:
                return None

    async def _send_acquisition(self, call: Call, limit: float, may_retry: bool) -> _keys.Written:
        """An attempt with an unknown outcome is repeated, not replaced."""
        while True:
            try:
                # Not limited by the TTL: impatient waiters would keep a slow cluster busy with new connections.
                return _keys.written(await self._caller.send(call, min(self._caller.timeout, limit - now())))
            except (Unavailable, OutcomeUnknown) as error:
                if not may_retry or isinstance(error, Untrusted):
                    raise
                await self._caller.sleep(min(MIN_TTL / 2, limit - now()))
                if now() >= limit:
                    raise
                log.warning("cannot acquire a lock, retrying: %s", error)

    def _abandon(self, lease: _Lease) -> None:
        lease.is_over = True
        if lease.pid == os.getpid():
            self._caller.try_spawn(lambda: self._delete(lease), is_cleanup=True)

    async def _keep(self, lease: _Lease) -> None:
        while lease.left():
            await self._caller.sleep(lease.left() - self._ttl * 2 / 3)
            await self._renew(lease)
        self._caller.driver.notify()

    async def _renew(self, lease: _Lease) -> None:
        """Extends the lease, or returns when it has ended."""
        call, sent = lease.renewal = self._lease_call(lease.etag), now()
        while left := lease.left():
            try:
                reply = await self._caller.send(call, min(left, self._caller.timeout))
                lease.etag, lease.renewal, lease.error = _keys.written(reply).etag, None, None
            except ConditionFailed as error:
                log.warning("lost a lock: %s", error)
                lease.is_over, lease.renewal, lease.error = True, None, error
            except Error as error:
                # Even a refused token may be replaced in its file before the lease ends.
                log.warning("cannot renew a lock: %s", error)
                lease.error = error if lease.left() else lease.error or error
                await self._caller.sleep(min(lease.left(), self._ttl / 20))
            else:
                if lease.left():
                    lease.ends = sent + self._ttl
                return

    async def _delete(self, lease: _Lease) -> None:
        deadline = now() + min(self._caller.timeout, self._ttl)
        try:
            with suppress(ConditionFailed):
                # Only the renewal's result has the current ETag.
                if renewal := lease.renewal:
                    lease.etag = _keys.written(await self._caller.send(renewal[0], deadline - now())).etag
                    lease.renewal = None
                await self._caller.send(_keys.delete(self._name, lease.etag).for_lease(), deadline - now())
        except Error as error:
            log.warning("cannot release a lock, which will expire instead: %s", error)
