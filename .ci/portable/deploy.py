"""Runs `cluster init` and `cluster up` from WORK/debian13 at 2 Mbit/s, then runs what was uploaded on glibc 2.34.

Usage: deploy.py WORK ENGINE, in a network namespace of its own, whose loopback device it slows down.
"""

import filecmp
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import boto3
from try_aws import start_emulator

BUCKET = "kvstore-dev-artifacts-123456789012-us-east-1"
BITS_PER_SECOND = 2_000_000


def deploy(work: Path, engine: str, endpoint: str) -> None:
    home = work / engine
    variables = {
        "PATH": "/usr/sbin:/usr/bin",
        "HOME": str(home),
        "TF_CLI_CONFIG_FILE": os.environ["TF_CLI_CONFIG_FILE"],
        "AWS_ENDPOINT_URL": endpoint,
        "AWS_ACCESS_KEY_ID": "testing",
        "AWS_SECRET_ACCESS_KEY": "testing",
        "AWS_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "KVCTL_AWS_LOOPBACK_ONLY": "1",
    }
    kvctl = ["chroot", str(work / "debian13"), "env", f"--chdir={home}", str(work / "programs/kvctl")]
    for line in ["cluster init --provider aws", f"cluster up -f cluster.yaml --engine {engine} --yes"]:
        subprocess.run(kvctl + line.split(), env=variables, check=True)


def run_on_old_glibc(work: Path, program: Path) -> None:
    """The loader must find every symbol, and may not look among this machine's libraries first."""
    libraries = work / "glibc/x86_64-conda-linux-gnu/sysroot/lib64"
    search_path = f"{libraries}:{work / 'glibc/lib'}"
    command = [str(libraries / "ld-linux-x86-64.so.2"), "--library-path", search_path, str(program), "--version"]
    # mimalloc parses the number with a function that the build script replaces.
    variables = {"LD_BIND_NOW": "1", "MIMALLOC_VERBOSE": "1", "MIMALLOC_PURGE_DELAY": "1234"}
    result = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    assert result.returncode == 0 and result.stdout.startswith(program.name), result
    assert program.name != "kvnode" or "'purge_delay': 1234" in result.stderr, result


def main() -> None:
    work, engine = Path(sys.argv[1]), sys.argv[2]
    home = work / engine
    shutil.rmtree(home, ignore_errors=True)
    home.mkdir()
    subprocess.run("ip link set lo up mtu 1500", shell=True, check=True)
    endpoint = f"http://127.0.0.1:{start_emulator(home, {'PATH': os.environ['PATH']})}"

    subprocess.run(f"tc qdisc add dev lo root tbf rate {BITS_PER_SECOND} burst 32k latency 200ms".split(), check=True)
    began = time.monotonic()
    deploy(work, engine, endpoint)
    seconds = time.monotonic() - began
    subprocess.run("tc qdisc del dev lo root", shell=True, check=True)

    session: Any = boto3.Session("testing", "testing", region_name="us-east-1")
    s3 = session.client("s3", endpoint_url=endpoint)
    keys = {Path(one["Key"]).name: one["Key"] for one in s3.list_objects_v2(Bucket=BUCKET)["Contents"]}
    size = 0
    for name in ["kvctl", "kvnode"]:
        s3.download_file(BUCKET, keys[name], str(home / name))
        assert filecmp.cmp(home / name, work / "programs" / name, shallow=False), f"another {name} was uploaded"
        run_on_old_glibc(work, home / name)
        size += (home / name).stat().st_size

    assert seconds > 8 * size / BITS_PER_SECOND, "the connection was not slow"
    print(f"{engine}: `up` took {seconds:.0f} s with {size / 1e6:.0f} MB of programs, which run on glibc 2.34")


if __name__ == "__main__":
    main()
