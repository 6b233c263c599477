"""Lets the user's browser reach one loopback port in the network namespace of `make try-aws`.

Usage: try_aws_relay.py COMMAND [ARGUMENT ...]. This listens on a free loopback port, and becomes the command. A socket
stays in the network in which it was made, so `start` can accept on it inside the namespace, and relay each connection
to the same port there. Nothing in the namespace gains a way out.
"""

import contextlib
import os
import select
import signal
import socket
import sys
import threading

LOOPBACK = "127.0.0.1"
DESCRIPTOR_VARIABLE = "KVSTORE_TRY_AWS_LISTENER"
# As many as the dashboard accepts.
MAX_CONNECTIONS = 32
# The dashboard's page polls every two seconds.
IDLE_SECONDS = 60


def copy_both_ways(browser: socket.socket, dashboard: socket.socket) -> None:
    receivers = {browser: dashboard, dashboard: browser}
    while receivers and (readable := select.select(list(receivers), [], [], IDLE_SECONDS)[0]):
        for sender in readable:
            if data := sender.recv(65536):
                receivers[sender].sendall(data)
            else:
                receivers.pop(sender).shutdown(socket.SHUT_WR)


def serve(listener: socket.socket) -> None:
    while True:
        # A browser that disconnects, or comes while no dashboard runs, is not an error.
        with contextlib.suppress(OSError), listener.accept()[0] as browser:
            browser.settimeout(IDLE_SECONDS)
            with socket.create_connection(listener.getsockname(), IDLE_SECONDS) as dashboard:
                copy_both_ways(browser, dashboard)


def start() -> int:
    """Relays connections until this process exits. Returns the port, which is the same on both sides."""
    listener = socket.socket(fileno=int(os.environ[DESCRIPTOR_VARIABLE]))
    for _ in range(MAX_CONNECTIONS):
        threading.Thread(target=serve, args=(listener,), daemon=True).start()
    return int(listener.getsockname()[1])


def main() -> None:
    listener = socket.create_server((LOOPBACK, 0))
    listener.set_inheritable(True)
    # Python ignores this signal, and the command must not inherit that.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    os.execvpe(sys.argv[1], sys.argv[1:], os.environ | {DESCRIPTOR_VARIABLE: str(listener.fileno())})


if __name__ == "__main__":
    main()
