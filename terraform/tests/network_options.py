"""The modules by hand, without internet access: in an existing VPC with existing roles, and in a VPC of their own.

`.ci/terraform.sh options` runs it in a network of its own, with the arguments of `end_to_end.py`.
"""

import json

import owner
from by_hand import Bed
from end_to_end import ZONES, same, say, write_variables

OFFLINE = {"nat": "none", "load_balancer": "internal", "snapshot_on_destroy": False}


def in_an_existing_vpc(bed: Bed) -> None:
    vpc, subnets = owner.create_vpc(bed.session)
    for name, service in (("team-nodes", "ec2"), ("team-logs", "vpc-flow-logs")):
        trust = {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": f"{service}.amazonaws.com"}}
        policy = {"Effect": "Allow", "Action": "ec2:DescribeVolumes", "Resource": "*"}
        documents = [json.dumps({"Version": "2012-10-17", "Statement": [one]}) for one in (trust, policy)]
        owner.create_role(bed.session, name, *documents)
    before = owner.describe(bed.session)

    # The first free addresses, which the load balancer would take if it came first.
    zones = {
        zone: {"private_subnet": subnet, "nodes": {f"{zone[-1]}1": f"10.0.{number}.19"}}
        for number, (zone, subnet) in enumerate(subnets.items())
    }
    existing = {"vpc_id": vpc, "instance_profile": "team-nodes", "flow_log_role": "team-logs"}
    write_variables(bed.terraform, bed.work, zones, instance_type="m7g.large", **existing, **OFFLINE)
    bed.run("apply")
    same("the second plan", bed.terraform.changes(), {})
    instances = [one for group in bed.world.ec2.describe_instances()["Reservations"] for one in group["Instances"]]
    found = [(one["VpcId"], one["Architecture"], one["IamInstanceProfile"]["Arn"].split("/")[-1]) for one in instances]
    same("instances", found, [(vpc, "arm64", "team-nodes")] * 3)
    bed.run("destroy")
    same("the owner's resources", owner.describe(bed.session), before)
    say("an existing VPC and existing roles are used, and left as they were")


def with_endpoints(bed: Bed) -> None:
    before = bed.world.inventory()
    write_variables(bed.terraform, bed.work, ZONES, **OFFLINE)
    bed.run("apply")
    same("the second plan", bed.terraform.changes(), {})
    now = bed.world.inventory()
    added = [now[kind] - before[kind] for kind in ("internet gateways", "nat gateways", "addresses", "endpoints")]
    same("new internet gateways, NAT gateways, addresses and endpoints", added, [0, 0, 0, 4])

    # The endpoints must leave a subnet before it can be deleted.
    two = dict(list(ZONES.items())[:2])
    write_variables(bed.terraform, bed.work, two, replicas=2, accept_zone_outage=True, **OFFLINE)
    bed.run("apply")
    same("new subnets", bed.world.inventory()["subnets"] - before["subnets"], 4)
    bed.run("destroy")
    same("what is left", bed.world.inventory(), before)
    say("endpoints replace all gateways, and leave a zone that is removed")


def main() -> None:
    bed = Bed()
    bed.use(bed.source)
    in_an_existing_vpc(bed)
    with_endpoints(bed)


if __name__ == "__main__":
    main()
