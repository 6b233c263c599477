"""haproxy as the load balancer, configured from the emulator's listener, rules and target group.

Like an ALB it terminates TLS with the listener's certificate, trusts any certificate of a target, reuses connections, and
never retries a request. Targets are added and drained through its runtime API, and DescribeTargetHealth reports its health
checks. Unlike an ALB it does not route to unhealthy targets when no target is healthy.
"""

import csv
import os
import socket
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from instances import REGION, ec2
from moto.acm.models import acm_backends
from moto.core import DEFAULT_ACCOUNT_ID as ACCOUNT
from moto.elbv2.models import FakeHealthStatus, FakeTargetGroup, elbv2_backends
from strict.core import STATE, Call, guard

ADDRESS = "127.0.80.1"
SLOTS = 8
# Divides the health check's interval and the deregistration delay, for the short form of the test.
HASTE = int(os.environ.get("BALANCER_HASTE", "1"))


@dataclass(frozen=True)
class Target:
    address: str
    port: int
    draining: bool


@dataclass(frozen=True)
class Wanted:
    """One load balancer with one listener and one target group, which is all that a cluster has."""

    host: str
    pem: bytes
    configuration: str
    targets: dict[str, Target]


def wanted() -> Wanted | None:
    """Reads the emulator's resources; None until a listener forwards to a group. Needs the emulator's lock."""
    elb = elbv2_backends[ACCOUNT][REGION]
    active = [one for one in elb.load_balancers.values() if one.state == "active" and one.listeners]
    if not active:
        return None
    [balancer] = active
    [listener] = balancer.listeners.values()
    rules = sorted((rule for rule in listener.rules.values() if not rule.is_default), key=lambda one: int(one.priority))
    if not rules:
        return None
    [arn] = {_group_of(rule.actions[0].data) for rule in rules}
    group = elb.target_groups[arn]
    certificate = acm_backends[ACCOUNT][REGION]._certificates[str(listener.certificate)]
    targets = {
        name: Target(ec2().get_instance(name).private_ip, int(entry["Port"]), entry.get("strict") == "draining")
        for name, entry in group.targets.items()
        if ec2().get_instance(name).nics
    }
    configuration = _frontend(balancer, listener, rules) + _backend(group)
    return Wanted(balancer.dns_name, certificate.cert + b"\n" + certificate.key, configuration, targets)


def _group_of(action: dict[str, Any]) -> str:
    return str(action.get("TargetGroupArn") or action["ForwardConfig"]["TargetGroups"][0]["TargetGroupArn"])


def _frontend(balancer: Any, listener: Any, rules: list[Any]) -> str:
    idle = balancer.attrs["idle_timeout.timeout_seconds"]
    status = listener.default_actions[0].data["FixedResponseConfig"]["StatusCode"]
    conditions = [condition for rule in rules for condition in rule.conditions]
    patterns = [path for one in conditions for path in one.get("Values") or one["PathPatternConfig"]["Values"]]
    return f"""global
    stats socket unix@haproxy.sock level admin
    nbthread 1
    maxconn 200
    expose-experimental-directives
defaults
    mode http
    retries 0
    timeout connect 10s
    timeout client {idle}s
    timeout server {idle}s
frontend listener
    bind {ADDRESS}:{listener.port} ssl crt ./haproxy.pem alpn h2,http/1.1
    http-request normalize-uri path-strip-dotdot full
    acl forwarded path_reg ^({"|".join(path.replace("*", ".*") for path in patterns)})$
    http-request return status {status} unless forwarded
    option forwardfor
    default_backend targets
"""


def _backend(group: Any) -> str:
    tls = "ssl verify none" if group.protocol == "HTTPS" else ""
    interval = int(group.health_check_interval_seconds) * 1000 // HASTE
    checks = f"check inter {interval} rise {group.healthy_threshold_count} fall {group.unhealthy_threshold_count}"
    return f"""backend targets
    balance roundrobin
    http-reuse always
    option httpchk GET {group.health_check_path}
    http-check expect status {group.matcher["HttpCode"]}
    timeout check {group.health_check_timeout_seconds}s
    server-template slot 1-{SLOTS} 127.0.0.1:1 {tls} {checks} disabled
"""


class Proxy:
    """The haproxy process, and which target is in which of its server slots."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.process: subprocess.Popen[bytes] | None = None
        self.started_for: tuple[str, bytes] | None = None
        self.slots: dict[str, tuple[str, Target]] = {}
        self.healthy: set[str] = set()

    def follow(self, wanted: Wanted | None) -> None:
        if wanted is None:
            self.stop()
            return
        if self.started_for != (wanted.configuration, wanted.pem):
            self._start(wanted)
        for name, (slot, target) in list(self.slots.items()):
            now = wanted.targets.get(name)
            if now is None or (target.draining and not now.draining):
                self._command(f"set server {slot} state maint; shutdown sessions server {slot}")
                del self.slots[name]
            elif now != target:
                self._command(f"set server {slot} state drain")
                self.slots[name] = (slot, now)
        for name, target in wanted.targets.items():
            if name not in self.slots and not target.draining:
                self._add(name, target)
        rows = csv.DictReader(self._command("show stat").removeprefix("# ").splitlines())
        up = {f"{row['pxname']}/{row['svname']}" for row in rows if row["status"].startswith("UP")}
        self.healthy = {name for name, (slot, _) in self.slots.items() if slot in up}

    def _add(self, name: str, target: Target) -> None:
        taken = {slot for slot, _ in self.slots.values()}
        slot = next(slot for number in range(1, SLOTS + 1) if (slot := f"targets/slot{number}") not in taken)
        # Through "drain", so that the target gets no request before it has passed its checks.
        changes = [f"addr {target.address} port {target.port}", "state drain", "health down", "state ready"]
        self._command("; ".join(f"set server {slot} {change}" for change in changes))
        self.slots[name] = (slot, target)

    def _start(self, wanted: Wanted) -> None:
        self.stop()
        (self.directory / "haproxy.pem").write_bytes(wanted.pem)
        (self.directory / "haproxy.cfg").write_text(wanted.configuration)
        # The operator's processes have this file as their /etc/hosts.
        (self.directory / "hosts").write_text(f"127.0.0.1 localhost\n{ADDRESS} {wanted.host}\n")
        self.process = subprocess.Popen(["haproxy", "-db", "-f", "haproxy.cfg"], cwd=self.directory)
        self.started_for = (wanted.configuration, wanted.pem)
        while not self._is_listening():
            try:
                raise RuntimeError(f"haproxy exited with status {self.process.wait(0.05)}")
            except subprocess.TimeoutExpired:
                continue

    def _is_listening(self) -> bool:
        """haproxy creates its socket some time before it listens on it."""
        try:
            self._command("show info")
        except (FileNotFoundError, ConnectionRefusedError):
            return False
        return True

    def stop(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()
        (self.directory / "haproxy.sock").unlink(missing_ok=True)
        self.process, self.started_for, self.slots, self.healthy = None, None, {}, set()

    def _command(self, line: str) -> str:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(60)
            # Relative to the working directory, because the path of a socket has at most 107 bytes.
            connection.connect(os.path.relpath(self.directory / "haproxy.sock"))
            connection.sendall(f"{line}\n".encode())
            return connection.makefile().read()


def install(proxy: Proxy) -> None:
    """Makes target health follow the proxy's checks, and draining last for the group's deregistration delay."""
    registered = FakeTargetGroup.health_for

    def health_for(group: Any, target: dict[str, Any], backend: Any) -> Any:
        found = registered(group, target, backend)
        if found.status != "healthy" or target["Id"] in proxy.healthy:
            return found
        reason = ("unhealthy", "Target.FailedHealthChecks", "Health checks failed")
        return FakeHealthStatus(found.instance_id, found.port, found.health_check_port, *reason)

    FakeTargetGroup.health_for = health_for  # type: ignore[method-assign, assignment]

    @guard("elasticloadbalancing", "DeregisterTargets")
    def drains(call: Call) -> None:
        if group := call.elb.target_groups.get(call.get("TargetGroupArn")):
            delay = int(group.attributes["deregistration_delay.timeout_seconds"])
            STATE.settings.update({"target_draining": delay / HASTE})
