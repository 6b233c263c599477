"""Runs the shell examples of docs/usage and of the API reference, except those that `test_docs` runs.

A line that starts with `$ ` is a command, which must succeed. The lines below it, if any, are its whole output.
"""

import json
import re
import shlex
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest
from nodes import PATIENCE, ROOT, leave_out
from test_docs import environment  # noqa: F401

USAGE = ROOT / "docs/usage"
PAGES_OF_TEST_DOCS = ["tutorial.md"]

# What a reader has before starting a page. `watch` runs a command until its effect shows, and then stops it.
PREPARATION = r"""
URL=$(kvctl context show -o json | jq -r '.endpoints[0]')
cp "$(kvctl context show -o json | jq -r .ca_file)" ca.pem
printf '#!/bin/sh\necho "$KVCTL_FENCING_TOKEN" >report\n' >report.sh
printf '#!/bin/sh\ncp app.conf loaded\n' >reload.sh
chmod +x report.sh reload.sh
for key in app/name config/app services/web; do kvctl -q kv put $key value; done
watch() {
    bash -c "exec $1" >watched &
    until eval "$2"; do kill -0 $!; sleep 0.1; done
    kill $!
    wait $! || true
}
"""

# For a command that starts like this, the script that runs in its place. COMMAND is the printed command.
CONTEXT = {
    "kvctl lock ": "COMMAND; test -s report",
    "kvctl kv watch config/app --write": "watch \"$PRINTED\" 'grep -qs value loaded'",
    "kvctl kv watch --prefix services/": 'watch "$PRINTED" \'grep -qs "put services/web" watched\'',
    "kvctl kv watch --prefix config/": "watch \"$PRINTED\" 'grep -qs config/app watched'",
    "kvctl token create ci ": "CI_TOKEN=$(COMMAND)",
    "export TF_HTTP_PASSWORD=TOKEN": "COMMAND; TF_HTTP_PASSWORD=$CI_TOKEN",
    "terraform init": "COMMAND; for run in 1 2 3; do terraform apply -auto-approve -var run=$run; done",
    "terraform state push": "COMMAND; test $(terraform output -raw run) = 2",
    "kvctl kv delete --prefix": "COMMAND --yes",
}


@dataclass
class Step:
    command: str
    output: str = ""


def steps(page: Path) -> list[Step]:
    found: list[Step] = []
    for block in re.findall(r"^```\w*\n(.*?)^```$", page.read_text(), re.M | re.S):
        if block.startswith("$ "):
            for line in block.splitlines():
                if line.startswith("$ "):
                    found.append(Step(line[2:]))
                else:
                    found[-1].output += f"{line}\n"
    return found


def run(script: list[str], variables: dict[str, str], directory: Path) -> str:
    if not (shutil.which("jq") and shutil.which("curl")):
        leave_out("the manual's shell examples need curl and jq")
    command = ["bash", "-e", "-o", "pipefail", "-c", "\n".join([PREPARATION, *script])]
    return subprocess.check_output(
        command, env=variables, cwd=directory, stdin=subprocess.DEVNULL, text=True, timeout=3 * PATIENCE
    )


def terraform_configuration(page: Path) -> str:
    """Returns a script that writes the page's backend, and an output that shows which run wrote a state."""
    backend = page.read_text().split("```hcl\n")[1].split("```")[0].replace("https://kv.example.com:8080", "$URL")
    return f'cat >main.tf <<END\n{backend}variable "run" {{}}\noutput "run" {{ value = var.run }}\nEND'


PAGES = [page for page in sorted(USAGE.glob("*.md")) if steps(page) and page.name not in PAGES_OF_TEST_DOCS]
PAGES.append(ROOT / "docs/reference/api.md")


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_examples_run_as_printed(page: Path, environment: dict[str, str], tmp_path: Path) -> None:  # noqa: F811
    script = []
    if page.name == "terraform.md":
        if not shutil.which("terraform"):
            leave_out("the examples of terraform.md need Terraform")
        script += ["export CHECKPOINT_DISABLE=1", terraform_configuration(page)]
    for index, step in enumerate(steps(page)):
        template = next((it for start, it in CONTEXT.items() if step.command.startswith(start)), "COMMAND")
        script.append(f"PRINTED={shlex.quote(step.command)}")
        script.append(f"{{ {template.replace('COMMAND', step.command)}\n}} >{index}.out")
    run(script, environment, tmp_path)
    for index, step in enumerate(steps(page)):
        if step.output:
            assert (tmp_path / f"{index}.out").read_text().split() == step.output.split(), step.command


def example(page: str, start: str) -> str:
    """Returns the page's `sh` block that begins with `start`, with the address of the test's cluster."""
    blocks = re.findall(r"^```sh\n(.*?)^```$", (USAGE / page).read_text(), re.M | re.S)
    (block,) = (block for block in blocks if block.startswith(start))
    return re.sub(r"https://[\d.]+:8080", "$URL", block)


def test_exported_credentials_replace_the_context(environment: dict[str, str], tmp_path: Path) -> None:  # noqa: F811
    token = "kvctl token create shop --role write --prefix shop/ >shop.token; chmod 600 shop.token"
    use = "HOME=$PWD; kvctl -q kv put shop/stock 10; kvctl kv get shop/stock"
    assert run([token, example("tutorial.md", "export "), use], environment, tmp_path) == "10"


def test_error_example_shows_a_problem_document(environment: dict[str, str], tmp_path: Path) -> None:  # noqa: F811
    problem = json.loads(run([example("errors.md", "curl ")], environment, tmp_path))
    assert problem["status"] == 401
    assert problem["detail"]
