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
    writes = case.method.upper() in ("PUT", "DELETE")
    return (
        length((case.path_parameters or {}).get("key", "")) > KEY_BYTES
        or writes and len(conditions) == 2
        or writes and "Kv-Operation" in headers and not conditions
        or writes and bool(conditions) and query.get("consistency") == "one"
    )


def listing_is_wrong(case):
    query = case.query or {}
    start, end = (str(query.get(name, "")).encode("utf-8", "surrogatepass") for name in ("start", "end"))
    with_values = str(query.get("values", "false")).lower() not in ("false", "0")
    return (
        any(length(query.get(name, "")) > KEY_BYTES + 1 for name in ("prefix", "start", "end"))
        or end != b"" and start >= end
        or with_values and int(query.get("limit", 0)) > 100
    )


def change_is_wrong(case):
    body = case.body if isinstance(case.body, dict) else {}
    names = [name for field in ("add", "drain", "remove") for name in body.get(field, [])]
    return len(set(names)) < len(names) or bool(body.get("abort")) and bool(names)


WRONG = {
    "/v1/kv/{key}": key_is_wrong,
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
    meta = case.meta
    if meta is None or not meta.generation.mode.is_positive:
        return not any(is_short((case.query or {}).get(flag, True)) for flag in ("verbose", "values", "explain"))
    # Why a key reads as it does is reported of deleted keys too; the check for those expects 404 of every read.
    if meta.phase.name == TestPhase.STATEFUL and "explain" in (case.query or {}):
        return False
    # A named write that was made before is answered again and not made again; the same check expects the key to be gone.
    if meta.phase.name == TestPhase.STATEFUL and "Kv-Operation" in (case.headers or {}):
        return False
    return not WRONG.get(case.path, lambda case: False)(case)
