"""`pip install` from the wheel and from a git URL. Dependencies come from the test environment, not from an index."""

import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from nodes import ROOT, Cluster

CLIENT = "kvnode/client/python"


def wheel(directory: Path) -> str:
    subprocess.run(["sh", ROOT / ".ci/wheel.sh", directory], check=True)
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    return str(directory / f"kvstore-{version}-py3-none-any.whl")


def git_url(directory: Path) -> str:
    """A repository with the files of the working tree, which may not be committed yet."""
    shutil.copytree(ROOT / CLIENT, directory / CLIENT)
    shutil.copy(ROOT / ".gitignore", directory)
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    for command in ("init", "add .", "commit -m test"):
        subprocess.run([*git, *command.split()], cwd=directory, check=True, capture_output=True)
    return f"git+{directory.as_uri()}#subdirectory={CLIENT}"


@pytest.mark.parametrize("source", ["wheel", "git"])
def test_the_installed_package_works(source: str, cluster: Cluster, tmp_path: Path) -> None:
    requirement = (wheel if source == "wheel" else git_url)(tmp_path / "source")
    site = tmp_path / "site"
    flags = ["--quiet", "--no-index", "--no-deps", "--no-build-isolation", "--no-cache-dir", "--no-compile"]
    subprocess.run([sys.executable, "-m", "pip", "install", *flags, "--target", site, requirement], check=True)
    program = "import kvstore; kvstore.Client().put('installed', 'yes'); print(kvstore.__file__)"
    assert subprocess.check_output([sys.executable, "-c", program], cwd=site, text=True).startswith(str(site))
    assert (site / "kvstore/py.typed").exists()
