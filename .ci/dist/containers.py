"""Runs the manual's `docker run` command and the services of compose.yaml on `container_host`.

Usage: containers.py IMAGE_ARCHIVE [COMPOSE_JSON]. `containers.sh` provides the namespaces and the second argument.
"""

import argparse
import itertools
import json
import re
import shlex
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from signal import SIGINT, SIGKILL, SIGTERM

from container_host import Container, ContainerHost, Service, address, forward_port, shell

MANUAL = Path(__file__).parents[2] / "docs/operations/containers.md"
NODES = ["a1", "b1", "c1"]
CLIENT_ADDRESS = 200


def step(title: str) -> None:
    print(time.strftime("%T"), title, flush=True)


def wait_until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not holds():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(1)


def output_of(result: subprocess.CompletedProcess[str], code: int = 0) -> str:
    assert result.returncode == code, f"{result.args[-1][-120:]}: {result.returncode}\n{result.stdout}{result.stderr}"
    return result.stdout


def wait_until_ready(host: ContainerHost, node: Container) -> None:
    probe = node.service.get("healthcheck", {"test": ["CMD", "kvnode", "health"]})["test"][1:]
    wait_until(
        "the node is ready", lambda: node.process.poll() or not host.run(node.service, node.number, probe).returncode
    )
    assert node.process.poll() is None, node.log.read_text()


def curl(credentials: Path, url: str) -> str:
    flags = ["--cacert", str(credentials / "ca.pem"), "--oauth2-bearer", (credentials / "admin.token").read_text()]
    return subprocess.check_output(["curl", "-sSf", "-m", "30", "--noproxy", "*", *flags, url], text=True)


def documented_service() -> Service:
    parser = argparse.ArgumentParser()
    parser.add_argument("-d", action="store_true")
    for name in ["--name", "-p", "-v", "image"]:
        parser.add_argument(name)
    flags = parser.parse_args(shlex.split(re.findall("^docker run (.*)", MANUAL.read_text(), re.M)[0]))
    return {
        "ports": [dict(zip(["host_ip", "published", "target"], flags.p.split(":"), strict=True))],
        "volumes": [dict(zip(["source", "target"], flags.v.split(":"), strict=True))],
    }


def check_single_node(host: ContainerHost) -> None:
    step("one node, as in the manual")
    service = documented_service()
    node, volume = host.start(service, 2), host.directory / service["volumes"][0]["source"]
    wait_until_ready(host, node)
    for line in re.findall(r"^docker exec \S+ (.*)", MANUAL.read_text(), re.M):
        output_of(host.run(service, 2, shlex.split(line)))
    assert node.stop(SIGTERM) == 0
    step("the same node at another address, on an fsGroup volume")
    shell(f"chown 0 {volume}; chmod -R g+rwX {volume}; find {volume} -type d -exec chmod g+s {{}} +")
    node = host.start(service, 3)
    wait_until_ready(host, node)
    assert curl(volume / "credentials", "https://localhost:8080/v1/kv/greeting") == "hello"
    assert address(3) in output_of(host.run(service, 3, ["kvctl", "node", "list"]))
    assert node.stop(SIGTERM) == 0


class ComposeProject:
    def __init__(self, host: ContainerHost, services: dict[str, Service]) -> None:
        self.host, self.services = host, services
        self.nodes: dict[str, Container] = {}
        for name in NODES:
            # With the default, each repair of a debug build takes most of a minute on a busy machine.
            services[name]["environment"]["KVNODE_PARTITIONS"] = "16"
        [self.alias] = services["a1"]["networks"]["default"]["aliases"]

    def make_credentials(self) -> None:
        jobs = [self.services[job] for name in NODES for job in self.services[name]["depends_on"]]
        running = [self.host.start(job, CLIENT_ADDRESS) for job in jobs]
        assert [job.process.wait(60) for job in running] == [0, 0, 0]

    def restart(self, numbers: list[int], signal: int, resolves_to: list[int]) -> None:
        for node in self.nodes.values():
            assert node.stop(signal) == 0 or signal == SIGKILL
        self.host.dns.records[self.alias] = resolves_to
        self.nodes = {name: self.host.start(self.services[name], at) for name, at in zip(NODES, numbers, strict=True)}

    def kvctl(self, line: str, endpoint: str = "https://localhost:8080") -> subprocess.CompletedProcess[str]:
        return self.host.run(self.services["kvctl"], None, ["kvctl", "--endpoint", endpoint, *shlex.split(line)])

    def wait_until_healthy(self) -> None:
        """Waits until every node is connected to every other at its current address."""
        for node in self.nodes.values():
            wait_until_ready(self.host, node)
        expected = {(f"{address(node.number)}:7946", "alive", True) for node in self.nodes.values()}

        def sees_all(port: int) -> bool:
            view = json.loads(curl(self.host.directory / "authority", f"https://localhost:{port}/v1/nodes"))
            return {(node["peer"], node["state"], node["connected"]) for node in view["nodes"]} == expected

        wait_until("all nodes are connected", lambda: all(map(sees_all, [8080, 8081, 8082])))
        wait_until("the cluster is healthy", lambda: self.kvctl("cluster status").returncode == 0)

    def count_with_all_replicas(self, expected: int) -> None:
        self.wait_until_healthy()
        assert output_of(self.kvctl("kv increment restarts --consistency all")).strip() == str(expected)

    def wait_for_seed_warning(self, reason: str) -> None:
        pattern = f"WARN.*cannot reach a seed.*{self.alias}:7946.*{reason}"
        wait_until(pattern, lambda: re.search(pattern, self.nodes["a1"].log.read_text()))


def check_address_changes(project: ComposeProject) -> None:
    host, dns = project.host, project.host.dns
    step("all nodes return at each other's addresses, with new certificates")
    project.make_credentials()
    project.restart([11, 12, 10], SIGTERM, resolves_to=[10, 11, 12])
    project.count_with_all_replicas(2)
    step("all nodes are killed and return at new addresses, while DNS is stale")
    project.restart([20, 21, 22], SIGKILL, resolves_to=[10, 11, 12, 13])
    project.wait_for_seed_warning(address(13))
    dns.records[project.alias] = list(range(10, 23))
    project.count_with_all_replicas(3)
    step("new addresses, and each lookup takes 6 s")
    dns.delay = 6
    project.restart([30, 31, 32], SIGKILL, resolves_to=[30, 31, 32])
    project.count_with_all_replicas(4)
    dns.delay = 0
    step("one node vanishes, and returns at once at a new address")
    shell("ip link set v32 down")
    project.nodes["c1"].stop(SIGKILL)
    project.nodes["c1"] = host.start(project.services["c1"], 33)
    project.count_with_all_replicas(5)
    step("one running node gets a new address")
    host.readdress(project.nodes["c1"], 34)
    project.count_with_all_replicas(6)
    step("all running nodes get new addresses")
    dns.records[project.alias] = [35, 36, 37]
    for node, number in zip(project.nodes.values(), dns.records[project.alias], strict=True):
        host.readdress(node, number)
    project.count_with_all_replicas(7)


def check_dashboard(project: ComposeProject, endpoint: str) -> None:
    service = project.services["kvctl"]
    command = project.host.command(service, None, ["kvctl", "--endpoint", endpoint, "dashboard", "-o", "json"])
    process = subprocess.Popen(command, stdout=subprocess.PIPE)
    assert process.stdout
    link = json.loads(process.stdout.readline())["url"]
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
    browser.open(link, timeout=30).close()
    for name in ["looks", "loads"]:
        assert len(json.load(browser.open(f"{link.split('?')[0]}{name}.json", timeout=30))[name]) == len(NODES), name
    Container(service, 0, process, Path()).stop(SIGINT)


def check_commands(project: ComposeProject, endpoint: str) -> None:
    def kvctl(line: str) -> str:
        return output_of(project.kvctl(line, endpoint))

    for line in ["kv put a 1", "kv put b 2", "backup backups", "kv delete a", "restore backups --yes", "kv delete b"]:
        kvctl(line)
    assert kvctl("kv get a") == "1"
    for line in ["cluster status", "node list", "ring show", "repair", "compact --reclaim"]:
        output = kvctl(line)
        assert all(name in output for name in NODES), f"{line}: {output}"
    assert "3 nodes responded at 1 endpoint" in kvctl("doctor")
    assert [node["name"] for node in json.loads(kvctl("top -o json"))["nodes"] if "p99_seconds" in node] == NODES
    assert kvctl("lock job -- kvnode --version").startswith("kvnode")
    for line in ["kv list", "kv count", "kv export", "ring history", "ring abort", "ring resume", "tfstate list"]:
        kvctl(line)
    kvctl("bench --duration 1s --warmup 0s -c 1 --keys 10 --fail-on-errors")
    check_dashboard(project, endpoint)


def check_ring_changes(project: ComposeProject, balancer: str) -> None:
    step("a fourth node joins and leaves, through its own port and through the balancer")
    host, own = project.host, "https://localhost:8083"
    job, service = (
        json.loads(json.dumps(project.services[name]).replace("a1", "a2")) for name in ["a1-credentials", "a1"]
    )
    service["ports"][0]["published"] = 8083
    del service["environment"]["KVNODE_BOOTSTRAP"]
    output_of(host.run(job, None))
    host.start(service, 40)
    wait_until("the node is a member", lambda: project.kvctl("node add a2 --dry-run", own).returncode == 10)
    assert "3 of" in project.kvctl("cluster status", own).stdout
    for line, endpoint in [("add", own), ("drain", balancer), ("decommission", own)]:
        output_of(project.kvctl(f"node {line} a2", endpoint))


def check_compose(project: ComposeProject) -> None:
    host = project.host
    step("compose.yaml, while the seed's name does not exist yet")
    project.make_credentials()
    project.restart([10, 11, 12], SIGTERM, resolves_to=[])
    project.wait_for_seed_warning("failed to lookup")
    host.dns.records[project.alias] = [10, 11, 12]
    project.count_with_all_replicas(1)
    assert output_of(host.run(project.services["kvctl"], CLIENT_ADDRESS)).startswith("HEALTHY")
    check_address_changes(project)
    targets = itertools.cycle([(address(node.number), 8080) for node in project.nodes.values()])
    forward_port(("127.0.0.1", 9000), lambda: next(targets))
    # Only the forwarded ports are left for kvctl, which runs as the image's user.
    shell(f"ip rule add to {address(0)}/24 uidrange 65532-65532 prohibit")
    for what, port in [("a balancer", 9000), ("one node's port", 8081)]:
        step(f"kvctl through {what}")
        check_commands(project, f"https://localhost:{port}")
    check_ring_changes(project, "https://localhost:9000")


@contextmanager
def container_host(archive: Path) -> Iterator[ContainerHost]:
    """Provides a host, and prints the latest logs if the block fails."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        host = ContainerHost(archive, Path(directory))
        try:
            yield host
        except Exception:
            for log in sorted(host.directory.glob("*.log"))[-4:]:
                print(f"--- end of {log.name}\n{log.read_text()[-2500:]}")
            raise


def main() -> None:
    with container_host(Path(sys.argv[1])) as host:
        check_single_node(host)
        if len(sys.argv) > 2:
            check_compose(ComposeProject(host, json.loads(sys.argv[2])["services"]))


if __name__ == "__main__":
    main()
