"""Fixtures: three real nodes, the programs of a test, and a real Consul."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from nodes import KVNODE, Cluster, eventually, faketime
from programs import Agent, Programs, free_port, try_get

TOKENS = {
    "writer": "--role write",
    "reader": "--role read",
    "patroni": "--role write --prefix service/",
    "traefik": "--role read --prefix traefik",
    "templates": "--role read --prefix app/",
}


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    assert faketime(), "libfaketime is missing (get it: apt install faketime)"
    cluster = Cluster(tmp_path_factory.mktemp("cluster"))
    for name, flags in TOKENS.items():
        command = [str(KVNODE), *f"make-token --tokens-file n0/tokens --name {name} {flags}".split()]
        token = subprocess.run(command, cwd=cluster.directory, check=True, capture_output=True).stdout
        (cluster.directory / f"{name}.token").write_bytes(token)
    yield cluster
    cluster.stop()


@pytest.fixture
def programs(cluster: Cluster, tmp_path: Path) -> Iterator[Programs]:
    cluster.heal()
    programs = Programs(cluster, tmp_path)
    yield programs
    programs.stop()


@pytest.fixture
def consul(programs: Programs) -> Agent:
    ports = {name: free_port() for name in ("http", "server", "serf_lan")} | {"dns": -1, "grpc": -1, "serf_wan": -1}
    settings = {"ports": ports, "session_ttl_min": "1s", "disable_update_check": True, "log_level": "warn"}
    (programs.directory / "consul.json").write_text(json.dumps(settings))
    programs.start("consul", "consul", "agent", "-dev", "-config-file", "consul.json")

    # A session needs the agent's own health check.
    eventually(lambda: b"passing" in (try_get(ports["http"], "/v1/health/state/any") or b""))
    return Agent(ports["http"])
