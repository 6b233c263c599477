"""The life of one cluster, as an operator and an application see it. Each step raises `Failed` if it does not hold.

The scenario only uses kvctl, HTTPS and the AWS API, so it is the same in a real account and on the emulator.
"""

import base64
import json
import os
import re
import signal
import ssl
import subprocess
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.client import HTTPException, HTTPResponse
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import boto3

FIRST_TYPE, SECOND_TYPE, GRAVITON_TYPE = "t3.small", "t3.medium", "t4g.small"
# kvctl's own limit for one stage is 45 minutes.
LONGEST_COMMAND_SECONDS = 2 * 60 * 60
REQUEST_PAUSE_SECONDS = 0.2
POLL_SECONDS = 3
# Longer than the backup timer's interval and its random delay.
LONGEST_WAIT_SECONDS = 25 * 60
WATCH_SECONDS = 60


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
    # Set from the moment when the bucket may exist.
    has_had_backups: bool = False
    state_directory: str = "state"
    # A Prometheus binary for the first instance type.
    prometheus: Path | None = None
    awaits_alert: bool = True
    # Every acknowledged write; each key is written once.
    written: dict[str, str] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return f"{self.project}-dev"

    @property
    def backup_bucket(self) -> str:
        return f"{self.name}-backups-{self.aws('sts').get_caller_identity()['Account']}-{self.region}"

    def specify(self, instance_type: str, backups: str = "off", prometheus: str = "off") -> None:
        settings = {"instance_type": instance_type, "volume_gib": "1", "backups": backups}
        if self.prometheus:
            settings["prometheus"] = json.dumps(prometheus)
        self.write_specification(settings)
        self.instance_type = instance_type

    def write_specification(self, settings: dict[str, str]) -> None:
        """Writes the base file with this cluster's name and region, and with these settings."""
        settings = {"provider": "aws", "project": self.project, "environment": "dev", "region": self.region} | settings
        kept = [line for line in self.base.splitlines() if line.partition(":")[0] not in settings]
        lines = [*kept, *(f"{key}: {value}" for key, value in settings.items())]
        (self.directory / "cluster.yaml").write_text("\n".join(lines) + "\n")
        # Backups are the default, and `cluster init` quotes their value.
        self.has_had_backups |= not any(re.match(r"backups: *[\"']?off\b", line) for line in lines)

    def unprotect(self) -> None:
        """Turns off the deletion protection that `cluster init` writes, as a refused `down` advises."""
        file = self.directory / "cluster.yaml"
        if "\ndeletion_protection:" in (text := file.read_text()):
            file.write_text(text.replace("deletion_protection: true", "deletion_protection: false"))
            # Exit code 2: `up` failed before it recorded the cluster.
            self.run("cluster", "unprotect", "-f", "cluster.yaml", "--yes", exits=(0, 2))

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        # A context or an endpoint from the environment would point the commands at another cluster.
        kept = ("KVCTL_AWS_", "KVCTL_TERRAFORM")
        environment = {
            key: value for key, value in os.environ.items() if not key.startswith("KVCTL_") or key.startswith(kept)
        }
        environment["KVCTL_STATE_DIR"] = str(self.directory / self.state_directory)
        command = [str(self.kvctl), *arguments]
        # In its own session, so that Ctrl-C reaches it once, from here, and never interrupts the cleanup.
        return subprocess.Popen(
            command,
            cwd=self.directory,
            env=environment,
            text=True,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )

    def run(self, *arguments: str, exits: tuple[int, ...] = (0,)) -> str:
        """Runs kvctl and returns its standard output."""
        with self.start(*arguments) as process:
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

    def aws(self, service: str) -> Any:
        return boto3.client(service, region_name=self.region)

    def instances(self) -> list[str]:
        """The ids of the instances that are not terminated."""
        found = self.aws("ec2").describe_instances(Filters=[{"Name": "tag:kvstore:cluster", "Values": [self.name]}])
        instances = (one for reservation in found["Reservations"] for one in reservation["Instances"])
        return sorted(one["InstanceId"] for one in instances if one["State"]["Name"] != "terminated")

    def volumes(self) -> dict[str, str]:
        """The state of each data volume."""
        tags = {"tag:kvstore:cluster": self.name, "tag:Name": f"{self.name}-vol-*"}
        found = self.aws("ec2").describe_volumes(Filters=[{"Name": tag, "Values": [tags[tag]]} for tag in tags])
        return {one["VolumeId"]: one["State"] for one in found["Volumes"]}

    def cost(self) -> str:
        """The cost line of the plan. Planning changes nothing."""
        plan = self.run("cluster", "up", "--dry-run", "-f", "cluster.yaml", "--kvnode", str(self.kvnode), exits=(10,))
        return next(line.removeprefix("cost").strip() for line in plan.splitlines() if line.startswith("cost"))


def wait_until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + LONGEST_WAIT_SECONDS
    while not holds():
        if time.monotonic() > deadline:
            raise Failed(f"timed out waiting for {what}")
        time.sleep(POLL_SECONDS)


def connect(cluster: Cluster) -> Callable[[str, str, str | None], HTTPResponse]:
    """Sends requests through the load balancer, and never retries one."""
    context = json.loads(cluster.run("context", "show", "-o", "json"))
    [endpoint] = context["endpoints"]
    tls = ssl.create_default_context(cafile=context["ca_file"])
    headers = {"Authorization": f"Bearer {Path(context['token_file']).read_text().strip()}"}

    def open_path(method: str, path: str, value: str | None) -> HTTPResponse:
        body = None if value is None else value.encode()
        request = urllib.request.Request(f"{endpoint}{path}", body, headers, method=method)
        response: HTTPResponse = urllib.request.urlopen(request, timeout=30, context=tls)
        return response

    return open_path


def client(cluster: Cluster) -> Callable[[str, str, str | None], str]:
    open_path = connect(cluster)

    def send(method: str, key: str, value: str | None) -> str:
        with open_path(method, f"/v1/kv/{key}", value) as response:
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
    cluster.run("verify", "sg-rules")
    cluster.run("verify", "all")


def watch(cluster: Cluster) -> None:
    with connect(cluster)("GET", "/v1/kv?watch&key=watched", None) as stream:
        deadline = time.monotonic() + WATCH_SECONDS

        def read_until(text: bytes) -> None:
            while text not in (line := stream.readline()):
                if not line or time.monotonic() > deadline:
                    raise Failed(f"the watch did not deliver {text!r}")

        read_until(b"event: complete")
        client(cluster)("PUT", "watched", "changed")
        cluster.written["watched"] = "changed"
        read_until(base64.b64encode(b"changed"))


def terraform_lock(cluster: Cluster) -> None:
    open_path = connect(cluster)
    requests = [("LOCK", "a", 200), ("LOCK", "b", 423), ("UNLOCK", "a", 200), ("LOCK", "b", 200), ("UNLOCK", "b", 200)]
    for method, holder, expected in requests:
        try:
            with open_path(method, "/v1/terraform/acceptance", json.dumps({"ID": holder})) as response:
                status = response.status
        except HTTPError as error:
            status = error.code
        if status != expected:
            raise Failed(f"{method} by {holder} got status {status} instead of {expected}")


def node_takes_backup(cluster: Cluster) -> None:
    instances = cluster.instances()
    cluster.specify(cluster.instance_type, backups="daily")
    up(cluster)
    if cluster.instances() != instances:
        raise Failed("switching backups on replaced an instance")
    # The timer would start the same unit within 20 minutes.
    start = {"commands": ["systemctl start --no-block kvstore-backup"]}
    cluster.aws("ssm").send_command(InstanceIds=instances[:1], DocumentName="AWS-RunShellScript", Parameters=start)
    s3 = cluster.aws("s3")
    wait_until("a backup", lambda: s3.list_objects_v2(Bucket=cluster.backup_bucket, Prefix="latest/")["KeyCount"])


@contextmanager
def prometheus_queries(cluster: Cluster) -> Iterator[Callable[[str], int]]:
    """Opens Prometheus as an operator does. The function counts the series that a query returns."""
    with cluster.start("dashboard", "--prometheus", "-o", "json") as process:
        try:
            if not process.stdout or not (line := process.stdout.readline()):
                raise Failed(f"Prometheus was not opened: {process.communicate()[1]}")
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

            def count(query: str) -> int:
                url = f"{json.loads(line)['url']}api/v1/query?query={urllib.parse.quote(query)}"
                with opener.open(url, timeout=30) as response:
                    return len(json.load(response)["data"]["result"])

            yield count
        finally:
            process.send_signal(signal.SIGINT)


def prometheus_sees_stopped_node(cluster: Cluster) -> None:
    instances = cluster.instances()
    cluster.specify(cluster.instance_type, prometheus=str(cluster.prometheus))
    up(cluster)
    if cluster.instances() != instances:
        raise Failed("switching Prometheus on replaced an instance")

    def control_node(verb: str) -> None:
        line = {"commands": [f"systemctl {verb} kvnode"]}
        cluster.aws("ssm").send_command(InstanceIds=instances[:1], DocumentName="AWS-RunShellScript", Parameters=line)

    firing = 'ALERTS{alertname="KvstoreNodeDown", alertstate="firing"}'
    symptom = firing if cluster.awaits_alert else "up == 0"
    with prometheus_queries(cluster) as count:
        wait_until("every node and exporter to be scraped", lambda: count("up == 1") == 2 * len(instances))
        control_node("stop")
        wait_until(f"{symptom} to hold", lambda: count(symptom) == 1)
        control_node("start")
        wait_until(f"{symptom} to end", lambda: count(symptom) == 0)
    cluster.specify(cluster.instance_type)
    up(cluster)
    if "prometheus-on-nodes" in cluster.run("token", "list"):
        raise Failed("switching Prometheus off left its token valid")


def terminate(cluster: Cluster, instances: list[str]) -> None:
    cluster.aws("ec2").terminate_instances(InstanceIds=instances)
    wait_until("the instances to terminate", lambda: set(instances).isdisjoint(cluster.instances()))


def repair_from_empty_state_directory(cluster: Cluster) -> None:
    terminate(cluster, cluster.instances()[:1])
    cluster.state_directory = "second-state"
    cluster.manage("up")
    cluster.run("cluster", "status")
    data_is_intact(cluster)


def restore_after_losing_all_volumes(cluster: Cluster) -> None:
    send_with_old_credentials = client(cluster)
    terminate(cluster, cluster.instances())
    wait_until("the volumes to detach", lambda: set(cluster.volumes().values()) == {"available"})
    for volume in cluster.volumes():
        cluster.aws("ec2").delete_volume(VolumeId=volume)
    wait_until("the volumes to disappear", lambda: not cluster.volumes())
    cluster.manage("up", "--restore-from", f"s3://{cluster.backup_bucket}/daily/")
    data_is_intact(cluster)
    send_with_old_credentials("GET", "greeting", None)


def rolling_restart(cluster: Cluster) -> None:
    with load(cluster):
        cluster.run("rolling-restart", "--yes")


def change_instance_type(cluster: Cluster) -> None:
    # This also switches backups off, so Graviton needs no kvctl of its own.
    cluster.specify(cluster.second_type)
    with load(cluster):
        up(cluster)
    cluster.run("cluster", "status")


def down(cluster: Cluster) -> None:
    cluster.manage("down")


def data_is_intact(cluster: Cluster) -> None:
    records = map(json.loads, cluster.run("kv", "export").splitlines())
    stored = {record["key"]: base64.b64decode(record["value"]) for record in records}
    if lost := [key for key, value in cluster.written.items() if stored.get(key) != value.encode()]:
        raise Failed(f"{len(lost)} of {len(cluster.written)} acknowledged writes are lost: {lost[:5]}")


Step = tuple[str, Callable[[Cluster], None]]
SHORT: list[Step] = [("up", up), ("put and get through the load balancer", put_and_get), ("verify", verify)]
PROMETHEUS: Step = ("Prometheus sees a stopped node", prometheus_sees_stopped_node)
ROLL: Step = ("rolling restart under load", rolling_restart)
INTACT: Step = ("every acknowledged write is intact", data_is_intact)
MAIN_COMMANDS: list[Step] = [*SHORT, ROLL, INTACT]
FULL: list[Step] = [
    *SHORT,
    ("watch through the load balancer", watch),
    ("Terraform lock through the load balancer", terraform_lock),
    ROLL,
    ("a node takes a backup", node_takes_backup),
    ("repair of a terminated instance from an empty state directory", repair_from_empty_state_directory),
    ("restore after losing all volumes", restore_after_losing_all_volumes),
    ("change of the instance type under load", change_instance_type),
    ("down", down),
    ("up again", up),
    INTACT,
]
