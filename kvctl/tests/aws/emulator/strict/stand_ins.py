"""Machines that really run: an instance gets a stand-in, which is a folder and a process of kvnode on this machine.

Commands for its agent are executed, with paths that lead into the folder and with `stand_in.sh` in place of what needs
a machine of its own. Real are the daemon and its API, its files, tokens and restarts, the scripts, and what the load
balancer finds when it asks for health. Not real: systemd, users, disks, subnets. An instance without a stand-in has no
agent, as a machine has none that never came up. Whole user data is executed in kvctl/tests/machine.
"""

import http.client
import os
import re
import signal
import ssl
import subprocess
import sys
import threading
from pathlib import Path

from .core import STATE, after, guard, result_of

# What a machine's scripts touch; in a stand-in it lies below its folder.
PATHS = re.compile(
    "/etc/kvstore|/etc/systemd/system|/run/kvstore|/var/lib/kvnode|/var/log/kvstore|/var/log/cloud-init|"
    "/usr/local/lib/kvstore|/usr/local/bin/kvnode"
)
DATA_DEVICE = "/dev/sdf"
SHIMS = Path(__file__).with_name("stand_in.sh")
# What the agent hands over at most, in characters. The documented limit for standard error does not hold.
MOST_OUTPUT = 24_000
# What user data does once a machine has its tools, its user and its disk.
LOAD_SCRIPT = """if [ -n "${SCRIPT_SHA256:-}" ]; then
    fetch_artifact "$SCRIPT_SHA256" machine.sh
    . <(sed -E "s#$PATHS#$ROOT&#g" "$LIBRARY/$SCRIPT_SHA256/machine.sh")
fi
"""
FIRST_START = LOAD_SCRIPT + "install_program\ninstall_secrets\ninstall_unit\nstart_node\n"


class StandIn:
    """The folder and the address of one."""

    def __init__(self, folder, instance, port):
        self.root = Path(folder) / instance.id
        self.address = instance.private_ip
        for path in PATHS.pattern.split("|"):
            (self.root / path[1:]).parent.mkdir(parents=True, exist_ok=True)
        for path in ("etc/systemd/system", "run"):
            (self.root / path).mkdir(parents=True, exist_ok=True)
        # The data outlives the instance, as its volume does.
        volume = Path(folder).with_name("volumes") / instance.block_device_mapping[DATA_DEVICE].volume_id
        volume.mkdir(parents=True, exist_ok=True)
        (self.root / "var/lib/kvnode").symlink_to(volume)
        self.environment = {
            "PATH": os.environ["PATH"],
            "BASH_ENV": str(SHIMS),
            "ROOT": str(self.root),
            "PATHS": PATHS.pattern,
            "INSTANCE": instance.id,
            "EMULATOR": str(os.getpid()),
            "PYTHON": sys.executable,
            "AWS_URL": f"http://127.0.0.1:{port}",
        }

    def run(self, text, limit):
        """Runs a script as the agent does: from a file, with the interpreter that it names."""
        text = PATHS.sub(lambda path: f"{self.root}{path.group()}", text)
        script = self.root / f"script-{threading.get_ident()}"
        # Written by another process: a file that this one has open is open in whatever another thread starts just then,
        # and a file that is open for writing cannot be executed.
        subprocess.run(["sh", "-c", 'cat >"$0"', script], input=text.encode(), check=True)
        script.chmod(0o700)
        try:
            command = ["sh", "-c", str(script)]
            return subprocess.run(command, env=self.environment, capture_output=True, timeout=limit, check=False)
        finally:
            script.unlink(missing_ok=True)

    def first_start(self, user_data):
        body, _, _ = user_data.rpartition("main ")
        done = self.run(body + FIRST_START, 600)
        (self.root / "first-start").write_bytes(done.stdout + done.stderr)

    def health(self, port, path):
        """What a check of the load balancer finds; it trusts every certificate."""
        connection = http.client.HTTPSConnection(
            self.address, port, timeout=2, context=ssl._create_unverified_context()
        )
        try:
            connection.request("GET", path)
            return connection.getresponse().status
        except OSError:
            return None
        finally:
            connection.close()

    def halt(self):
        """As if the power went."""
        try:
            os.kill(int((self.root / "pid").read_text()), signal.SIGKILL)
        except (OSError, ValueError):
            pass


def boot(folder, port):
    """Starts a stand-in for every instance that runs, and from now on for each that gets its volume."""
    from moto.ec2.models import ec2_backends

    with STATE.lock:
        STATE.run_due()
        regions = [region for account in ec2_backends.values() for region in account.values()]
        running = [one for ec2 in regions for one in ec2.all_instances() if one._state.name == "running"]
        STATE.boots = (folder, port)
        for instance in running:
            _start(instance)


def _start(instance):
    folder, port = STATE.boots
    machine = STATE.machines[instance.id] = StandIn(folder, instance, port)
    threading.Thread(target=machine.first_start, args=(instance.user_data.decode(),), daemon=True).start()


@after("ec2", "AttachVolume")
def boots_with_its_volume(call, _result):
    if STATE.boots and STATE.settings.instances_boot:
        _start(call.ec2.get_instance(call.get("InstanceId")))


@after("ec2", "TerminateInstances", "StopInstances")
def halts(call, _result):
    for name, identifier in call.parameters().items():
        if name.startswith("InstanceId.") and identifier in STATE.machines:
            STATE.machines.pop(identifier).halt()


def target_health(group, target):
    """The state of a target that has a stand-in, with its reason; none if it is healthy or has none."""
    machine = STATE.machines.get(target["Id"])
    if machine is None:
        return None
    status = machine.health(int(target["Port"]), group.health_check_path)
    if status == 200:
        return None
    if status is None:
        return ("unhealthy", "Target.Timeout", "Request timed out")
    return ("unhealthy", "Target.ResponseCodeMismatch", f"Health checks failed with these codes: [{status}]")


@guard("ssm", "SendCommand")
def agents_live(call):
    named = call.get("InstanceIds", [])
    if len(named) > 50:
        call.refuse("ValidationException", "Member must have length less than or equal to 50")
    if any(identifier not in [*STATE.machines, *STATE.settings.silent_agents] for identifier in named):
        call.refuse("InvalidInstanceId", f"Instances [{named}] not in a valid state for account")


@after("ssm", "SendCommand")
def executed(call, result):
    command = call.response.ssm_backend.get_command_by_id(result_of(result)["Command"]["CommandId"])
    text = "\n".join(command.parameters["commands"])
    limit = int(command.parameters.get("executionTimeout", ["3600"])[0])
    # Without targets the emulator takes every instance there is.
    named = call.get("InstanceIds", [])
    command.invocations = [one for one in command.invocations if one["InstanceId"] in named]
    for invocation in command.invocations:
        if invocation["InstanceId"] in STATE.settings.silent_agents:
            _leave_pending(invocation, call.get("TimeoutSeconds", 3600) + limit)
            continue
        invocation.update(Status="InProgress", StatusDetails="InProgress", ResponseCode=-1)
        machine = STATE.machines[invocation["InstanceId"]]
        threading.Thread(target=_execute, args=(machine, text, limit, invocation), daemon=True).start()


def _leave_pending(invocation, seconds):
    invocation.update(Status="Pending", StatusDetails="Pending", ResponseCode=-1)
    STATE.later(seconds, lambda: invocation.update(Status="TimedOut", StatusDetails="DeliveryTimedOut"))


def _execute(machine, text, limit, invocation):
    try:
        done = machine.run(text, limit)
    except subprocess.TimeoutExpired:
        end = {"Status": "TimedOut", "StatusDetails": "ExecutionTimedOut"}
    else:
        word = "Failed" if done.returncode else "Success"
        errors = done.stderr.decode(errors="replace")
        if done.returncode:
            errors += f"failed to run commands: exit status {done.returncode}"
        end = {
            "Status": word,
            "StatusDetails": word,
            "ResponseCode": done.returncode,
            "StandardOutputContent": done.stdout.decode(errors="replace")[:MOST_OUTPUT],
            "StandardErrorContent": errors,
        }
    with STATE.lock:
        invocation.update(end)
