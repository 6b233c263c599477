"""Lock holders of an earlier release and of this one exclude each other, in kvctl and in Python.

KVSTORE_PREVIOUS names the directory that `.ci/previous.sh` prints. The nodes are of either release.
"""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from nodes import KVCTL, PATIENCE, ROOT, Cluster, eventually

PREVIOUS = Path(os.environ.get("KVSTORE_PREVIOUS", ""))
pytestmark = pytest.mark.skipif("KVSTORE_PREVIOUS" not in os.environ, reason="deep: upgrade")

HOLDERS = ["previous kvctl", "previous Python", "current kvctl", "current Python"]
HELD = 13
TURNS = 5
PYTHON_HOLDER = f"""
import os, subprocess, sys, kvstore
key, wait, script = sys.argv[1:]
assert kvstore.__file__.startswith(os.environ["PYTHONPATH"])
with kvstore.Client() as kv:
    lock = kv.lock(key)
    try:
        lock.acquire(timeout=float(wait))
    except kvstore.LockTimeout:
        sys.exit({HELD})
    subprocess.run(script, shell=True, check=True, env=os.environ | dict(KVCTL_FENCING_TOKEN=lock.token))
    lock.release()
"""


def start_holder(holder: str, key: str, wait: float, script: str) -> subprocess.Popen[bytes]:
    kvctl, source = (PREVIOUS / "kvctl", PREVIOUS / "source") if holder.startswith("previous") else (KVCTL, ROOT)
    if holder.endswith("kvctl"):
        command = [str(kvctl), "lock", key, f"--wait={wait:.0f}s", "--", "sh", "-c", script]
    else:
        command = [sys.executable, "-B", "-c", PYTHON_HOLDER, key, str(wait), script]
    environment = os.environ | {"PYTHONPATH": str(source / "kvnode/client/python/src")}
    return subprocess.Popen(command, env=environment, stdin=subprocess.PIPE)


def run_holder(holder: str, key: str, wait: float, script: str) -> int:
    with start_holder(holder, key, wait, script) as process:
        return process.wait()


@pytest.fixture(autouse=True)
def in_own_directory(cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("holder", HOLDERS)
def test_a_holder_excludes_every_other_kind(holder: str, key: str) -> None:
    # The job ends when its input is closed.
    with start_holder(holder, key, PATIENCE, "touch held; cat") as process:
        eventually(Path("held").exists)
        assert {other: run_holder(other, key, 0, "true") for other in HOLDERS} == dict.fromkeys(HOLDERS, HELD)
    assert process.returncode == 0


def test_waiters_of_both_releases_take_turns_in_token_order(key: str) -> None:
    script = "echo $KVCTL_FENCING_TOKEN >> log; sleep 0.3; echo $KVCTL_FENCING_TOKEN >> log"
    with ThreadPoolExecutor(2 * len(HOLDERS)) as pool:
        assert not any(pool.map(lambda holder: run_holder(holder, key, 2 * PATIENCE, script), TURNS * HOLDERS))
    tokens = Path("log").read_text().split()
    assert len(set(tokens)) == TURNS * len(HOLDERS)
    assert tokens == sorted(2 * list(set(tokens))), "two jobs overlapped"
