"""Paths, addresses and a small Kubernetes client, shared by the stand-ins and the scenario."""

import base64
import http.client
import json
import shutil
import ssl
import subprocess
import threading
import time
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any

Object = dict[str, Any]

CHART = Path(__file__).resolve().parents[1]
PROJECT = CHART.parents[1]
BUILD = PROJECT / "target/kubernetes"
RUN = BUILD / "run"
LOGS = BUILD / "logs"
HELM_3 = BUILD / "helm/bin/helm"
PREVIOUS_CHART = BUILD / "previous-chart"
# The address of the control plane, of DNS and of every Kubernetes node.
HOST = "10.244.0.1"
API_SERVICE = "10.96.0.1"
ZONE_LABEL = "topology.kubernetes.io/zone"


class ApiError(Exception):
    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"{status}: {message}")
        self.status = status


def run(*command: str | Path, stdin: str = "") -> str:
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=900)
    assert result.returncode == 0, f"{command} failed:\n{result.stdout}{result.stderr}"
    return result.stdout


def wait_for(what: str, condition: Callable[[], object], seconds: int = 300) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.5)


def spawn(target: Callable[[], object]) -> threading.Thread:
    thread = threading.Thread(target=target, daemon=True)
    thread.start()
    return thread


def make_certificate(stem: Path, *extensions: str, issuer: Path | None = None) -> None:
    """Writes STEM.crt and STEM.key. Without an issuer, the certificate is a CA."""
    command = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    command += ["-days", "900", "-subj", f"/CN={stem.name}", "-keyout", f"{stem}.key", "-out", f"{stem}.crt"]
    if issuer:
        command += ["-CA", f"{issuer}.crt", "-CAkey", f"{issuer}.key", "-addext", "basicConstraints=CA:FALSE"]
    else:
        command += ["-addext", "keyUsage=keyCertSign"]
    run(*command, *(word for extension in extensions for word in ("-addext", extension)))


def make_parent(directory: Path, values: Object, template: str = "", store: Path = CHART) -> Path:
    """Writes the chart `shop`. Each key of `values` that has zones becomes a dependency on the store."""
    parent = directory / "shop"
    shutil.rmtree(parent, ignore_errors=True)
    shutil.copytree(store, parent / "charts/kvstore", ignore=shutil.ignore_patterns("tests"))
    aliases = [key for key in values if "zones" in values[key]]
    dependencies = [{"name": "kvstore", "version": "*", "alias": alias} for alias in aliases]
    chart = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}
    (parent / "Chart.yaml").write_text(json.dumps(chart))
    (parent / "values.yaml").write_text(json.dumps(values))
    (parent / "templates").mkdir()
    (parent / "templates/application.yaml").write_text(template)
    return parent


@cache
def api_tls() -> ssl.SSLContext:
    return ssl.create_default_context(cafile=RUN / "ca.crt")


def send(method: str, path: str, body: Object | None, timeout: int | None) -> http.client.HTTPResponse:
    connection = http.client.HTTPSConnection(HOST, 6443, context=api_tls(), timeout=timeout)
    content_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
    headers = {"Authorization": "Bearer admin", "Content-Type": content_type, "Connection": "close"}
    connection.request(method, path, json.dumps(body) if body else None, headers)
    response = connection.getresponse()
    if response.status >= 300:
        raise ApiError(response.status, response.read().decode())
    return response


def api(method: str, path: str, body: Object | None = None) -> Object:
    with send(method, path, body, 120) as response:
        return dict(json.load(response))


class Informer:
    """Follows a collection. `on_change` sees every version of every object, in order."""

    def __init__(self, path: str, on_change: Callable[[Object], None] = lambda _: None) -> None:
        self.path, self.on_change = path, on_change
        listed = api("GET", path)
        self.version = listed["metadata"]["resourceVersion"]
        self.by_uid: dict[str, Object] = {item["metadata"]["uid"]: item for item in listed["items"]}
        for item in self.items():
            on_change(item)
        spawn(self.follow)

    def follow(self) -> None:
        while True:
            for line in send(
                "GET", f"{self.path}?watch=1&timeoutSeconds=86400&resourceVersion={self.version}", None, None
            ):
                event = json.loads(line)
                assert event["type"] != "ERROR", event
                metadata = event["object"]["metadata"]
                self.version = metadata["resourceVersion"]
                if event["type"] == "DELETED":
                    self.by_uid.pop(metadata["uid"], None)
                else:
                    self.by_uid[metadata["uid"]] = event["object"]
                self.on_change(event["object"])

    def items(self) -> list[Object]:
        return list(self.by_uid.values())

    def find(self, namespace: str, name: str) -> Object | None:
        return next((it for it in self.items() if (namespace_of(it), name_of(it)) == (namespace, name)), None)


def name_of(item: Object) -> str:
    return str(item["metadata"]["name"])


def namespace_of(item: Object) -> str:
    return str(item["metadata"].get("namespace", ""))


def decode(secret: Object) -> dict[str, str]:
    return {key: base64.b64decode(value).decode() for key, value in secret.get("data", {}).items()}


def selects(selector: Object, labels: Object) -> bool:
    expressions = selector.get("matchExpressions", [])
    assert all(expression["operator"] == "In" for expression in expressions), selector
    matches_expressions = all(labels.get(expression["key"]) in expression["values"] for expression in expressions)
    return matches_expressions and selector.get("matchLabels", {}).items() <= labels.items()
