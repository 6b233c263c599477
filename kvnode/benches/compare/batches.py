"""Batches of puts at full rate for the part `stalls`, and the comparison of the replicas afterwards.

Batches leave the most writes waiting for a faulty node. The bodies are prepared, so that Python keeps the nodes busy.
"""

import base64
import http.client
import json
import random
import ssl
import threading
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from stores import Kvstore, output

CLIENTS = 4
KEYS = 20_000
PUTS_PER_BATCH = 100
VALUE = base64.b64encode(b"x" * 128).decode()
PREPARED_BODIES = 200
# Each batch has one key that is never written again, so that later batches cannot hide a lost write.
NEW_KEY = "NEW_KEY"
CATCH_UP_SECONDS = 120


@dataclass
class BatchResult:
    millis: float
    failed_puts: int


def prepare_body() -> str:
    keys = [NEW_KEY, *(f"batches/{number}" for number in random.sample(range(KEYS), PUTS_PER_BATCH - 1))]
    return json.dumps({"operations": [{"op": "put", "key": key, "value": VALUE} for key in keys]})


def send_until(stop: threading.Event, store: Kvstore, endpoint: str) -> list[BatchResult]:
    bodies = [prepare_body() for _ in range(PREPARED_BODIES)]
    token = Path(str(store.token_file)).read_text().strip()
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    trust = ssl.create_default_context(cafile=store.ca_file)
    connection = http.client.HTTPSConnection(endpoint.removeprefix("https://"), context=trust, timeout=30)

    results = []
    while not stop.is_set():
        body = random.choice(bodies).replace(NEW_KEY, uuid.uuid4().hex)
        began = time.monotonic()
        connection.request("POST", "/v1/batch", body.encode(), headers)
        succeeded = connection.getresponse().read().count(b'"status":20')
        results.append(BatchResult((time.monotonic() - began) * 1000, PUTS_PER_BATCH - succeeded))
    return results


def send_during(work: Callable[[], None], store: Kvstore) -> dict[str, float]:
    """Sends batches through all nodes but the last, while `work` runs on the main thread."""
    stop = threading.Event()
    endpoints = store.endpoints[:-1]
    began = time.monotonic()
    with ThreadPoolExecutor(CLIENTS) as pool:
        clients = [pool.submit(send_until, stop, store, endpoints[it % len(endpoints)]) for it in range(CLIENTS)]
        try:
            work()
        finally:
            stop.set()
    results = [result for client in clients for result in client.result()]
    return {
        "rate": len(results) * PUTS_PER_BATCH / (time.monotonic() - began),
        "failed": sum(result.failed_puts for result in results),
        "longest_wait_millis": max(result.millis for result in results),
    }


def has_hints(store: Kvstore, node: int) -> bool:
    this_node = json.loads(store.get(node, "/v1/cluster"))["this_node"]
    return any(this_node["hints"].values()) or bool(this_node["dirty"])


def count_differences(store: Kvstore) -> int:
    """Waits for the delivery of all hints, and returns the number of records that a full repair still has to copy."""
    deadline = time.monotonic() + CATCH_UP_SECONDS
    while any(has_hints(store, node) for node in range(len(store.pids))):
        if time.monotonic() > deadline:
            raise RuntimeError("the hints were not delivered")
        time.sleep(0.2)
    return sum(node["taken"] for node in json.loads(output(*store.command("repair")))["nodes"])


def peak_memory_mib(store: Kvstore) -> float:
    statuses = [Path(f"/proc/{pid}/status").read_text() for pid in store.pids]
    return max(int(status.partition("VmHWM:")[2].split()[0]) for status in statuses) / 1024
