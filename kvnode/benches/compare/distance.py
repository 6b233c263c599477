"""The part `distance`: the latency of one client's operations, in round trips between zones.

`run.py` starts it in a new network namespace. The arguments are the file for the results and, optionally, the seconds
of each measurement.
"""

import json
import statistics
import sys
from pathlib import Path

from loads import SIX_NODES, fill, measure, running
from network import Namespace
from stores import Store

ROUND_TRIP_MILLIS = 10
DATA = {"size": 256, "keys": 1000}
OPERATIONS = {
    "create if absent": {"task": "create"},
    "compare-and-set": {"task": "swap"},
    "put": {"mix": "put"},
    "put until a watcher on another node has it": {"task": "watch"},
    "get": {"mix": "get"},
    "list 10 keys with values": {"task": "list-values"},
}


def round_trips(store: Store, load: dict[str, str], seconds: float) -> float:
    """Returns the mean over all entry nodes."""
    latencies = []
    for entry in range(len(store.endpoints)):
        endpoints = store.endpoints[entry:] + store.endpoints[:entry]
        found = measure(store, endpoints=endpoints, connections=1, seconds=seconds, **DATA, **load)
        if found["mean"] < ROUND_TRIP_MILLIS:
            raise RuntimeError(f"{store.name} completed no operation, or its packets were not delayed")
        latencies.append(found["mean"])
    return statistics.fmean(latencies) / ROUND_TRIP_MILLIS


def main(results: Path, seconds: float = 0.8) -> None:
    namespace, rows = Namespace(), {}
    with running("sled", "etcd", SIX_NODES) as stores:
        for store in stores:
            fill(store, **DATA)
        namespace.delay({port for store in stores for port in store.peer_ports}, ROUND_TRIP_MILLIS / 1000)
        kvstore, etcd, six_nodes = stores
        for name, load in OPERATIONS.items():
            rows[name] = {"kvstore": round_trips(kvstore, load, seconds), "etcd": round_trips(etcd, load, seconds)}
            if name == "put":
                rows["put, six nodes"] = {"kvstore": round_trips(six_nodes, load, seconds)}
    results.write_text(json.dumps(rows))


if __name__ == "__main__":
    main(Path(sys.argv[1]), *map(float, sys.argv[2:]))
