"""Three nodes of each store on this machine, with TLS towards clients and among themselves.

etcd and Redis are Debian's packages, unpacked under target/ so that nothing is installed or started on the system.
"""

import hashlib
import http.client
import json
import os
import socket
import ssl
import subprocess
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
WORK = ROOT / "target/bench-peers"
PACKAGES = WORK / "packages"
HOST = "127.0.0.1"
PROGRAMS = Path(os.environ.get("PROGRAMS", ROOT / "target/dist-build/dist"))
# Debian 13's etcd, which also runs on Debian 12, by the digests of its packages.
ETCD_URL = "http://deb.debian.org/debian/pool/main/e/etcd/{}_3.5.16-4_amd64.deb"
ETCD = {
    "etcd-server": "0875921bb0d023f2af9b8e15cdfbe417a03e65731345fb832c40f9c2dd72967b",
    "etcd-client": "7eb67e305ba2ce523a5a0b29bf88750ded3f724769c7111a83382b7909f9977b",
}


def output(*command, **options):
    return subprocess.run(command, check=True, text=True, stdout=subprocess.PIPE, **options).stdout


def build():
    """Builds the nodes as `make dist` does."""
    line = "cargo build --profile dist --locked --no-default-features -p kvctl -p kvnode -p kvctl-load --bins"
    if "PROGRAMS" not in os.environ:
        output(*line.split(), "--target-dir", PROGRAMS.parent, cwd=ROOT, env=os.environ | {"RUSTFLAGS": ""})


def unpack():
    """The versions of the packages, by name."""
    PACKAGES.mkdir(parents=True, exist_ok=True)
    output("apt-get", "download", "redis-tools", "libjemalloc2", "liblzf1", cwd=PACKAGES)
    for name, digest in ETCD.items():
        package = PACKAGES / ETCD_URL.format(name).rpartition("/")[2]
        if not package.exists():
            urllib.request.urlretrieve(ETCD_URL.format(name), package)
        if hashlib.sha256(package.read_bytes()).hexdigest() != digest:
            raise RuntimeError(f"{package} has the wrong digest; delete it and try again")
    versions = {}
    for package in sorted(PACKAGES.glob("*.deb")):
        output("dpkg-deb", "--extract", package, PACKAGES)
        name, version = output("dpkg-deb", "--show", package).split()
        versions[name] = version.split(":")[-1].split("-")[0]
    return versions


def free_ports(count):
    sockets = [socket.socket() for _ in range(count)]
    for one in sockets:
        # Each node has a loopback address of its own, so a port must be free on all addresses.
        one.bind(("", 0))
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports


class Store:
    """What `drive` has to know of a cluster, and what the cluster takes of the machine."""

    name: str
    started: dict[str, float]
    token_file = None

    def __init__(self, folder):
        self.folder = folder / self.name
        self.folder.mkdir(mode=0o700)
        self.endpoints, self.pids, self.ca_file = [], [], str(self.folder / "ca.pem")

    def get(self, node, path):
        address = self.endpoints[node].removeprefix("https://")
        connection = http.client.HTTPSConnection(address, context=ssl.create_default_context(cafile=self.ca_file))
        token = {"Authorization": f"Bearer {Path(self.token_file).read_text().strip()}"} if self.token_file else {}
        connection.request("GET", path, headers=token)
        answer = connection.getresponse()
        if answer.status != 200:
            raise RuntimeError(f"{self.name} answers {path} with {answer.status}")
        return answer.read().decode()

    def footprint(self):
        """MiB of a node on average: resident, and on the disk."""
        pages = sum(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in self.pids)
        # Files that vanish meanwhile are an error to du.
        disk = subprocess.run(["du", "-sm", self.folder], capture_output=True, text=True, check=False).stdout
        return {"memory": pages * os.sysconf("SC_PAGESIZE") / 2**20 / 3, "disk": int(disk.split()[0]) / 3}


class Kvstore(Store):
    protocol = "kvstore"

    def __init__(self, folder, engine, nodes=3):
        self.name = engine if nodes == 3 else f"{engine}-{nodes}"
        super().__init__(folder)
        api, peer, gossip = free_ports(3)
        self.peer_ports = [peer, gossip]
        self.file = self.folder / "cluster.yaml"
        self.backup_to_restore = None
        zones = "".join(f"- {{name: {name}, nodes: {nodes // 3}}}\n" for name in "abc")
        self.file.write_text(f"engine: {engine}\nports: {{api: {api}, peer: {peer}, gossip: {gossip}}}\nzones:\n{zones}")

    def command(self, *words):
        return [PROGRAMS / "kvctl", "--state-dir", self.folder / "state", "-qy", "-o", "json", *words]

    def start(self):
        """Also brings back a node that was killed, and waits for its rebuild if it has lost its data."""
        restore = ["--restore-from", self.backup_to_restore] if self.backup_to_restore else []
        self.backup_to_restore = None
        up = json.loads(output(*self.command("cluster", "up", "-f", self.file, "--timeout", "30m", *restore)))
        self.pids = [node["pid"] for node in up["nodes"]]
        self.endpoints, self.ca_file, self.token_file = up["endpoints"], up["ca_file"], up["token_file"]

    def lock_command(self, node: int) -> list[str | Path]:
        return self.command("--context", "local", "--endpoint", self.endpoints[node], "lock", "bench", "--", "true")

    def dearest(self):
        """The node whose loss costs most; here all are alike."""
        return 2

    def stop(self):
        output(*self.command("cluster", "down", "--delete-data"))


class Packaged(Store):
    """A store whose nodes are children of this process and share one certificate."""

    def __init__(self, folder):
        super().__init__(folder)
        self.processes = []
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes".split()
        for rest in (
            "-subj /CN=ca -keyout ca.key -out ca.pem -addext keyUsage=keyCertSign",
            "-subj /CN=node -keyout node.key -out node.pem -CA ca.pem -CAkey ca.key "
            f"-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{HOST}",
        ):
            output(*new, *rest.split(), cwd=self.folder, stderr=subprocess.DEVNULL)

    def spawn(self, program, line):
        libraries = {"LD_LIBRARY_PATH": ":".join(map(str, PACKAGES.glob("usr/lib/*-linux-*")))}
        with open(WORK / f"{self.name}-{len(self.pids)}.log", "w", encoding="utf-8") as log:
            options = {"cwd": self.folder, "env": libraries, "stdout": log, "stderr": log}
            self.processes.append(subprocess.Popen(line.split(), executable=PACKAGES / "usr/bin" / program, **options))
        self.pids.append(self.processes[-1].pid)

    def stop(self):
        for process in self.processes:
            process.kill()
            process.wait()


class Etcd(Packaged):
    """Its defaults, but for a quota that holds a million keys."""

    name = protocol = "etcd"
    backup_to_restore = None

    def start(self):
        ports = free_ports(6)
        self.peer_ports = ports[3:]
        urls = [f"https://{HOST}:{port}" for port in ports]
        self.endpoints, peers = urls[:3], urls[3:]
        cluster = ",".join(f"n{node}={peer}" for node, peer in enumerate(peers))
        if self.backup_to_restore:
            self.unpack_snapshot(cluster, peers)
        for node, (client, peer) in enumerate(zip(self.endpoints, peers)):
            self.spawn(
                "etcd",
                f"etcd --name n{node} --initial-cluster {cluster} --quota-backend-bytes {8 << 30} "
                f"--listen-client-urls {client} --advertise-client-urls {client} --listen-peer-urls {peer} "
                f"--initial-advertise-peer-urls {peer} --cert-file node.pem --key-file node.key --peer-client-cert-auth "
                "--peer-cert-file node.pem --peer-key-file node.key --peer-trusted-ca-file ca.pem "
                "--logger zap --log-level error",
            )

    def unpack_snapshot(self, cluster: str, peers: list[str]) -> None:
        """Writes the data directories of all members at once."""

        def unpack_member(node: int) -> None:
            member = f"--name n{node} --initial-cluster {cluster} --initial-advertise-peer-urls {peers[node]}"
            command = [PACKAGES / "usr/bin/etcdctl", "snapshot", "restore", self.backup_to_restore, *member.split()]
            output(*command, cwd=self.folder, stderr=subprocess.DEVNULL)

        with ThreadPoolExecutor() as pool:
            list(pool.map(unpack_member, range(len(peers))))

    def lock_command(self, node: int) -> list[str | Path]:
        where = ["--endpoints", self.endpoints[node], "--cacert", self.ca_file]
        return [PACKAGES / "usr/bin/etcdctl", *where, "lock", "bench", "--", "true"]

    def dearest(self):
        return next(node for node in range(3) if "\netcd_server_is_leader 1" in self.get(node, "/metrics"))


class Redis(Packaged):
    """A primary and two replicas, each of which syncs every write."""

    name, protocol = "Redis", "redis"

    def start(self):
        ports = free_ports(3)
        self.endpoints = [f"{HOST}:{ports[0]}"]
        for node, port in enumerate(ports):
            # The server is this program under another name.
            self.spawn(
                "redis-check-rdb",
                f"redis-server --bind {HOST} --port 0 --tls-port {port} --tls-cert-file node.pem --tls-key-file node.key "
                "--tls-ca-cert-file ca.pem --tls-auth-clients no --tls-replication yes --repl-diskless-sync-delay 0 "
                f"--appendonly yes --appendfsync always --appenddirname n{node} --dbfilename n{node}.rdb "
                + (f"--replicaof {HOST} {ports[0]} " if node else "")
                + "--save",
            )
