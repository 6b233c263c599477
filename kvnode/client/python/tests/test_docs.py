"""Runs the code blocks of the manual against a cluster that `kvctl cluster up` made."""

import os
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from nodes import KVCTL, KVNODE, PATIENCE, ROOT, leave_out


@pytest.fixture(scope="module")
def environment(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    environment = {
        "HOME": str(tmp_path_factory.mktemp("home")),
        "PATH": f"{KVCTL.parent}:{os.environ['PATH']}",
        "PYTHONPATH": str(ROOT / "kvnode/client/python/src"),
    }
    with ExitStack() as stack:
        ports = [stack.enter_context(socket.create_server(("127.0.1.1", 0))).getsockname()[1] for _ in range(3)]
    flags = [f"--{name}-port={port}" for name, port in zip(("api", "peer", "gossip"), ports, strict=True)]
    try:
        subprocess.run(
            [KVCTL, "cluster", "up", "--partitions=16", "--kvnode", KVNODE, *flags], env=environment, check=True
        )
        yield environment
    finally:
        subprocess.run([KVCTL, "cluster", "down"], env=environment, check=True)


def blocks(page: str, language: str) -> str:
    text = (ROOT / "docs/usage" / page).read_text()
    found = [body for kind, body in re.findall(r"^```(\w*)\n(.*?)^```$", text, re.M | re.S) if kind == language]
    assert found, f"{page} has no such blocks"
    return "\n".join(found)


@pytest.mark.parametrize("page", ["tutorial.md", "recipes.md", "python-client.md"])
def test_python_blocks_print_what_their_comments_say(page: str, environment: dict[str, str]) -> None:
    program = blocks(page, "python")
    printed = subprocess.check_output(
        [sys.executable, "-B", "-c", program], env=environment, text=True, timeout=PATIENCE
    )
    assert printed.splitlines() == re.findall(r"print\(.*\)  # (.*)", program)


def test_shell_blocks_print_what_they_show(environment: dict[str, str]) -> None:
    if not (shutil.which("jq") and shutil.which("curl")):
        leave_out("the tutorial's shell commands need curl and jq")
    lines = blocks("tutorial.md", "").splitlines()
    script = "\n".join(f"{line[2:]}\necho" for line in lines if line.startswith("$ "))
    printed = subprocess.check_output(["bash", "-ec", script], env=environment, text=True, timeout=PATIENCE)
    assert printed.split() == " ".join(line for line in lines if not line.startswith("$ ")).split()
