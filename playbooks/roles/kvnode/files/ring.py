"""Answers two questions about the ring from the nodes' readiness probes, which need no token.

Standard input is a JSON object with the fields of `Question`. The exit code is 0 for yes. Otherwise it is 1, and the output
has the reasons.
"""

from __future__ import annotations

import http.client
import json
import socket
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

CA_FILE = "/etc/kvstore/credentials/ca.pem"
ANSWER_SECONDS = 5
PAUSE_SECONDS = 1
NO_RING = "[-]ring failed: no ring yet"
NOT_A_MEMBER = "[-]ring failed: this node is in no partition"
INTACT_COPY = ("[+]ring ok", "[+]store ok", "[+]rebuild ok")


@dataclass
class Question:
    # "formed": does this node have a ring? "deletable": does the ring keep its data without the nodes in `leaving`?
    kind: str
    # The node of this host, and the address that it listens on.
    node: str
    listen: str
    # The address:port and the zone of each node.
    endpoints: dict[str, str]
    zones: dict[str, str]
    leaving: list[str]
    # Before ansible-core 2.19 a template gives a string, even after `| int`.
    replicas: int | str
    patience: int | str
    # The CA certificate, for a host that no longer has it.
    ca: str


def probe(question: Question, name: str) -> str:
    """Returns a node's readiness checks, or why it does not answer."""
    host, port = question.endpoints[name].rsplit(":", 1)
    # The other firewalls admit only the node's listening address, and NAT may not lead a host back to itself.
    target = question.listen if name == question.node else host
    try:
        context = ssl.create_default_context(cafile=None if question.ca else CA_FILE, cadata=question.ca or None)
        tcp = socket.create_connection((target, int(port)), ANSWER_SECONDS, (question.listen, 0))
        with tcp, context.wrap_socket(tcp, server_hostname=host) as tls:
            connection = http.client.HTTPConnection(host, int(port))
            connection.sock = tls
            connection.request("GET", "/readyz?verbose")
            return connection.getresponse().read().decode()
    except (OSError, ValueError, http.client.HTTPException) as error:
        return f"does not answer: {error}"


def probe_all(question: Question) -> dict[str, str]:
    with ThreadPoolExecutor(len(question.endpoints)) as pool:
        return dict(pool.map(lambda name: (name, probe(question, name)), question.endpoints))


def is_answer(checks: str) -> bool:
    return checks.startswith("[")


def await_ring(question: Question) -> list[str]:
    """Waits until this node has a ring. Otherwise returns what is known of the cause."""
    deadline = time.monotonic() + int(question.patience)
    while True:
        checks = probe(question, question.node)
        if is_answer(checks) and NO_RING not in checks:
            return []
        if time.monotonic() >= deadline:
            break
        time.sleep(PAUSE_SECONDS)

    silent = [f"{name} {checks}" for name, checks in probe_all(question).items() if not is_answer(checks)]
    return [f"{question.node} has no ring.", *silent]


def find_data_loss(question: Question, answers: dict[str, str]) -> list[str]:
    """Returns why acknowledged writes could be lost with the leaving nodes, if they could."""
    members = [name for name, checks in answers.items() if NO_RING not in checks and NOT_A_MEMBER not in checks]
    leaving = [name for name in members if name in question.leaving]
    staying = [name for name in members if name not in leaving]
    if not leaving:
        return []

    # Stopped nodes may have left the ring long ago. The others then have all quorums without them.
    lacking = [name for name in staying if not all(check in answers[name] for check in INTACT_COPY)]
    are_stopped = not any(is_answer(answers[name]) for name in leaving)
    is_rebuilding = any(is_answer(answers[name]) for name in lacking)
    if are_stopped and not is_rebuilding and any("[+]quorum ok" in answers[name] for name in staying):
        return []

    # With enough zones, each has at most one replica of a key.
    replicas = int(question.replicas)
    lost = set(leaving + lacking)
    if len({question.zones[name] for name in members}) >= replicas:
        lost = {question.zones[name] for name in lost}
    if len(lost) <= replicas // 2:
        return []

    reasons = [f"{name} is in the ring" if is_answer(answers[name]) else f"{name} {answers[name]}" for name in leaving]
    return reasons + [f"{name} is down, or has no intact copy" for name in lacking]


def main() -> int:
    question = Question(**json.load(sys.stdin))
    reasons = await_ring(question) if question.kind == "formed" else find_data_loss(question, probe_all(question))
    print("\n".join(reasons))
    return 1 if reasons else 0


if __name__ == "__main__":
    sys.exit(main())
