"""Clients that use the chart's Service without retries, and a ledger of their acknowledged writes."""

import base64
import http.client
import json
import random
import socket
import ssl
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import closing, contextmanager

from kube import RUN, api, decode, spawn, wait_for

LEDGER = RUN / "acknowledged"
MAX_WRITES = 10_000
PAUSE_SECONDS = 0.25


def read_secret(name: str) -> dict[str, str]:
    return decode(api("GET", f"/api/v1/namespaces/shop/secrets/{name}"))


class ServiceClient(http.client.HTTPConnection):
    """Connects to the Service's address, and verifies its DNS name."""

    def __init__(self, token: str = "shop") -> None:
        super().__init__(api("GET", "/api/v1/namespaces/shop/services/kv")["spec"]["clusterIP"], 8080)
        self.tls = ssl.create_default_context(cadata=read_secret("kv-tls")["ca.crt"])
        self.token = read_secret(f"kv-token-{token}")["token"]

    def connect(self) -> None:
        plain = socket.create_connection((self.host, self.port), timeout=15)
        self.sock = self.tls.wrap_socket(plain, server_hostname="kv.shop.svc")

    def call(self, method: str, path: str, body: str | None = None) -> tuple[int, str]:
        """Returns the status and the body, or status 0 if the connection failed."""
        try:
            self.request(method, path, body, {"Authorization": f"Bearer {self.token}"})
            response = self.getresponse()
            return response.status, response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            self.close()
            return 0, repr(error)


class ClientLoad:
    def __init__(self) -> None:
        self.keys = LEDGER.read_text().split()
        self.requests = 0
        self.failures: list[str] = []
        self.wrong_reads: list[str] = []
        self.stopped = threading.Event()

    def call(self, client: ServiceClient, method: str, key: str) -> tuple[int, str]:
        # The timeout is long because the control plane and all nodes share one machine.
        status, body = client.call(method, f"/v1/kv/{key}?timeout=10s", key if method == "PUT" else None)
        self.requests += 1
        if status // 100 != 2:
            self.failures.append(f"{time.strftime('%T')} {method} {status} {body}")
        return status, body

    def run(self, client: ServiceClient, keep_alive: bool) -> None:
        for _ in range(MAX_WRITES):
            key = f"shop/{uuid.uuid4().hex}"
            if self.call(client, "PUT", key)[0] // 100 == 2:
                self.keys.append(key)
                key = random.choice(self.keys)
                status, body = self.call(client, "GET", key)
                if status == 404 or (status == 200 and body != key):
                    self.wrong_reads.append(key)
            if not keep_alive:
                client.close()
            if self.stopped.wait(PAUSE_SECONDS):
                break
        client.close()

    def await_writes(self) -> None:
        wanted = len(self.keys) + 20
        wait_for("acknowledged writes", lambda: len(self.keys) >= wanted)


@contextmanager
def under_load(*, may_fail: bool = False) -> Iterator[ClientLoad]:
    load, lasting, reconnecting = ClientLoad(), ServiceClient(), ServiceClient()
    threads = [spawn(lambda: load.run(lasting, True)), spawn(lambda: load.run(reconnecting, False))]
    try:
        yield load
        load.await_writes()
        assert all(thread.is_alive() for thread in threads), "a client ended early"
    finally:
        load.stopped.set()
        for thread in threads:
            thread.join()
        LEDGER.write_text("\n".join(load.keys))
    print(f"  {load.requests} requests, {len(load.failures)} failed; {len(load.keys)} acknowledged writes so far")
    assert not load.wrong_reads, load.wrong_reads
    assert may_fail or not load.failures, load.failures
    check_ledger()


def check_ledger() -> None:
    stored: dict[str, str] = {}
    cursor = ""
    with closing(ServiceClient()) as client:
        wait_for("the Service", lambda: client.call("GET", "/readyz")[0] == 200)
        while True:
            status, body = client.call("GET", f"/v1/kv?prefix=shop/&values=true&limit=100&timeout=10s{cursor}")
            assert status == 200, body
            page = json.loads(body)
            stored |= {item["text"]: base64.b64decode(item["value"]).decode() for item in page["items"]}
            if not page.get("next"):
                break
            cursor = f"&cursor={page['next']}"
    keys = LEDGER.read_text().split()
    lost = [key for key in keys if stored.get(key) != key]
    assert keys and not lost, f"{len(lost)} of {len(keys)} acknowledged writes are lost"
