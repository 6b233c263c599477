"""One hung node behind a single URL: a name for all nodes, or a load balancer that picks one for each connection."""

import itertools
import select
import socket
import socketserver
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import pytest
from conftest import Connect
from nodes import PATIENCE, Cluster


class Balancer(socketserver.ThreadingTCPServer):
    """Forwards each connection to the next of `hosts`, without health checks."""

    daemon_threads = True
    request_queue_size = 64
    hosts: Iterator[str]


class Forwarder(socketserver.BaseRequestHandler):
    server: Balancer

    def handle(self) -> None:
        with suppress(OSError), socket.create_connection((next(self.server.hosts), 8080)) as node:
            other = {node: self.request, self.request: node}
            while data := (ready := select.select(list(other), [], [])[0][0]).recv(65536):
                other[ready].sendall(data)


@pytest.fixture
def balancer() -> Iterator[Balancer]:
    with Balancer(("127.0.0.1", 0), Forwarder) as balancer:
        threading.Thread(target=balancer.serve_forever, args=[0.01], daemon=True).start()
        yield balancer
        balancer.shutdown()


def test_each_address_of_a_name_is_an_endpoint(
    cluster: Cluster, connect: Connect, key: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    resolve, hosts = socket.getaddrinfo, cluster.hosts.copy()

    def resolve_to_nodes(name: str, *args: Any, **kwargs: Any) -> list[Any]:
        return [it for host in (hosts if name == "localhost" else [name]) for it in resolve(host, *args, **kwargs)]

    monkeypatch.setattr(socket, "getaddrinfo", resolve_to_nodes)
    # The timeout is shorter than that of a handshake, so waiting for the first address cannot succeed.
    clients = [connect("localhost:8080", timeout=1.9) for _ in range(6)]
    clients[0].put(key, "value")
    cluster.pause(0)
    assert all(client.get(key) for client in clients)
    # The name now stands for another node.
    hosts[:] = cluster.hosts[:1]
    cluster.heal()
    cluster.pause(1)
    assert all(client.get(key) for client in clients)


def test_silence_closes_the_idle_connections_to_a_load_balancer(
    cluster: Cluster, connect: Connect, balancer: Balancer, key: str
) -> None:
    kv, all_connected = connect(f"127.0.0.1:{balancer.server_address[1]}", timeout=8), threading.Barrier(8)

    def first_node(number: int) -> str:
        if number < all_connected.parties:
            all_connected.wait(PATIENCE)
        return cluster.hosts[0]

    balancer.hosts = map(first_node, itertools.count())
    with ThreadPoolExecutor(all_connected.parties) as pool:
        assert not any(pool.map(kv.get, all_connected.parties * [key]))
    balancer.hosts = itertools.cycle(cluster.hosts)
    cluster.pause(0)
    assert kv.increment(key) == 1
