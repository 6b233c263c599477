"""A program that uses the client while a library replaces parts of `socket`, `ssl` and `threading`.

Usage: patched.py LIBRARY WHEN KEY STALLED_ENDPOINT. WHEN is `first`, or `late` to patch after the client was created,
as in a worker of `gunicorn --preload`.
"""

import sys
from importlib import import_module
from typing import Any


def patch(library: str) -> None:
    if library == "gevent":
        import_module("gevent.monkey").patch_all()
    elif library == "eventlet":
        import_module("eventlet").monkey_patch()
    else:
        import_module("truststore").inject_into_ssl()


def check_calls_reuse_connections(kv: Any, key: str) -> None:
    events: list[str] = []
    sys.addaudithook(lambda event, _: events.append(event))
    for number in range(1, 41):
        assert kv.increment(f"{key}/count") == number
    # Hedging and the search for other nodes open some.
    assert 0 < events.count("socket.connect") < 20, events.count("socket.connect")
    kv.put(f"{key}/large", b"x" * 900_000)
    assert len(kv.get(f"{key}/large").value) == 900_000


def check_background_work_ends(kv: Any, key: str) -> None:
    import time

    from kvstore import Client

    own: Any = Client()
    with own, own.watch(f"{key}/watched") as watched, own.lock(f"{key}/lock") as lock:
        kv.put(f"{key}/watched", "new")
        while f"{key}/watched" not in watched:
            time.sleep(0.02)
        assert lock.held
        tasks = list(own._inner._caller.driver._threads)
    assert tasks and kv.get(f"{key}/lock") is None
    while any(task in task.driver._threads for task in tasks):
        time.sleep(0.02)


def check_stalled_put_times_out_without_spinning(endpoint: str) -> None:
    import threading
    import time

    import kvstore

    has_run = threading.Event()
    with kvstore.Client(endpoint, timeout=3) as kv:
        threading.Timer(0.3, has_run.set).start()
        before = time.process_time()
        try:
            kv.put("large", b"x" * 8_000_000)
        except kvstore.OutcomeUnknown:
            assert has_run.is_set() and time.process_time() - before < 1
        else:
            raise AssertionError("nobody has read this put")


def main(library: str, when: str, key: str, stalled_endpoint: str) -> None:
    if when == "first":
        patch(library)
    import kvstore

    with kvstore.Client() as kv:
        if when == "late":
            patch(library)
        check_calls_reuse_connections(kv, key)
        check_background_work_ends(kv, key)
    check_stalled_put_times_out_without_spinning(stalled_endpoint)


if __name__ == "__main__":
    main(*sys.argv[1:])
