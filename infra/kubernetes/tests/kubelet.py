"""A stand-in for the kubelets of all nodes: runs each scheduled pod, probes it, stops it, and reports its status.

It supports init containers and one main container. A pod that is deleted by force is killed at once.
"""

import http.client
import os
import signal
import ssl
import subprocess
import time
from collections import Counter
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from kube import HOST, LOGS, RUN, ApiError, Informer, Object, api, name_of, namespace_of, spawn
from pod_container import container_command
from pod_network import PodNetwork
from pod_volumes import MissingSecretError, PodVolumes

TICK_SECONDS = 0.25
SECRET_REFRESH_SECONDS = 10
RESTART_DELAY_SECONDS = 10


def timestamp() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


class LogHandler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        log = LOGS / (".".join(self.path.split("?")[0].split("/")[2:]) + ".log")
        self.send_response_only(200 if log.exists() else 400)
        self.end_headers()
        self.wfile.write(log.read_bytes() if log.exists() else b"the container is waiting to start")


class Kubelet:
    def __init__(self, network: PodNetwork) -> None:
        self.network, self.volumes = network, PodVolumes()
        self.started: set[str] = set()
        self.pods = Informer("/api/v1/pods", self.admit)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(RUN / "server.crt", RUN / "server.key")
        server = ThreadingHTTPServer((HOST, 10250), LogHandler)
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        spawn(server.serve_forever)

    def admit(self, pod: Object) -> None:
        self.network.update(pod)
        if "nodeName" in pod["spec"] and pod["metadata"]["uid"] not in self.started:
            self.started.add(pod["metadata"]["uid"])
            spawn(PodWorker(self, pod).run)


class Prober:
    """The probes of one run of a container."""

    def __init__(self, container: Object, address: str) -> None:
        self.container, self.address = container, address
        self.is_started, self.is_ready = "startupProbe" not in container, "readinessProbe" not in container
        self.must_restart = False
        self.due: dict[str, float] = {}
        self.failures: Counter[str] = Counter()
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname, self.tls.verify_mode = False, ssl.CERT_NONE

    def tick(self) -> None:
        for kind in ("readinessProbe", "livenessProbe") if self.is_started else ("startupProbe",):
            probe = self.container.get(kind)
            if not probe or time.monotonic() < self.due.get(kind, 0):
                continue
            self.due[kind] = time.monotonic() + probe["periodSeconds"]
            passed = self.passes(probe)
            self.failures[kind] = 0 if passed else self.failures[kind] + 1
            failed = self.failures[kind] >= probe["failureThreshold"]
            if kind == "readinessProbe":
                self.is_ready = passed or (self.is_ready and not failed)
            else:
                self.is_started, self.must_restart = self.is_started or passed, failed

    def passes(self, probe: Object) -> bool:
        target = probe["httpGet"]
        assert target["scheme"] == "HTTPS"
        (port,) = (it["containerPort"] for it in self.container["ports"] if it["name"] == target["port"])
        connection = http.client.HTTPSConnection(self.address, port, context=self.tls, timeout=probe["timeoutSeconds"])
        with suppress(OSError, http.client.HTTPException), closing(connection):
            connection.request("GET", target["path"])
            return 200 <= connection.getresponse().status < 400
        return False


class PodWorker:
    def __init__(self, kubelet: Kubelet, pod: Object) -> None:
        self.kubelet, self.pod, self.uid = kubelet, pod, pod["metadata"]["uid"]
        self.directory = RUN / "pods" / self.uid
        self.address = ""
        self.restarts = 0

    def run(self) -> None:
        self.directory.mkdir(parents=True)
        while not self.is_deleted() and not self.mount_volumes():
            time.sleep(1)
        if not self.is_deleted():
            self.address = self.pod["status"]["podIP"] = self.kubelet.network.attach(self.pod)
            search = f"{namespace_of(self.pod)}.svc.cluster.local svc.cluster.local cluster.local"
            resolver = self.kubelet.network.resolver()
            (self.directory / "resolv.conf").write_text(f"nameserver {resolver}\nsearch {search}\noptions ndots:5\n")
            (self.directory / "hosts").write_text(
                f"127.0.0.1 localhost\n::1 localhost\n{self.address} {name_of(self.pod)}\n"
            )
            container, code = self.run_containers()
            self.kubelet.network.detach(self.address)
            state = {"terminated": {"exitCode": code, "finishedAt": timestamp()}}
            self.report(container, state, "Failed" if code else "Succeeded")
        while not self.is_deleted():
            time.sleep(TICK_SECONDS)
        self.call("DELETE", "", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def grace_seconds(self) -> int | None:
        pod = self.kubelet.pods.by_uid.get(self.uid)
        return pod["metadata"].get("deletionGracePeriodSeconds") if pod else 0

    def is_deleted(self) -> bool:
        return self.grace_seconds() is not None

    def mount_volumes(self) -> bool:
        with suppress(MissingSecretError, ApiError):
            for volume in self.pod["spec"].get("volumes", []):
                self.kubelet.volumes.mount(self.pod, volume, self.directory / volume["name"])
            return True
        return False

    def run_containers(self) -> tuple[Object, int]:
        """Returns the last container that ran, and its exit code."""
        spec = self.pod["spec"]
        for container in spec.get("initContainers", []):
            policy = "Never" if spec["restartPolicy"] == "Never" else "OnFailure"
            if code := self.run_with_restarts(container, "Pending", policy):
                return container, code
            self.report(container, {"terminated": {"exitCode": 0}}, "Pending")
        (container,) = spec["containers"]
        return container, self.run_with_restarts(container, "Running", spec["restartPolicy"])

    def run_with_restarts(self, container: Object, phase: str, policy: str) -> int:
        while True:
            code = self.supervise(container, phase)
            if not {"Always": True, "OnFailure": code != 0, "Never": False}[policy] or self.is_deleted():
                return code
            self.restarts += 1
            self.report(container, {"waiting": {"reason": "CrashLoopBackOff"}}, phase)
            for _ in range(RESTART_DELAY_SECONDS):
                time.sleep(1)
                if self.is_deleted():
                    return code

    def supervise(self, container: Object, phase: str) -> int:
        command = container_command(self.pod, container, self.directory)
        with (LOGS / f"{namespace_of(self.pod)}.{name_of(self.pod)}.{container['name']}.log").open("a") as log:
            # As under a real runtime. In one session, all nodes would share one CPU share with the control plane.
            process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )
        state, prober = {"running": {"startedAt": timestamp()}}, Prober(container, self.address)
        reported, refreshed = None, time.monotonic()
        while process.poll() is None:
            if reported != prober.is_ready:
                reported = prober.is_ready
                self.report(container, state, phase, prober.is_ready and phase == "Running")
            time.sleep(TICK_SECONDS)
            if self.is_deleted() or prober.must_restart:
                self.stop(container, process)
                break
            prober.tick()
            if time.monotonic() > refreshed + SECRET_REFRESH_SECONDS:
                refreshed = time.monotonic()
                self.mount_volumes()
        code = process.wait()
        return code if code >= 0 else 128 - code

    def stop(self, container: Object, process: subprocess.Popen[bytes]) -> None:
        def send(number: int, wait_seconds: float) -> None:
            with suppress(FileNotFoundError, ProcessLookupError, subprocess.TimeoutExpired):
                for child in Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split():
                    os.kill(int(child), number)
                process.wait(wait_seconds)

        grace = self.grace_seconds() if self.is_deleted() else self.pod["spec"]["terminationGracePeriodSeconds"]
        if grace:
            delay = min(grace, container["lifecycle"]["preStop"]["sleep"]["seconds"] if "lifecycle" in container else 0)
            time.sleep(delay)
            send(signal.SIGTERM, grace - delay)
        while process.poll() is None:
            send(signal.SIGKILL, 1)

    def report(self, container: Object, state: Object, phase: str, is_ready: bool = False) -> None:
        key = "containerStatuses" if container in self.pod["spec"]["containers"] else "initContainerStatuses"
        identity = {"name": container["name"], "image": container["image"]}
        status = {
            "phase": phase,
            "podIP": self.address,
            "podIPs": [{"ip": self.address}],
            "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": timestamp()}],
            key: [{**identity, "state": state, "ready": is_ready, "restartCount": self.restarts}],
        }
        self.call("PATCH", "/status", {"metadata": {"uid": self.uid}, "status": status})

    def call(self, method: str, suffix: str, body: Object) -> None:
        try:
            api(method, f"/api/v1/namespaces/{namespace_of(self.pod)}/pods/{name_of(self.pod)}{suffix}", body)
        except ApiError as error:
            # The pod may be gone, and a new one may have its name.
            if error.status not in (404, 409) and "metadata.uid" not in str(error):
                raise
