"""The part `zones`: the bytes of the IP packets between nodes of different zones, per operation and while idle.

`run.py` starts it in a new network namespace. The arguments are the file for the results and, optionally, the seconds
of the idle measurement.
"""

import json
import sys
import time
from collections.abc import Callable
from pathlib import Path

from loads import fill, measure, preloading_faults, running
from network import Namespace
from nodes import SIZES
from stores import Store

VALUE_SIZES = {"256 B": 256, "16 KiB": 16 << 10}
KEYS = 300
LOAD_SECONDS = 1.0


def measure_loads(store: Store, crossed: Callable[[], int]) -> dict[str, tuple[float, float]]:
    """Returns the bytes and the seconds per operation. With one client, operations share no packets."""
    # The first puts on a large cluster cause traffic that later ones do not.
    measure(store, mix="put", keys=KEYS, connections=16, seconds=3)
    found = {}
    for label, size in VALUE_SIZES.items():
        fill(store, size=size, keys=KEYS)
        for mix in ("put", "get"):
            before, began = crossed(), time.monotonic()
            rate = measure(store, mix=mix, size=size, keys=KEYS, connections=1, warmup=0, seconds=LOAD_SECONDS)["rate"]
            count = rate * LOAD_SECONDS
            found[f"{mix} of {label}, bytes"] = (crossed() - before) / count, (time.monotonic() - began) / count
    return found


def main(results: Path, idle_seconds: float = 30) -> None:
    namespace, columns = Namespace(), {}
    with preloading_faults(), running(*SIZES.values()) as stores:
        counters = [namespace.count_between_zones(store.peer_ports) for store in stores]
        loads = list(map(measure_loads, stores, counters))
        before = [crossed() for crossed in counters]
        time.sleep(idle_seconds)
        for count, crossed, start, found in zip(SIZES, counters, before, loads, strict=True):
            idle_rate = (crossed() - start) / idle_seconds
            columns[count] = {label: size - idle_rate * seconds for label, (size, seconds) in found.items()}
            columns[count]["idle hour, MB"] = idle_rate * 3600 / 1e6
    results.write_text(json.dumps(columns))


if __name__ == "__main__":
    main(Path(sys.argv[1]), *map(float, sys.argv[2:]))
