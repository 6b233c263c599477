"""Waits until every node of a cluster says that all is well: then one of them can be spared.

Well means: no partition lacks a copy, nobody keeps writes for somebody who was away, nobody drains, and all have the same
ring. Standard input has what to ask, the token included, so that it is in no argument:
{"token", "patience": seconds, "nodes": {name: "address:port"}, "node": name, "listen": its address, "incarnation": number}
The node named last must have been seen by all in a later incarnation: that tells its last start from the one before.
Prints its incarnation (exit 0), or what is missing, a line for each node (exit 1).
"""

import http.client
import json
import socket
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor

CA_FILE = "/etc/kvstore/credentials/ca.pem"
# Longest time for an answer, and between two rounds of questions, in seconds.
ANSWER, PAUSE = 5, 1


def ask(name, desired):
    """What a node believes of the cluster, or why it does not say."""
    host, port = desired["nodes"][name].rsplit(":", 1)
    # The other firewalls admit only the node's listening address, and NAT may not lead a host back to itself.
    target = desired["listen"] if name == desired["node"] else host
    try:
        context = ssl.create_default_context(cafile=CA_FILE)
        with socket.create_connection((target, int(port)), ANSWER, (desired["listen"], 0)) as tcp:
            with context.wrap_socket(tcp, server_hostname=host) as tls:
                connection = http.client.HTTPConnection(host, int(port))
                connection.sock = tls
                connection.request("GET", "/v1/cluster", headers={"Authorization": f"Bearer {desired['token']}"})
                response = connection.getresponse()
                return json.load(response) if response.status == 200 else f"responds with status {response.status}"
    except (OSError, ValueError, http.client.HTTPException) as error:
        return f"does not answer: {error}"


def missing(view, desired):
    """Why a node's view does not allow that one more goes; nothing if it does."""
    if isinstance(view, str):
        return view
    own = view["this_node"]
    members = {node["name"]: node for node in view["nodes"]}
    absent = [name for name in desired["nodes"] if members.get(name, {}).get("state") != "alive"]
    lacking = view["partitions"] - view["partition_status"]["ok"]
    waiting = sorted(name for name, hints in own["hints"].items() if hints) + sorted(own["dirty"])
    if not view["epoch"]:
        return "has no ring"
    if own["draining"]:
        return "drains"
    if absent:
        return f"does not see alive: {', '.join(absent)}"
    if lacking:
        return f"{lacking} partitions lack a copy"
    if waiting:
        return f"keeps writes for {', '.join(waiting)}"
    if members[desired["node"]]["incarnation"] <= desired["incarnation"]:
        return f"has not seen the restart of {desired['node']}"
    return None


def observe(desired):
    """What is missing by node, and the incarnation of the node in question."""
    with ThreadPoolExecutor(len(desired["nodes"])) as pool:
        answers = pool.map(lambda name: ask(name, desired), desired["nodes"])
        views = dict(zip(desired["nodes"], answers))
    verdicts = {name: missing(view, desired) for name, view in views.items()}
    reasons = {name: reason for name, reason in verdicts.items() if reason}
    epochs = {view["epoch_hash"] for view in views.values() if not isinstance(view, str)}
    if not reasons and len(epochs) > 1:
        reasons["the ring"] = "is not the same on all nodes"
    seen = [node["incarnation"] for view in views.values() if not isinstance(view, str)
            for node in view["nodes"] if node["name"] == desired["node"]]
    return reasons, min(seen, default=0)


def main():
    desired = json.load(sys.stdin)
    # Before ansible-core 2.19 a template gives a string, even after `| int`.
    desired["incarnation"] = int(desired["incarnation"])
    deadline = time.monotonic() + int(desired["patience"])
    while True:
        reasons, incarnation = observe(desired)
        if not reasons:
            print(incarnation)
            return 0
        if time.monotonic() >= deadline:
            print("\n".join(f"{name}: {reason}" for name, reason in reasons.items()))
            return 1
        time.sleep(PAUSE)


if __name__ == "__main__":
    sys.exit(main())
