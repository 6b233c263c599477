"""A load balancer in front of one node that can lose, delay and replace responses."""

import http.client
import socket
import ssl
import threading
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from nodes import Cluster


@dataclass
class Exchange:
    """A request. A rule may change its target, and decides what happens to it."""

    method: str
    target: str
    headers: dict[str, str]
    forward: bool = True
    # Runs after the node has responded.
    then: Callable[[], object] = lambda: None
    # Replaces the response; 0 closes the connection without one.
    status: int | None = None
    # Seconds to add to the `Kv-Time` of the response.
    time_shift: int = 0


Rule = Callable[[Exchange], object]


class Proxy(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.upstream = cluster.hosts[1]
        self.trust = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.trust.load_verify_locations(cluster.ca_file)
        self.tls = tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(cluster.directory / "n1/node.pem", cluster.directory / "n1/node.key")
        self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.endpoint = f"https://127.0.0.1:{self.server_port}"
        self.seen: list[Exchange] = []
        # The first `once` rule applies to the next write and is then dropped.
        self.once: list[Rule] = []
        self.always: Rule = lambda _: None
        # The endpoint to name in `Kv-Replica`, as if the node did not hold the key.
        self.replica: str | None = None
        self.connections: list[socket.socket] = []
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def cut(self) -> None:
        while self.connections:
            with suppress(OSError):
                socket.socket.shutdown(self.connections.pop(), socket.SHUT_RDWR)

    def handle_error(self, *_: object) -> None:
        """Broken connections are the purpose of this proxy."""


def lose(exchange: Exchange) -> None:
    exchange.status = 0


def block(exchange: Exchange) -> None:
    exchange.forward, exchange.status = False, 502


class _Handler(BaseHTTPRequestHandler):
    server: Proxy
    disable_nagle_algorithm = True

    def relay(self) -> None:
        proxy = self.server
        proxy.connections.append(self.connection)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        exchange = Exchange(self.command, self.path, dict(self.headers))
        proxy.seen.append(exchange)
        (proxy.once.pop(0) if proxy.once and self.command != "GET" else proxy.always)(exchange)
        with closing(http.client.HTTPSConnection(proxy.upstream, 8080, context=proxy.trust)) as node:
            if exchange.forward:
                node.request(self.command, exchange.target, body or None, exchange.headers)
                response = node.getresponse()
                exchange.then()
            if exchange.status is None:
                self.send_response_only(response.status)
                if proxy.replica and self.headers.get("Kv-Locate") == "true":
                    self.send_header("Kv-Replica", proxy.replica.removeprefix("https://"))
                for name, value in response.getheaders():
                    if name.lower() == "kv-time":
                        self.send_header(name, str(int(value) + exchange.time_shift))
                    elif name.lower() != "transfer-encoding":
                        self.send_header(name, value)
                self.end_headers()
                while chunk := response.read1():
                    self.wfile.write(chunk)
            elif exchange.status:
                self.send_response_only(exchange.status)
                self.end_headers()

    do_GET = do_PUT = do_POST = do_PATCH = do_DELETE = relay
