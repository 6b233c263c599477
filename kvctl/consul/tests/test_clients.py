"""Patroni, Traefik, consul-template and Consul's own commands, unmodified and set up as the manual says."""

import json
import os
import re
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import psutil
from nodes import eventually
from programs import Agent, Programs, free_port, try_get


@dataclass
class Member:
    """Patroni with its PostgreSQL server, and a proxy of its own."""

    process: subprocess.Popen[bytes]
    api_port: int
    port: int
    data: Path

    def sql(self, statement: str) -> str | None:
        command = ["psql", "-XAtq", f"host=127.0.0.1 port={self.port} user=postgres connect_timeout=3", "-c", statement]
        result = subprocess.run(command, text=True, capture_output=True, check=False, timeout=60)
        return None if result.returncode else result.stdout.strip()

    def is_primary(self) -> bool:
        return self.sql("select pg_is_in_recovery()") == "f"

    def kill(self) -> None:
        """Ends Patroni and PostgreSQL without a shutdown, as a power cut does."""
        self.process.kill()
        self.process.wait()
        pid_file = self.data / "postmaster.pid"
        if pid_file.exists():
            server = psutil.Process(int(pid_file.read_text().split()[0]))
            server.suspend()
            for process in [*server.children(), server]:
                process.kill()
            pid_file.unlink()


def start_member(programs: Programs, name: str, agent: Agent) -> Member:
    api_port = free_port()
    port = free_port()
    data = programs.directory / name
    settings = {
        "scope": "shop",
        "name": name,
        "consul": {"host": f"127.0.0.1:{agent.port}", "token": agent.token, "register_service": False},
        "restapi": dict.fromkeys(["listen", "connect_address"], f"127.0.0.1:{api_port}"),
        "bootstrap": {"dcs": {"ttl": 20, "loop_wait": 2, "retry_timeout": 6}, "initdb": ["no-sync"]},
        "postgresql": dict.fromkeys(["listen", "connect_address"], f"127.0.0.1:{port}")
        | {
            "data_dir": str(data),
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
            "parameters": {"unix_socket_directories": "", "shared_buffers": "16MB"},
            "basebackup": {"checkpoint": "fast"},
            "pg_hba": ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"],
        },
    }
    (programs.directory / f"{name}.yaml").write_text(json.dumps(settings))

    # PostgreSQL refuses to run as root.
    as_nobody = ["unshare", "--map-user=65534", "--map-group=65534"]
    return Member(programs.start(name, *as_nobody, "patroni", f"{name}.yaml"), api_port, port, data)


def test_patroni_fails_over_while_a_node_is_down(programs: Programs) -> None:
    proxies = [programs.proxy("--sessions", "service/sessions/", token="patroni") for _ in range(2)]
    members = [start_member(programs, "first", proxies[0])]
    try:
        eventually(lambda: try_get(members[0].api_port, "/primary"))
        members.append(start_member(programs, "second", proxies[1]))
        first, second = members
        assert first.sql("create table orders as select 1 as id") == ""
        eventually(lambda: second.sql("select id from orders") == "1" and try_get(second.api_port, "/replica"))

        # The loss of a node alone moves nothing.
        programs.cluster.kill(1)
        leader = proxies[1].send("GET", "kv/service/shop/leader")
        assert proxies[1].send("GET", f"kv/service/shop/leader?index={leader.index}&wait=25s") == leader
        assert first.is_primary() and not second.is_primary()

        first.kill()
        eventually(second.is_primary)
        assert second.sql("insert into orders values (2); select sum(id) from orders") == "3"
        assert programs.kvctl("kv", "get", "service/shop/leader").strip() == "second"

        # A primary that is cut off from the cluster steps down before its successor starts.
        members.append(start_member(programs, "third", proxies[0]))
        third = members[2]
        eventually(lambda: third.sql("select sum(id) from orders") == "3" and try_get(third.api_port, "/replica"))
        with proxies[1].cut_off():
            eventually(third.is_primary)
            assert not second.is_primary()
    finally:
        for member in members:
            member.kill()


def test_the_service_and_the_sidecar_of_the_manual_hold_a_lock_with_its_token(programs: Programs) -> None:
    page = (Path(__file__).parents[3] / "docs/usage/consul.md").read_text()
    (create,) = re.findall(r"^kvctl token create patroni (.*)", page, re.MULTILINE)
    token = programs.kvctl("token", "create", "from-the-manual", *create.split()).strip()
    commands = re.findall(r"/usr/bin/kvctl,? consul-proxy(.*)", page)
    assert len(commands) == 2

    for number, flags in enumerate(commands):
        agent = Agent(programs.proxy(*re.findall(r"[^ ,\]]+", flags)).port, token)
        assert agent.send("PUT", f"kv/service/manual-{number}?acquire={agent.session(TTL='10s')}").json()


def check_follows_changes(programs: Programs, writer: Agent, key: str, shown: Callable[[], str | None]) -> None:
    """`shown` returns the key's value as the client has it."""
    began = time.monotonic()
    programs.kvctl("kv", "put", key, "one")
    eventually(lambda: shown() == "one")
    programs.kvctl("kv", "put", key, "two")
    eventually(lambda: shown() == "two")
    programs.kvctl("kv", "delete", key)
    eventually(lambda: shown() == "")

    programs.kvctl("kv", "put", "--ttl", "8s", key, "expiring")
    eventually(lambda: shown() == "expiring")
    eventually(lambda: shown() == "")
    assert time.monotonic() - began < 30, "a change was found only by the proxy's periodic read"

    session = writer.session(TTL="4s", Behavior="delete")
    assert writer.send("PUT", f"kv/{key}?acquire={session}", b"held").json()
    eventually(lambda: shown() == "held")
    eventually(lambda: shown() == "")


def test_traefik_follows_changes_with_a_read_only_token(programs: Programs) -> None:
    proxy = programs.proxy("--sessions", "traefik/sessions/")
    port = free_port()
    programs.kvctl("kv", "put", "traefik/http/services/shop/loadbalancer/servers/0/url", "http://127.0.0.1:1")
    flags = f"--entrypoints.traefik.address=127.0.0.1:{port} --api.insecure --global.checknewversion=false"
    token = programs.token("traefik")
    provider = f"--providers.consul.endpoints=127.0.0.1:{proxy.port} --providers.consul.token={token}"
    programs.start("traefik", "traefik", *flags.split(), *provider.split())
    eventually(lambda: try_get(port, "/api/http/services/shop@consul"))

    def shown() -> str | None:
        body = try_get(port, "/api/http/middlewares")
        if body is None:
            return None
        return "".join(it["addPrefix"]["prefix"] for it in json.loads(body) if it["name"] == "shop@consul")

    check_follows_changes(programs, proxy, "traefik/http/middlewares/shop/addprefix/prefix", shown)


def test_consul_template_follows_changes_with_a_read_only_token(programs: Programs) -> None:
    proxy = programs.proxy("--sessions", "app/sessions/")
    port = free_port()
    programs.start("vault", "vault", "server", "-dev", f"-dev-listen-address=127.0.0.1:{port}", "-dev-root-token-id=t")
    eventually(lambda: try_get(port, "/v1/sys/health"))

    # The agent renders templates only after it has logged in to a Vault.
    output = programs.directory / "rendered"
    (programs.directory / "login").write_text("t")
    template = '{{ keyOrDefault "app/level" "" }}|{{ range ls "app/" }}{{ .Value }}{{ end }}'
    settings = {
        "vault": {"address": f"http://127.0.0.1:{port}"},
        "auto_auth": {"method": [{"type": "token_file", "config": {"token_file_path": "login"}}]},
        "template": [{"contents": template, "destination": str(output)}],
    }
    (programs.directory / "agent.json").write_text(json.dumps(settings))
    reader = Agent(proxy.port, programs.token("templates"))
    programs.start("agent", "vault", "agent", "-config=agent.json", env=reader.environment)
    eventually(output.exists)

    def shown() -> str | None:
        by_key, by_listing = output.read_text().split("|")
        return by_key if by_key == by_listing else None

    check_follows_changes(programs, proxy, "app/level", shown)


def test_an_export_of_consul_moves_with_its_flags(programs: Programs, consul: Agent) -> None:
    def run(agent: Agent, *arguments: str, given: bytes = b"") -> bytes:
        environment = os.environ | agent.environment
        command = ["consul", *arguments]
        return subprocess.run(command, env=environment, input=given, check=True, capture_output=True).stdout

    for path, value in {"moved/": b"", "moved/a%20b?flags=42": b"text", "moved/c/d": bytes(range(256))}.items():
        assert consul.send("PUT", f"kv/{path}", value).json()
    exported = run(consul, "kv", "export", "moved/")

    proxy = programs.proxy()
    run(proxy, "kv", "import", "-", given=exported)
    assert run(proxy, "kv", "export", "moved/") == exported
    assert programs.kvctl("kv", "get", "moved/a b").strip() == "text"
