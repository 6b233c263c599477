"""Installs a released kvctl, checks a plan with it, and publishes the report.

The step's result is kvctl's alone. A comment or an upload that GitHub refuses, as it does for forks and for repositories
without code scanning, is only a warning.
"""

from __future__ import annotations

import base64
import gzip
import hashlib
import json
import os
import re
import subprocess
from pathlib import Path

from github_step import (
    ActionError,
    annotate,
    append,
    download,
    log,
    publish,
    request,
    run,
    runner_architecture,
    setting,
    switch,
)

REPORTING_EXIT_CODES = (0, 10, 11)


def run_kvctl(kvctl: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [
        str(kvctl),
        "verify",
        "sg-rules",
        *arguments,
        "--from",
        "terraform-plan",
        os.path.relpath(setting("plan")),
    ]
    command += [
        f"--{flag}={setting(name)}"
        for flag, name in (("source-dir", "source-dir"), ("file", "policy"))
        if setting(name)
    ]
    command += [f"--{name}" for name in ("strict", "allow-missing-units") if switch(name)]
    # For a binary plan, kvctl starts Terraform and its providers, which have no use for the token.
    environment = {name: value for name, value in os.environ.items() if name != "INPUT_TOKEN"}
    return subprocess.run(command, env=environment, capture_output=True, encoding="utf-8", check=False)


def warn_of_notes(stack: str, result: subprocess.CompletedProcess[str]) -> None:
    """Shows what kvctl did not check, since nobody opens the summary of a job that passes.

    Beside a report, standard error has only its notes. They share one annotation, because GitHub shows only ten.
    """
    notes = [line for line in result.stderr.splitlines() if not re.match(r"read \d+ plans? from |$", line)]
    # A stack without security groups leaves nothing unchecked.
    notes = [line for line in notes if not line.endswith(" has no security groups or rules")]
    if notes and result.returncode in REPORTING_EXIT_CODES:
        annotate("warning", "\n".join([f"kvctl did not check or apply everything for {stack}:", *notes]))


def compose(result: subprocess.CompletedProcess[str]) -> str:
    """A failed run gets a report too, so that the comment does not keep showing an earlier pass."""
    if result.returncode in REPORTING_EXIT_CODES:
        return result.stdout
    return "## kvctl verify: ERROR\n\nThe plan could not be checked. The job's log says why.\n"


def needs_attention(result: subprocess.CompletedProcess[str]) -> bool:
    """Whether the check fails, or the plan opens or closes something, which the report shows as a diff."""
    return result.returncode != 0 or "```diff" in result.stdout.splitlines()


def upload_openings(kvctl: Path, stack: str) -> None:
    """Uploads all openings, because code scanning itself compares a pull request with its base."""
    result = run_kvctl(kvctl, "--all-groups", "-o", "sarif")
    if result.returncode not in REPORTING_EXIT_CODES:
        raise ActionError(f"kvctl cannot write SARIF: {result.stderr}")
    sarif = json.loads(result.stdout)
    for analysis in sarif["runs"]:
        analysis["automationDetails"] = {"id": f"kvctl/{stack}/"}
        # Code scanning ignores suppressions, and tracks an alert only by this one fingerprint.
        analysis["results"] = [one for one in analysis["results"] if "suppressions" not in one]
        for fingerprints in (one["partialFingerprints"] for one in analysis["results"]):
            fingerprints["primaryLocationLineHash"] = hashlib.sha256(fingerprints["kvctl/v1"].encode()).hexdigest()
    packed = base64.b64encode(gzip.compress(json.dumps(sarif).encode())).decode()
    body = {"commit_sha": os.environ["GITHUB_SHA"], "ref": os.environ["GITHUB_REF"], "sarif": packed}
    request("POST", f"/repos/{os.environ['GITHUB_REPOSITORY']}/code-scanning/sarifs", body)


def main() -> int:
    if not setting("plan"):
        raise ActionError("the input plan is empty; set it to the file that `terraform plan -out` wrote")
    wants_comment = switch("comment")
    wants_upload = switch("code-scanning")
    directory = download({f"kvctl-{runner_architecture()}": "kvctl"})
    kvctl = directory / "kvctl"
    stack = setting("name") or os.path.relpath(setting("plan"))

    result = run_kvctl(kvctl, "--changes", f"--fail-on={setting('fail-on')}", "-o", "markdown")
    log(result.stdout + result.stderr)
    warn_of_notes(stack, result)

    report = publish("verify", stack, compose(result), wants_comment=wants_comment, may_create=needs_attention(result))
    (directory / "report.md").write_text(report, encoding="utf-8")
    append("GITHUB_OUTPUT", f"exit-code={result.returncode}\nreport={directory / 'report.md'}")
    try:
        if wants_upload and result.returncode in REPORTING_EXIT_CODES:
            upload_openings(kvctl, stack)
    except OSError as error:
        advice = "It needs `security-events: write`, and GitHub Code Security in a private repository."
        annotate("warning", f"The upload to code scanning failed: {error}. {advice}")
    if result.returncode:
        annotate("error", f"kvctl verify ended with exit code {result.returncode} for {stack}; see the job summary")
    return result.returncode


if __name__ == "__main__":
    run(main)
