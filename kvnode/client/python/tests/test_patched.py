"""The client under libraries that replace parts of `socket` and `ssl`. Each runs `patched.py` in a new process."""

import os
import socket
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import kvstore
import pytest
from nodes import PATIENCE, Cluster


@pytest.fixture
def stalled_endpoint(cluster: Cluster) -> Iterator[str]:
    """A server that completes the TLS handshake and then reads nothing. Its host name needs the resolver."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(cluster.directory / "n1/node.pem", cluster.directory / "n1/node.key")

    def accept() -> None:
        with ExitStack() as connections, suppress(OSError):
            while True:
                connection, _ = listener.accept()
                with suppress(OSError):
                    connections.enter_context(tls.wrap_socket(connection, server_side=True))

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        yield f"localhost:{listener.getsockname()[1]}"
        listener.shutdown(socket.SHUT_RDWR)


@pytest.mark.parametrize("when", ["first", "late"])
@pytest.mark.parametrize("library", ["gevent", "eventlet", "truststore"])
def test_client_works_under(library: str, when: str, key: str, stalled_endpoint: str) -> None:
    program = [sys.executable, "-B", str(Path(__file__).with_name("patched.py")), library, when, key, stalled_endpoint]
    environment = os.environ | {"PYTHONPATH": str(Path(kvstore.__file__).parents[1])}
    done = subprocess.run(program, env=environment, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 0 and "Traceback" not in done.stderr, done.stderr
