"""A state that the modules of release 0.2.0 wrote, under today's modules: nothing is replaced or destroyed.

`.ci/terraform.sh upgrade` runs it in a network of its own, with the arguments of `end_to_end.py`.
"""

import hashlib
import json
import os
import subprocess

from by_hand import Bed
from end_to_end import ZONES, same, say, write_variables

RELEASE = "f35c727e68562db4631f03895b938b2764de93ca"
CHANGED_SINCE = {
    'module.alb["main"].aws_lb_listener_rule.main["8080"]': ["update"],
    'module.nodes.aws_iam_role_policy.nodes["format-volume"]': ["create"],
    "module.nodes.aws_s3_bucket.artifacts": ["update"],
}
# Resources that became optional, so that their address has the index [0].
MOVED = 12


def main() -> None:
    # The modules of that release cannot find a deprecated image.
    os.environ["STRICT_IMAGES_DEPRECATED"] = "false"
    bed = Bed()
    archive = subprocess.check_output(["git", "archive", RELEASE, "terraform"], cwd=bed.source.parent)
    (bed.work / "released").mkdir()
    subprocess.run(["tar", "-x", "-C", bed.work / "released"], input=archive, check=True)
    bed.use(bed.work / "released/terraform")
    write_variables(bed.terraform, bed.work, ZONES)
    bed.run("apply")

    bed.use(bed.source)
    digest = hashlib.sha256((bed.source / "nodes/machine.sh").read_bytes()).hexdigest()
    script = {f'module.nodes.aws_s3_object.support["kvnode/{digest}/machine.sh"]': ["create"]}
    binary_digest = hashlib.sha256((bed.work / "kvnode").read_bytes()).hexdigest()
    binary = f'module.nodes.aws_s3_object.artifact["kvnode/{binary_digest}/kvnode"]'
    same("changes since the release", bed.terraform.changes(), CHANGED_SINCE | script | {binary: ["update"]})
    plan = json.loads(bed.terraform.run("show", "-json", "change.plan").stdout)
    (change,) = [one["change"] for one in plan["resource_changes"] if one["address"] == binary]
    changed = [name for name, value in change["before"].items() if change["after"].get(name) != value]
    same("changed attributes of the binary, which is not uploaded again", changed, ["override_provider"])
    moves = [one for one in plan["resource_changes"] if "previous_address" in one]
    same("moves", [one["address"].removeprefix(one["previous_address"]) for one in moves], ["[0]"] * MOVED)
    bed.terraform.run("apply", "-input=false", "-no-color", "change.plan")
    bed.terraform.run("plan", "-input=false", "-no-color", "-detailed-exitcode")
    say(f"the state of release 0.2.0: {MOVED} addresses moved by themselves, and nothing was replaced")


if __name__ == "__main__":
    main()
