"""Checks IAM policies against AWS's service authorization reference, and prints one line for each problem.

The argument is a JSON file with pairs of name and policy. IAM accepts a statement whose action does not support its
resource or condition, and then never applies it. A policy named `read-only` may have no changing action. A change that is
allowed on an untagged resource named `other` is reported too, and so is each request in `INDIRECT`.
"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

from strict import reference
from strict.policies import Permission, Statement, allows, listed

REQUEST_TAG = "aws:RequestTag/kvstore:cluster"
CREATION = re.compile(r"\w+:(Allocate|Authorize|Create(?!Tags)|Import|Request|Run)")


# Requests that reach another team although they only read, or only change something of the cluster's.
OWN = {REQUEST_TAG: ["kvstore-dev"], "aws:ResourceTag/kvstore:cluster": ["kvstore-dev"]}
ALARM = "arn:aws:cloudwatch:us-east-1:123456789012:alarm:kvstore-dev-alarm-a1-reboot"
SECRET_READS = (
    "BundleTasks ClientVpnEndpoints ConversionTasks Fleets ImportImageTasks InstanceAttribute LaunchTemplateVersions "
    "SpotFleetRequests SpotInstanceRequests VerifiedAccessTrustProviders VpnConnections"
)
INDIRECT = [
    Permission("acm:RequestCertificate", "*", {**OWN, "acm:DomainNames": ["kv.example.com", "shop.example.com"]}),
    Permission("acm:ExportCertificate", "arn:aws:acm:us-east-1:123456789012:certificate/own", OWN),
    Permission(
        "route53:ChangeResourceRecordSets",
        "arn:aws:route53:::hostedzone/Z0123456789",
        {"route53:ChangeResourceRecordSetsNormalizedRecordNames": ["_acme-challenge.shop.kv.example.com"]},
    ),
    *(
        Permission(action, ALARM, {"cloudwatch:AlarmActions": [f"arn:aws:automate:us-east-1:ec2:{verb}"]})
        for action in reference.expand("cloudwatch:Put*Alarm")
        for verb in ("stop", "terminate")
    ),
    *(Permission(f"ec2:Describe{name}") for name in SECRET_READS.split()),
]


def problems(statement: Statement, read_only: bool) -> Iterator[str]:
    resources = listed(statement["Resource"])
    conditions = [(operator, key) for operator, tests in statement.get("Condition", {}).items() for key in tests]
    required = [key for operator, key in conditions if not operator.endswith("IfExists")]
    unused = set(resources)
    for pattern in listed(statement["Action"]):
        actions = reference.expand(pattern)
        pairs = [
            (kind, resource)
            for action in actions
            for kind in reference.resource_types(action)
            for resource in resources
            if kind.matches(resource) or (action in reference.DISSOCIATIONS and resource.endswith(":?/?"))
        ]
        usable = [(kind, resource) for kind, resource in pairs if all(map(kind.supports, required))]
        if not actions:
            yield f"{pattern} is not an action"
        elif not pairs:
            yield f"{pattern} supports none of the resources"
        elif not usable:
            yield f"{pattern} does not support the condition"
        unused -= {resource for _, resource in usable}
        if read_only:
            yield from (f"{action} is not a read" for action in actions if not reference.is_read(action))
    yield from (f"no action uses {one}" for one in sorted(unused))


def foreign_changes(statement: Statement) -> Iterator[str]:
    actions = [action for pattern in listed(statement["Action"]) for action in reference.expand(pattern)]
    for action in actions:
        for kind in [] if reference.is_read(action) else reference.resource_types(action):
            takes_tags = kind.supports(REQUEST_TAG)
            # In EC2 and ACM, the resource that takes a creation's tags is the new one.
            if takes_tags and action.startswith(("acm:", "ec2:")) and CREATION.match(action):
                continue
            fields = zip(
                kind.arn.split(":", 5), ("other", "aws", "", "us-east-1", "123456789012", "other"), strict=False
            )
            arn = ":".join(field.replace("*", value) for field, value in fields)
            permission = Permission(action, arn, {REQUEST_TAG: ["kvstore-dev"]} if takes_tags else {})
            if allows([statement], permission, {"aws:RequestedRegion": ["us-east-1"]}):
                yield f"allows {action} on {arn.split(':', 5)[-1]}"


def main() -> None:
    for name, policy in json.loads(Path(sys.argv[1]).read_bytes()):
        for statement in listed(policy["Statement"]):
            for problem in (*problems(statement, name == "read-only"), *foreign_changes(statement)):
                print(f"{name}: {problem}")
        for permission in INDIRECT:
            if allows(listed(policy["Statement"]), permission, {"aws:RequestedRegion": ["us-east-1"]}):
                print(f"{name}: reaches others by {permission.action}")


if __name__ == "__main__":
    main()
