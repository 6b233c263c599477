"""The requests for single keys, and the values that their responses describe."""

import binascii
import math
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any
from urllib.parse import quote, unquote

from ._calls import Call, Reply, parsing, raw
from ._errors import OutcomeUnknown


@dataclass(frozen=True)
class Written:
    """The result of a write. `etag` is for `if_match`; `version` increases with every write, compared as a string."""

    etag: str
    version: str
    expires_at: datetime | None


@dataclass(frozen=True)
class Entry:
    """A key with its value. Bytes of the key that are not UTF-8 are surrogate escapes, as in file names."""

    key: str
    value: bytes = field(repr=False)
    etag: str
    version: str
    expires_at: datetime | None
    content_type: str | None

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()


def on_key(method: str, key: str | bytes, if_match: str | None = None, **query: str | None) -> Call:
    headers = {} if if_match is None else {"If-Match": if_match}
    if {b".", b".."} & set(raw(key).split(b"/")):
        # URL libraries and load balancers would normalise such a path.
        return Call(method, "/v1/kv/", {"key": key, **query}, headers)
    return Call(method, "/v1/kv/" + quote(raw(key)), query, headers)


def put(
    key: str | bytes,
    value: str | bytes,
    ttl: float | None = None,
    keep_ttl: bool = False,
    create: bool = False,
    if_match: str | None = None,
    content_type: str | None = None,
) -> Call:
    call = on_key("PUT", key, if_match, ttl=duration_text(ttl), keep_ttl="true" if keep_ttl else None)
    call.body = raw(value)
    if create:
        call.headers["If-None-Match"] = "*"
    if content_type:
        call.headers["Content-Type"] = content_type
    # A plain write gets no idempotency key, which would cost it further disk syncs.
    return call.idempotent(key, is_update=keep_ttl) if create or keep_ttl or if_match is not None else call


def delete(key: str | bytes, if_match: str | None) -> Call:
    call = on_key("DELETE", key, if_match)
    return call if if_match is None else call.idempotent(key, is_update=False)


def increment(key: str | bytes, by: int, ttl: float | None) -> Call:
    return on_key("POST", key, op="increment", by=f"{by:d}", ttl=duration_text(ttl)).idempotent(key, is_update=True)


def renew(key: str | bytes, ttl: float, if_match: str | None) -> Call:
    return on_key("POST", key, if_match, op="renew", ttl=duration_text(ttl)).idempotent(key, is_update=True)


def written(reply: Reply) -> Written:
    with parsing(OutcomeUnknown):
        return Written(*_metadata(reply))


def entry_of_reply(key: str | bytes, reply: Reply) -> Entry:
    with parsing():
        name = raw(key).decode("utf-8", "surrogateescape")
        return Entry(name, reply.body, *_metadata(reply), reply.headers.get("content-type"))


def entry_of_item(item: dict[str, Any]) -> Entry:
    etag, value = item["etag"], binascii.a2b_base64(item["value"])
    version, expires_at = item["version"], _time(item.get("expires_at"))
    return Entry(item.get("text") or key_of(item["key"]), value, etag, version, expires_at, item.get("content_type"))


def key_of(encoded: str) -> str:
    return unquote(encoded, errors="surrogateescape")


def _metadata(reply: Reply) -> tuple[str, str, datetime | None]:
    return reply.headers["etag"], reply.headers["kv-version"], _time(reply.headers.get("kv-expires"))


def _time(text: str | None) -> datetime | None:
    return datetime.fromisoformat(text) if text else None


def duration_text(seconds: float | None) -> str | None:
    if seconds is None:
        return None
    if not 0 < seconds < math.inf:
        raise ValueError(f"ttl must be a positive number of seconds, not {seconds}")
    return f"{math.ceil(seconds * 1000)}ms"
