"""The previous release creates a cluster on the emulator, and today's kvctl takes it over while no request may fail.

The test `whole::takeover` runs this program in the operator's directory. Its arguments are the engine, the directory with
its programs, and that with today's.
"""

import json
import os
import re
import subprocess
import sys
import urllib.request
from dataclasses import replace
from pathlib import Path

import scenario
from scenario import Cluster

POLICY_PARTS = [f"--part {part}" for part in ["read-only", "operate", "secrets", "network", "setup"]]


def control_emulator(path: str, body: dict[str, object]) -> None:
    url = f"{os.environ['AWS_ENDPOINT_URL']}/strict/{path}"
    urllib.request.urlopen(url, json.dumps(body).encode(), timeout=60).close()


def enforce_policy(cluster: Cluster, *variants: str) -> None:
    """Limits the operator to the policies that this cluster's kvctl prints with each of these options."""
    printed = (cluster.run("aws", "policy", "-f", "cluster.yaml", "--shared", *one.split()) for one in variants)
    policy = {"Statement": [statement for text in printed for statement in json.loads(text)["Statement"]]}
    control_emulator("settings", {"policies": {"operator": policy}})


def release_of(kvnode: Path) -> str:
    return subprocess.check_output([kvnode, "--version"], text=True).split()[1]


def assert_nodes_run(cluster: Cluster, kvnode: Path) -> None:
    versions = [node["version"] for node in json.loads(cluster.run("top", "-n", "1", "-o", "json"))["nodes"]]
    assert versions == [release_of(kvnode)] * 3, versions


def assert_only_user_data_differs(report: str) -> None:
    """Each instance was launched with the old daemon, which `verify` notes until the instance is replaced."""
    nodes = re.findall(r"KV-EC2-005 +instance \S+-node-(\w+): user data is", report)
    assert sorted(nodes) == ["a1", "b1", "c1"], report


def create(old: Cluster) -> None:
    (old.directory / "cluster.yaml").write_text(
        f"provider: aws\nproject: {old.project}\ninstance_type: {old.instance_type}\nvolume_gib: 1\n"
        "share_secrets: false\n"
    )
    enforce_policy(old, *POLICY_PARTS)
    scenario.up(old)
    scenario.put_and_get(old)
    (old.directory / "app.token").write_text(old.run("token", "create", "app"))
    # One engine starts with its secrets in AWS, and the other with them only in the state directory.
    if old.engine == "sdk":
        old.run("cluster", "share", "--yes")


def state_has_private_key(cluster: Cluster) -> bool:
    if cluster.engine != "terraform":
        return False
    account = cluster.aws("sts").get_caller_identity()["Account"]
    bucket = f"{cluster.project}-terraform-state-{account}-{cluster.region}"
    state = cluster.aws("s3").get_object(Bucket=bucket, Key=f"{cluster.name}/terraform.tfstate")
    return b"PRIVATE KEY" in state["Body"].read()


def change_a_token_through_the_tunnel(cluster: Cluster) -> None:
    token = cluster.run("token", "create", "reports", "--allow", "read:greeting", "--allow", "write:reports/")
    (cluster.directory / "reports.token").write_text(token)
    cluster.run("kv", "get", "greeting", "--token-file", "reports.token")
    assert "created by kvctl" in cluster.run("token", "list")
    cluster.run("token", "revoke", "reports")
    assert "reports" not in cluster.run("token", "list")


def upgrade_through_a_saved_plan(cluster: Cluster) -> None:
    pinned = (cluster.directory / "cluster.yaml").read_text().replace("share_secrets: false\n", "")
    (cluster.directory / "pinned.yaml").write_text(f"{pinned}version: {release_of(cluster.kvnode)}\n")
    kvnode = ["--kvnode", str(cluster.kvnode)]
    cluster.run("cluster", "plan", "-f", "pinned.yaml", "--out", "upgrade.json", *kvnode, exits=(10,))
    cluster.run("cluster", "up", "--plan", "upgrade.json", "--yes", *kvnode)
    cluster.run("cluster", "plan", "-f", "pinned.yaml", *kvnode)


def take_over(cluster: Cluster, old_kvnode: Path) -> None:
    before = cluster.instances(), cluster.volumes()
    cluster.run("cluster", "status")
    cluster.manage("up")
    assert not state_has_private_key(cluster)
    assert '\nbackups: "daily"' in cluster.run("cluster", "spec")
    enforce_policy(cluster, *POLICY_PARTS)
    cluster.run("cluster", "share", "--yes")
    assert (cluster.instances(), cluster.volumes()) == before

    cluster.state_directory = "colleague"
    cluster.run("cluster", "share", "--fetch", "-f", "cluster.yaml")
    if cluster.engine == "sdk":
        # Today's boot script must start the cluster's old daemon on its old volume.
        cluster.manage("up", "--replace-instance", "b1")
        before = cluster.instances(), before[1]
    assert_nodes_run(cluster, old_kvnode)
    if cluster.engine == "sdk":
        cluster.run("rolling-restart", "--yes", "--upgrade", str(cluster.kvnode))
    else:
        upgrade_through_a_saved_plan(cluster)
    assert_nodes_run(cluster, cluster.kvnode)
    change_a_token_through_the_tunnel(cluster)

    cluster.state_directory = "state"
    scenario.node_takes_backup(cluster)
    assert (cluster.instances(), cluster.volumes()) == before


def main() -> None:
    engine, previous, current = sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3])
    old = Cluster(previous / "kvctl", previous / "kvnode", engine, "kvtest", "us-east-1", Path.cwd())
    create(old)
    # The previous release could not have created its cluster beside them.
    control_emulator("neighbours", {})
    cluster = replace(old, kvctl=current / "kvctl", kvnode=current / "kvnode")
    with scenario.load(cluster):
        take_over(cluster, old.kvnode)
    scenario.data_is_intact(cluster)
    cluster.run("kv", "get", "greeting", "--token-file", "app.token")
    assert_only_user_data_differs(cluster.run("verify", "all"))
    print(f"{engine}: {len(cluster.written)} keys were written and read, and no request failed")


if __name__ == "__main__":
    main()
