"""The headers that let nodes apply a write at most once, however late an attempt arrives.

A write's issue time is the latest `Kv-Time` plus the monotonic time since, so this machine's wall clock does not matter.
It takes the lowest session that is idle for its key, so that the key stores few results.
"""

import itertools
import threading
import uuid
from dataclasses import dataclass
from weakref import WeakValueDictionary


class ClusterTime:
    def __init__(self) -> None:
        # The latest `Kv-Time` and when it arrived.
        self._latest: tuple[int, float] | None = None

    def observe(self, header: str, now: float) -> None:
        """Notes a response from a node."""
        if header.isdecimal():
            self._latest = int(header), now

    @property
    def is_known(self) -> bool:
        return self._latest is not None

    def seconds_at(self, now: float) -> int | None:
        return latest[0] + int(now - latest[1]) if (latest := self._latest) else None


class NamedWrite:
    """The state that all attempts of a conditional write or an update share. A batch has no `key`."""

    def __init__(self, key: bytes | None, is_update: bool) -> None:
        self.key, self._is_update = key, is_update
        # Whether the write takes a new issue time when its own is stale. It may then be treated as a new write.
        self.may_reissue = False
        self._id = uuid.uuid4().hex
        self._session: Session | None = None
        self._issued: int | None = None
        # The attempts that may have reached the replicas.
        self._attempts = 0
        # A lock's release may resend a renewal that another thread is still sending.
        self._mutex = threading.Lock()

    def begin_attempt(self, sessions: "Sessions", seconds: int | None) -> dict[str, str]:
        """Returns the headers of an attempt."""
        with self._mutex:
            if self.key is not None:
                self._session = self._session or sessions.reserve(self.key)
            issued = self._issued = self._issued if self._attempts else seconds
            self._attempts += 1
        headers = {} if issued is None else {"Kv-Issued": str(issued)}
        if not (session := self._session):
            return headers
        if self._is_update:
            return headers | {"Kv-Operation": session.id, "Kv-Sequence": str(session.number)}
        if issued is not None:
            headers["Kv-Session"] = f"{session.id}:{session.number}"
        return headers | {"Kv-Operation": self._id}

    def retract_attempt(self, is_stale: bool) -> None:
        """Records that the last attempt was not sent, or was refused as stale."""
        with self._mutex:
            self._attempts = 0 if is_stale and self.may_reissue else max(0, self._attempts - 1)

    @property
    def has_fixed_time(self) -> bool:
        return self._attempts > 0

    def finish(self) -> None:
        """Frees the session. A write without a result may be sent again, and keeps it until it is garbage."""
        if self._session:
            self._session.is_busy = False


@dataclass
class Session:
    id: str
    number: int
    is_busy: bool = True


class Sessions:
    """The sessions of one client in one process. One counter numbers the writes of all of them."""

    def __init__(self) -> None:
        self._id, self._numbers, self._mutex = uuid.uuid4().hex, itertools.count(1), threading.Lock()
        self._reserved: WeakValueDictionary[tuple[bytes, int], Session] = WeakValueDictionary()

    def reserve(self, key: bytes) -> Session:
        with self._mutex:
            index = 0
            while (other := self._reserved.get((key, index))) and other.is_busy:
                index += 1
            session = self._reserved[key, index] = Session(f"{self._id}-{index}", next(self._numbers))
            return session
