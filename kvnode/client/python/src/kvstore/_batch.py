"""The operations of a batch, their encoding, and their results."""

import base64
import json
import uuid
from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass, field
from typing import Any
from urllib.parse import quote

from ._calls import Call, Reply, parsing, raw
from ._errors import Error, OutcomeUnknown, Refused, Unavailable
from ._keys import duration_text, key_of
from ._retries import NamedWrite

MAX_OPERATIONS = 100


@dataclass(frozen=True)
class Get:
    """Reads a key in a batch."""

    key: str | bytes


@dataclass(frozen=True)
class Put:
    """Writes a key in a batch. The options are those of `put`."""

    key: str | bytes
    value: str | bytes = field(repr=False)
    _: KW_ONLY
    ttl: float | None = None
    create: bool = False
    if_match: str | None = None
    content_type: str | None = None


@dataclass(frozen=True)
class Delete:
    """Deletes a key in a batch."""

    key: str | bytes
    _: KW_ONLY
    if_match: str | None = None


@dataclass(frozen=True)
class Renew:
    """Gives a value a new TTL in a batch."""

    key: str | bytes
    ttl: float
    _: KW_ONLY
    if_match: str | None = None


Operation = Get | Put | Delete | Renew


@dataclass(frozen=True)
class BatchResult:
    """The result of one operation. `error` is what the single call would raise. A missing key has only its `key`."""

    key: str
    value: bytes | None = field(default=None, repr=False)
    etag: str | None = None
    version: str | None = None
    content_type: str | None = None
    error: Error | None = None


def build_call(operations: Sequence[Operation]) -> Call:
    if len(operations) > MAX_OPERATIONS:
        raise ValueError(f"a batch has at most {MAX_OPERATIONS} operations, not {len(operations)}; split it")
    encoded = [_encode(operation) for operation in operations]
    writes = [each for each in encoded if each["op"] != "get"]
    call = Call("POST", "/v1/batch", headers={"Content-Type": "application/json"}, is_harmless=not writes)
    # Only conditional puts and deletes take the field `operation`. One other write forbids any retry.
    if writes and all(each["op"] != "renew" and each.keys() & {"if_match", "if_none_match"} for each in writes):
        call.named = NamedWrite(None, is_update=False)
        for each in writes:
            each["operation"] = uuid.uuid4().hex
    call.body = json.dumps({"operations": encoded}).encode()
    return call


def _encode(operation: Operation) -> dict[str, str]:
    fields: dict[str, str | None]
    match operation:
        case Get():
            fields = {"op": "get"}
        case Put():
            fields = {
                "op": "put",
                "value": base64.b64encode(raw(operation.value)).decode(),
                "ttl": duration_text(operation.ttl),
                "if_match": operation.if_match,
                "if_none_match": "*" if operation.create else None,
                "content_type": operation.content_type,
            }
        case Delete():
            fields = {"op": "delete", "if_match": operation.if_match}
        case Renew():
            fields = {"op": "renew", "ttl": duration_text(operation.ttl), "if_match": operation.if_match}
        case _:
            raise TypeError(f"expected Get, Put, Delete or Renew, not {type(operation).__name__}")
    return {"key": quote(raw(operation.key))} | {name: value for name, value in fields.items() if value is not None}


def parse_results(operations: Sequence[Operation], call: Call, reply: Reply) -> list[BatchResult]:
    """Returns the results, or raises if one of them is a failure."""
    with parsing(Unavailable if call.is_read else OutcomeUnknown):
        results = [_parse_result(*pair) for pair in zip(operations, json.loads(reply.body)["results"], strict=True)]
    pairs = list(zip(operations, results, strict=True))
    failures = [result for operation, result in pairs if _is_failure(operation, result.error)]
    if not failures:
        return results

    first = failures[0]
    message = f"{len(failures)} of {len(results)} operations failed, first that on {first.key!r}: {first.error}"
    error: Error
    if any(_may_have_written(operation, result) for operation, result in pairs):
        error = OutcomeUnknown(f"the batch may be applied in part; {message}")
    elif isinstance(first.error, Refused):
        error = Refused(message, first.error.status, first.error.kind)
    else:
        error = Unavailable(message)
    error.results = results
    raise error


def _is_failure(operation: Operation, error: Error | None) -> bool:
    """The refusal of a write for its condition or its content is a result. That of a read would pass for no value."""
    is_rejected_write = isinstance(error, Refused) and error.status < 500 and not isinstance(operation, Get)
    return error is not None and not is_rejected_write


def _may_have_written(operation: Operation, result: BatchResult) -> bool:
    return not isinstance(operation, Get) and (result.error is None or isinstance(result.error, OutcomeUnknown))


def _parse_result(operation: Operation, result: dict[str, Any]) -> BatchResult:
    key, etag = key_of(result["key"]), result.get("etag")
    if result["status"] < 300:
        value = base64.b64decode(result["value"]) if isinstance(operation, Get) else None
        return BatchResult(key, value, etag, result.get("version"), result.get("content_type"))
    if result["status"] == 404:
        return BatchResult(key)
    reply = Reply(result["status"], {}, json.dumps(result.get("problem")).encode())
    error: Error = reply.refusal()
    if reply.may_be_applied and not isinstance(operation, Get):
        error = OutcomeUnknown(f"the write may or may not have been applied: {error}")
    elif reply.is_transient:
        error = Unavailable(str(error))
    return BatchResult(key, etag=etag, error=error)
