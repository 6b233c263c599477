"""Issue times and sessions: a write is applied at most once, however late an attempt arrives."""

import http.client
import socket
from contextlib import closing

import kvstore
import pytest
from conftest import Connect
from kvstore._retries import ClusterTime, Sessions
from nodes import Cluster, eventually
from proxy import Exchange, Proxy, Rule, block, lose


def shift_time(seconds: int) -> Rule:
    return lambda exchange: setattr(exchange, "time_shift", seconds)


def arrive_late(exchange: Exchange) -> None:
    exchange.headers["Kv-Issued"] = str(int(exchange.headers["Kv-Issued"]) - 60)


def test_cluster_time_advances_in_whole_seconds() -> None:
    time = ClusterTime()
    time.observe("100", now=7.5)
    time.observe("", now=8.0)
    assert time.seconds_at(10.4) == 102


def test_write_takes_the_lowest_idle_session_of_its_key() -> None:
    sessions = Sessions()
    first, second, other_key = (sessions.reserve(key) for key in (b"a", b"a", b"b"))
    assert first.id == other_key.id != second.id
    first.is_busy = False
    reused = sessions.reserve(b"a")
    assert (reused.id, reused.number) == (first.id, 4)


def test_refused_create_stays_refused_when_an_attempt_arrives_late(connect: Connect, proxy: Proxy, key: str) -> None:
    kv = connect(proxy.endpoint)
    kv.put(key, "holder", create=True)
    proxy.once = [block]
    for _ in range(11):
        with pytest.raises(kvstore.ConditionFailed):
            kv.put(key, "", create=True)
    kv.delete(key)
    late = next(exchange for exchange in proxy.seen if not exchange.forward)
    with closing(http.client.HTTPSConnection(proxy.upstream, 8080, context=proxy.trust)) as node:
        node.request(late.method, late.target, headers=late.headers)
        assert b'"outcome":"unknown"' in node.getresponse().read()
    assert kv.get(key) is None


def test_old_etag_fails_its_condition(kv: kvstore.Client, key: str) -> None:
    old = etag = kv.put(key, "").etag
    for _ in range(12):
        etag = kv.put(key, "", if_match=etag).etag
    with pytest.raises(kvstore.ConditionFailed):
        kv.put(key, "", if_match=old)


def test_attempts_share_their_headers(connect: Connect, proxy: Proxy, key: str) -> None:
    kv = connect(proxy.endpoint)

    def lose_and_change_time(exchange: Exchange) -> None:
        exchange.status, exchange.then, proxy.always = 0, lambda: kv.get(key), shift_time(-20)

    proxy.once = [lose_and_change_time]
    kv.put(key, "", create=True)
    first, retry = (exchange.headers for exchange in proxy.seen if exchange.method == "PUT")
    assert first == retry and {"Kv-Operation", "Kv-Issued", "Kv-Session"} < set(first)


def test_stale_write_takes_a_new_time_only_if_no_attempt_is_in_doubt(connect: Connect, proxy: Proxy, key: str) -> None:
    kv = connect(proxy.endpoint)
    proxy.once = [shift_time(-3600)]
    kv.put(key, "0")
    assert kv.increment(key) == 1
    assert [exchange.method for exchange in proxy.seen] == ["PUT", "POST", "POST"]
    proxy.once = [lose, arrive_late]
    with pytest.raises(kvstore.OutcomeUnknown, match="stale-request"):
        kv.increment(key)
    assert kv.increment(key) == 3


def test_lock_renewal_outlives_its_issue_time(connect: Connect, proxy: Proxy, key: str) -> None:
    # The renewal gets a time that is an hour old, and its first attempt stays in doubt.
    proxy.once = [shift_time(-3600), block]
    kv = connect()
    with connect(proxy.endpoint).lock(key, ttl=3) as lock:
        eventually(lambda: not lock.held or ((entry := kv.get(key)) and entry.version > lock.token))


def test_time_is_fetched_through_a_balancer_for_keys_only(connect: Connect, proxy: Proxy, key: str) -> None:
    proxy.always = lambda exchange: setattr(exchange, "status", None if exchange.target.startswith("/v1/kv") else 404)
    assert connect(proxy.endpoint).increment(key) == 1
    assert "Kv-Issued" in proxy.seen[-1].headers


def test_time_is_fetched_past_a_silent_endpoint(connect: Connect, cluster: Cluster, key: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        silent = f"https://127.0.0.1:{listener.getsockname()[1]}"
        with pytest.raises(kvstore.Unavailable):
            connect(silent, timeout=0.2).increment(key)
        assert connect([silent, *cluster.endpoints]).increment(key) == 1
