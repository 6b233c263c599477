#!/usr/bin/env python3
"""Stands in for ansible-playbook: makes made-up hosts into processes of this machine, and tells of it as Ansible does.

Only what the inventory says is used, so it must be complete.
"""

import json
import os
import pathlib
import select
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time

STAND = pathlib.Path(__file__).parent
# The variable and the file on the host, for each flag of the daemon.
CREDENTIALS = {
    "ca": ("ca", "ca.pem"),
    "cert": ("certificate", "certificate.pem"),
    "key": ("key", "key.pem"),
    "gossip-key": ("keyring", "gossip-keyring"),
    "tokens": ("tokens", "tokens"),
}


def tell(**event):
    print(json.dumps(event), flush=True)


def runs(node):
    """The command line of a dead process that nobody waited for is empty."""
    try:
        return bool(pathlib.Path("/proc", (node / "pid").read_text(), "cmdline").read_bytes())
    except OSError:
        return False


def start(node, host):
    """Starts a node with what its variables say; whether anything was to be done."""
    node.mkdir(parents=True, exist_ok=True)
    for name, file in CREDENTIALS.values():
        pathlib.Path(shutil.copy(host[f"kvstore_{name}_file"], node / "staged")).rename(node / file)
    if runs(node):
        os.kill(int((node / "pid").read_text()), signal.SIGHUP)
        return False
    digest = host["kvstore_program_sha256"]
    (node / "program").write_text(f"/usr/libexec/kvstore/{digest}/kvnode")
    address = host["kvstore_address"]
    line = [host["kvstore_program_file"], "--name", host["kvstore_node"], "--zone", host["kvstore_zone"]]
    line += ["--data-dir", str(node / "data"), "--replicas", str(host["kvstore_replicas"]), "--worker-threads", "1"]
    line += ["--log-format", "json"]
    for port in ("api", "peer", "gossip"):
        line += [f"--listen-{port}", f"{address}:{host[f'kvstore_{port}_port']}"]
    for flag, (_, file) in CREDENTIALS.items():
        line += [f"--{flag}-file", str(node / file)]
    for other in host["kvstore_join"]:
        line += ["--join", other]
    (node / "start").write_text(f"exec {shlex.join(line)}\n")
    with open(node / "log", "ab") as log:
        process = subprocess.Popen(
            ["sh", str(node / "start")], stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
    (node / "pid").write_text(str(process.pid))
    return True


def listens(host: dict[str, str]) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((host["kvstore_address"], int(host["kvstore_api_port"]))) == 0


def main():
    if "--version" in sys.argv:
        print("ansible-playbook [core 2.19.0]")
        return
    inventory = json.loads(pathlib.Path(sys.argv[sys.argv.index("--inventory") + 1]).read_text())
    hosts = inventory["all"]["hosts"]
    if "--limit" in sys.argv:
        hosts = {name: hosts[name] for name in sys.argv[sys.argv.index("--limit") + 1].split(",")}
    counts = {}
    for name, host in hosts.items():
        node = STAND / "nodes" / host["ansible_host"]
        # Like Ansible, it gives ssh only the options of the inventory.
        line = [STAND / "ssh", *shlex.split(host["ansible_ssh_common_args"]), host["ansible_host"], "an Ansible module"]
        ssh = subprocess.run(line, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        if ssh.returncode == 255:
            tell(event="result", host=name, task="Inspect the host", state="unreachable", words=ssh.stderr)
            sys.exit(4)
        if "decommission.yml" in sys.argv:
            if (node / "detached").exists():
                tell(event="kept", host=name, path="/var/lib/kvnode/data", reason="its volume is not mounted")
            changed = node.exists()
            if changed:
                shutil.rmtree(node)
        else:
            changed = not runs(node) if "--check" in sys.argv else start(node, host)
        tell(event="result", host=name, task="Start the service", state="changed" if changed else "ok")
        counts[name] = {"ok": 1, "changed": int(changed), "failures": 0, "unreachable": 0, "rescued": 0}
    if "bootstrap.yml" in sys.argv and "--check" not in sys.argv:
        deadline = time.monotonic() + 120
        while not all(map(listens, hosts.values())) and time.monotonic() < deadline:
            select.select([], [], [], 0.05)  # time.sleep fails under libfaketime.
    tell(event="end", hosts=counts)


main()
