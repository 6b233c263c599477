"""The life of one cluster, as an operator and an application see it. Each step raises `Failed` if it does not hold.

The scenario only runs kvctl and sends HTTPS requests, so it is the same in a real account and on the emulator.
"""

import base64
import json
import os
import signal
import ssl
import subprocess
import threading
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.client import HTTPException
from pathlib import Path

FIRST_TYPE, SECOND_TYPE, GRAVITON_TYPE = "t3.small", "t3.medium", "t4g.small"
# kvctl's own limit for one stage is 45 minutes.
LONGEST_COMMAND_SECONDS = 2 * 60 * 60
REQUEST_PAUSE_SECONDS = 0.2


class Failed(Exception):
    """A step did not hold."""


@dataclass
class Cluster:
    """A cluster with its own name, specification and state directory."""

    kvctl: Path
    kvnode: Path
    engine: str
    project: str
    region: str
    directory: Path
    # A cluster.yaml for everything that the scenario does not set itself.
    base: str = ""
    second_type: str = SECOND_TYPE
    instance_type: str = FIRST_TYPE
    # Every acknowledged write; each key is written once.
    written: dict[str, str] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return f"{self.project}-dev"

    def specify(self, instance_type: str) -> None:
        settings = {"provider": "aws", "project": self.project, "environment": "dev", "region": self.region}
        settings |= {"instance_type": instance_type, "volume_gib": "1"}
        kept = [line for line in self.base.splitlines() if line.partition(":")[0] not in settings]
        lines = [*kept, *(f"{key}: {value}" for key, value in settings.items())]
        (self.directory / "cluster.yaml").write_text("\n".join(lines) + "\n")
        self.instance_type = instance_type

    def run(self, *arguments: str, exits: tuple[int, ...] = (0,)) -> str:
        """Runs kvctl and returns its standard output."""
        # A context or an endpoint from the environment would point the commands at another cluster.
        kept = ("KVCTL_AWS_", "KVCTL_TERRAFORM")
        environment = {
            key: value for key, value in os.environ.items() if not key.startswith("KVCTL_") or key.startswith(kept)
        }
        environment["KVCTL_STATE_DIR"] = str(self.directory / "state")
        command = [str(self.kvctl), *arguments]
        # In its own session, so that Ctrl-C reaches it once, from here, and never interrupts the cleanup.
        with subprocess.Popen(
            command,
            cwd=self.directory,
            env=environment,
            text=True,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
        ) as process:
            try:
                output, errors = process.communicate(timeout=LONGEST_COMMAND_SECONDS)
            except BaseException:
                # kvctl finishes the calls that it has begun, and Terraform releases its lock.
                process.send_signal(signal.SIGINT)
                process.communicate(timeout=LONGEST_COMMAND_SECONDS)
                raise
        if process.returncode not in exits:
            tail = "\n".join((output + errors).splitlines()[-40:])
            raise Failed(f"kvctl {' '.join(arguments)} exited with {process.returncode}:\n{tail}")
        if arguments[0] == "kv" and "through AWS Systems Manager" in errors:
            raise Failed(f"kvctl {' '.join(arguments)} used a tunnel, because the load balancer did not accept it")
        return output

    def manage(self, verb: str, *options: str) -> str:
        return self.run("cluster", verb, "-f", "cluster.yaml", "--engine", self.engine, "--yes", *options)

    def cost(self) -> str:
        """The cost line of the plan. Planning changes nothing."""
        plan = self.run("cluster", "up", "--dry-run", "-f", "cluster.yaml", "--kvnode", str(self.kvnode), exits=(10,))
        return next(line.removeprefix("cost").strip() for line in plan.splitlines() if line.startswith("cost"))


def client(cluster: Cluster) -> Callable[[str, str, str | None], str]:
    """Sends requests through the load balancer, and never retries one."""
    context = json.loads(cluster.run("context", "show", "-o", "json"))
    [endpoint] = context["endpoints"]
    tls = ssl.create_default_context(cafile=context["ca_file"])
    headers = {"Authorization": f"Bearer {Path(context['token_file']).read_text().strip()}"}

    def send(method: str, key: str, value: str | None) -> str:
        body = None if value is None else value.encode()
        request = urllib.request.Request(f"{endpoint}/v1/kv/{key}", body, headers, method=method)
        with urllib.request.urlopen(request, timeout=30, context=tls) as response:
            return str(response.read().decode())

    return send


@contextmanager
def load(cluster: Cluster) -> Iterator[None]:
    """Writes and reads new keys while the block runs. No request may fail."""
    send, stop, failures, before = client(cluster), threading.Event(), list[str](), len(cluster.written)

    def work() -> None:
        while not stop.wait(REQUEST_PAUSE_SECONDS):
            number = len(cluster.written) + len(failures)
            key, value = f"load/{number}", f"value {number}"
            try:
                send("PUT", key, value)
                cluster.written[key] = value
                if (read := send("GET", key, None)) != value:
                    failures.append(f"{key} read as {read!r}")
            except (OSError, HTTPException) as error:
                failures.append(f"{key}: {error}")

    worker = threading.Thread(target=work)
    worker.start()
    try:
        yield
    finally:
        stop.set()
        worker.join()
    acknowledged = len(cluster.written) - before
    if failures or not acknowledged:
        raise Failed(f"{len(failures)} requests failed and {acknowledged} writes succeeded: {failures[:5]}")


def up(cluster: Cluster) -> None:
    # For Graviton, kvctl must find the daemon by itself.
    daemon = [] if cluster.instance_type == GRAVITON_TYPE else ["--kvnode", str(cluster.kvnode)]
    cluster.manage("up", *daemon)


def put_and_get(cluster: Cluster) -> None:
    cluster.run("kv", "put", "greeting", "hello world")
    cluster.written["greeting"] = "hello world"
    if (read := cluster.run("kv", "get", "greeting").strip()) != "hello world":
        raise Failed(f"the key read as {read!r}")


def verify(cluster: Cluster) -> None:
    cluster.run("verify", "all")


def rolling_restart(cluster: Cluster) -> None:
    with load(cluster):
        cluster.run("rolling-restart", "--yes")


def change_instance_type(cluster: Cluster) -> None:
    cluster.specify(cluster.second_type)
    with load(cluster):
        up(cluster)
    cluster.run("cluster", "status")


def down(cluster: Cluster) -> None:
    cluster.manage("down")


def data_is_intact(cluster: Cluster) -> None:
    records = map(json.loads, cluster.run("kv", "export").splitlines())
    stored = {record["key"]: base64.b64decode(record["value"]).decode() for record in records}
    if lost := [key for key, value in cluster.written.items() if stored.get(key) != value]:
        raise Failed(f"{len(lost)} of {len(cluster.written)} acknowledged writes are lost: {lost[:5]}")


Step = tuple[str, Callable[[Cluster], None]]
SHORT: list[Step] = [("up", up), ("put and get through the load balancer", put_and_get), ("verify", verify)]
FULL: list[Step] = [
    *SHORT,
    ("rolling restart under load", rolling_restart),
    ("change of the instance type under load", change_instance_type),
    ("down", down),
    ("up again", up),
    ("every acknowledged write is intact", data_is_intact),
]
