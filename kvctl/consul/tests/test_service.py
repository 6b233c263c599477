"""The proxy as a service: its limits, its shared watches, and its responses while the cluster is sick."""

import base64
import gzip
import http.client
import resource
import socket
import ssl
import time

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
    programs: Programs, method: str, path: str, body: bytes = b"", node: int = 0, **headers: str
) -> http.client.HTTPResponse:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(programs.cluster.ca_file)
    connection = http.client.HTTPSConnection(programs.cluster.hosts[node], 8080, context=tls)
    headers["Authorization"] = f"Bearer {programs.token('authority/admin')}"
    connection.request(method, path, body, {name.replace("_", "-"): value for name, value in headers.items()})
    response = connection.getresponse()
    assert response.status < 300, response.read()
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

    programs.cluster.heal()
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
