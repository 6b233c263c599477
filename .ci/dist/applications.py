"""Runs the examples of infra/compose, the manual's Compose commands and an upgrade on `container_host`.

Usage: applications.py IMAGE_ARCHIVE [PREVIOUS_DIST_DIRECTORY]. `containers.sh` provides the namespaces and Compose.
"""

import itertools
import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from signal import SIGTERM

from container_host import Container, ContainerHost, Service
from containers import NODES, container_host, output_of, step, wait_until, wait_until_ready

ROOT = Path(__file__).parents[2]
MANUAL = (ROOT / "docs/operations/containers.md").read_text().replace("\\\n", "")
EXAMPLES = ROOT / "infra/compose/examples"
ADDRESSES = itertools.count(10)


def read_services(file: Path, **variables: str) -> dict[str, Service]:
    """Returns the services as Compose expands them. Volumes have the names that the engine would see."""
    command = ["docker-compose", "--file", str(file), "--profile", "tools", "config", "--format", "json"]
    project = json.loads(subprocess.check_output(command, env={"PATH": os.environ["PATH"], **variables}))
    for service in project["services"].values():
        for volume in service.get("volumes", []):
            volume["source"] = project["volumes"][volume["source"]]["name"]
    return dict(project["services"])


class Project:
    """Starts only the services that `depends_on` leads to, and waits for the conditions that it names."""

    def __init__(self, host: ContainerHost, file: Path) -> None:
        self.host = host
        self.services = read_services(file)
        self.containers: dict[str, Container] = {}
        self.client_address = next(ADDRESSES)
        for name in self.services.keys() & set(NODES):
            self.services[name]["environment"]["KVNODE_PARTITIONS"] = "16"

    def start(self, name: str) -> None:
        if name in self.containers and self.containers[name].process.poll() is None:
            return
        self.await_dependencies(name)

        service = self.services[name]
        number = next(ADDRESSES)
        if "default" in service.get("networks", {}):
            for alias in [name, *(service["networks"]["default"] or {}).get("aliases", [])]:
                self.host.dns.records.setdefault(alias, []).append(number)
        self.containers[name] = self.host.start(service, number)

    def await_dependencies(self, name: str) -> None:
        dependencies = self.services[name].get("depends_on", {})
        for dependency in dependencies:
            self.start(dependency)

        for dependency, wanted in dependencies.items():
            container = self.containers[dependency]
            if wanted["condition"] == "service_healthy":
                wait_until_ready(self.host, container)
            else:
                assert container.process.wait(60) == 0, container.log.read_text()

    def up(self) -> None:
        """Like `up --wait`: it repeats the jobs that have ended, and every other service must keep running."""
        jobs = [name for name in self.services if name.endswith("-credentials")]
        for name in jobs:
            self.start(name)
            assert self.containers[name].process.wait(60) == 0, self.containers[name].log.read_text()

        others = [name for name, service in self.services.items() if name not in jobs and "profiles" not in service]
        for name in others:
            self.start(name)
        for name in others:
            wait_until_ready(self.host, self.containers[name])

    def run(self, name: str, line: str = "") -> subprocess.CompletedProcess[str]:
        self.await_dependencies(name)
        command = {"command": shlex.split(line)} if line else {}
        return self.host.run(self.services[name] | command, self.client_address)

    def down(self) -> None:
        for container in reversed(self.containers.values()):
            if container.process.poll() is None:
                container.stop(SIGTERM)
        self.host.dns.records.clear()


def check_variables() -> None:
    step("Compose pulls only an image that KVSTORE_IMAGE names, and variables move the ports")
    for file in [ROOT / "compose.yaml", ROOT / "infra/compose/compose.yaml", EXAMPLES / "application.yaml"]:
        assert {service["pull_policy"] for service in read_services(file).values()} == {"never"}, file
        ports = {f"KVSTORE_PORT_{name.upper()}": f"900{index}" for index, name in enumerate(NODES)}
        services = read_services(file, KVSTORE_IMAGE="registry.example.com/kvnode:1", **ports)
        assert {service["pull_policy"] for name, service in services.items() if name != "app"} == {"missing"}, file
        assert [services[name]["ports"][0]["published"] for name in NODES] == list(ports.values()), file


def check_example(host: ContainerHost, file: str, client: str, counts: list[str]) -> None:
    step(f"the example {file}, twice")
    for visits in counts:
        project = Project(host, EXAMPLES / file)
        assert project.services[client]["user"] == "1000:1000"
        assert output_of(project.run(client)).strip() == visits

        [volume] = project.services[client]["volumes"]
        assert sorted(os.listdir(host.directory / volume["source"])) == ["ca.pem", "token"]
        assert "admin" in project.run(client, "repair").stderr
        project.down()


def check_unwritable_volumes(host: ContainerHost) -> None:
    step("a bind mount of root, and a volume under another user id")
    (host.directory / "bind").mkdir(mode=0o755)
    for kind, user in [("bind", "65532:65532"), ("volume", "1000:1000")]:
        service = {"user": user, "volumes": [{"type": kind, "source": kind, "target": "/var/lib/kvnode"}]}
        result = host.run(service, next(ADDRESSES))
        assert result.returncode == 1 and f"chown -R {user}" in result.stderr, result.stderr


def check_tokens(project: Project) -> None:
    step("a token is added and revoked as in the manual")
    create, revoke = re.findall(r"^docker compose run --rm kvctl (token .*)", MANUAL, re.M)
    token = project.host.directory / "kvstore_kvctl/shop.token"
    token.write_text(output_of(project.run("kvctl", create)))

    def put() -> int:
        return project.run("kvctl", f"--token-file {token.name} kv put shop/a 1").returncode

    assert put() == 0
    output_of(project.run("kvctl", revoke))
    assert put() == 15


def read_credentials(host: ContainerHost) -> list[str]:
    authority = host.directory / "kvstore_authority"
    return [(authority / name).read_text() for name in ["ca.pem", "ca.key", "admin.token", "gossip.key"]]


def check_upgrade(host: ContainerHost, archive: Path, previous: Path) -> None:
    step("the last release's Compose file and image, then today's file with that image")
    host.use_image(next(previous.glob("kvnode-*.oci.tar")))
    credentials = []
    for starts, file in enumerate([previous / "compose.yaml", ROOT / "compose.yaml"], start=1):
        project = Project(host, file)
        project.up()
        assert output_of(project.run("kvctl", "kv increment starts")).strip() == str(starts)
        credentials.append(read_credentials(host))
        if starts == 1:
            project.down()

    step("today's image on those volumes, one node at a time")
    host.use_image(archive)
    for starts, name in enumerate(NODES, start=3):
        assert project.containers[name].stop(SIGTERM) == 0
        project.up()
        wait_until("the cluster is healthy", lambda: project.run("kvctl").returncode == 0)
        assert output_of(project.run("kvctl", "kv increment starts --consistency all")).strip() == str(starts)
    assert credentials == [read_credentials(host)] * 2

    application = read_services(EXAMPLES / "application.yaml", COMPOSE_PROJECT_NAME="kvstore")["app"]
    assert output_of(host.run(application, project.client_address)).strip() == "1"
    project.down()


def main() -> None:
    archive = Path(sys.argv[1])
    check_variables()
    with container_host(archive) as host:
        check_unwritable_volumes(host)
        check_example(host, "ci.yaml", "tests", counts=["1", "1"])
        check_example(host, "application.yaml", "app", counts=["1", "2"])
        if len(sys.argv) > 2:
            check_upgrade(host, archive, Path(sys.argv[2]))

        project = Project(host, ROOT / "compose.yaml")
        project.up()
        output_of(project.run("kvctl", "ring show"))
        check_tokens(project)


if __name__ == "__main__":
    main()
