"""A stand-in for a container engine: a bridge, DNS, published ports, volumes, and containers from the image's files.

It must run as root in network, mount and PID namespaces of its own. A container has its own such namespaces, a
read-only root and the image's user. Services are described as `docker compose config --format json` prints them.
"""

import contextlib
import itertools
import os
import shlex
import socket
import struct
import subprocess
import tempfile
import threading
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import oci

Service = dict[str, Any]
GATEWAY = "10.89.0.1"


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def in_background(work: Callable[..., object], *args: object) -> None:
    threading.Thread(target=work, args=args, daemon=True).start()


def address(number: int) -> str:
    return f"10.89.0.{number}"


class NameServer:
    """Answers queries for IPv4 addresses from `records`, after `delay` seconds."""

    def __init__(self) -> None:
        self.records: dict[str, list[int]] = {}
        self.delay = 0.0
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind((GATEWAY, 53))
        in_background(self.serve)

    def serve(self) -> None:
        while True:
            query, client = self.socket.recvfrom(512)
            end = query.index(0, 12) + 5
            known = self.records.get(query[13 : end - 5].decode(), [])
            answers = known if query[end - 4 : end - 2] == b"\0\1" else []
            reply = query[:2] + struct.pack("!5H", 0x8180 if known else 0x8183, 1, len(answers), 0, 0) + query[12:end]
            for number in answers:
                reply += struct.pack("!3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address(number))
            threading.Timer(self.delay, self.socket.sendto, (reply, client)).start()


def forward_port(listen: tuple[str, int], choose_target: Callable[[], tuple[str, int]]) -> None:
    listener = socket.create_server(listen)

    def copy(source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while chunk := source.recv(65536):
                sink.sendall(chunk)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def connect(client: socket.socket) -> None:
        with client, contextlib.suppress(OSError), socket.create_connection(choose_target()) as target:
            in_background(copy, client, target)
            copy(target, client)

    def accept() -> None:
        while True:
            in_background(connect, listener.accept()[0])

    in_background(accept)


@dataclass
class Container:
    service: Service
    number: int
    process: subprocess.Popen[bytes]
    log: Path

    def stop(self, signal: int) -> int:
        """Signals the container's process 1, and returns its exit code."""
        os.kill(int(Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text()), signal)
        return self.process.wait(60)


class ContainerHost:
    def __init__(self, archive: Path, directory: Path) -> None:
        self.directory = directory
        self.use_image(archive)
        shell(f"""mount -t tmpfs tmpfs /run; ip link set lo up
            ip link add br0 address 02:00:00:00:00:01 type bridge; ip addr add {GATEWAY}/24 dev br0; ip link set br0 up""")
        self.dns = NameServer()
        self.published: dict[tuple[str, int], tuple[str, int]] = {}
        self.starts = itertools.count()

    def use_image(self, archive: Path) -> None:
        """Chooses the image of the containers that start from now on."""
        self.root = Path(tempfile.mkdtemp(dir=self.directory)) / "root"
        self.image = oci.unpack(archive, self.root)
        (self.root / "etc/resolv.conf").write_text(f"nameserver {GATEWAY}\noptions timeout:10\n")
        (self.root / "etc/hosts").write_text("127.0.0.1 localhost\n::1 localhost\n")

    def network(self, number: int) -> str:
        """Returns the network namespace that has this address."""
        path, inside = f"/run/netns/n{number}", f"ip -n n{number}"
        if not os.path.exists(path):
            shell(f"""ip netns add n{number}; ip link add v{number} type veth peer name eth0 netns n{number}
                ip link set v{number} master br0 up; {inside} link set lo up; {inside} link set eth0 up
                {inside} addr add {address(number)}/24 dev eth0; {inside} route add default via {GATEWAY}""")
        return path

    def volumes(self, service: Service, number: int | None) -> list[dict[str, Any]]:
        """Returns the service's volumes, and an anonymous one for each volume of the image that it leaves out."""
        named = service.get("volumes", [])
        mounted = [*service.get("tmpfs", []), *(volume["target"] for volume in named)]
        missing = [path for path in self.image["Volumes"] if path not in mounted]
        return [*named, *({"source": f"anonymous-{number}-{Path(path).name}", "target": path} for path in missing)]

    def command(self, service: Service, number: int | None, args: list[str] | None = None) -> list[str]:
        """Returns the command line of a container. Without an address, it is in the host's network."""
        root = str(self.root)
        steps = [["mount", "-o", "bind,ro", root, root], ["mount", "-t", "proc", "proc", f"{root}/proc"]]
        steps += [["mount", "-t", "tmpfs", "tmpfs", root + path] for path in [*service.get("tmpfs", []), "/dev"]]
        steps += [["cp", "-a", "/dev/null", "/dev/urandom", f"{root}/dev"]]
        for volume in self.volumes(service, number):
            source, target = self.directory / volume["source"], root + volume["target"]
            os.makedirs(target, exist_ok=True)
            if not source.exists() or (volume.get("type") != "bind" and not any(source.iterdir())):
                # An empty volume takes the owner and mode of the image's directory.
                subprocess.run(["cp", "-aT", target, source], check=True)
            steps += [["mount", "-o", "bind,ro" if volume.get("read_only") else "bind", str(source), target]]
        variables = [*self.image["Env"], *(f"{name}={value}" for name, value in service.get("environment", {}).items())]
        args = args or (service.get("entrypoint") or self.image["Entrypoint"]) + (
            service.get("command") or self.image["Cmd"]
        )
        user, group = service.get("user", self.image["User"]).split(":")
        enter = ["unshare", "--root", root, "--wd", self.image["WorkingDir"], "--setuid", user, "--setgid", group]
        steps += [["exec", "setpriv", "--no-new-privs", "env", "-i", *variables, *enter, *args]]
        network = ["nsenter", f"--net={self.network(number)}"] if number else []
        if service.get("network_mode") == "none":
            network = ["unshare", "--net"]
        return [*network, "unshare", "--mount", "--pid", "--fork", "sh", "-ec", "\n".join(map(shlex.join, steps))]

    def run(
        self, service: Service, number: int | None, args: list[str] | None = None
    ) -> subprocess.CompletedProcess[str]:
        command = self.command(service, number, args)
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=180)

    def start(self, service: Service, number: int) -> Container:
        self.publish_ports(service, number)
        log = self.directory / f"{next(self.starts):03}.log"
        with log.open("w") as output:
            process = subprocess.Popen(self.command(service, number), stdout=output, stderr=output)
        return Container(service, number, process, log)

    def readdress(self, container: Container, number: int) -> None:
        """Gives a running container another address, like `docker network disconnect` and `connect`."""
        inside = f"ip -n n{number}"
        shell(f"""touch /run/netns/n{number}; mount --bind {self.network(container.number)} /run/netns/n{number}
            {inside} addr flush dev eth0; {inside} addr add {address(number)}/24 dev eth0
            {inside} route add default via {GATEWAY}""")
        container.number = number
        self.publish_ports(container.service, number)

    def publish_ports(self, service: Service, number: int) -> None:
        for port in service.get("ports", []):
            self.publish((port["host_ip"], int(port["published"])), (address(number), int(port["target"])))

    def publish(self, listen: tuple[str, int], target: tuple[str, int]) -> None:
        is_new = listen not in self.published
        self.published[listen] = target
        if is_new:
            forward_port(listen, lambda: self.published[listen])
