"""The proxy as a service: its limits, its shared watches, and its responses while the cluster is sick."""

import base64
import contextlib
import gzip
import http.client
import resource
import socket
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from nodes import eventually
from programs import Agent, Programs, finish


@pytest.fixture(autouse=True)
def many_files() -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def watchers(programs: Programs) -> int:
    pages = [native(programs, "GET", "/metrics", node=node).read().decode() for node in range(3)]
    lines = [line for page in pages for line in page.splitlines() if line.startswith("kvnode_watchers ")]
    assert len(lines) == 3
    return round(sum(float(line.split()[1]) for line in lines))


def native(
    programs: Programs, method: str, path: str, body: bytes = b"", node: int = 0, check: bool = True, **headers: str
) -> http.client.HTTPResponse:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(programs.cluster.ca_file)
    connection = http.client.HTTPSConnection(programs.cluster.hosts[node], 8080, context=tls)
    headers["Authorization"] = f"Bearer {programs.token('authority/admin')}"
    connection.request(method, path, body, {name.replace("_", "-"): value for name, value in headers.items()})
    response = connection.getresponse()
    assert response.status < 300 or not check, response.read()
    return response


def test_queries_share_a_watch_only_with_the_same_token(programs: Programs) -> None:
    proxy = programs.proxy()
    reader = Agent(proxy.port, programs.token("reader"))
    eventually(lambda: watchers(programs) == 0)
    path = f"kv/shared/?recurse&index={proxy.send('GET', 'kv/shared/?recurse').index}"
    queries = [agent.begin("GET", path) for agent in 500 * [proxy, reader]]
    eventually(lambda: watchers(programs) == 2)
    assert Agent(proxy.port, programs.token("patroni")).send("GET", path).status == 403
    assert watchers(programs) == 2

    programs.kvctl("kv", "put", "shared/key", "1")
    assert all(finish(query).json()[0]["Key"] == "shared/key" for query in queries)
    eventually(lambda: watchers(programs) == 0)


def test_too_many_connections_are_refused(programs: Programs) -> None:
    proxy = programs.proxy()
    idle = [socket.create_connection(("127.0.0.1", proxy.port)) for _ in range(4096)]
    refused = proxy.send("GET", "status/leader")
    assert refused.status == 429 and b"4096 connections" in refused.body

    for connection in idle:
        connection.close()
    eventually(lambda: proxy.send("GET", "status/leader").status == 200)


def test_too_many_watches_are_refused(programs: Programs) -> None:
    proxy = programs.proxy()
    paths = [f"kv/watched/{key}?index={proxy.send('GET', f'kv/watched/{key}').index}" for key in range(1025)]
    queries = []
    for path in paths[1:]:
        queries.append(proxy.begin("GET", path))
        # Each watch costs an unoptimised node a handshake.
        time.sleep(0.02)
    eventually(lambda: watchers(programs) == 1024)

    refused = proxy.send("GET", paths[0])
    assert refused.status == 429 and b"1024 keys and prefixes" in refused.body
    assert proxy.send("PUT", "kv/watched/1", b"still served").json()
    assert finish(queries[0]).status == 200


def test_large_values_heads_and_listings_are_refused(programs: Programs) -> None:
    proxy = programs.proxy()
    assert proxy.send("PUT", "kv/large", bytes(1 << 20)).json()
    for size in ((1 << 20) + 1, 8 << 20):
        refused = proxy.send("PUT", "kv/large", bytes(size))
        assert refused.status == 413 and b"at most 1048576 bytes" in refused.body
    assert Agent(proxy.port, 17_000 * "t").send("GET", "kv/large").status == 431

    file = programs.directory / "keys.env"
    file.write_text("".join(f"K{number}=1\n" for number in range(10_000)))
    programs.kvctl("kv", "import", str(file), "--add-prefix", "many/")
    assert len(proxy.send("GET", "kv/many/?keys").json()) == 10_000
    programs.kvctl("kv", "put", "many/more", "1")
    assert proxy.send("GET", "kv/many?keys&separator=/").json() == ["many/"]
    assert proxy.send("GET", "kv/many/?keys&separator=K").json() == ["many/K", "many/more"]
    for method in ("GET", "DELETE"):
        refused = proxy.send(method, "kv/many/?recurse")
        assert refused.status == 413 and b"over 10000 keys" in refused.body


def test_without_a_quorum_every_request_is_a_500(programs: Programs) -> None:
    proxy = programs.proxy()
    session = proxy.session(TTL="600s")
    assert proxy.send("PUT", f"kv/sick/lock?acquire={session}").json()
    blocked = proxy.begin("GET", f"kv/sick/lock?index={proxy.send('GET', 'kv/sick/lock').index}")

    programs.cluster.kill(1)
    programs.cluster.pause(2)
    lines = ["GET kv/sick/absent", "GET kv/sick/?recurse", "GET kv/none/?keys", "PUT kv/sick/a?cas=5"]
    lines += ["DELETE kv/sick/absent", "DELETE kv/none/?recurse", "PUT session/create", f"GET session/info/{session}"]
    lines += [f"PUT kv/sick/lock?{action}={session}" for action in ("acquire", "release")]
    lines += [f"PUT session/{action}/{session}" for action in ("renew", "destroy")]
    requests = [proxy.begin(method, path, b'{"TTL": "10s"}', timeout=6) for method, path in map(str.split, lines)]
    assert [finish(request).status for request in [blocked, *requests]] == (len(lines) + 1) * [500]
    eventually(lambda: proxy.send("GET", "status/leader").json() == "")
    eventually(lambda: programs.proxy().send("GET", "status/leader").json() == "")
    eventually(lambda: proxy.send("GET", "kv/sick/absent") and "no quorum" in programs.log_of(proxy))

    programs.cluster.heal()
    eventually(lambda: proxy.send("GET", "status/leader").json())
    eventually(lambda: session.encode() in proxy.send("GET", "kv/sick/lock").body)


def test_a_write_of_unknown_outcome_is_fenced_and_the_key_keeps_its_settings(programs: Programs) -> None:
    proxy = programs.proxy()
    value = gzip.compress(b"old")
    stored = native(programs, "PUT", "/v1/kv/fenced?ttl=1h", value, Content_Type="a/b", Content_Encoding="gzip")
    before = native(programs, "GET", "/v1/kv/fenced", Accept_Encoding="gzip")

    # The read before the write passes, but the packets of a large value do not.
    with proxy.cut_off("meta length gt 4000"):
        assert proxy.send("PUT", "kv/fenced", bytes(100_000)).status == 500
        # No client asks, so this shows that the proxy settles the write by itself.
        eventually(lambda: native(programs, "HEAD", "/v1/kv/fenced").getheader("ETag") != stored.getheader("ETag"))

    after = native(programs, "GET", "/v1/kv/fenced", Accept_Encoding="gzip")
    for header in ("Content-Type", "Content-Encoding", "Kv-Expires"):
        assert after.getheader(header) == before.getheader(header) is not None
    reply = Agent(proxy.port, programs.token("reader")).send("GET", "kv/fenced")
    assert base64.b64decode(reply.json()[0]["Value"]) == value


@pytest.mark.parametrize("exists", [False, True])
def test_a_node_refuses_a_create_that_arrives_after_its_fence(programs: Programs, exists: bool) -> None:
    """The proxy relies on this, and its unit tests assume it. The key is absent when the create arrives."""
    path = f"/v1/kv/late-{exists}"
    issued = native(programs, "PUT", path).getheader("Kv-Time", "")

    def send(method: str, number: int, node: int) -> int:
        headers = {"Kv_Issued": issued, "Kv_Operation": f"{path}-{number}", "Kv_Session": f"client-0:{number}"}
        return native(programs, method, path, b"", node, False, If_None_Match="*", **headers).status

    if not exists:
        native(programs, "DELETE", path)
    assert send("DELETE", 2, node=0) == (412 if exists else 204)
    native(programs, "DELETE", path)

    assert send("PUT", 1, node=1) == 504
    assert native(programs, "GET", path, check=False).status == 404
    assert send("PUT", 3, node=1) == 201


def test_a_busy_token_gets_429_and_keeps_its_session_through_a_new_proxy(programs: Programs) -> None:
    token = programs.kvctl("token", "create", "busy", "--role", "write", "--rate", "5").strip()
    session = Agent(programs.proxy().port, token).session(TTL="2s")
    proxy = Agent(programs.proxy().port, token)
    stop = threading.Event()
    statuses = set()

    def send_until_stopped(number: int) -> None:
        while not stop.is_set():
            statuses.add(proxy.send(["GET", "PUT", "DELETE"][number % 3], f"kv/busy/{number // 4}").status)

    with ThreadPoolExecutor(300) as pool:
        try:
            clients = [pool.submit(send_until_stopped, number) for number in range(300)]
            for _ in range(10):
                time.sleep(1)
                assert proxy.send("PUT", f"session/renew/{session}").status == 200
        finally:
            stop.set()
    assert statuses - {200, 404} == {429} and not any(client.exception() for client in clients)


def test_the_keys_of_ended_sessions_are_removed_without_a_reader(programs: Programs) -> None:
    proxy = programs.proxy("--sessions", "swept/sessions/")
    sessions = [proxy.session(TTL=ttl, Behavior="delete", LockDelay="1s") for ttl in ("600s", "600s", "5s")]
    for name, session in zip(("live", "destroyed", "expired"), sessions, strict=True):
        assert proxy.send("PUT", f"kv/swept/keys/{name}?acquire={session}").json()
    proxy.send("PUT", f"session/destroy/{sessions[1]}").json()

    eventually(lambda: programs.kvctl("kv", "count", "swept/keys/").strip() == "2")
    # The proxy looks at such a session once a minute.
    time.sleep(55)
    eventually(lambda: programs.kvctl("kv", "list", "swept/keys/").split() == ["swept/keys/live"])
    eventually(lambda: programs.kvctl("kv", "count", "swept/sessions/claims/").strip() == "1")


def test_a_late_query_has_the_writes_of_its_own_proxy(programs: Programs) -> None:
    proxy = programs.proxy()
    old = proxy.send("GET", "kv/own/?recurse").index
    with contextlib.closing(proxy.begin("GET", f"kv/own/?recurse&index={old}")):
        for number in range(200):
            proxy.send("PUT", f"kv/own/key?flags={number}").json()
            assert proxy.send("GET", f"kv/own/?recurse&index={old}").json()[0]["Flags"] == number


def test_many_queries_that_come_at_once_share_their_reads(programs: Programs) -> None:
    proxy = programs.proxy()
    file = programs.directory / "keys.env"
    file.write_text("".join(f"K{number}=1\n" for number in range(3000)))
    programs.kvctl("kv", "import", str(file), "--add-prefix", "crowd/")
    old = proxy.send("GET", "kv/crowd/?keys").index
    proxy.send("PUT", "kv/crowd/new").json()

    queries = [proxy.begin("GET", f"kv/crowd/?keys&index={old}") for _ in range(500)]
    assert {len(finish(query).json()) for query in queries} == {3001}
