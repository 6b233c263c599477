"""Runs each action's step against a mock of GitHub's API, with the real kvctl that `KVCTL` names.

`cargo test -p kvctl --test it github_action` starts it. The step's command and environment come from action.yml.
"""

import base64
import gzip
import hashlib
import json
import os
import platform
import re
import shutil
import subprocess
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

ACTIONS = Path(__file__).resolve().parent
PROGRAM = f'#!/bin/sh\n[ -z "$INPUT_TOKEN" ] && exec "{os.environ["KVCTL"]}" "$@"\n'.encode()
ASSET = f"kvctl-{platform.machine()}"
OTHER_ASSETS = sorted({f"{name}-{kind}" for name in ("kvctl", "kvnode") for kind in ("x86_64", "aarch64")} - {ASSET})
BOT = {"login": "github-actions[bot]", "type": "Bot"}


class GitHub(HTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        version = subprocess.check_output([os.environ["KVCTL"], "--version"], text=True).split()[1]
        self.tag = f"v{version}"
        programs = {ASSET: PROGRAM} | {name: name.encode() for name in OTHER_ASSETS}
        sums = "".join(f"{hashlib.sha256(content).hexdigest()}  {name}\n" for name, content in programs.items())
        self.names = [*programs, "SHA256SUMS"]
        self.files = [*programs.values(), sums.encode()]
        self.comments: list[dict[str, Any]] = []
        self.uploads: list[Any] = []
        self.is_read_only = False
        self.outages = 0


class Handler(BaseHTTPRequestHandler):
    server: GitHub

    def log_message(self, format: str, *args: Any) -> None:
        pass

    def serve(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "null")
        status, reply = self.route(body)
        self.send_response(status)
        if status == 302:
            self.send_header("Location", reply)
        self.end_headers()
        self.wfile.write(reply if isinstance(reply, bytes) else json.dumps(reply).encode())

    do_GET = do_POST = do_PATCH = serve

    def route(self, body: Any) -> tuple[int, Any]:
        github = self.server
        url = urlsplit(self.path)
        call = f"{self.command} {url.path}"
        if call.startswith("GET /storage/"):
            return (400, {}) if "Authorization" in self.headers else (200, github.files[int(call[-1])])
        if self.headers["Authorization"] != "Bearer secret":
            return 401, {}
        if github.outages:
            github.outages -= 1
            return 502, {}
        if call == "GET /user" or (github.is_read_only and self.command != "GET"):
            return 403, {"message": "Resource not accessible by integration"}
        if call == f"GET /repos/maker/kvstore/releases/tags/{github.tag}":
            return 200, {"assets": [{"name": name, "id": number} for number, name in enumerate(github.names)]}
        if call.startswith("GET /repos/maker/kvstore/releases/assets/"):
            return (302, f"/storage/{call[-1]}") if self.headers["Accept"] == "application/octet-stream" else (200, {})
        if call == "GET /repos/team/shop/issues/7/comments":
            query = {name: int(values[0]) for name, values in parse_qs(url.query).items()}
            size = min(query.get("per_page", 30), 100)
            return 200, github.comments[(query.get("page", 1) - 1) * size :][:size]
        if call == "POST /repos/team/shop/issues/7/comments":
            github.comments.append({"id": len(github.comments), "user": BOT, "body": body["body"]})
            return 201, {}
        if call.startswith("PATCH /repos/team/shop/issues/comments/"):
            github.comments[int(call.rsplit("/", 1)[1])]["body"] = body["body"]
            return 200, {}
        if call == "POST /repos/team/shop/code-scanning/sarifs" and body["commit_sha"] and body["ref"]:
            github.uploads.append(json.loads(gzip.decompress(base64.b64decode(body["sarif"]))))
            return 202, {}
        return 404, {}


class ActionTest(unittest.TestCase):
    def setUp(self) -> None:
        self.github = GitHub()
        threading.Thread(target=self.github.serve_forever, args=(0.01,), daemon=True).start()
        self.addCleanup(self.github.server_close)
        self.addCleanup(self.github.shutdown)
        self.workspace = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.workspace)
        shutil.copytree(ACTIONS.parents[1] / "infra/src/verify/exposure/fixtures/review", self.workspace / "net")
        self.event: dict[str, Any] = {"pull_request": {"number": 7}}

    def step(self, action: str = "verify-security-groups", **given: str) -> subprocess.CompletedProcess[str]:
        definition = (ACTIONS / action / "action.yml").read_text()
        defaults = dict(re.findall(r'^  ([\w-]+):\n.*\n    default: "?(.*?)"?$', definition, re.MULTILINE))
        inputs = defaults | {"plan": "net/plan.json", "token": "secret"}
        inputs |= {name.replace("_", "-"): value for name, value in given.items()}
        passed = re.findall(r"(INPUT_\w+): \$\{\{ inputs\.([\w-]+) }}", definition)
        (self.workspace / "event").write_text(json.dumps(self.event))
        environment = {variable: inputs[name] for variable, name in passed} | {
            "PATH": os.environ["PATH"],
            "HOME": str(self.workspace),
            "RUNNER_TEMP": str(self.workspace),
            "RELEASE_REPOSITORY": "maker/kvstore",
            "GITHUB_ACTION_PATH": str(ACTIONS / action),
            "GITHUB_API_URL": f"http://127.0.0.1:{self.github.server_port}",
            "GITHUB_REPOSITORY": "team/shop",
            "GITHUB_SHA": "1" * 40,
            "GITHUB_REF": "refs/pull/7/merge",
            "GITHUB_EVENT_PATH": "event",
            "GITHUB_PATH": "path",
            "GITHUB_OUTPUT": "output",
            "GITHUB_STEP_SUMMARY": "summary",
        }
        command = ["bash", "-ec", re.findall(r"run: (.*)", definition)[0]]
        result = subprocess.run(
            command, cwd=self.workspace, env=environment, capture_output=True, text=True, timeout=120
        )
        self.assertEqual(result.stderr, "")
        return result

    def test_each_stack_keeps_its_own_comment_up_to_date(self) -> None:
        self.github.comments = [{"id": number, "user": None, "body": "thanks"} for number in range(120)]
        self.assertEqual(self.step().returncode, 10)
        first = self.github.comments[120]["body"]
        self.assertIn("tcp/6379", first)
        # A person's copy of the comment comes first, and must be left alone.
        self.github.comments[0].update(user={"login": "ann", "type": "User"}, body=first)
        self.assertEqual(self.step(name="<b>other</b>").returncode, 10)
        self.assertEqual(self.step(fail_on="critical").returncode, 0)
        self.assertEqual((len(self.github.comments), self.github.comments[0]["body"]), (122, first))
        self.assertIn("No finding is severe enough", self.github.comments[120]["body"])
        self.assertIn("&lt;b&gt;other", self.github.comments[121]["body"])

    def test_plan_without_changes_only_updates_an_earlier_comment(self) -> None:
        quiet = {"format_version": "1.2", "complete": True, "planned_values": {"root_module": {}}}
        (self.workspace / "quiet.json").write_text(json.dumps(quiet))
        self.assertEqual((self.step(plan="quiet.json", name="shop").returncode, self.github.comments), (0, []))
        self.assertIn("kvctl verify: PASS", (self.workspace / "summary").read_text())

        self.step(name="shop")
        self.step(plan="quiet.json", name="shop")
        self.assertEqual(["does not change" in comment["body"] for comment in self.github.comments], [True])

        (self.workspace / "quiet.json").write_text(json.dumps(quiet | {"errored": True}))
        self.assertEqual(self.step(plan="quiet.json", name="other").returncode, 11)
        self.assertIn("kvctl verify: UNKNOWN", self.github.comments[1]["body"])

    def test_comment_has_the_result_of_the_check_and_the_notes(self) -> None:
        (self.workspace / "policy.yaml").write_text("")
        for threshold, code, heading in (("critical", 0, "PASS"), ("high", 10, "FAIL")):
            self.assertEqual(self.step(fail_on=threshold, policy="policy.yaml").returncode, code)
            self.assertIn(f"## kvctl verify: {heading}\n", self.github.comments[0]["body"])
            self.assertIn("- policy.yaml: the file is empty", self.github.comments[0]["body"])

    def test_pass_warns_of_what_was_not_checked(self) -> None:
        self.assertNotIn("::warning::", self.step(fail_on="critical").stdout)

        (self.workspace / "policy.yaml").write_text("denied: [{from: internet, to: prod-bd, reason: audit}]")
        result = self.step(fail_on="critical", policy="policy.yaml")
        warnings = [line for line in result.stdout.splitlines() if line.startswith("::warning::")]
        self.assertEqual((result.returncode, ["prod-bd" in line for line in warnings]), (0, [True]))

    def test_failed_run_replaces_the_earlier_report(self) -> None:
        self.step(fail_on="critical")
        (self.workspace / "net/plan.json").write_text("{}")
        self.assertEqual(self.step().returncode, 2)
        self.assertEqual(["ERROR" in comment["body"] for comment in self.github.comments], [True])

    def test_refused_comment_and_upload_leave_the_result_alone(self) -> None:
        self.github.is_read_only = True
        for threshold, code in (("critical", 0), ("high", 10)):
            result = self.step(fail_on=threshold, code_scanning="true")
            self.assertEqual((result.returncode, result.stdout.count("::warning::")), (code, 2))
        self.assertIn("tcp/6379", (self.workspace / "summary").read_text())
        self.assertIn("exit-code=10", (self.workspace / "output").read_text())

    def test_push_uploads_unwaived_openings_without_a_comment(self) -> None:
        self.event = {}
        self.github.outages = 1
        waiver = "waivers: [{check: KV-OPEN-002, resource: cache, reason: meant, until: 2999-01-01}]"
        (self.workspace / "policy.yaml").write_text(waiver)
        self.step(code_scanning="true", policy="policy.yaml", source_dir="net", name="shop")
        run = self.github.uploads[0]["runs"][0]
        self.assertEqual({result["ruleId"] for result in run["results"]}, {"KV-OPEN-001", "KV-OPEN-005"})
        self.assertEqual((run["automationDetails"]["id"], self.github.comments), ("kvctl/shop/", []))

    def test_unverified_program_never_runs(self) -> None:
        self.assertEqual(self.step(sha256=hashlib.sha256(PROGRAM).hexdigest(), comment="false").returncode, 10)
        failures = [self.step(sha256="0" * 64), self.step(version="0.0.1"), self.step(comment="yes")]
        self.github.files[0] += b"# altered\n"
        for result in [*failures, self.step()]:
            self.assertEqual((result.returncode, result.stdout[:9], self.github.comments), (1, "::error::", []))

    def test_setup_installs_the_programs_for_both_kinds_of_instances(self) -> None:
        self.github.files[1] += b"altered"
        self.assertEqual((self.step("setup-kvctl").returncode, (self.workspace / "path").exists()), (1, False))

        self.github.files[1] = self.github.names[1].encode()
        self.assertEqual(self.step("setup-kvctl").returncode, 0)
        directory = Path((self.workspace / "path").read_text().strip())
        installed = {path.name: path.read_bytes() for path in directory.iterdir() if os.access(path, os.X_OK)}
        others = {name.removesuffix(f"-{platform.machine()}"): name.encode() for name in OTHER_ASSETS}
        self.assertEqual(installed, {"kvctl": PROGRAM} | others)

    def test_plan_comment_follows_the_latest_commit(self) -> None:
        def comment(name: str, report: str) -> list[str]:
            (self.workspace / "plan.md").write_text(report)
            self.assertEqual(self.step("comment-plan", name=name, report="plan.md").returncode, 0)
            return [comment["body"].splitlines()[3] for comment in self.github.comments]

        command = [os.environ["KVCTL"], "cluster", "plan", "-o", "markdown"]
        planned = subprocess.run(command, env={"HOME": str(self.workspace)}, capture_output=True, text=True).stdout
        self.assertEqual(comment("dev", "### local: no changes\n"), [])
        self.assertEqual(comment("dev", planned), ["### local: a new cluster"])
        self.assertEqual(comment("prod", ""), ["### local: a new cluster", "### The plan could not be made"])
        self.assertEqual(comment("dev", "### local: no changes\n")[0], "### local: no changes")


if __name__ == "__main__":
    unittest.main()
