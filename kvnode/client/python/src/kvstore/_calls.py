"""Calls and replies, independent of the endpoint that serves them."""

import json
import random
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

from ._errors import ConditionFailed, Error, Refused, Unavailable
from ._http import Exchange
from ._retries import NamedWrite

FIRST_PAUSE, LONGEST_PAUSE = 0.05, 1.0
MAX_SMALL_BODY_BYTES = 16 * 1024
MAX_SMALL_BATCH_BYTES = 1024


def raw(text: str | bytes) -> bytes:
    if isinstance(text, str):
        return text.encode("utf-8", "surrogateescape")
    if isinstance(text, bytes):
        return text
    raise TypeError(f"expected str or bytes, not {type(text).__name__}")


def pauses() -> Iterator[float]:
    pause = FIRST_PAUSE
    while True:
        yield random.uniform(pause / 2, pause)
        pause = min(pause * 2, LONGEST_PAUSE)


@dataclass
class Call:
    """A request for any endpoint. Sending the same object again repeats its idempotency key."""

    method: str
    path: str
    query: Mapping[str, str | bytes | None] = field(default_factory=dict)
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes | None = None
    # Whether an attempt may have been applied. A later refusal does not undo that.
    in_doubt: bool = False
    named: NamedWrite | None = None
    # Whether it may be repeated like a read, although it is no GET.
    is_harmless: bool = False
    # Whether it skips the queue of the application's calls.
    is_urgent: bool = False
    uses_lock_pool: bool = False

    @property
    def is_read(self) -> bool:
        return self.method == "GET" or self.is_harmless

    @property
    def may_repeat(self) -> bool:
        return self.is_read or self.named is not None

    @property
    def is_stream(self) -> bool:
        return "watch" in self.query

    @property
    def is_bulk(self) -> bool:
        """Whether a healthy node may take long: a listing, a large batch or a large value."""
        limit = MAX_SMALL_BATCH_BYTES if self.path == "/v1/batch" else MAX_SMALL_BODY_BYTES
        return (self.path == "/v1/kv" and not self.is_stream) or len(self.body or b"") > limit

    @property
    def encoded_key(self) -> str | None:
        """The key of a call on one key."""
        if not self.path.startswith("/v1/kv/"):
            return None
        return self.path.removeprefix("/v1/kv/") or quote(raw(self.query.get("key") or ""))

    def target(self) -> str:
        pairs = [f"{name}={quote(raw(value), safe='')}" for name, value in self.query.items() if value is not None]
        return self.path + ("?" + "&".join(pairs) if pairs else "")

    def for_lease(self) -> "Call":
        """Puts the renewal or release of a lock before the application's calls, here and on the node."""
        self.is_urgent, self.uses_lock_pool, self.headers["Kv-Priority"] = True, True, "lease"
        return self

    def idempotent(self, key: str | bytes, is_update: bool) -> "Call":
        self.named = NamedWrite(raw(key), is_update)
        return self


@dataclass
class Reply:
    status: int
    # By lower-case name.
    headers: Mapping[str, str]
    body: bytes
    # The open response of a watch, which the receiver must close.
    stream: Exchange | None = None

    def problem(self) -> dict[str, Any]:
        """The node's problem document; empty if a load balancer responded."""
        try:
            problem = json.loads(self.body)
        except ValueError:
            return {}
        return problem if isinstance(problem, dict) and "outcome" in problem else {}

    def refusal(self) -> Refused:
        problem = self.problem()
        text = "; ".join(str(problem[name]) for name in ("detail", "hint") if name in problem)
        kind = str(problem.get("type", "")).rpartition(":")[2]
        error = ConditionFailed if self.status == 412 else Refused
        return error(f"{self.status} {kind}: {text}" if problem else f"status {self.status}", self.status, kind)

    @property
    def is_transient(self) -> bool:
        return self.status in (408, 429, 502, 503, 504)

    @property
    def is_result(self) -> bool:
        """Whether this is the result of the operation itself. Nodes look up the idempotency key first."""
        return self.status < 300 or (self.status in (404, 409, 412) and bool(self.problem()) and not self.is_stale)

    @property
    def may_be_applied(self) -> bool:
        default = "not_applied" if self.status < 500 else "unknown"
        return self.status < 300 or self.problem().get("outcome", default) != "not_applied"

    @property
    def is_stale(self) -> bool:
        return self.status == 409 and self.refusal().kind == "stale-request"


@contextmanager
def parsing(error: type[Error] = Unavailable) -> Iterator[None]:
    try:
        yield
    except (ValueError, LookupError, TypeError, AttributeError) as cause:
        raise error(f"unexpected response ({cause!r}); check that the endpoint is a kvnode") from cause
