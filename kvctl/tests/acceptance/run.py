"""The acceptance run: creates a cluster in the AWS account of the current credentials, exercises it and removes it.

`make test-real-aws` calls this program. The whole-path test calls it too, against the emulator. It exits with 0 if every
step passed, 1 if a step or the cleanup failed, and 2 if it did not start.
"""

import argparse
import os
import re
import secrets
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import boto3
from scenario import FIRST_TYPE, FULL, GRAVITON_TYPE, MAIN_COMMANDS, PROMETHEUS, SHORT, Cluster, Failed, Step

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
# A second attempt removes what was still in use during the first.
CLEANUP_ATTEMPTS = 3
ACCOUNT_ID = re.compile(r"(?<!\d)\d{12}(?!\d)")
# Role and user ARNs name people, and EC2's encoded messages contain the account id.
IDENTITY = re.compile(r"arn:[\w-]+:(iam|sts)::\S+|(?<=Encoded authorization failure message: )\S+")


@dataclass(frozen=True)
class Result:
    engine: str
    step: str
    seconds: float
    error: str | None


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kvctl", type=Path, required=True, help="a kvctl that was built with AWS support")
    parser.add_argument("--kvnode", type=Path, required=True, help="a kvnode that runs on Amazon Linux 2023")
    parser.add_argument("--report", type=Path, required=True, help="the Markdown file to write")
    parser.add_argument(
        "--engine", action="append", choices=["sdk", "terraform"], help="may be repeated; default: both"
    )
    parser.add_argument("--region", default=os.environ.get("AWS_REGION", "us-east-1"))
    parser.add_argument("--project", help="the project name of the cluster; default: a random one")
    parser.add_argument("--short", action="store_true", help="only up, put, get, verify and down")
    parser.add_argument("--base", type=Path, help="a cluster.yaml with further settings, such as vpc_id")
    parser.add_argument("--graviton", action="store_true", help="change to an arm64 type; needs kvnode-aarch64 in PATH")
    parser.add_argument("--prometheus", type=Path, help="also test this Prometheus binary for linux-amd64")
    parser.add_argument("--skip-alert", action="store_true", help="do not wait for an alert of that Prometheus")
    parser.add_argument(
        "--main-commands",
        action="store_true",
        help="the steps of --short and a rolling restart, with the instances and backups that --base specifies",
    )
    return parser.parse_args()


def attempt(cluster: Cluster, step: Step) -> Result:
    name, action = step
    say(f"{cluster.engine}: {name} ...")
    began, error = time.monotonic(), None
    try:
        action(cluster)
    except KeyboardInterrupt:
        error = "interrupted"
    except Exception as failure:
        error = str(failure) if isinstance(failure, Failed) else repr(failure)
    seconds = time.monotonic() - began
    say(f"{cluster.engine}: {name}: {'FAILED' if error else 'passed'} after {seconds:.0f} s")
    return Result(cluster.engine, name, seconds, error)


def remove(cluster: Cluster) -> None:
    for left in reversed(range(CLEANUP_ATTEMPTS)):
        try:
            cluster.unprotect()
            cluster.manage("down", "--delete-data")
            break
        except Failed:
            if not left:
                raise
    if cluster.has_had_backups:
        remove_bucket(cluster, cluster.backup_bucket)
    if cluster.engine == "terraform":
        remove_state_bucket(cluster)


def remove_state_bucket(cluster: Cluster) -> None:
    """kvctl keeps the bucket, because all clusters of a project share it. This project has no other cluster."""
    account = cluster.aws("sts").get_caller_identity()["Account"]
    remove_bucket(cluster, f"{cluster.project}-terraform-state-{account}-{cluster.region}")


def remove_bucket(cluster: Cluster, name: str) -> None:
    bucket = boto3.resource("s3", region_name=cluster.region).Bucket(name)
    with suppress(bucket.meta.client.exceptions.NoSuchBucket):
        bucket.object_versions.delete()
        bucket.delete()


def on_signals(handler: Callable[..., object]) -> None:
    for number in SIGNALS:
        signal.signal(number, handler)


def exercise(cluster: Cluster, steps: list[Step]) -> list[Result]:
    """Runs the steps until one fails, and then removes the cluster whatever happened."""
    results: list[Result] = []
    try:
        on_signals(signal.default_int_handler)
        for step in steps:
            results.append(attempt(cluster, step))
            if results[-1].error:
                break
    finally:
        on_signals(lambda *_: None)
        results.append(attempt(cluster, ("down --delete-data", remove)))
    if results[-1].error:
        say(
            f"The cleanup failed, and resources of {cluster.name} may still cost money. To remove them:\n"
            f"  KVCTL_STATE_DIR={cluster.directory / cluster.state_directory} {cluster.kvctl} cluster down "
            f"--delete-data --engine {cluster.engine} -f {cluster.directory}/cluster.yaml"
        )
    else:
        shutil.rmtree(cluster.directory)
    return results


def say(text: str) -> None:
    """Prints, unless the terminal is gone: the cleanup must run then too."""
    with suppress(OSError):
        print(text, flush=True)


def report(version: str, region: str, results: list[Result]) -> str:
    lines = ["# Acceptance run", "", f"{version}, region {region}, {time.strftime('%F')}", ""]
    lines += ["| engine | step | result | seconds |", "|---|---|---|---|"]
    lines += [
        f"| {one.engine} | {one.step} | {'FAILED' if one.error else 'passed'} | {one.seconds:.0f} |" for one in results
    ]
    for one in results:
        if one.error:
            lines += ["", f"## {one.engine}: {one.step}", "", *(f"    {line}" for line in one.error.splitlines())]
    return ACCOUNT_ID.sub("ACCOUNT", IDENTITY.sub("IDENTITY", "\n".join(lines))) + "\n"


def prepare(options: argparse.Namespace, engine: str) -> Cluster:
    project = options.project or f"kvtest{secrets.token_hex(3)}"
    directory = Path(tempfile.mkdtemp(prefix=f"{project}-"))
    cluster = Cluster(options.kvctl.resolve(), options.kvnode.resolve(), engine, project, options.region, directory)
    if options.base:
        cluster.base = options.base.read_text()
    if options.graviton:
        cluster.second_type = GRAVITON_TYPE
    if options.prometheus:
        cluster.prometheus = options.prometheus.resolve()
    cluster.awaits_alert = not options.skip_alert
    if options.main_commands:
        cluster.write_specification({})
    else:
        cluster.specify(FIRST_TYPE)
    return cluster


def consent(clusters: list[Cluster]) -> bool:
    for cluster in clusters:
        # Exit code 10 and ABSENT: the cleanup must never meet a cluster that this run did not create.
        if not cluster.run("cluster", "status", "-f", "cluster.yaml", exits=(0, 10)).startswith("ABSENT"):
            raise Failed(f"a cluster {cluster.name} exists already; choose another --project")
    account = boto3.client("sts", region_name=clusters[0].region).get_caller_identity()["Account"]
    names = ", then ".join(f"{cluster.name} ({cluster.engine})" for cluster in clusters)
    say(f"This run creates and removes {names} in account {account}, region {clusters[0].region}.")
    say(f"Each costs {clusters[0].cost()}, and exists for about an hour.")
    say("Type 'yes' to continue:")
    return sys.stdin.readline().strip() == "yes"


def main() -> int:
    options = arguments()
    if os.environ.get("CI"):
        say("The acceptance run costs money and never runs in CI. Unset CI to run it by hand.")
        return 2
    clusters = [prepare(options, engine) for engine in options.engine or ["sdk", "terraform"]]
    results: list[Result] = []
    try:
        version = clusters[0].run("--version").strip()
        if not consent(clusters):
            say("Nothing was created.")
            return 2
        steps = list(MAIN_COMMANDS if options.main_commands else SHORT if options.short else FULL)
        if options.prometheus:
            steps.insert(len(SHORT), PROMETHEUS)
        while clusters and not any(one.error for one in results):
            results += exercise(clusters.pop(0), steps)
    except Failed as failure:
        say(f"{failure}\nNothing was created.")
        return 2
    finally:
        for unused in clusters:
            shutil.rmtree(unused.directory)
    text = report(version, options.region, results)
    options.report.write_text(text)
    say(f"\n{text}\nThe report is in {options.report}.")
    return int(any(one.error for one in results))


if __name__ == "__main__":
    sys.exit(main())
