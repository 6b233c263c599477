"""The busy client of `make bench-limits`: many connections that repeat one kind of request.

It runs in a process of its own and discards responses unparsed, so that it takes little CPU time from the nodes.
"""

import base64
import contextlib
import ctypes
import json
import multiprocessing
import os
import select
import socket
import ssl
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from urllib.parse import urlsplit


def batch(operations: list[dict[str, str]]) -> bytes:
    return json.dumps({"operations": operations}).encode()


def puts(prefix: str, numbers: range) -> bytes:
    value = base64.b64encode(os.urandom(1024)).decode()
    return batch([{"op": "put", "key": f"{prefix}{number:07}", "value": value} for number in numbers])


@dataclass
class Flood:
    """`target` and `body` get the connection's number. Without `reads`, each connection sends only one request."""

    label: str
    target: str
    connections: int
    body: Callable[[int], bytes] = lambda _: b""
    reads: bool = True
    # One for floods whose turn alone leaves seconds of work behind, which would count against the next turn.
    rounds: int = 2


FLOODS = {
    "get": Flood("gets", "GET /v1/kv/small/{:07}", 256),
    "put": Flood("puts", "PUT /v1/kv/flood/small/{}", 256, lambda _: os.urandom(1024)),
    "get-large": Flood("gets of 1 MB", "GET /v1/kv/large/0000001", 64),
    "list-short": Flood("listings of 10 values", "GET /v1/kv?prefix=small/&limit=10&values=true", 64),
    "list": Flood("listings of 1 000 names", "GET /v1/kv?prefix=small/&limit=1000", 64),
    "list-large": Flood("listings with 1 MB values", "GET /v1/kv?prefix=large/&values=true", 64, rounds=1),
    "view": Flood("`/v1/partitions`", "GET /v1/partitions", 64),
    "unread": Flood("responses that are never read", "GET /v1/kv?prefix=large/&values=true", 500, reads=False),
    "watchers": Flood("paused watchers", "GET /v1/kv?watch&prefix=large/", 1500, reads=False),
    "batch": Flood("batches of 100 puts", "POST /v1/batch", 64, lambda number: puts(f"flood/{number}/", range(100))),
    "put-large": Flood("puts of 1 MB", "PUT /v1/kv/flood/large/{}", 64, lambda _: os.urandom(1_000_000), rounds=1),
}


class FloodState(ctypes.Structure):
    """Shared with the flooding process. `token` selects the token, and `switched` counts connections that follow."""

    _fields_ = [(name, ctypes.c_long) for name in ("token", "switched", "served", "refused")]


def repeat_request(stream: ssl.SSLSocket, requests: list[bytes], state: FloodState) -> Iterator[int]:
    """Yields the poll event that the connection waits for. `requests` has one request for each token."""
    token, buffer = -1, bytearray(16384)
    while True:
        if token != state.token:
            token = state.token
            state.switched += 1
        unsent = memoryview(requests[token])
        while unsent:
            try:
                unsent = unsent[stream.send(unsent) :]
            except ssl.SSLWantWriteError:
                yield select.EPOLLOUT
        yield select.EPOLLIN
        start, received, length = b"", 0, None
        while received != length:
            try:
                count = stream.recv_into(buffer)
            except ssl.SSLWantReadError:
                yield select.EPOLLIN
                continue
            if not count:
                raise ConnectionError("the node closed a connection of the flood")
            received += count
            if length is None:
                start += buffer[:count]
                head, end, _ = start.partition(b"\r\n\r\n")
                if end:
                    length = len(head + end) + int(head.partition(b"content-length: ")[2].partition(b"\r")[0] or 0)
        if start.startswith(b"HTTP/1.1 2") and b'"problem"' not in start:
            state.served += 1
        else:
            state.refused += 1


def send_flood(name: str, endpoints: list[str], ca_file: str, tokens: list[str], state: FloodState) -> None:
    """Runs until it is killed, or until its parent has ended."""
    flood, context, parent = FLOODS[name], ssl.create_default_context(cafile=ca_file), os.getppid()
    poller, clients = select.epoll(), {}
    for number in range(flood.connections):
        url, plain, body = urlsplit(endpoints[number % len(endpoints)]), socket.socket(), flood.body(number)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if not flood.reads:
            plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
        plain.connect((url.hostname, url.port))
        stream = context.wrap_socket(plain, server_hostname=url.hostname)
        stream.setblocking(False)
        head = f"{flood.target.format(number)} HTTP/1.1\r\nhost: node\r\ncontent-length: {len(body)}\r\n"
        requests = [f"{head}authorization: Bearer {token}\r\n\r\n".encode() + body for token in tokens]
        clients[stream.fileno()] = repeat_request(stream, requests, state)
        poller.register(stream, select.EPOLLOUT | (0 if flood.reads else select.EPOLLONESHOT))
    while os.getppid() == parent:
        for descriptor, event in poller.poll(1):
            if (awaited := next(clients[descriptor])) != event and flood.reads:
                poller.modify(descriptor, awaited)


@contextlib.contextmanager
def flooding(name: str, endpoints: list[str], ca_file: str, tokens: list[str]) -> Iterator[FloodState]:
    """Starts a flood with the first token."""
    state = multiprocessing.RawValue(FloodState)
    process = multiprocessing.Process(target=send_flood, args=(name, endpoints, ca_file, tokens, state))
    process.start()
    try:
        yield state
        if not process.is_alive():
            raise RuntimeError(f"the flood {name} ended early; see its error above")
    finally:
        process.kill()
        process.join()
