"""The part `nodes`: the messages, bytes, syncs and CPU time of one operation as the cluster grows.

All counts are sums over the nodes, and include their background work.
"""

import statistics

from loads import ROUNDS, fill, measure, running
from stores import Store

SIZES = {3: "sled", 6: "sled-6", 30: "sled-30"}
DATA = {"size": 256, "keys": 100}
LOADS: dict[str, dict[str, object]] = {
    "put": {"mix": "put"},
    "put, one client": {"mix": "put", "connections": 1},
    "get": {"mix": "get"},
    # The warm-up must visit every key.
    "get, direct": {"mix": "get", "direct": True, "warmup": 1.0},
    "compare-and-set": {"task": "swap"},
    "compare-and-set, direct": {"task": "swap", "direct": True},
    "put and watch": {"task": "watch"},
    "list 10 keys": {"task": "list-values"},
}


def alternating_zones(store: Store) -> list[str]:
    """Orders the endpoints so that a few clients use all zones. A node's address is 127.0.ZONE.NUMBER."""
    return sorted(store.endpoints, key=lambda endpoint: endpoint.split(".")[::-1])


def measure_cluster(name: str, rounds: int = ROUNDS) -> dict[str, dict[str, float]]:
    with running(name) as (store,):
        fill(store, **DATA)
        common = {"connections": 6, "endpoints": alternating_zones(store), "counted_nodes": len(store.pids), **DATA}
        runs = [{label: measure(store, **(common | load)) for label, load in LOADS.items()} for _ in range(rounds)]
    return {
        label: {key: statistics.median(run[label][key] for run in runs) for key in found}
        for label, found in runs[0].items()
    }


def nodes() -> dict[int, dict[str, dict[str, float]]]:
    return {count: measure_cluster(name) for count, name in SIZES.items()}
