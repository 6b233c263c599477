"""What no OpenAPI description can say: which parameters go together, and lengths in bytes instead of characters.

schemathesis takes `docs/openapi.json` at its word. Requests that it believes to be right, and that are wrong for one of
these reasons, are left out; all others are sent."""

import schemathesis
from schemathesis.generation.meta import TestPhase

KEY_BYTES = 1024


def length(text):
    return len(str(text).encode("utf-8", "surrogatepass"))


def key_is_wrong(case):
    query, headers = case.query or {}, case.headers or {}
    conditions = [name for name in ("If-Match", "If-None-Match") if name in headers]
    writes = case.method.upper() in ("PUT", "POST", "DELETE")
    is_update = case.method.upper() == "POST" or is_set(query, "keep_ttl")
    return (
        length({**query, **(case.path_parameters or {})}.get("key", "")) > KEY_BYTES
        or writes and len(conditions) == 2
        or writes and "Kv-Operation" in headers and not conditions and not is_update
        or writes and (bool(conditions) or is_update) and query.get("consistency") == "one"
        or "Kv-Sequence" in headers and not (is_update and "Kv-Operation" in headers)
        or writes and "Kv-Issued" in headers and not {"Kv-Operation", "Idempotency-Key"} & set(headers)
        or writes and "Kv-Session" in headers and (is_update or not {"Kv-Operation", "Kv-Issued"} <= set(headers))
        or query.get("op") == "renew" and ("by" in query or "ttl" not in query)
    )


def is_set(query, flag):
    return str(query.get(flag, "false")).lower() not in ("false", "0")


def listing_is_wrong(case):
    query = case.query or {}
    start, end = (str(query.get(name, "")).encode("utf-8", "surrogatepass") for name in ("start", "end"))
    return (
        any(length(query.get(name, "")) > KEY_BYTES + 1 for name in ("prefix", "start", "end"))
        or length(query.get("delimiter", "")) > KEY_BYTES
        or end != b"" and start >= end
        or is_set(query, "values") and int(query.get("limit", 0)) > 100
        or is_set(query, "count") and bool({"delimiter", "limit", "values", "form"} & set(query))
        # Only a watch takes it.
        or "key" in query
    )


def change_is_wrong(case):
    body = case.body if isinstance(case.body, dict) else {}
    names = [name for field in ("add", "drain", "remove") for name in body.get(field, [])]
    return len(set(names)) < len(names) or bool(body.get("abort")) and bool(names)


WRONG = {
    "/v1/kv/{key}": key_is_wrong,
    "/v1/kv/": key_is_wrong,
    "/v1/kv": listing_is_wrong,
    "/v1/admin/ring": change_is_wrong,
}


def is_short(flag):
    """`?verbose`, `=1` and `=0` are taken as well, as people type them; the description has `true` and `false`."""
    values = flag if isinstance(flag, (list, tuple)) else [flag]
    return all(not isinstance(one, bool) and (not one or str(one) in ("0", "1")) for one in values)


@schemathesis.hook
def filter_case(context, case):
    # A watch does not end, and `present` goes with it alone.
    if {"watch", "present"} & set(case.query or {}):
        return False
    # OpenAPI 3.1 cannot describe LOCK and UNLOCK. `api::tests::terraform` checks this `Allow` header instead.
    if case.method.upper() == "OPTIONS" and case.path == "/v1/terraform/{name}":
        return False
    meta = case.meta
    if meta is None or not meta.generation.mode.is_positive:
        flags = ("verbose", "values", "explain", "count", "keep_ttl")
        return not any(is_short((case.query or {}).get(flag, True)) for flag in flags)
    # Why a key reads as it does is reported of deleted keys too; the check for those expects 404 of every read.
    if meta.phase.name == TestPhase.STATEFUL and "explain" in (case.query or {}):
        return False
    # A named write that was made before is answered again and not made again; the same check expects the key to be gone.
    if meta.phase.name == TestPhase.STATEFUL and {"Kv-Operation", "Idempotency-Key"} & set(case.headers or {}):
        return False
    # Any text but an empty one is accepted, also in quotes.
    if str((case.headers or {}).get("Idempotency-Key", "absent")).strip() in ("", '""'):
        return False
    return not WRONG.get(case.path, lambda case: False)(case)
