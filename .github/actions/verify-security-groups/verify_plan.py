"""Installs a released kvctl, checks a plan with it, and publishes the report.

The step's result is kvctl's alone. A comment or an upload that GitHub refuses, as it does for forks and for repositories
without code scanning, is only a warning. Only the standard library is used, so the runner needs nothing installed.
"""

from __future__ import annotations

import base64
import gzip
import hashlib
import html
import json
import os
import platform
import re
import secrets
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

REPORTING_EXIT_CODES = (0, 10, 11)
ARCHITECTURES = ("x86_64", "aarch64")
TIMEOUT_SECONDS = 120
ATTEMPTS = 3
PAGE_SIZE = 100
MAX_PAGES = 100
MAX_NAME_LENGTH = 200


class ActionError(Exception):
    """A failure whose message says what to do."""


def setting(name: str) -> str:
    return os.environ.get(f"INPUT_{name.upper().replace('-', '_')}", "").strip()


def switch(name: str) -> bool:
    if setting(name) not in ("true", "false"):
        raise ActionError(f"the input {name} is {setting(name)!r}; set it to true or false")
    return setting(name) == "true"


def annotate(level: str, message: str) -> None:
    escaped = message.replace("%", "%25").replace("\r", "%0D").replace("\n", "%0A")
    print(f"::{level}::{escaped}", flush=True)


def request(method: str, path: str, body: object = None, accept: str = "application/vnd.github+json") -> bytes:
    """Calls GitHub's API. A POST is not repeated, because its first attempt may have succeeded."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"Accept": accept, "Content-Type": "application/json"}
    call = urllib.request.Request(os.environ["GITHUB_API_URL"] + path, data, headers, method=method)
    # A download is redirected to another host, which must not get the token.
    call.add_unredirected_header("Authorization", f"Bearer {setting('token')}")
    attempt = 1
    while True:
        try:
            with urllib.request.urlopen(call, timeout=TIMEOUT_SECONDS) as response:
                return bytes(response.read())
        except OSError as error:
            is_refused = isinstance(error, urllib.error.HTTPError) and error.code < 500
            if is_refused or method == "POST" or attempt == ATTEMPTS:
                raise
        time.sleep(attempt)
        attempt += 1


def own_version() -> str:
    """The version in the action's own checkout, which is right for a tag, a branch and a commit alike."""
    manifest = (Path(__file__).resolve().parents[3] / "Cargo.toml").read_text()
    return str(re.findall(r'^version = "(.+)"', manifest, re.MULTILINE)[0])


def install(directory: Path) -> Path:
    if platform.system() != "Linux" or platform.machine() not in ARCHITECTURES:
        raise ActionError("kvctl is released only for Linux on x86-64 and arm64; use such a runner")
    name = f"kvctl-{platform.machine()}"
    repository = os.environ["RELEASE_REPOSITORY"]
    tag = "v" + (setting("version") or own_version()).removeprefix("v")
    releases = f"/repos/{repository}/releases"
    try:
        assets = {one["name"]: one["id"] for one in json.loads(request("GET", f"{releases}/tags/{tag}"))["assets"]}
        if not {name, "SHA256SUMS"} <= assets.keys():
            raise ActionError(f"release {tag} of {repository} lacks {name} or SHA256SUMS; set version to another one")
        program, sums = (
            request("GET", f"{releases}/assets/{assets[file]}", accept="application/octet-stream")
            for file in (name, "SHA256SUMS")
        )
    except OSError as error:
        advice = "check that version names a published release, and that token may read it"
        raise ActionError(f"cannot download release {tag} of {repository}: {error}; {advice}") from error
    actual = hashlib.sha256(program).hexdigest()
    if [actual, name] not in (line.split() for line in sums.decode().splitlines()):
        raise ActionError(
            f"{name} has the checksum {actual}, which SHA256SUMS of {tag} does not list; run the job again"
        )
    if setting("sha256").lower() not in ("", actual):
        raise ActionError(f"{name} of {tag} has the checksum {actual}, not that of the input sha256; check both inputs")
    path = directory / "kvctl"
    path.write_bytes(program)
    path.chmod(0o755)
    return path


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


def log(text: str) -> None:
    """Prints text from the plan without letting the runner read workflow commands in it."""
    token = secrets.token_hex(16)
    print(f"::stop-commands::{token}\n{text}\n::{token}::", flush=True)


def warn_of_notes(stack: str, result: subprocess.CompletedProcess[str]) -> None:
    """Shows what kvctl did not check, since nobody opens the summary of a job that passes.

    Beside a report, standard error has only its notes. They share one annotation, because GitHub shows only ten.
    """
    notes = [line for line in result.stderr.splitlines() if not re.match(r"read \d+ plans? from |$", line)]
    # A stack without security groups leaves nothing unchecked.
    notes = [line for line in notes if not line.endswith(" has no security groups or rules")]
    if notes and result.returncode in REPORTING_EXIT_CODES:
        annotate("warning", "\n".join([f"kvctl did not check or apply everything for {stack}:", *notes]))


def compose(stack: str, result: subprocess.CompletedProcess[str]) -> str:
    """A failed run gets a report too, so that the comment does not keep showing an earlier pass."""
    report = result.stdout
    if result.returncode not in REPORTING_EXIT_CODES:
        report = "## kvctl verify: ERROR\n\nThe plan could not be checked. The job's log says why.\n"
    name = html.escape(" ".join(stack.split())[:MAX_NAME_LENGTH])
    # Markdown is not interpreted inside a block of HTML, and GitHub makes no links inside code.
    return f"{marker(stack)}\n<p><code>{name}</code></p>\n\n{report}"


def marker(stack: str) -> str:
    return f"<!-- kvctl verify {hashlib.sha256(stack.encode()).hexdigest()[:16]} -->"


def own_login() -> str | None:
    """The user behind a personal token. The tokens of workflows and apps have none."""
    try:
        return str(json.loads(request("GET", "/user"))["login"])
    except urllib.error.HTTPError:
        return None


def needs_attention(result: subprocess.CompletedProcess[str]) -> bool:
    """Whether the check fails, or the plan opens or closes something, which the report shows as a diff."""
    return result.returncode != 0 or "```diff" in result.stdout.splitlines()


def publish_comment(number: int, stack: str, body: str, *, may_create: bool) -> None:
    """Always updates the stack's earlier comment, so that it does not keep showing a withdrawn change."""
    issues = f"/repos/{os.environ['GITHUB_REPOSITORY']}/issues"
    login = own_login()
    for page in range(1, MAX_PAGES + 1):
        comments = json.loads(request("GET", f"{issues}/{number}/comments?per_page={PAGE_SIZE}&page={page}"))
        for comment in comments:
            author = comment["user"] or {}
            is_ours = author.get("login") == login if login else author.get("type") == "Bot"
            if is_ours and comment["body"].startswith(marker(stack)):
                request("PATCH", f"{issues}/comments/{comment['id']}", {"body": body})
                return
        if len(comments) < PAGE_SIZE:
            break
    if may_create:
        request("POST", f"{issues}/{number}/comments", {"body": body})


def upload_openings(kvctl: Path, stack: str) -> None:
    """Uploads all openings, because code scanning itself compares a pull request with its base."""
    result = run_kvctl(kvctl, "--all-groups", "-o", "sarif")
    if result.returncode not in REPORTING_EXIT_CODES:
        raise ActionError(f"kvctl cannot write SARIF: {result.stderr}")
    sarif = json.loads(result.stdout)
    for run in sarif["runs"]:
        run["automationDetails"] = {"id": f"kvctl/{stack}/"}
        # Code scanning ignores suppressions, and tracks an alert only by this one fingerprint.
        run["results"] = [one for one in run["results"] if "suppressions" not in one]
        for fingerprints in (one["partialFingerprints"] for one in run["results"]):
            fingerprints["primaryLocationLineHash"] = hashlib.sha256(fingerprints["kvctl/v1"].encode()).hexdigest()
    packed = base64.b64encode(gzip.compress(json.dumps(sarif).encode())).decode()
    body = {"commit_sha": os.environ["GITHUB_SHA"], "ref": os.environ["GITHUB_REF"], "sarif": packed}
    request("POST", f"/repos/{os.environ['GITHUB_REPOSITORY']}/code-scanning/sarifs", body)


def append(variable: str, text: str) -> None:
    with open(os.environ[variable], "a", encoding="utf-8") as file:
        file.write(text + "\n")


def main() -> int:
    if not setting("plan"):
        raise ActionError("the input plan is empty; set it to the file that `terraform plan -out` wrote")
    wants_comment = switch("comment")
    wants_upload = switch("code-scanning")
    directory = Path(tempfile.mkdtemp(prefix="kvctl-", dir=os.environ["RUNNER_TEMP"]))
    kvctl = install(directory)
    stack = setting("name") or os.path.relpath(setting("plan"))
    result = run_kvctl(kvctl, "--changes", f"--fail-on={setting('fail-on')}", "-o", "markdown")
    log(result.stdout + result.stderr)
    warn_of_notes(stack, result)
    report = compose(stack, result)
    (directory / "report.md").write_text(report, encoding="utf-8")
    append("GITHUB_STEP_SUMMARY", report)
    append("GITHUB_OUTPUT", f"exit-code={result.returncode}\nreport={directory / 'report.md'}")
    event: dict[str, Any] = json.loads(Path(os.environ["GITHUB_EVENT_PATH"]).read_text(encoding="utf-8"))
    try:
        if wants_comment and "pull_request" in event:
            publish_comment(event["pull_request"]["number"], stack, report, may_create=needs_attention(result))
    except OSError as error:
        advice = "It needs `pull-requests: write`, which forks do not get. The job summary has the report."
        annotate("warning", f"The comment was not posted: {error}. {advice}")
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
    try:
        sys.exit(main())
    except ActionError as failure:
        annotate("error", str(failure))
        sys.exit(1)
