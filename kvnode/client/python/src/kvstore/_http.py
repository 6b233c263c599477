"""HTTP/1.1 exchanges on non-blocking TLS sockets, and the idle connections between them. h11 does the parsing.

Nothing here waits: a driver waits for the socket and calls `advance`. One thread or task can therefore run several
exchanges, and closing one cannot be interrupted. There are no proxies, redirects or cookies, and values are not decoded.

gevent, eventlet and truststore replace classes of `socket` and `ssl`, before or after this module is imported. Nothing
here may therefore depend on a socket's class, or on the identity of its `context`.
"""

import ipaddress
import os
import socket
import ssl
import threading
from collections import deque
from collections.abc import Generator, Mapping
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import h11

from ._drivers import MAX_CONCURRENT_CALLS, now
from ._endpoints import Endpoints

CONNECT_SECONDS = 2.0
# Shorter than a node's idle timeout, so that it never closes a connection just as a request is sent.
IDLE_SECONDS = 60.0
MAX_RESPONSE_BYTES = 64 * 1024 * 1024
CHUNK_BYTES = 64 * 1024
TLS_RECORD_BYTES = 16 * 1024
# Waiting for the socket costs more than reading a record, but other work must get its turn.
MAX_RECORDS_PER_TURN = 16
WOULD_BLOCK = (ssl.SSLWantReadError, ssl.SSLWantWriteError)

# Each value says whether the socket has to become writable, and not readable, for the next step.
Steps = Generator[bool, None, None]


@dataclass
class Request:
    method: str
    target: str
    headers: Mapping[str, str]
    body: bytes | None


class _IdleConnection(NamedTuple):
    connection: ssl.SSLSocket
    tls: ssl.SSLContext
    since: float


class Pool:
    """The idle connections of one process. It uses only operations that are atomic between threads."""

    def __init__(self) -> None:
        self._idle: dict[str, deque[_IdleConnection]] = {}
        self._is_closed = False

    def take(self, endpoint: str, tls: ssl.SSLContext) -> ssl.SSLSocket | None:
        self._close_older_than(now() - IDLE_SECONDS)
        with suppress(LookupError):
            while True:
                idle = self._idle[endpoint].pop()
                if idle.tls is tls and _is_open(idle.connection):
                    return idle.connection
                idle.connection.close()
        return None

    def give_back(self, endpoint: str, tls: ssl.SSLContext, connection: ssl.SSLSocket) -> None:
        idle = self._idle.setdefault(endpoint, deque())
        if self._is_closed or len(idle) >= MAX_CONCURRENT_CALLS:
            connection.close()
        else:
            idle.append(_IdleConnection(connection, tls, now()))

    def close_idle(self, endpoint: str) -> None:
        with suppress(LookupError):
            while True:
                self._idle[endpoint].pop().connection.close()

    def close(self) -> None:
        """Sends nothing, so a forked child may close its copies of the parent's connections."""
        self._is_closed = True
        self._close_older_than(now())

    def _close_older_than(self, limit: float) -> None:
        for idle in list(self._idle.values()):
            with suppress(IndexError):
                while idle and idle[0].since <= limit:
                    idle.popleft().connection.close()


def _is_open(idle: ssl.SSLSocket) -> bool:
    try:
        idle.recv(1)
    except OSError as error:
        return isinstance(error, ssl.SSLWantReadError)
    return False


class Exchange:
    """One request and its response. It ends with `is_done`, and has failed if it then has an `error`.

    A new connection resolves the endpoint's name, and `endpoint` then says which of several addresses it went to.
    """

    def __init__(self, pool: Pool, tls: ssl.SSLContext, endpoints: Endpoints, endpoint: str, request: Request) -> None:
        self.endpoint, self.tls, self.request = endpoint, tls, request
        self.started = self.last_progress = now()
        self.connect_deadline: float | None = None
        self.wants_to_write = self.is_sent = self.is_done = False
        self.error: Exception | None = None
        self.status = 0
        # By lower-case name.
        self.headers: dict[str, str] = {}
        self.body = bytearray()
        self._pool, self._url, self._pid = pool, urlsplit(endpoint), os.getpid()
        self._endpoints = endpoints
        self._socket: socket.socket | None = None
        self._parser = h11.Connection(h11.CLIENT)
        self._steps = self._run(self._encode(request))

    def fileno(self) -> int:
        return self._socket.fileno() if self._socket else -1

    def advance(self) -> None:
        """Does what is possible without waiting. It may be called although the socket is not ready."""
        try:
            if self._pid != os.getpid():
                raise OSError("the connection belongs to the parent process")
            self.wants_to_write = next(self._steps)
        except StopIteration:
            self.close()
        except (OSError, h11.RemoteProtocolError) as error:
            self.fail(error)

    def fail(self, error: Exception) -> None:
        self.error = error.with_traceback(None)
        self.close()

    def close(self) -> None:
        self.is_done = True
        self._steps.close()
        self._replace_socket(None)

    def close_idle_connections(self) -> None:
        """Makes the next attempt at this endpoint connect again."""
        self._pool.close_idle(self.endpoint)

    def _replace_socket(self, new: socket.socket | None) -> None:
        old, self._socket = self._socket, new
        if old:
            # The copy in a forked child would keep the connection open.
            if self._pid == os.getpid():
                with suppress(OSError):
                    old.shutdown(socket.SHUT_RDWR)
            old.close()

    def _encode(self, request: Request) -> bytes:
        host = self._url.netloc.rpartition("@")[2]
        headers = [("Host", host if host.isascii() else host.encode("idna").decode()), *request.headers.items()]
        if request.method in ("PUT", "POST"):
            headers.append(("Content-Length", str(len(request.body or b""))))
        try:
            head = h11.Request(method=request.method, target=request.target, headers=headers)
        except (h11.LocalProtocolError, UnicodeError) as error:
            raise ValueError("an ETag or content type contains characters that are not allowed in a header") from error
        events = [head, h11.Data(request.body or b""), h11.EndOfMessage()]
        return b"".join(self._parser.send(event) or b"" for event in events)

    def _run(self, message: bytes) -> Steps:
        self._socket = connection = self._pool.take(self.endpoint, self.tls) or (yield from self._connect())
        self.is_sent, self.connect_deadline, unsent = True, None, memoryview(message)
        while unsent:
            try:
                # Unlike `send`, `write` also raises under gevent if it would block.
                unsent, self.last_progress = unsent[connection.write(unsent[:CHUNK_BYTES]) :], now()
            except WOULD_BLOCK as blocked:
                yield isinstance(blocked, ssl.SSLWantWriteError)
            except OSError:
                # A node that refuses a large body may have responded before it closed the connection.
                break
        yield from self._receive(connection)
        if not unsent and self._parser.their_state is h11.DONE and not any(self._parser.trailing_data):
            self._socket = None
            self._pool.give_back(self.endpoint, self.tls, connection)

    def _receive(self, connection: ssl.SSLSocket) -> Steps:
        while not isinstance(event := self._parser.next_event(), h11.EndOfMessage):
            if isinstance(event, h11.Response):
                self.status = event.status_code
                self.headers = {name.decode(): value.decode(errors="replace") for name, value in event.headers}
            elif isinstance(event, h11.Data):
                self.body += event.data
                if len(self.body) > MAX_RESPONSE_BYTES:
                    raise OSError(f"the response is longer than {MAX_RESPONSE_BYTES} bytes")
            elif not isinstance(event, h11.InformationalResponse):
                if not connection.pending():
                    yield False
                with suppress(*WOULD_BLOCK):
                    self._read_records(connection)

    def _read_records(self, connection: ssl.SSLSocket) -> None:
        for _ in range(MAX_RECORDS_PER_TURN):
            data, self.last_progress = connection.recv(CHUNK_BYTES), now()
            if not data and not self.status:
                raise OSError("the connection was closed without a response")
            self._parser.receive_data(data)
            # The parser must see the head first. A short record is usually the last one.
            if not self.status or len(data) < TLS_RECORD_BYTES:
                return

    def _connect(self) -> Generator[bool, None, ssl.SSLSocket]:
        host = self._url.hostname or ""
        found = yield from self._resolve(host, self._url.port or 443)
        addresses = {address[0]: (family, address) for family, _, _, _, address in found}
        if not addresses:
            raise OSError(f"{host} has no address")
        self.endpoint = self._endpoints.choose_address(self.endpoint, addresses)
        chosen = urlsplit(self.endpoint).fragment or next(iter(addresses))
        return (yield from self._connect_to(host, *addresses[chosen]))

    def _connect_to(self, host: str, family: int, address: Any) -> Generator[bool, None, ssl.SSLSocket]:
        self.connect_deadline = deadline = now() + CONNECT_SECONDS
        self._replace_socket(plain := socket.socket(family))
        plain.setblocking(False)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with suppress(BlockingIOError):
            plain.connect(address)
        while not _is_connected(plain):
            _check_connect_deadline(deadline)
            yield True
        self._socket = secure = self.tls.wrap_socket(plain, server_hostname=host, do_handshake_on_connect=False)
        while True:
            try:
                secure.do_handshake()
                return secure
            except WOULD_BLOCK as blocked:
                _check_connect_deadline(deadline)
                yield isinstance(blocked, ssl.SSLWantWriteError)

    def _resolve(self, host: str, port: int) -> Generator[bool, None, list[Any]]:
        # A replaced resolver may ignore AI_NUMERICHOST, and look a name up without our timeout.
        if _is_ip_address(host):
            return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
        # The system's resolver blocks and has no timeout, so it runs in a thread that reports through a socket.
        result: Future[list[Any]] = Future()
        self._socket, reporter = socket.socketpair()

        def look_up() -> None:
            try:
                result.set_result(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM))
            except Exception as error:
                result.set_exception(error)
            with reporter, suppress(OSError):
                reporter.shutdown(socket.SHUT_WR)

        try:
            threading.Thread(target=look_up, name="kvstore resolver", daemon=True).start()
        except RuntimeError:
            # An `atexit` handler cannot start threads.
            look_up()
        while not result.done():
            yield False
        return result.result()


def _is_ip_address(host: str) -> bool:
    with suppress(ValueError):
        return ipaddress.ip_address(host) is not None
    return False


def _is_connected(connection: socket.socket) -> bool:
    if code := connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise OSError(code, os.strerror(code))
    with suppress(OSError):
        return bool(connection.getpeername())
    return False


def _check_connect_deadline(deadline: float) -> None:
    if now() >= deadline:
        raise TimeoutError("connecting timed out")
