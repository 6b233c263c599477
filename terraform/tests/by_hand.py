"""The modules in a directory of their own with a local state, and the emulator that they are applied to."""

import os
import shutil
import sys
from pathlib import Path
from typing import Any

import boto3
from end_to_end import Terraform, World, prepare, start_emulator


class Bed:
    """Takes TERRAFORM_DIRECTORY, LAUNCHER and WORK_DIRECTORY from the command line, as `end_to_end.py` does."""

    def __init__(self) -> None:
        self.source, launcher, self.work = (Path(word).resolve() for word in sys.argv[1:4])
        shutil.rmtree(self.work, ignore_errors=True)
        self.work.mkdir(parents=True)
        prepare(self.work)
        _process, endpoint = start_emulator(launcher)
        credentials = {"AWS_ACCESS_KEY_ID": "testing", "AWS_SECRET_ACCESS_KEY": "testing"}
        os.environ.update(credentials, AWS_ENDPOINT_URL=endpoint, AWS_EC2_METADATA_DISABLED="true")
        self.session: Any = boto3.Session(region_name="us-east-1")
        self.world = World(endpoint)
        self.terraform = Terraform(self.work / "terraform", dict(os.environ))

    def use(self, modules: Path) -> None:
        """Puts these modules over those that are there, and keeps the state."""
        directory = self.terraform.folder
        shutil.copytree(
            modules, directory, dirs_exist_ok=True, ignore=shutil.ignore_patterns(".terraform", "*.tfstate*")
        )
        (directory / "backend_override.tf").write_text('terraform {\n  backend "local" {}\n}\n')
        self.terraform.run("init", "-input=false", "-lockfile=readonly")

    def run(self, command: str) -> None:
        """Runs `apply` or `destroy`."""
        self.terraform.run(command, "-input=false", "-no-color", "-auto-approve")
