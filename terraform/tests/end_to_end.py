"""The real Terraform with the real provider builds, changes and destroys a cluster on the emulated AWS.

Usage: end_to_end.py TERRAFORM_FOLDER LAUNCHER WORK_FOLDER. Copies the folder, makes a state bucket, keeps the state in
it, and asks the emulator itself, not Terraform, what is there. Its figures go to standard output. It wants to run in a
network of its own (.ci/terraform.sh does that): nothing here may be able to reach the real AWS.
"""

import hashlib
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import time

import boto3

CLUSTER = "kvstore-dev"
TAGS = {"Environment": "dev", "Project": "kvstore", "ManagedBy": "terraform", "Region": "us-east-1", "kvstore:cluster": CLUSTER}
# What a zone that comes or goes changes beside its own resources: the lists that name every zone.
SHARED = {"module.alb[\"main\"].aws_lb.main", "module.vpc.aws_vpc_endpoint.s3[0]"}
# What belongs to the network and must outlive a new name.
LASTING = ("aws_vpc.", "aws_subnet.", "aws_nat_gateway.", "aws_eip.", "aws_route_table.", "aws_internet_gateway.",
           "aws_network_acl.", "aws_ebs_volume.", "aws_instance.", "aws_volume_attachment.", "aws_vpc_endpoint.")
# What the cloud knows by its name, and what names such a thing for good.
NAMED = {
    "aws_lb", "aws_lb_listener", "aws_lb_listener_rule", "aws_lb_target_group", "aws_lb_target_group_attachment",
    "aws_security_group", "aws_vpc_security_group_ingress_rule", "aws_vpc_security_group_egress_rule",
    "aws_iam_role", "aws_iam_role_policy", "aws_iam_instance_profile", "aws_cloudwatch_log_group", "aws_flow_log",
    "aws_s3_bucket", "aws_s3_bucket_versioning", "aws_s3_bucket_server_side_encryption_configuration",
    "aws_s3_bucket_public_access_block", "aws_s3_object", "aws_ssm_parameter",
}


def type_of(address):
    return next(word for word in address.split(".") if word.startswith("aws_"))


def say(text):
    print(text, flush=True)


def start_emulator(launcher):
    process = subprocess.Popen(
        [sys.executable, "-B", launcher, "0", str(os.getpid())], stdout=subprocess.PIPE, text=True
    )
    port = process.stdout.readline().strip()
    if not port.isdigit():
        raise SystemExit("the emulator does not tell its port")
    return process, f"http://127.0.0.1:{port}"


class Terraform:
    """One folder, and the binary that works in it."""

    def __init__(self, folder, environment):
        self.folder, self.environment = folder, environment

    def run(self, *words, expect=(0,)):
        begin = time.monotonic()
        done = subprocess.run(
            ["terraform", *words], cwd=self.folder, env=self.environment, capture_output=True, text=True, timeout=900
        )
        if done.returncode not in expect:
            raise SystemExit(f"terraform {' '.join(words)}: exit {done.returncode}\n{done.stdout}\n{done.stderr}")
        self.seconds = time.monotonic() - begin
        return done

    def changes(self, *words):
        """What a plan would do, by address: a list of actions. `no-op` and reading are left out."""
        self.run("plan", "-input=false", "-no-color", "-out=change.plan", *words)
        plan = json.loads(self.run("show", "-json", "change.plan").stdout)
        found = {one["address"]: one["change"]["actions"] for one in plan["resource_changes"]}
        return {address: actions for address, actions in found.items() if actions not in (["no-op"], ["read"])}


def prepare(work):
    """Binary, secrets and certificate as kvctl would hand them over."""
    (work / "kvnode").write_bytes(b"not a daemon, but it has a checksum\n")
    for name in ("ca.pem", "gossip-keyring", "tokens", "certificate.pem", "key.pem"):
        (work / name).write_text(f"what stands in {name}\n")
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "90", "-subj", "/CN=*.us-east-1.elb.amazonaws.com",
         "-addext", "subjectAltName=DNS:*.us-east-1.elb.amazonaws.com",
         "-keyout", str(work / "lb-key.pem"), "-out", str(work / "lb.pem")],
        check=True, capture_output=True,
    )


ZONES = {
    "us-east-1a": {"private_cidr": "10.0.0.0/19", "public_cidr": "10.0.96.0/19", "nodes": {"a1": "10.0.0.11"}},
    "us-east-1b": {"private_cidr": "10.0.32.0/19", "public_cidr": "10.0.128.0/19", "nodes": {"b1": "10.0.32.11"}},
    "us-east-1c": {"private_cidr": "10.0.64.0/19", "public_cidr": "10.0.160.0/19", "nodes": {"c1": "10.0.64.11"}},
}
FOURTH = {"us-east-1d": {"private_cidr": "10.0.192.0/20", "public_cidr": "10.0.208.0/20", "nodes": {"d1": "10.0.192.11"}}}


def variables(work, zones, **more):
    nodes = [node for zone in zones.values() for node in zone["nodes"]]
    secrets = {name: str(work / name) for name in ("ca.pem", "gossip-keyring", "tokens")}
    for node in nodes:
        for name in ("certificate.pem", "key.pem"):
            secrets[f"nodes/{node}/{name}"] = str(work / name)
    return {
        "account": "123456789012",
        "zones": zones,
        "artifact": {"path": str(work / "kvnode"), "sha256": hashlib.sha256((work / "kvnode").read_bytes()).hexdigest()},
        "secrets": secrets,
        "certificate_files": {"certificate": str(work / "lb.pem"), "key": str(work / "lb-key.pem")},
        "s3_path_style": True,
        **more,
    }


def write_variables(terraform, work, zones, **more):
    path = terraform.folder / "terraform.tfvars.json"
    path.write_text(json.dumps(variables(work, zones, **more)))


class World:
    """The emulator's own answers."""

    def __init__(self, endpoint):
        def client(service):
            return boto3.client(service, endpoint_url=endpoint, region_name="us-east-1",
                                aws_access_key_id="testing", aws_secret_access_key="testing")

        self.ec2, self.elb, self.iam, self.s3 = client("ec2"), client("elbv2"), client("iam"), client("s3")
        self.ssm, self.acm, self.logs = client("ssm"), client("acm"), client("logs")

    def inventory(self):
        """How many of each kind there are that a new account does not have."""
        ec2 = self.ec2
        default = [vpc["VpcId"] for vpc in ec2.describe_vpcs()["Vpcs"] if vpc["IsDefault"]]

        def ours(list_, key="VpcId"):
            return len([one for one in list_ if one.get(key) not in default])

        running = [one for group in ec2.describe_instances()["Reservations"] for one in group["Instances"]
                   if one["State"]["Name"] not in ("terminated", "shutting-down")]
        nats = [one for one in ec2.describe_nat_gateways()["NatGateways"] if one["State"] not in ("deleted", "deleting")]
        gateways = [one for one in ec2.describe_internet_gateways()["InternetGateways"]
                    if not any(to["VpcId"] in default for to in one["Attachments"])]
        parameters = [page for pages in self.ssm.get_paginator("describe_parameters").paginate()
                      for page in pages["Parameters"] if not page["Name"].startswith("/aws/")]
        addresses = ec2.describe_addresses()["Addresses"]
        return {
            "vpcs": ours(ec2.describe_vpcs()["Vpcs"]),
            "subnets": ours(ec2.describe_subnets()["Subnets"]),
            "internet gateways": len(gateways),
            "addresses": len([one for one in addresses if "ServiceManaged" not in one]),
            "addresses of load balancers": len([one for one in addresses if "ServiceManaged" in one]),
            "nat gateways": len(nats),
            "route tables": ours(ec2.describe_route_tables()["RouteTables"]),
            "security groups": ours(ec2.describe_security_groups()["SecurityGroups"]),
            "network acls": ours(ec2.describe_network_acls()["NetworkAcls"]),
            "endpoints": len(ec2.describe_vpc_endpoints()["VpcEndpoints"]),
            "flow logs": len(ec2.describe_flow_logs()["FlowLogs"]),
            "instances": len(running),
            "volumes": len([one for one in ec2.describe_volumes()["Volumes"] if one.get("Tags")]),
            "snapshots": len([one for one in ec2.describe_snapshots(OwnerIds=["self"])["Snapshots"]
                              if any("kvstore" in tag["Key"] for tag in one.get("Tags", []))]),
            "load balancers": len(self.elb.describe_load_balancers()["LoadBalancers"]),
            "target groups": len(self.elb.describe_target_groups()["TargetGroups"]),
            "certificates": len(self.acm.list_certificates()["CertificateSummaryList"]),
            "roles": len(self.iam.list_roles()["Roles"]),
            "profiles": len(self.iam.list_instance_profiles()["InstanceProfiles"]),
            "log groups": len(self.logs.describe_log_groups()["logGroups"]),
            "parameters": len(parameters),
            "buckets": len(self.s3.list_buckets()["Buckets"]),
        }

    def drop_snapshots(self):
        """Deletes what data volumes left behind, one for each; returns how many there were."""
        found = [one for one in self.ec2.describe_snapshots(OwnerIds=["self"])["Snapshots"]
                 if {"Key": "kvstore:cluster", "Value": CLUSTER} in one.get("Tags", [])]
        for snapshot in found:
            self.ec2.delete_snapshot(SnapshotId=snapshot["SnapshotId"])
        same("snapshots of data volumes", len(found), 3)
        return len(found)

    def badly_tagged(self):
        """Resources of EC2 that are ours by name and do not carry all tags."""
        by_resource = {}
        for page in self.ec2.get_paginator("describe_tags").paginate():
            for tag in page["Tags"]:
                by_resource.setdefault((tag["ResourceType"], tag["ResourceId"]), {})[tag["Key"]] = tag["Value"]
        bad = [key for key, tags in by_resource.items()
               if tags.get("Name", "").startswith("kvstore") and not (TAGS.items() <= tags.items())]
        return bad, len(by_resource)


EXPECTED = {
    "vpcs": 1, "subnets": 6, "internet gateways": 1, "addresses": 3, "nat gateways": 3, "route tables": 5,
    "security groups": 4, "network acls": 3, "endpoints": 1, "flow logs": 1, "instances": 3, "snapshots": 0,
    "load balancers": 1, "target groups": 1, "certificates": 1, "roles": 2, "profiles": 1, "log groups": 1,
    "parameters": 9, "buckets": 2, "addresses of load balancers": 3,
}


def same(what, found, wanted):
    if found != wanted:
        raise SystemExit(f"{what}: found {found}, wanted {wanted}")


def check_zone_comes(terraform, work):
    write_variables(terraform, work, {**ZONES, **FOURTH})
    changes = terraform.changes()
    others = {address: actions for address, actions in changes.items()
              if not re.search(r'\["(us-east-1d|d1|nodes/d1/[a-z.]+)"\]', address)}
    same("a new zone changes beside itself", others, {address: ["update"] for address in SHARED})
    for address in changes.keys() - others.keys():
        same(address, changes[address], ["create"])
    say(f"adding a zone: {len(changes) - len(others)} made, {len(others)} shared lists changed, nothing else touched")


def check_zone_goes(terraform, work):
    two = {name: zone for name, zone in ZONES.items() if name != "us-east-1c"}
    # Two zones do not survive the loss of one: that is accepted in so many words.
    write_variables(terraform, work, two, replicas=2, accept_zone_outage=True)
    changes = terraform.changes()
    others = {address: actions for address, actions in changes.items()
              if not re.search(r'\["(us-east-1c|c1|nodes/c1/[a-z.]+)"\]', address)}
    same("a leaving zone changes beside itself", others, {address: ["update"] for address in SHARED})
    for address in changes.keys() - others.keys():
        same(address, changes[address], ["delete"])
    say(f"removing a zone: {len(changes) - len(others)} deleted, {len(others)} shared lists changed, nothing else touched")


def check_new_name(terraform, work):
    write_variables(terraform, work, ZONES, environment="prod")
    changes = terraform.changes()
    replaced = sorted(address for address, actions in changes.items() if len(actions) == 2)
    lost = [address for address in replaced if any(kind in address for kind in LASTING)]
    same("a new environment's name replaces of what lasts", lost, [])
    same("types that a new environment's name makes anew", {type_of(address) for address in replaced}, NAMED)
    say(f"renaming the environment: {len(changes) - len(replaced)} changed in place, {len(replaced)} named ones made anew, "
        "no network, subnet, gateway, address, volume or machine among them")


def check_new_binary(terraform, work):
    (work / "kvnode").write_bytes(b"another one\n")
    write_variables(terraform, work, ZONES)
    changes = terraform.changes()
    machines = [address for address in changes if "aws_instance." in address]
    same("machines that a new binary touches", machines, [])
    (work / "kvnode").write_bytes(b"not a daemon, but it has a checksum\n")
    say(f"a new binary: {len(changes)} change, no machine touched")


def check_new_tokens(terraform, work):
    before = (work / "tokens").read_text()
    (work / "tokens").write_text("one token fewer\n")
    write_variables(terraform, work, ZONES)
    same("what a changed token file changes", terraform.changes(), {'module.nodes.aws_ssm_parameter.secret["tokens"]': ["update"]})
    (work / "tokens").write_text(before)
    say("a changed token file is written again")


def check_new_port(terraform, work):
    write_variables(terraform, work, ZONES, ports={"api": 8443})
    changes = terraform.changes()
    rule = [actions for address, actions in changes.items() if "aws_lb_listener_rule" in address]
    same("the listener rule when the target group is replaced", [sorted(actions) for actions in rule if "update" in actions], [])
    say(f"another api port: {len(changes)} changes, the listener's rule goes before its target group")


def check_lock(terraform, world, bucket):
    key = f"{CLUSTER}/terraform.tfstate.tflock"
    lock = {"ID": "11111111-2222-3333-4444-555555555555", "Operation": "OperationTypeApply", "Who": "somebody@elsewhere",
            "Version": "1.11.4", "Created": "2026-01-01T00:00:00Z", "Path": f"{bucket}/{key}", "Info": ""}
    world.s3.put_object(Bucket=bucket, Key=key, Body=json.dumps(lock).encode())
    refused = terraform.run("plan", "-input=false", "-no-color", expect=(1,))
    if "somebody@elsewhere" not in refused.stderr:
        raise SystemExit(f"a held lock does not name its holder:\n{refused.stderr}")
    terraform.run("force-unlock", "-force", lock["ID"])
    say("a held lock is refused with its holder's name, and opened on request")


def main():
    source, launcher, work = (pathlib.Path(word).resolve() for word in sys.argv[1:4])
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir(parents=True)
    folder = work / "terraform"
    shutil.copytree(source, folder, ignore=shutil.ignore_patterns(".terraform", "*.tfstate*"))
    prepare(work)
    _process, endpoint = start_emulator(launcher)
    environment = {
        **os.environ, "AWS_ENDPOINT_URL": endpoint, "AWS_ACCESS_KEY_ID": "testing", "AWS_SECRET_ACCESS_KEY": "testing",
        "AWS_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true", "TF_IN_AUTOMATION": "1", "CHECKPOINT_DISABLE": "1",
    }
    world = World(endpoint)
    nothing = world.inventory()

    bootstrap = Terraform(folder / "bootstrap", environment)
    bootstrap.run("init", "-input=false", "-lockfile=readonly")
    bootstrap.run("apply", "-input=false", "-auto-approve", "-var=account=123456789012", "-var=s3_path_style=true",
                  "-var=deny_plain_http=false")
    say(f"state bucket: {bootstrap.seconds:.0f} s")
    bucket = bootstrap.run("output", "-raw", "bucket").stdout
    (folder / "backend.hcl").write_text(bootstrap.run("output", "-raw", "backend").stdout + "use_path_style = true\n")

    terraform = Terraform(folder, environment)
    write_variables(terraform, work, ZONES)
    terraform.run("init", "-input=false", "-lockfile=readonly", "-backend-config=backend.hcl")
    terraform.run("plan", "-input=false", "-out=first.plan")
    say(f"plan: {terraform.seconds:.0f} s")
    done = terraform.run("apply", "-input=false", "-no-color", "first.plan")
    say(f"apply: {terraform.seconds:.0f} s; {re.search('Resources: .*', done.stdout).group(0)}")
    again = terraform.run("plan", "-input=false", "-no-color", "-detailed-exitcode", expect=(0, 2))
    if again.returncode:
        raise SystemExit(f"the second plan is not empty:\n{again.stdout}")
    say(f"second plan: empty, {terraform.seconds:.0f} s")

    found = world.inventory()
    same("what is there", {kind: found[kind] for kind in EXPECTED}, EXPECTED)
    bad, tagged = world.badly_tagged()
    same("resources without their tags", bad, [])
    say(f"there: {found}; {tagged} tagged resources of EC2, all in order")
    state = world.s3.get_object(Bucket=bucket, Key=f"{CLUSTER}/terraform.tfstate")["Body"].read().decode()
    same("secrets in the state", "what stands in" in state, False)

    if len(sys.argv) > 4 and sys.argv[4] == "--keep":
        say(f"kept: AWS_ENDPOINT_URL={endpoint}, {folder}; end it with Ctrl-C")
        _process.wait()
    for check in (check_zone_comes, check_zone_goes, check_new_name, check_new_binary, check_new_tokens, check_new_port):
        check(terraform, work)
    check_lock(terraform, world, bucket)

    write_variables(terraform, work, ZONES)
    done = terraform.run("destroy", "-input=false", "-no-color", "-auto-approve")
    say(f"destroy: {terraform.seconds:.0f} s; {re.search('Resources: .*', done.stdout).group(0)}")
    say(f"data: {world.drop_snapshots()} volumes left a snapshot")
    left = world.inventory()
    same("left", left, {**nothing, "buckets": 1})
    refused = bootstrap.run("destroy", "-input=false", "-no-color", "-auto-approve", "-var=account=123456789012",
                            "-var=s3_path_style=true", "-var=deny_plain_http=false", expect=(1,))
    if "prevent_destroy" not in refused.stdout + refused.stderr:
        raise SystemExit(f"the state bucket is not protected:\n{refused.stderr}")
    say("nothing is left but the state bucket, which refuses to be destroyed")


if __name__ == "__main__":
    main()
