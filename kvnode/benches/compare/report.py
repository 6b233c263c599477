"""What `run` measured, as tables between two marks in the manual, and as docs/performance.svg."""

import math
import os
import re
import statistics
from pathlib import Path
from typing import Any

import chart
from chart import COLOURS
from stores import PROGRAMS, output

PAGES = ["performance.md", "internals/benchmarks.md"]
BEGIN, END = "<!-- `make bench-peers` writes from here -->", "<!-- to here -->"
APPLICATIONS = "<!-- `make bench-peers` writes the loads of applications from here -->"
TASKS = "<!-- `make bench-peers` writes the whole tasks from here -->"
RETRIES = "<!-- `make bench-peers` writes the puts with an idempotency key from here -->"
MORE_LOADS = "<!-- `make bench-peers` writes the other loads from here -->"
NODES = "<!-- `make bench-peers` writes the costs of operations from here -->"
ZONES = "<!-- `make bench-peers` writes the traffic between zones from here -->"
DISTANCE = "<!-- `make bench-peers` writes the round trips from here -->"
STALLS = "<!-- `make bench-peers` writes the stalls from here -->"
BATCH_STALLS = "<!-- `make bench-peers` writes the stalls of batches from here -->"
CONSUL = "<!-- `make bench-peers` writes the comparison with Consul from here -->"
MIRROR = "<!-- `make bench-peers` writes the mirror from here -->"
CHART_LOADS = ["put", "get", "5 % puts, Zipf", "50 % puts, Zipf"]
MAIN_LOADS = [*CHART_LOADS, "put, 1 connection", "get, 1 connection", "put, 16 KiB", "get, 16 KiB"]


def number(value, digits=3):
    places = digits - 1 - math.floor(math.log10(abs(value))) if value else 0
    return f"{round(value, places):,.{max(places, 0)}f}".replace(",", " ")


def label(load):
    mix, _, puts = load["mix"].partition(":")
    words = [f"{puts} % puts, Zipf" if puts else mix]
    if load["size"] != 1024:
        unit = int(math.log2(load["size"])) // 10
        words.append(f"{load['size'] >> 10 * unit} {('B', 'KiB', 'MiB')[unit]}")
    elif load["keys"] != 10_000:
        words.append(f"{number(load['keys'])} keys")
    if load["connections"] != 64:
        words.append(f"{load['connections']} connection" + "s" * (load["connections"] > 1))
    return ", ".join(words)


def table(head, rows):
    return "\n".join("| " + " | ".join(row) + " |" for row in [head, ["---"] * len(head), *rows])


def ratios(cases):
    def cells(stores):
        rates = [number(stores[it]["rate"]) if it in stores else "" for it in COLOURS]
        others = [stores.get(it) for it in ("etcd", "Redis")]
        return rates + [number(stores["sled"]["rate"] / other["rate"], 2) if other else "" for other in others]

    head = ["per second", *COLOURS, "sled ÷ etcd", "sled ÷ Redis"]
    return table(head, [[label(case["load"]), *cells(case["stores"])] for case in cases])


def footprints(parts):
    filled = [parts[name] for name in ("small", "many") if name in parts]
    by_keys = {f"{number(part['cases'][0]['load']['keys'])} keys": part["footprints"] for part in filled}
    return {"new": parts["small"]["starts"]} | by_keys


def nodes(parts):
    rows = {
        f"{what} of a node, {when}, MiB": {name: one[what] for name, one in found.items()}
        for what in ("memory", "disk")
        for when, found in footprints(parts).items()
        if (what, when) != ("disk", "new")
    }
    rows["start to first write, s"] = {name: one["seconds"] for name, one in parts["small"]["starts"].items()}
    rows["a node is killed (etcd's leader): longest time without a put, s"] = parts["small"]["gaps"]
    cells = [[what, *(number(found[name], 2) if name in found else "" for name in COLOURS)] for what, found in rows.items()]
    return table(["", *COLOURS], cells)


def disturbances(found):
    rows = [[name, *(number(p99, 2) for p99 in one.values())] for name, one in found.items()]
    return table(["p99 in ms of 50 % puts, beside", *found["sled"]], rows)


def provenance() -> str:
    """Names the release, its build and the machine. Each table has its own, because parts can run separately."""
    release = output(PROGRAMS / "kvnode", "--version").split()[1]
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text(encoding="utf-8"))
    processor = re.sub(r"\(R\)| Processor| @", "", model[1]) if model else os.uname().machine
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGESIZE") / 2**30
    return f"*{release}, `{PROGRAMS.name}` build; {os.cpu_count()} cores ({processor}), {memory:.0f} GiB.*"


def write(docs, parts):
    if "small" not in parts:
        return
    cases = [case for part in ("small", "many", "sizes") if part in parts for case in parts[part]["cases"]]
    cases.sort(key=lambda case: {"put": 0, "get": 1}.get(case["load"]["mix"], 2))
    charted = {label(case["load"]): case["stores"] for case in cases if label(case["load"]) in CHART_LOADS}
    (docs / "performance.svg").write_text(chart.draw(charted, number))

    main = [case for case in cases if label(case["load"]) in MAIN_LOADS]
    replace(docs, [BEGIN, ratios(main), nodes(parts)])

    blocks = [MORE_LOADS, ratios([case for case in cases if case not in main])]
    if "background" in parts:
        blocks.append(disturbances(parts["background"]))
    replace(docs, blocks)


def write_applications(docs: Path, parts: dict[str, Any]) -> None:
    rows = []
    for load in parts["applications"]:
        ours, theirs = (load["stores"][name]["rate"] for name in ("sled", "etcd"))
        rows.append([load["name"], str(load["connections"]), number(ours), number(theirs), number(ours / theirs, 2)])
    rates = table(["load", "connections", "kvstore, per second", "etcd, per second", "ratio"], rows)
    replace(docs, [APPLICATIONS, rates])


def write_tasks(docs: Path, parts: dict[str, Any]) -> None:
    shapes = parts["tasks"]

    def cell(ours: float, theirs: float) -> str:
        return f"{number(ours, 2)} s ({number(theirs / ours, 2)})"

    names = next(iter(shapes.values()))
    rows = [[name, *(cell(*found[name]) if name in found else "" for found in shapes.values())] for name in names]
    replace(docs, [TASKS, table(["task", *shapes], rows)])


def write_retries(docs: Path, parts: dict[str, Any]) -> None:
    rows = []
    for keys, rates in parts["retries"].items():
        cells = [number(rates[name]) for name in ("plain", "keyed", "etcd")]
        rows.append(["one" if keys == "1" else "many", *cells, number(rates["keyed"] / rates["etcd"], 2)])
    head = ["keys", "puts per second", "with the header", "etcd", "with the header ÷ etcd"]
    replace(docs, [RETRIES, table(head, rows)])


def write_nodes(docs: Path, parts: dict[str, Any]) -> None:
    clusters, rows = parts["nodes"], []
    columns = {"messages": "{:.1f}".format, "bytes": number, "syncs": "{:.1f}".format, "cpu": number}
    for load in clusters["3"]:
        costs = [cluster[load] for cluster in clusters.values()]
        cells = [" / ".join(show(cost[key]) for cost in costs) for key, show in columns.items()]
        rows.append([load, *cells, number(costs[-1]["cpu"] / costs[0]["cpu"], 2)])
    head = [f"with {' / '.join(clusters)} nodes", "messages", "bytes", "syncs", "CPU, us", "CPU, 30 ÷ 3 nodes"]
    replace(docs, [NODES, table(head, rows)])


def write_zones(docs: Path, parts: dict[str, Any]) -> None:
    clusters = parts["zones"]
    rows = [[load, *(number(cluster[load]) for cluster in clusters.values())] for load in clusters["3"]]
    replace(docs, [ZONES, table(["between zones", *(f"{count} nodes" for count in clusters)], rows)])


def write_distance(docs: Path, parts: dict[str, Any]) -> None:
    stores, operations = ["kvstore", "etcd"], parts["distance"]
    rows = [[name, *(f"{trips[it]:.2f}" if it in trips else "" for it in stores)] for name, trips in operations.items()]
    replace(docs, [DISTANCE, table(["latency in round trips", *stores], rows)])


def write_stalls(docs: Path, parts: dict[str, Any]) -> None:
    stalls = parts["stalls"]
    outages, rows = stalls["etcd_outages_millis"], []
    outage = statistics.median(outages)
    for name, found in stalls["faults"].items():
        kinds = found["hot"] + found["cold"]
        requests, failed = sum(it["requests"] for it in kinds), sum(sum(it["failed"].values()) for it in kinds)
        waits = [max(it["longest_wait_millis"] for it in found[keys]) for keys in ("hot", "cold")]
        rows.append([name, number(requests), str(failed), *map(number, waits)])
    head = ["one node", "requests", "failed", "longest wait, hot keys, ms", "cold keys, ms"]
    etcd = (
        f"With its leader paused, etcd completes no put for {number(outage)} ms "
        f"(the median of {len(outages)} runs, from {number(min(outages))} to {number(max(outages))} ms)."
    )
    replace(docs, [STALLS, etcd, table(head, rows)])
    write_batch_stalls(docs, stalls["batches"])


def write_batch_stalls(docs: Path, faults: dict[str, dict[str, float]]) -> None:
    rows = [
        [name, number(it["rate"]), str(it["failed"]), number(it["longest_wait_millis"]), number(it["memory"])]
        for name, it in faults.items()
    ]
    head = ["one node", "puts per second", "failed", "longest wait, ms", "peak memory of a node, MiB"]
    replace(docs, [BATCH_STALLS, table(head, rows)])


def write_consul(docs: Path, parts: dict[str, Any]) -> None:
    rows = [
        [name, number(it["proxy"]), number(it["Consul"]), number(it["proxy"] / it["Consul"], 2)]
        for name, it in parts["consul"]["loads"].items()
    ]
    shared, separate = (number(size, 2) for size in parts["consul"]["memory"].values())
    memory = f"With 1 000 blocked queries, the proxy needs {shared} MiB if they share a key, and {separate} MiB if each has its own."
    replace(docs, [CONSUL, table(["", "proxy", "Consul", "proxy ÷ Consul"], rows), memory])


def write_mirror(docs: Path, parts: dict[str, Any]) -> None:
    labels = {
        "copy": "first copy, s",
        "make-mirror": "`etcdctl make-mirror`, s",
        "pass": "pass over equal keys, s",
        "exports": "exports of both sides, s",
        "lag": "lag at 1 000 writes a second, p99 ms",
        "copy MiB": "memory of the first copy, MiB",
        "follower MiB": "memory of a follower, MiB",
    }
    sources = parts["mirror"]
    rows = [[label, *(number(it[name]) if name in it else "" for it in sources.values())] for name, label in labels.items()]
    replace(docs, [MIRROR, table(["source", *sources], rows)])


def replace(docs: Path, blocks: list[str]) -> None:
    """Replaces the text from the mark that is the first block up to the next END, on the page that has the mark."""
    (page,) = (docs / name for name in PAGES if blocks[0] in (docs / name).read_text())
    text = page.read_text()
    begin = text.index(blocks[0])
    page.write_text(text[:begin] + "\n\n".join([*blocks, provenance(), text[text.index(END, begin) :]]))


WRITERS = {
    "applications": write_applications,
    "tasks": write_tasks,
    "retries": write_retries,
    "nodes": write_nodes,
    "zones": write_zones,
    "distance": write_distance,
    "stalls": write_stalls,
    "consul": write_consul,
    "mirror": write_mirror,
    **dict.fromkeys(["small", "sizes", "background", "many"], write),
}
