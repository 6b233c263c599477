"""Starts etcd, kube-apiserver, the controller manager, the scheduler and the stand-ins, then runs its arguments.

`.ci/kubernetes.sh` starts it as the first process of new network, mount and process namespaces.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import threading

from kube import API_SERVICE, HOST, LOGS, RUN, ZONE_LABEL, ApiError, api, make_certificate, run, send, wait_for
from kubelet import Kubelet
from pod_network import PodNetwork

# All that act on the chart's objects. The node lifecycle controller would miss the kubelets' heartbeats.
CONTROLLERS = (
    "statefulset,job,cronjob,disruption,endpointslice,garbagecollector,namespace,serviceaccount,root-ca-cert-publisher,"
    "persistentvolume-binder,pvc-protection,pv-protection,clusterrole-aggregation,deployment,replicaset"
)


def start(program: str, **flags: object) -> None:
    arguments = [f"--{name.replace('_', '-')}={value}" for name, value in flags.items()]
    with (LOGS / f"{program}.log").open("w") as log:
        subprocess.Popen([program, *arguments], cwd=RUN, stdout=log, stderr=log, env={"PATH": os.environ["PATH"]})


def is_api_ready() -> bool:
    try:
        return send("GET", "/readyz", None, 10).read() == b"ok"
    except (OSError, ApiError):
        return False


def write_credentials() -> None:
    make_certificate(RUN / "ca")
    make_certificate(RUN / "server", f"subjectAltName=IP:{HOST},IP:{API_SERVICE}", issuer=RUN / "ca")
    (RUN / "users").write_text("admin,admin,1,system:masters\ntenant,tenant,2\n")
    server = {"server": f"https://{HOST}:6443", "certificate-authority": str(RUN / "ca.crt")}
    config = {
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "test", "user": {"token": "admin"}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (RUN / "kubeconfig").write_text(json.dumps(config))
    (RUN / "kubeconfig").chmod(0o600)


def start_control_plane() -> None:
    start("etcd", data_dir="etcd")
    start(
        "kube-apiserver",
        etcd_servers="http://127.0.0.1:2379",
        advertise_address=HOST,
        service_cluster_ip_range="10.96.0.0/24",
        tls_cert_file="server.crt",
        tls_private_key_file="server.key",
        token_auth_file="users",
        authorization_mode="RBAC",
        service_account_issuer="https://kubernetes.default.svc",
        service_account_key_file="server.crt",
        service_account_signing_key_file="server.key",
        disable_admission_plugins="TaintNodesByCondition",
    )
    wait_for("the API server", is_api_ready)
    common = {"kubeconfig": "kubeconfig", "leader_elect": "false", "secure_port": 0}
    start(
        "kube-controller-manager",
        controllers=CONTROLLERS,
        root_ca_file="ca.crt",
        flex_volume_plugin_dir="plugins",
        **common,
    )
    start("kube-scheduler", **common)


def register_nodes() -> None:
    # The fourth zone attracts pods that are not tied to theirs.
    for name in (zone + number for zone in "abcd" for number in "12"):
        status = {
            "capacity": {"cpu": "8", "memory": "32Gi", "pods": "50"},
            "conditions": [{"type": "Ready", "status": "True"}],
            "addresses": [{"type": "InternalIP", "address": HOST}],
        }
        labels = {ZONE_LABEL: name[0], "kubernetes.io/hostname": name}
        api("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})


def exit_on_thread_failure(failure: threading.ExceptHookArgs) -> None:
    threading.__excepthook__(failure)
    os._exit(1)


def main() -> None:
    assert os.getpid() == 1 and not run("ip", "route"), "start this through .ci/kubernetes.sh"
    threading.excepthook = exit_on_thread_failure
    os.umask(0o022)
    shutil.rmtree(LOGS, ignore_errors=True)
    LOGS.mkdir()
    for directory in (RUN, "/run/netns"):
        os.makedirs(directory, exist_ok=True)
        run("mount", "-t", "tmpfs", "tmpfs", directory)
    run("ip", "-batch", "-", stdin=f"link set lo up\naddress add {HOST}/32 dev lo\n")
    write_credentials()
    start_control_plane()
    register_nodes()
    Kubelet(PodNetwork())
    print(f"the control plane is running; its logs and those of the pods are in {LOGS}")
    if sys.argv[1:]:
        sys.exit(subprocess.call(sys.argv[1:]))
    signal.pause()


if __name__ == "__main__":
    main()
