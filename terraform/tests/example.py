"""The example calls the module through a git URL, with its own provider, `for_each` and `depends_on`.

`.ci/terraform.sh example` runs it in a network of its own, with the arguments of `end_to_end.py`.
"""

import itertools
import json
import os
import shutil
import subprocess
import tomllib
import urllib.request
from pathlib import Path

from by_hand import Bed
from end_to_end import same, say

ENVIRONMENTS = ["prod", "staging"]
DEPENDENCY = "aws_ebs_encryption_by_default.account"


def publish(bed: Bed) -> Path:
    """Returns a repository with the modules, tagged as this version's release."""
    repository = bed.work / "repository"
    shutil.copytree(bed.source, repository / "terraform", symlinks=True, ignore=shutil.ignore_patterns(".terraform"))
    version = tomllib.loads((bed.source.parent / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com"]
    environment = {"PATH": os.environ["PATH"]}
    for command in ["init --quiet", "add .", "commit --quiet --message release", f"tag v{version}"]:
        subprocess.run(git + command.split(), cwd=repository, env=environment, check=True)
    return repository


def write_caller(bed: Bed) -> None:
    directory = bed.terraform.folder
    for environment, node in itertools.product(ENVIRONMENTS, ["a1", "b1", "c1"]):
        (directory / environment / node).mkdir(parents=True)
        for name in ["ca.pem", "gossip.key", "tokens", "node.pem", "node.key"]:
            (directory / environment / node / name).write_text(f"{name} of {environment}\n")
    shutil.copy(bed.work / "kvnode", directory)
    shutil.copy(bed.source / ".terraform.lock.hcl", directory)

    example = (bed.source / "examples/environments/main.tf").read_text()
    (directory / "main.tf").write_text(example.replace("https://github.com/OWNER/kvstore.git", publish(bed).as_uri()))
    certificate = bed.world.acm.import_certificate(
        Certificate=(bed.work / "lb.pem").read_bytes(), PrivateKey=(bed.work / "lb-key.pem").read_bytes()
    )
    variables = {"account": "123456789012", "certificate_arn": certificate["CertificateArn"]}
    (directory / "terraform.tfvars.json").write_text(json.dumps(variables))


def allow_only_assuming_the_role(bed: Bed) -> None:
    """A module that took its credentials from the environment could then create nothing."""
    policy = {"Statement": [{"Effect": "Allow", "Action": "sts:AssumeRole", "Resource": "*"}]}
    settings = json.dumps({"policies": {"caller": policy}}).encode()
    urllib.request.urlopen(f"{os.environ['AWS_ENDPOINT_URL']}/strict/settings", settings, timeout=60).close()
    bed.terraform.environment["AWS_ACCESS_KEY_ID"] = "caller"


def main() -> None:
    bed = Bed()
    write_caller(bed)
    allow_only_assuming_the_role(bed)
    before = bed.world.inventory()

    bed.terraform.run("init", "-input=false")
    bed.run("apply")
    instances = [one for group in bed.world.ec2.describe_instances()["Reservations"] for one in group["Instances"]]
    environments = sorted(tag["Value"] for one in instances for tag in one["Tags"] if tag["Key"] == "Environment")
    same("the instances' environments", environments, sorted(ENVIRONMENTS * 3))
    same("the second plan", bed.terraform.changes(), {})

    # A pending change of the dependency makes Terraform postpone all data sources of the module.
    same("changes along with the dependency", list(bed.terraform.changes(f"-replace={DEPENDENCY}")), [DEPENDENCY])

    bed.run("destroy")
    same("what is left", bed.world.inventory(), before | {"snapshots": len(instances)})
    say("the example creates and destroys two clusters through a git URL and an assumed role")


if __name__ == "__main__":
    main()
