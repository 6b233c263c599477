"""Waits until every node of a cluster says that all is well: then one of them can be spared.

Well means: no partition lacks a copy, nobody keeps writes for somebody who was away, nobody drains, and all have the same
ring. Standard input has what to ask, the token included, so that it is in no argument:
{"token", "patience": seconds, "nodes": {name: "address:port"}, "node": name, "incarnation": number}
The node named last must have been seen by all in a later incarnation: that tells its last start from the one before.
Prints its incarnation (exit 0), or what is missing, a line for each node (exit 1).
"""

import json
import ssl
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

CA_FILE = "/etc/kvstore/credentials/ca.pem"
# Longest time for an answer, and between two rounds of questions, in seconds.
ANSWER, PAUSE = 5, 1


def ask(address, token):
    """What a node believes of the cluster, or why it does not say."""
    request = urllib.request.Request(f"https://{address}/v1/cluster", headers={"Authorization": f"Bearer {token}"})
    try:
        with urllib.request.urlopen(request, timeout=ANSWER, context=ssl.create_default_context(cafile=CA_FILE)) as answer:
            return json.load(answer)
    except (OSError, ValueError) as error:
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
        answers = pool.map(lambda address: ask(address, desired["token"]), desired["nodes"].values())
        views = dict(zip(desired["nodes"], answers))
    reasons = {name: reason for name, view in views.items() if (reason := missing(view, desired))}
    epochs = {view["epoch_hash"] for view in views.values() if not isinstance(view, str)}
    if not reasons and len(epochs) > 1:
        reasons["the ring"] = "is not the same on all nodes"
    seen = [node["incarnation"] for view in views.values() if not isinstance(view, str)
            for node in view["nodes"] if node["name"] == desired["node"]]
    return reasons, min(seen, default=0)


def main():
    desired = json.load(sys.stdin)
    deadline = time.monotonic() + desired["patience"]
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
