"""The watched map."""

import re
import threading
import time

import kvstore
import pytest
from conftest import Connect
from kvstore._watch import View
from nodes import PATIENCE, eventually
from proxy import Exchange, Proxy, block


def texts(watched: kvstore.WatchedMap) -> dict[str, str]:
    return {key.rpartition("/")[2]: entry.text for key, entry in watched.snapshot().items()}


def test_the_map_follows_changes_and_closing_ends_its_thread(kv: kvstore.Client, key: str) -> None:
    kv.put(f"{key}/a", "1")
    with kv.watch(f"{key}/") as watched, kv.watch_key(f"{key}/a") as one:
        assert texts(watched) == {"a": "1"} and watched.connected and not watched.changed(0)
        kv.put(f"{key}/ab", "2")
        assert watched.changed(PATIENCE) and texts(watched) == {"a": "1", "ab": "2"}
        kv.delete(f"{key}/a")
        eventually(lambda: texts(watched) == {"ab": "2"} and texts(one) == {})
        watched.changed(0)
    assert not watched.changed() and not watched.connected
    for thread in threading.enumerate():
        if thread.name == "kvstore":
            # Less than the interval of heartbeats, which would also wake it.
            thread.join(8)
            assert not thread.is_alive()


@pytest.mark.parametrize("reset", [False, True])
def test_changes_during_an_outage_arrive(connect: Connect, proxy: Proxy, key: str, reset: bool) -> None:
    def expire_cursor(exchange: Exchange) -> None:
        # The cursor of a watcher that has seen nothing, to which nodes respond with `reset`.
        exchange.target = re.sub("&cursor=[^&]*", "", exchange.target) + "&cursor=AQAA"

    kv = connect()
    kv.put(f"{key}/gone", "1")
    kv.put(f"{key}/kept", "1")
    with connect(proxy.endpoint).watch(key) as watched:
        proxy.always = block
        proxy.cut()
        eventually(lambda: not watched.connected)
        kv.delete(f"{key}/gone")
        kv.put(f"{key}/new", "2")
        assert texts(watched) == {"gone": "1", "kept": "1"}
        proxy.always = expire_cursor if reset else lambda _: None
        eventually(lambda: texts(watched) == {"kept": "1", "new": "2"})


def test_an_idle_watch_outlasts_the_request_timeout(connect: Connect, proxy: Proxy, key: str) -> None:
    with connect(proxy.endpoint, timeout=2).watch(key) as watched:
        requests = len(proxy.seen)
        assert not watched.changed(1) and len(proxy.seen) == requests


def test_a_refused_watch_raises(connect: Connect, proxy: Proxy, key: str) -> None:
    with connect(proxy.endpoint).watch(key) as watched:
        proxy.always = lambda exchange: exchange.headers.update(Authorization="Bearer revoked")
        proxy.cut()
        started = time.monotonic()
        with pytest.raises(kvstore.Refused, match="401"):
            watched.changed(PATIENCE)
        assert time.monotonic() < started + PATIENCE, "the refusal must end the wait"
    proxy.always = block
    with pytest.raises(kvstore.Unavailable, match="502"):
        connect(proxy.endpoint, timeout=0.5).watch(key).start()


def test_a_reload_is_invisible_until_it_is_complete() -> None:
    def put(key: str) -> bytes:
        return b'event: put\ndata: {"key":"%s","etag":"e","version":"1","value":""}' % key.encode()

    view = View()
    for event in (put("old"), b"event: complete", b"id: 1\nevent: reset", put("interrupted")):
        view.apply(event)
    view.reconnect()
    view.apply(put("new"))
    assert (list(view.entries), view.cursor, view.changes) == (["old"], None, 1)
    view.apply(b"event: complete")
    assert list(view.entries) == ["new"]
    for repeated in (
        put("new"),
        b'event: delete\ndata: {"key":"old"}',
        b"event: reset",
        put("new"),
        b"event: complete",
    ):
        view.apply(repeated)
    assert view.changes == 2
