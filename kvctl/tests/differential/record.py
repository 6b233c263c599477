"""Lets Terraform or OpenTofu plan and apply random edits, and records each plan with the account before and after."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import IO

import boto3
from account import Json, describe
from stacks import edit, new_stack, render, stack_of

LAUNCHER = Path(__file__).with_name("start_emulator.py")
EMULATOR = Path(__file__).parents[1] / "aws/emulator"
STACKS = 8
TIMEOUT_SECONDS = 900
RETRIES = 3
# In percent. Go's default of 100 spends much of the time on collecting garbage.
GO_HEAP_GROWTH = "400"
HEAD = """variable "image" {}
provider "aws" {
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
}
"""


@contextmanager
def server(command: list[str], environment: dict[str, str], log: Path) -> Iterator[IO[str]]:
    with (
        log.open("w") as errors,
        subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=errors, text=True) as process,
    ):
        try:
            assert process.stdout
            yield process.stdout
        finally:
            process.kill()


@contextmanager
def emulator(directory: Path) -> Iterator[str]:
    command = [sys.executable, "-B", str(LAUNCHER), "0", str(os.getpid())]
    environment = {
        **os.environ,
        "PYTHONPATH": str(EMULATOR),
        "STRICT_QUOTA_VPCS": "100",
        "STRICT_QUOTA_ADDRESSES": "100",
    }
    with server(command, environment, directory / "emulator.log") as output:
        yield f"http://127.0.0.1:{int(output.readline())}"


@contextmanager
def provider(mirror: Path, endpoint: str, directory: Path) -> Iterator[str]:
    """Runs the AWS provider with the emulator as its only AWS, and yields the value of TF_REATTACH_PROVIDERS.

    Otherwise each command would compute the checksum of this very large program, and start it several times.
    """
    programs = sorted(mirror.glob("registry.terraform.io/hashicorp/aws/*/*/terraform-provider-aws*"))
    if not programs:
        sys.exit(f"{mirror} has no unpacked AWS provider; name another mirror")
    environment = {
        "HOME": str(directory),
        "AWS_ENDPOINT_URL": endpoint,
        "AWS_REGION": "us-east-1",
        "AWS_ACCESS_KEY_ID": "testing",
        "AWS_SECRET_ACCESS_KEY": "testing",
        "AWS_EC2_METADATA_DISABLED": "true",
        "GOGC": GO_HEAP_GROWTH,
        **{f"TF_LOG_{part}": "off" for part in ("SDK", "PROVIDER_AWS")},
    }
    with server([str(programs[-1]), "-debug"], environment, directory / "provider.log") as output:
        setting = next(line for line in output if "TF_REATTACH_PROVIDERS=" in line)
        (address,) = json.loads(setting.split("'")[1]).values()
        # Each tool completes this name with its own registry.
        yield json.dumps({"hashicorp/aws": address})


class Tool:
    """Terraform or OpenTofu in one directory."""

    def __init__(self, program: Path, directory: Path, providers: str) -> None:
        self.program = program
        self.directory = directory
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "CHECKPOINT_DISABLE": "1",
            "GOGC": GO_HEAP_GROWTH,
            "TF_REATTACH_PROVIDERS": providers,
        }

    def attempt(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [str(self.program), *arguments]
        return subprocess.run(
            command, cwd=self.directory, env=self.environment, capture_output=True, text=True, timeout=TIMEOUT_SECONDS
        )

    def run(self, *arguments: str) -> str:
        result = self.attempt(*arguments)
        if result.returncode:
            sys.exit(f"{self.program.name} {arguments[0]} failed:\n{result.stderr}")
        return result.stdout

    def apply(self, plan: Json) -> set[str]:
        """Applies the plan, and returns the addresses that needed another attempt.

        A shifted `count` may create a rule before its twin is deleted, and the provider fails if the entries of a
        prefix list were unknown. A user would then apply again.
        """
        pending = {(one["address"], action) for one in plan["resource_changes"] for action in one["change"]["actions"]}
        pending = {step for step in pending if step[1] in ("create", "update", "delete")}
        retried: set[str] = set()
        result = self.attempt("apply", "-json", "tfplan")
        for _ in range(RETRIES):
            events = [json.loads(line) for line in result.stdout.splitlines()]
            hooks = [event["hook"] for event in events if event["type"] == "apply_complete"]
            pending -= {(hook["resource"]["addr"], hook["action"]) for hook in hooks}
            if result.returncode == 0 or not pending:
                break
            retried.update(address for address, _ in pending)
            result = self.attempt("apply", "-json", "-auto-approve", *(f"-target={address}" for address, _ in pending))
        if result.returncode:
            errors = [line for line in result.stdout.splitlines() if '"@level":"error"' in line]
            sys.exit("\n".join([f"{self.program.name} apply failed:", *errors, result.stderr]))
        return retried


def record(program: Path, mirror: Path, directory: Path, rounds: int, seed: int) -> None:
    """Writes one directory for each round. The first round creates the stacks."""
    random = Random(f"{seed} {program.name}")
    stacks = [new_stack(f"s{number}", program.name == "tofu", random) for number in range(STACKS)]
    work = directory / "work"
    work.mkdir(parents=True)
    with emulator(work) as endpoint, provider(mirror, endpoint, work) as providers:
        tool = Tool(program, work, providers)
        ec2 = boto3.client(
            "ec2", "us-east-1", endpoint_url=endpoint, aws_access_key_id="testing", aws_secret_access_key="testing"
        )
        images = ec2.describe_images(IncludeDeprecated=True, Filters=[{"Name": "architecture", "Values": ["x86_64"]}])[
            "Images"
        ]
        tool.environment["TF_VAR_image"] = images[0]["ImageId"]
        for number in range(rounds + 1):
            edits = {stack.name: edit(stack, random) if number else "create the stack" for stack in stacks}
            source = HEAD + "".join(map(render, stacks))
            (tool.directory / "main.tf").write_text(source)
            if number == 0:
                tool.run("init", "-no-color")
            before = describe(ec2)
            tool.run("plan", "-no-color", "-input=false", "-out=tfplan")
            case = directory / f"round{number:03}"
            case.mkdir()
            (case / "main.tf").write_text(source)
            plan = tool.run("show", "-json", "tfplan")
            (case / "plan.json").write_text(plan)
            retried = set(map(stack_of, tool.apply(json.loads(plan))))
            # A second apply is another turn for mixed rule styles, which the first plan does not describe.
            for stack in stacks:
                if stack.name in retried and any(group.has_stray_rule for group in stack.groups.values()):
                    del edits[stack.name]
            outcome = {"edits": edits, "before": before, "after": describe(ec2)}
            (case / "outcome.json").write_text(json.dumps(outcome, default=str))
            print(f"{program.name}: recorded round {number} of {rounds}", flush=True)
