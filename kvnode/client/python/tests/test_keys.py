"""Operations on keys, with and without faults between the client and the nodes."""

import gzip
import os
from concurrent.futures import ThreadPoolExecutor

import kvstore
import pytest
from conftest import Connect
from nodes import Cluster
from proxy import Exchange, Proxy, block, lose


def value(kv: kvstore.Client, key: str | bytes) -> bytes | None:
    entry = kv.get(key)
    return entry.value if entry else None


def test_both_clients_have_the_same_methods() -> None:
    def public(cls: type) -> set[str]:
        return {name for name in dir(cls) if not name.startswith("_")}

    for name in ("Client", "Lock", "WatchedMap"):
        assert public(getattr(kvstore, name)) == public(getattr(kvstore, f"Async{name}"))


def test_versions_increase_and_conditions_hold(kv: kvstore.Client, key: str) -> None:
    first = kv.put(key, "é", create=True, ttl=60, content_type="text/plain")
    assert first.expires_at
    assert kv.get(key) == kvstore.Entry(key, "é".encode(), first.etag, first.version, first.expires_at, "text/plain")
    assert list(kv.items(key)) == [kv.get(key)]
    with pytest.raises(kvstore.ConditionFailed):
        kv.put(key, "b", create=True)
    second = kv.put(key, "b", if_match=first.etag, keep_ttl=True)
    assert second.expires_at == first.expires_at
    with pytest.raises(kvstore.ConditionFailed):
        kv.delete(key, if_match=first.etag)
    renewed = kv.renew(key, 600)
    assert renewed and renewed.expires_at and renewed.expires_at > first.expires_at
    kv.delete(key)
    assert kv.get(key) is None and kv.renew(key, 60) is None
    assert first.version < second.version < renewed.version < kv.put(key, "").version


def test_any_bytes_are_a_key(kv: kvstore.Client, key: str) -> None:
    names = sorted(key.encode() + tail for tail in (b"/../x", b"/.", b"//", b" +?#&=%41", b"\xff\x00\n", b"/a/b"))
    for name in [*names, b".", b".."]:
        kv.put(name, name)
    assert [value(kv, name) for name in [*kv.keys(key), ".", ".."]] == [*names, b".", b".."]
    assert list(kv.keys(key + "/", delimiter="/")) == [key + tail for tail in ("/.", "/../", "//", "/a/")]
    assert kv.count(key) == len(names)


def test_iteration_follows_pages(connect: Connect, proxy: Proxy, key: str) -> None:
    def two_per_page(exchange: Exchange) -> None:
        exchange.target = exchange.target.replace("limit=1000", "limit=2")

    for number in range(5):
        connect().put(f"{key}/{number}", str(number))
    proxy.always = two_per_page
    assert [entry.text for entry in connect(proxy.endpoint).items(key)] == list("01234")
    assert len(proxy.seen) >= 3


def test_encoded_values_are_returned_as_stored(connect: Connect, proxy: Proxy, key: str) -> None:
    proxy.once = [lambda exchange: exchange.headers.update({"Content-Encoding": "gzip"})]
    kv, packed = connect(proxy.endpoint), gzip.compress(b"text")
    kv.put(key, packed)
    assert value(kv, key) == packed


def test_bad_input_is_refused(connect: Connect, key: str) -> None:
    kv = connect()
    kv.put(key, "text")
    for call in (lambda: kv.increment(key), lambda: kv.put(key, bytes(2 << 20)), lambda: kv.get("")):
        with pytest.raises(kvstore.Refused):
            call()
    for call in (lambda: kv.put(key, "", ttl=0), lambda: kv.put(key, "", if_match="a\nb")):
        with pytest.raises(ValueError):
            call()
    # An ETag that is missing by mistake must not make the write unconditional.
    with pytest.raises(kvstore.Refused):
        kv.delete(key, if_match="")
    assert value(kv, key) == b"text"
    with pytest.raises(kvstore.Refused, match="401 not-authenticated"):
        connect(token="wrong").get(key)


def test_concurrent_updates_are_all_applied_and_keep_the_ttl(kv: kvstore.Client, key: str) -> None:
    created = kv.update(key, lambda old: old or "", ttl=60)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: kv.update(key, lambda old: (old or b"") + b"x"), range(12)))
    entry = kv.get(key)
    assert created and entry and (entry.text, entry.expires_at) == ("x" * 12, created.expires_at)
    assert kv.update(key, lambda _: None) is None and kv.get(key) is None


def test_a_write_whose_response_is_lost_is_applied_once(connect: Connect, proxy: Proxy, key: str) -> None:
    kv = connect(proxy.endpoint)
    proxy.once = [lose, block]
    created = kv.put(key, "10", create=True)
    proxy.once = [lose]
    assert kv.renew(key, 60, if_match=created.etag)
    proxy.once = [lose]
    kv.update(key, lambda old: str(int(old or 0) * 2))

    def lose_and_interfere(exchange: Exchange) -> None:
        exchange.status, exchange.then = 504, lambda: connect().increment(key, 100)

    proxy.once = [lose_and_interfere]
    assert kv.increment(key) == 21
    assert value(kv, key) == b"121" and not proxy.once


def test_an_unknown_outcome_has_its_own_error(connect: Connect, proxy: Proxy, key: str) -> None:
    kv = connect(proxy.endpoint, timeout=0.5)
    proxy.once = [lose]
    with pytest.raises(kvstore.OutcomeUnknown):
        kv.put(key, "1")
    assert len(proxy.seen) == 1, "a plain write must not be repeated"
    kv.get(key)
    proxy.always = lose
    with pytest.raises(kvstore.OutcomeUnknown):
        kv.increment(key)
    with pytest.raises(kvstore.Unavailable):
        kv.get(key)


def test_a_later_refusal_does_not_hide_an_unknown_outcome(connect: Connect, proxy: Proxy, key: str) -> None:
    proxy.once = [lose, lambda exchange: exchange.headers.update(Authorization="Bearer revoked")]
    with pytest.raises(kvstore.OutcomeUnknown):
        connect(proxy.endpoint).put(key, "1", create=True)


def test_calls_fail_over(connect: Connect, cluster: Cluster, key: str) -> None:
    endpoints = cluster.endpoints[::-1]
    # The paused node is the first replica of some of these keys.
    kv, keys = connect(endpoints, timeout=15), [f"{key}/{number}" for number in range(12)]
    assert [kv.increment(each) for each in keys] == [1] * 12
    cluster.pause(2)
    assert [kv.increment(each) for each in keys] == [2] * 12
    cluster.kill(2)
    connect(endpoints).put(key, "3")
    with pytest.raises(kvstore.Unavailable, match=endpoints[0]):
        connect(endpoints[0], timeout=0.1).put(key, "4")
    assert value(kv, key) == b"3"


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_process_has_its_own_connections_and_sessions(cluster: Cluster, key: str) -> None:
    with kvstore.Client(cluster.endpoints[1]) as kv:
        kv.increment(key)
        if (child := os.fork()) == 0:
            try:
                kv.increment(key, 10)
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        # A plain write fails on a connection that the child has used.
        kv.put(f"{key}-other", "")
        assert kv.increment(key) == 12


def test_batch_has_a_result_for_each_operation(kv: kvstore.Client, key: str) -> None:
    a, b, c, d = (f"{key}/../{name} %" for name in "abcd")
    written = kv.batch(kvstore.Put(name, b"\xff", content_type="a/b") for name in (a, b, c))
    read, refused, deleted, absent = kv.batch(
        [kvstore.Get(a), kvstore.Put(b, "", create=True), kvstore.Delete(c), kvstore.Renew(d, 60)]
    )
    assert read == kvstore.BatchResult(a, b"\xff", written[0].etag, written[0].version, "a/b")
    assert isinstance(refused.error, kvstore.ConditionFailed) and refused.etag == written[1].etag
    assert not deleted.error and kv.get(c) is None and absent == kvstore.BatchResult(d)
    assert kv.batch([]) == []
    with pytest.raises(ValueError, match="at most 100"):
        kv.batch([kvstore.Get(a)] * 101)


def test_operations_on_one_key_of_a_batch_run_in_order(kv: kvstore.Client, key: str) -> None:
    for _ in range(20):
        read, delete = kvstore.Get(key), kvstore.Delete(key)
        results = kv.batch([delete, read, kvstore.Put(key, "a", create=True), read, delete, kvstore.Put(key, "b")])
        assert [result.error or result.value for result in results] == [None, None, None, b"a", None, None]
        assert value(kv, key) == b"b"


def test_batch_without_a_quorum_raises_with_its_results(connect: Connect, cluster: Cluster, key: str) -> None:
    kv = connect(cluster.endpoints[0])
    kv.put(key, "1")
    cluster.kill(1)
    cluster.kill(2)
    with pytest.raises(kvstore.Unavailable, match="2 of 2 operations failed") as reads:
        kv.batch([kvstore.Get(key), kvstore.Get(f"{key}-absent")])
    assert [type(result.error) for result in reads.value.results] == [kvstore.Unavailable] * 2
    with pytest.raises((kvstore.Unavailable, kvstore.OutcomeUnknown)) as writes:
        kv.batch([kvstore.Put(key, "2")])
    assert [type(result.error) for result in writes.value.results] == [writes.type]


def test_batch_that_is_applied_in_part_is_never_unavailable(kv: kvstore.Client, key: str) -> None:
    with pytest.raises(kvstore.OutcomeUnknown, match="in part") as raised:
        kv.batch([kvstore.Put(key, "1"), kvstore.Get("k" * 2000)])
    assert [result.error is None for result in raised.value.results] == [True, False]


def test_batch_is_repeated_only_if_all_its_writes_are_conditional(connect: Connect, proxy: Proxy, key: str) -> None:
    kv, proxy.once = connect(proxy.endpoint), [lose]
    assert kv.batch([kvstore.Put(key, "", create=True)])[0].error is None
    proxy.once = [lose]
    with pytest.raises(kvstore.OutcomeUnknown):
        kv.batch([kvstore.Delete(key, if_match="*"), kvstore.Put(f"{key}-plain", "")])


def test_ranges_include_their_start_and_not_their_end(kv: kvstore.Client, key: str) -> None:
    for name in "abcd":
        kv.put(key + name, name * 300_000)
    assert [entry.text for entry in kv.items(start=f"{key}b", end=f"{key}d")] == ["b" * 300_000, "c" * 300_000]
    assert list(kv.keys(key, start=f"{key}d")) == [f"{key}d"] and kv.count(key, end=f"{key}d") == 3
