"""What the actions share: their inputs, GitHub's API, the download of a release, and the comment on a pull request.

Only the standard library is used, so the runner needs nothing installed.
"""

from __future__ import annotations

import hashlib
import html
import json
import os
import platform
import re
import secrets
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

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


def log(text: str) -> None:
    """Prints text from the plan without letting the runner read workflow commands in it."""
    token = secrets.token_hex(16)
    print(f"::stop-commands::{token}\n{text}\n::{token}::", flush=True)


def append(variable: str, text: str) -> None:
    with open(os.environ[variable], "a", encoding="utf-8") as file:
        file.write(text + "\n")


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
    manifest = (Path(__file__).resolve().parents[2] / "Cargo.toml").read_text()
    return str(re.findall(r'^version = "(.+)"', manifest, re.MULTILINE)[0])


def runner_architecture() -> str:
    if platform.system() != "Linux" or platform.machine() not in ARCHITECTURES:
        raise ActionError("kvctl is released only for Linux on x86-64 and arm64; use such a runner")
    return platform.machine()


def download(files: dict[str, str]) -> Path:
    """Saves checked programs of the release in a new directory, and returns it. `files` gives each asset its name."""
    repository = os.environ["RELEASE_REPOSITORY"]
    tag = "v" + (setting("version") or own_version()).removeprefix("v")
    releases = f"/repos/{repository}/releases"
    try:
        assets = {one["name"]: one["id"] for one in json.loads(request("GET", f"{releases}/tags/{tag}"))["assets"]}
        wanted = [*files, "SHA256SUMS"]
        if missing := [name for name in wanted if name not in assets]:
            raise ActionError(f"release {tag} of {repository} lacks {', '.join(missing)}; set version to another one")
        contents = {
            name: request("GET", f"{releases}/assets/{assets[name]}", accept="application/octet-stream")
            for name in wanted
        }
    except OSError as error:
        advice = "check that version names a published release, and that token may read it"
        raise ActionError(f"cannot download release {tag} of {repository}: {error}; {advice}") from error

    sums = [line.split() for line in contents["SHA256SUMS"].decode().splitlines()]
    directory = Path(tempfile.mkdtemp(prefix="kvctl-", dir=os.environ["RUNNER_TEMP"]))
    for asset, name in files.items():
        actual = hashlib.sha256(contents[asset]).hexdigest()
        found = f"{asset} of {tag} has the checksum {actual}"
        if [actual, asset] not in sums:
            raise ActionError(f"{found}, which SHA256SUMS does not list; run the job again")
        if name == "kvctl" and setting("sha256").lower() not in ("", actual):
            raise ActionError(f"{found}, not that of the input sha256; check both inputs")
        (directory / name).write_bytes(contents[asset])
        (directory / name).chmod(0o755)
    return directory


def publish(command: str, name: str, report: str, *, wants_comment: bool, may_create: bool) -> str:
    """Writes a report to the job summary and to the pull request, and returns it with its heading.

    Each `name` has its own comment. GitHub refuses comments from forks, so a refusal is only a warning.
    """
    marker = f"<!-- kvctl {command} {hashlib.sha256(name.encode()).hexdigest()[:16]} -->"
    heading = html.escape(" ".join(name.split())[:MAX_NAME_LENGTH])
    # Markdown is not interpreted inside a block of HTML, and GitHub makes no links inside code.
    body = f"{marker}\n<p><code>{heading}</code></p>\n\n{report}"
    append("GITHUB_STEP_SUMMARY", body)

    event: dict[str, Any] = json.loads(Path(os.environ["GITHUB_EVENT_PATH"]).read_text(encoding="utf-8"))
    try:
        if wants_comment and "pull_request" in event:
            publish_comment(event["pull_request"]["number"], marker, body, may_create=may_create)
    except OSError as error:
        advice = "It needs `pull-requests: write`, which forks do not get. The job summary has the report."
        annotate("warning", f"The comment was not posted: {error}. {advice}")
    return body


def own_login() -> str | None:
    """The user behind a personal token. The tokens of workflows and apps have none."""
    try:
        return str(json.loads(request("GET", "/user"))["login"])
    except urllib.error.HTTPError:
        return None


def publish_comment(number: int, marker: str, body: str, *, may_create: bool) -> None:
    """Always updates the earlier comment, so that it does not keep showing a withdrawn change."""
    issues = f"/repos/{os.environ['GITHUB_REPOSITORY']}/issues"
    login = own_login()
    for page in range(1, MAX_PAGES + 1):
        comments = json.loads(request("GET", f"{issues}/{number}/comments?per_page={PAGE_SIZE}&page={page}"))
        for comment in comments:
            author = comment["user"] or {}
            is_ours = author.get("login") == login if login else author.get("type") == "Bot"
            if is_ours and comment["body"].startswith(marker):
                request("PATCH", f"{issues}/comments/{comment['id']}", {"body": body})
                return
        if len(comments) < PAGE_SIZE:
            break
    if may_create:
        request("POST", f"{issues}/{number}/comments", {"body": body})


def run(main: Callable[[], int]) -> None:
    try:
        sys.exit(main())
    except ActionError as failure:
        annotate("error", str(failure))
        sys.exit(1)
