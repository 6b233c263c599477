"""Answers two questions about the ring from the nodes' readiness probes and, given a token, from the ring itself.

Standard input is a JSON object with the fields of `Question`. The exit code is 0 for yes. Otherwise it is 1, and the output
has the reasons. Hosts may have Python 3.6, so newer annotations are quoted.
"""

import http.client
import json
import socket
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

CA_FILE = "/etc/kvstore/credentials/ca.pem"
ANSWER_SECONDS = 5
PAUSE_SECONDS = 1
NO_RING = "[-]ring failed: no ring yet"
NOT_A_MEMBER = "[-]ring failed: this node is in no partition"
INTACT_COPY = ("[+]ring ok", "[+]store ok", "[+]rebuild ok")
ASK_THE_RING = (
    "A node that does not answer counts as a member, unless most of the ring says that it has left. "
    "Asking the ring needs a valid token in kvstore_read_token_file."
)


class Question(NamedTuple):
    # "formed": does this node have a ring? "deletable": does the ring keep its data without the nodes in `leaving`?
    kind: str
    # The node of this host, and the address that it listens on. Nodes go by their names in the inventory.
    node: str
    listen: str
    # The address:port, the zone and the name in the ring of each node.
    endpoints: "dict[str, str]"
    zones: "dict[str, str]"
    names: "dict[str, str]"
    leaving: "list[str]"
    # Before ansible-core 2.19 a template gives a string, even after `| int`.
    replicas: "int | str"
    patience: "int | str"
    # The CA certificate, for a host that no longer has it.
    ca: str
    # A token of the role read, or empty.
    token: str


class Ring(NamedTuple):
    """One node's view of the ring, with the names that nodes have there."""

    epoch: int
    members: "set[str]"
    alive: "set[str]"
    rebuilding: "set[str]"
    # The replicas of each partition. One that is moving has two entries, from before and after the move.
    replica_sets: "list[set[str]]"


def get(question: Question, name: str, path: str, headers: "dict[str, str]") -> str:
    """Returns the body of a node's response, or why it does not answer."""
    host, port = question.endpoints[name].rsplit(":", 1)
    # The other firewalls admit only the node's listening address, and NAT may not lead a host back to itself.
    target = question.listen if name == question.node else host
    try:
        context = ssl.create_default_context(cafile=None if question.ca else CA_FILE, cadata=question.ca or None)
        tcp = socket.create_connection((target, int(port)), ANSWER_SECONDS, (question.listen, 0))
        with tcp, context.wrap_socket(tcp, server_hostname=host) as tls:
            connection = http.client.HTTPConnection(host, int(port))
            connection.sock = tls
            connection.request("GET", path, headers=headers)
            return connection.getresponse().read().decode()
    except (OSError, ValueError, http.client.HTTPException) as error:
        return f"does not answer: {error}"


def probe(question: Question, name: str) -> str:
    return get(question, name, "/readyz?verbose", {})


def probe_all(question: Question) -> "dict[str, str]":
    with ThreadPoolExecutor(len(question.endpoints)) as pool:
        return dict(pool.map(lambda name: (name, probe(question, name)), question.endpoints))


def parse_ring(summary_text: str, placement_text: str) -> "Ring | None":
    """Parses the responses of /v1/ring and /v1/partitions. Returns None unless both describe the same epoch."""
    try:
        summary = json.loads(summary_text)
        placement = json.loads(placement_text)
    except ValueError:
        return None
    if not summary.get("epoch") or summary["epoch"] != placement.get("epoch"):
        return None

    change = summary.get("change", {})
    replica_sets = [set(partition["replicas"]) for partition in placement["partitions"]]
    for move in change.get("moving", []):
        replica_sets.append((replica_sets[move["partition"]] - {move["from"]}) | {move["to"]})

    members = {node["name"] for node in summary["nodes"]}
    alive = {node["name"] for node in summary["nodes"] if node["state"] in ("alive", "draining")}
    return Ring(summary["epoch"], members, alive, set(change.get("rebuilding", [])), replica_sets)


def fetch_rings(question: Question, answers: "dict[str, str]") -> "dict[str, Ring]":
    """Returns the view of each node that answers and accepts the token."""
    headers = {"Authorization": f"Bearer {question.token}"}

    def fetch(name: str) -> "Ring | None":
        return parse_ring(get(question, name, "/v1/ring", headers), get(question, name, "/v1/partitions", headers))

    asked = [name for name, checks in answers.items() if question.token and is_answer(checks)]
    with ThreadPoolExecutor(len(answers)) as pool:
        return {name: ring for name, ring in pool.map(lambda name: (name, fetch(name)), asked) if ring}


def is_answer(checks: str) -> bool:
    return checks.startswith("[")


def await_ring(question: Question) -> "list[str]":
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


def may_be_member(checks: str) -> bool:
    return NO_RING not in checks and NOT_A_MEMBER not in checks


def is_intact(checks: str) -> bool:
    return all(check in checks for check in INTACT_COPY)


def select_ring(question: Question, rings: "dict[str, Ring]") -> "Ring | None":
    """Returns the newest ring, if most of its members were asked. A minority may have missed a node's arrival."""
    if not rings:
        return None
    newest = max(rings.values(), key=lambda ring: ring.epoch)
    asked = {question.names[name] for name in rings} & newest.members
    return newest if len(asked) * 2 > len(newest.members) else None


def describe_loss(answers: "dict[str, str]", leaving: "list[str]", lacking: "list[str]") -> "list[str]":
    reasons = [f"{name} is in the ring" if is_answer(answers[name]) else f"{name} {answers[name]}" for name in leaving]
    return reasons + [f"{name} is down, or has no intact copy" for name in lacking]


def find_loss_in_ring(question: Question, answers: "dict[str, str]", leaving: "list[str]", ring: Ring) -> "list[str]":
    """Looks for partitions in which the leaving nodes and those without an intact copy make up a quorum."""
    deleted = {question.names[name] for name in leaving}
    intact = {question.names[name] for name, checks in answers.items() if is_intact(checks)}
    # A member that the inventory lacks was not probed, so the ring's word counts.
    intact |= ring.alive - set(question.names.values())
    intact -= ring.rebuilding | deleted

    endangered = [nodes for nodes in ring.replica_sets if nodes & deleted and len(nodes - intact) > len(nodes) // 2]
    lost = {name for nodes in endangered for name in nodes - intact}
    return describe_loss(answers, [name for name in leaving if question.names[name] in lost], sorted(lost - deleted))


def estimate_loss(question: Question, answers: "dict[str, str]", leaving: "list[str]") -> "list[str]":
    """Assumes the worst placement, with every silent node as a member."""
    members = [name for name, checks in answers.items() if may_be_member(checks)]
    replicas = int(question.replicas)
    # A ring has at least that many members, so those that know of no ring have lost their store.
    if len(members) < replicas:
        members = [name for name, checks in answers.items() if NOT_A_MEMBER not in checks]
    lacking = [name for name in members if name not in leaving and not is_intact(answers[name])]

    # With enough zones, each has at most one replica of a key.
    lost = set(leaving + lacking)
    if len({question.zones[name] for name in members}) >= replicas:
        lost = {question.zones[name] for name in lost}
    if len(lost) <= replicas // 2:
        return []

    has_guessed = not all(is_answer(answers[name]) for name in members)
    return describe_loss(answers, leaving, lacking) + ([ASK_THE_RING] if has_guessed else [])


def find_data_loss(question: Question, answers: "dict[str, str]", rings: "dict[str, Ring]") -> "list[str]":
    """Returns why acknowledged writes could be lost with the leaving nodes, if they could."""
    leaving = [name for name, checks in answers.items() if name in question.leaving and may_be_member(checks)]
    if not leaving:
        return []

    # A node that says it is a member is believed, even if the ring does not list it under that name.
    ring = select_ring(question, rings)
    if ring and all(question.names[name] in ring.members for name in leaving if is_answer(answers[name])):
        return find_loss_in_ring(question, answers, leaving, ring)
    return estimate_loss(question, answers, leaving)


def main() -> int:
    question = Question(**json.load(sys.stdin))
    if question.kind == "formed":
        reasons = await_ring(question)
    else:
        answers = probe_all(question)
        reasons = find_data_loss(question, answers, fetch_rings(question, answers))

    print("\n".join(reasons))
    return 1 if reasons else 0


if __name__ == "__main__":
    sys.exit(main())
