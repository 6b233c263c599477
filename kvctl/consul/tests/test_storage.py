"""Terraform and Vault, which keep their data in Consul through transactions."""

import hashlib
import json
import os
import random
import subprocess
import time

from nodes import eventually
from programs import SEED, Agent, Programs, free_port, try_get

STACK = """
terraform {
  backend "consul" {
    path = "states/shop"
  }
}
resource "terraform_data" "blob" {
  input = file("blob")
}
resource "terraform_data" "step" {
  triggers_replace = filesha256("blob")
  provisioner "local-exec" {
    command = "touch started; while [ -e hold ]; do sleep 0.1; done"
  }
}
output "digest" {
  value = sha256(terraform_data.blob.output)
}
"""


class Stack:
    def __init__(self, programs: Programs, agent: Agent) -> None:
        self.directory = programs.directory
        (self.directory / "main.tf").write_text(STACK)
        (self.directory / "blob").write_text("")
        self.environment = agent.environment | {"CHECKPOINT_DISABLE": "1", "TF_CLI_CONFIG_FILE": os.devnull}
        self.succeeds("init")

    def run(self, arguments: str) -> subprocess.CompletedProcess[str]:
        environment = self.environment | {"PATH": os.environ["PATH"], "TF_INPUT": "0"}
        command = ["terraform", *arguments.split()]
        return subprocess.run(command, cwd=self.directory, env=environment, text=True, capture_output=True, check=False)

    def succeeds(self, arguments: str) -> str:
        result = self.run(arguments)
        assert result.returncode == 0, result.stderr[-2000:]
        return result.stdout


def test_terraform_saves_small_and_split_states(programs: Programs) -> None:
    proxy = programs.proxy()
    stack = Stack(programs, proxy)
    rng = random.Random(SEED)
    # The state has the blob twice.
    for size, is_split in [(10, False), (400_000, False), (600_000, True), (9_000_000, True), (10, False)]:
        blob = rng.randbytes(size // 2).hex()
        (programs.directory / "blob").write_text(blob)
        stack.succeeds("apply -auto-approve")

        assert stack.succeeds("output -raw digest") == hashlib.sha256(blob.encode()).hexdigest()
        keys = proxy.send("GET", "kv/states/shop?keys").json()
        assert len({key.rpartition("/")[0] for key in keys if "/tfstate." in key}) == is_split, keys
        assert not [key for key in keys if ".lock" in key]

    stack.succeeds("workspace new staging")
    assert stack.succeeds("workspace list").split() == ["default", "*", "staging"]


def test_terraform_is_locked_out_until_force_unlock(programs: Programs) -> None:
    stack = Stack(programs, programs.proxy())
    (programs.directory / "blob").write_text("locked")
    (programs.directory / "hold").touch()
    first = programs.start("apply", "terraform", "apply", "-auto-approve", env=stack.environment)
    eventually((programs.directory / "started").exists)

    stack.environment |= programs.proxy().environment
    refused = stack.run("apply -auto-approve")
    assert refused.returncode == 1 and "Error acquiring the state lock" in refused.stderr

    first.kill()
    (programs.directory / "hold").unlink()
    lock = json.loads(programs.kvctl("kv", "get", "states/shop/.lockinfo"))["ID"]
    stack.succeeds(f"force-unlock -force {lock}")
    # As with Consul, Terraform fails during the lock delay of 5 s.
    time.sleep(5)
    stack.succeeds("apply -auto-approve")


def start_vault(programs: Programs, agent: Agent, port: int) -> subprocess.Popen[bytes]:
    storage = {"address": f"127.0.0.1:{agent.port}", "token": agent.token, "disable_registration": "true"}
    settings = {
        "storage": {"consul": storage},
        "listener": {"tcp": {"address": f"127.0.0.1:{port}", "tls_disable": True}},
        "api_addr": f"http://127.0.0.1:{port}",
        "disable_mlock": True,
    }
    file = programs.directory / "vault.json"
    file.write_text(json.dumps(settings))
    process = programs.start("vault", "vault", "server", f"-config={file}")
    eventually(lambda: try_get(port, "/v1/sys/seal-status"))
    return process


def test_vault_initialises_but_never_becomes_active(programs: Programs) -> None:
    """So it acknowledges no secret. If this fails with a newer Vault, test that it loses none."""
    port = free_port()
    vault = Agent(port)
    start_vault(programs, programs.proxy(), port)
    keys = vault.send("PUT", "sys/init", b'{"secret_shares": 1, "secret_threshold": 1}', timeout=120).json()
    vault.send("PUT", "sys/unseal", json.dumps({"key": keys["keys"][0]}).encode()).json()

    log = programs.directory / "vault.log"
    eventually(lambda: "only transactions on exactly one key" in log.read_text())
    environment = {"PATH": os.environ["PATH"], "VAULT_ADDR": f"http://127.0.0.1:{port}", "VAULT_MAX_RETRIES": "0"}
    environment["VAULT_TOKEN"] = keys["root_token"]
    for _ in range(50):
        command = ["vault", "write", "cubbyhole/secret", "value=1"]
        written = subprocess.run(command, env=environment, capture_output=True, check=False)
        assert written.returncode == 2 and b"Code: 5" in written.stderr, written
