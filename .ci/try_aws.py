"""Starts the AWS emulator, opens a shell whose `kvctl` and `aws` reach only it, and removes everything afterwards.

Usage: try_aws.py PROGRAMS [--nodes]. `try-aws.sh` installs what this needs, and passes `--nodes` inside a network
namespace, where the emulator's instances can run the real kvnode. `try_aws_relay.py` lets the user's browser into that
namespace, and `try_aws_tour.py` prompts for the steps of the tour.
"""

import argparse
import http.client
import json
import os
import shlex
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from types import FrameType

import supervise
import try_aws_relay
import try_aws_tour

REPOSITORY = Path(__file__).resolve().parents[1]
EMULATOR = REPOSITORY / "kvctl/tests/aws/emulator"
# All other variables are dropped, because credentials, profiles and proxies come in many of them.
INHERITED = ["TERM", "COLORTERM", "NO_COLOR", "LANG", "LC_ALL", "TZ"]

BANNER = """
This shell's `kvctl` and `aws` talk to an emulator on this machine. They do not see your credentials, and cost nothing.
  emulated   AWS's APIs, which store resources and check requests, but deliver and filter no packet
  {nodes}
The tour is in docs/aws/try.md. `exit` stops everything, and deletes this directory.
"""
REAL_NODES = "real       kvctl, and a kvnode process for each instance; `kvctl dashboard` shows them"
NO_NODES = """no nodes   the emulator calls every instance healthy, so commands for keys and nodes fail.
             Real nodes need `ip`, `curl` and unprivileged user namespaces."""
# Only one port leads from the user's browser into the shell's network.
ON_RELAYED_PORT = """if [ "$1" = dashboard ]; then
    case " $* " in
    *" --port"*) echo "your browser can reach only --port {port} of this shell" >&2 ;;
    *) set -- "$@" --port {port} ;;
    esac
fi
"""


def write_command(path: Path, command: list[str], environment: dict[str, str], prelude: str = "") -> None:
    """Writes a wrapper that sets its own environment, so that no variable of the shell can redirect the command."""
    variables = [f"{name}={value}" for name, value in environment.items()]
    path.write_text(f'#!/bin/sh\n{prelude}exec env -i {shlex.join(variables + command)} "$@"\n')
    path.chmod(0o755)


def start_emulator(directory: Path, environment: dict[str, str]) -> int:
    """Returns the emulator's port. Its own session keeps the shell's Ctrl-C from it."""
    log = directory / "emulator.log"
    command = [sys.executable, "-B", str(EMULATOR / "launcher.py"), "0", str(os.getpid())]
    with log.open("w") as errors:
        process = subprocess.Popen(
            command,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
            start_new_session=True,
        )
    assert process.stdout
    port = process.stdout.readline().strip()
    if not port.isdigit():
        sys.exit(f"{log.read_text()}the emulator did not start; delete target/emulator to install it again")
    return int(port)


def run_nodes_on_instances(port: int, directory: Path) -> None:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    connection.request("POST", "/strict/boot", json.dumps({"folder": str(directory / "machines")}))
    if connection.getresponse().status != http.client.OK:
        sys.exit("the emulator refused to run nodes; delete target/emulator to install it again")


def install_commands(programs: Path, directory: Path, port: int, environment: dict[str, str], prelude: str) -> None:
    aws = environment | {
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}",
        "AWS_ACCESS_KEY_ID": "testing",
        "AWS_SECRET_ACCESS_KEY": "testing",
        "AWS_REGION": "us-east-1",
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    commands = directory / "bin"
    # The emulator is faster than AWS, so kvctl polls more often.
    kvctl = aws | {"KVCTL_AWS_LOOPBACK_ONLY": "1", "KVCTL_AWS_HASTE": "10", "KVCTL_AWS_RATE": "1000"}
    write_command(commands / "kvctl", [str(programs / "kvctl")], kvctl, prelude)
    cli = aws | {"PYTHONPATH": str(REPOSITORY / "target/tools/aws-cli")}
    write_command(commands / "aws", [sys.executable, "-m", "awscli"], cli)
    plugin = shlex.join([sys.executable, "-B", str(EMULATOR / "session_manager_plugin.py")])
    (commands / "session-manager-plugin").write_text(f'#!/bin/sh\nexec {plugin} "$@"\n')
    (commands / "session-manager-plugin").chmod(0o755)


def run_shell(programs: Path, directory: Path, has_nodes: bool) -> None:
    home = directory / "home"
    home.mkdir()
    (directory / "bin").mkdir()
    environment = {name: os.environ[name] for name in INHERITED if name in os.environ}
    environment |= {"HOME": str(home), "TMPDIR": str(directory), "PATH": f"{directory / 'bin'}:{os.environ['PATH']}"}

    print("Starting the emulator.", flush=True)
    port = start_emulator(directory, environment)
    prelude = ""
    if has_nodes:
        run_nodes_on_instances(port, directory)
        prelude = ON_RELAYED_PORT.format(port=try_aws_relay.start())
    install_commands(programs, directory, port, environment, prelude)

    print(BANNER.format(nodes=REAL_NODES if has_nodes else NO_NODES), flush=True)
    # The user's own start-up files could export credentials, or put another kvctl first.
    start_up = directory / "bashrc"
    start_up.write_text(try_aws_tour.start_up_file((REPOSITORY / "docs/aws/try.md").read_text(), has_nodes))
    subprocess.run(["bash", "--noprofile", "--rcfile", str(start_up)], cwd=home, env=environment, check=False)


def stop(number: int, _frame: FrameType | None) -> None:
    for other in supervise.STOP_SIGNALS:
        signal.signal(other, signal.SIG_IGN)
    sys.exit(128 + number)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("programs", type=Path)
    parser.add_argument("--nodes", action="store_true")
    arguments = parser.parse_args()
    programs = arguments.programs.resolve()
    for name in ["kvctl", "kvnode"]:
        if not os.access(programs / name, os.X_OK):
            sys.exit(f"{programs} has no {name}; name another directory in PROGRAMS, or leave PROGRAMS out to build it")
    # Nodes leave their process group. As their subreaper, this process still finds them.
    supervise.prctl(supervise.PR_SET_CHILD_SUBREAPER, 1)
    for number in supervise.STOP_SIGNALS:
        signal.signal(number, stop)
    with tempfile.TemporaryDirectory(prefix="kvstore-try-aws-") as directory:
        try:
            run_shell(programs, Path(directory), arguments.nodes)
        finally:
            supervise.kill_descendants()
    print("The emulator has stopped, and its files are deleted.")


if __name__ == "__main__":
    main()
