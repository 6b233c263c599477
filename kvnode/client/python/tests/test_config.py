"""The client selects the same cluster as kvctl, which is asked for each case."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import kvstore
import pytest
from kvstore._config import resolve
from nodes import KVCTL, Cluster

CASES = [
    "",
    "KVCTL_CONTEXT=two",
    "KVCTL_CONTEXT=missing",
    "KVCTL_CONTEXT= KVCTL_ENDPOINT=",
    "KVCTL_ENDPOINT=127.0.0.1:3,https://127.0.0.1:4/",
    "KVCTL_ENDPOINT=127.0.0.1:3 KVCTL_CONTEXT=two",
    "KVCTL_ENDPOINT=127.0.0.1:3 KVCTL_TOKEN_FILE=other context=two",
    "KVCTL_ENDPOINT=http://127.0.0.1:3",
    "KVCTL_ENDPOINT=localhost",
    "KVCTL_ENDPOINT=https://127.0.0.1:3/v1",
    "KVCTL_TOKEN_FILE=other",
    "KVCTL_CA_FILE=ca.pem",
    "KVCTL_CA_FILE=system",
    "KVCTL_CONTEXT=public",
    "KVCTL_CONTEXT=public KVCTL_ENDPOINT=127.0.0.1:3",
    "KVCTL_CONTEXT=public KVCTL_ENDPOINT=127.0.0.1:3 KVCTL_TOKEN_FILE=other",
    "KVCTL_STATE_DIR=empty",
    "XDG_DATA_HOME=relative",
    "XDG_DATA_HOME=/nonexistent",
    "HOME= KVCTL_ENDPOINT=127.0.0.1:3 KVCTL_TOKEN_FILE=other",
    "HOME= KVCTL_ENDPOINT=127.0.0.1:3 KVCTL_CA_FILE=ca.pem KVCTL_TOKEN_FILE=other",
]


@pytest.fixture
def home(nodes: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    shutil.copy(nodes.ca_file, "ca.pem")
    for name in ("one", "two", "other"):
        Path(name).write_text(f"token-{name}\n")
    state = tmp_path / ".local/share/kvctl"
    state.mkdir(parents=True, mode=0o700)
    shared = {"provider": "remote", "cluster": "c", "ca_file": str(tmp_path / "ca.pem")}
    contexts = {
        name: {**shared, "endpoints": [f"https://127.0.0.1:{port}"], "token_file": str(tmp_path / name)}
        for name, port in (("one", 1), ("two", 2))
    }
    contexts["public"] = {**contexts["one"], "ca_file": "system"}
    (state / "contexts.json").write_text(json.dumps({"current": "one", "contexts": contexts}))
    return tmp_path


@pytest.mark.parametrize("case", CASES)
def test_the_selection_matches_kvctl(home: Path, case: str) -> None:
    environment = {"HOME": str(home)} | {name: value for name, value in (pair.split("=") for pair in case.split())}
    context = environment.pop("context", None)
    command = [str(KVCTL), "context", "show", "-o", "json", *(["--context", context] if context else [])]
    shown = subprocess.run(command, env=environment, capture_output=True, check=False)
    if shown.returncode:
        with pytest.raises(kvstore.ConfigError):
            resolve(environment, context=context)
    else:
        expected, config = json.loads(shown.stdout), resolve(environment, context=context)
        assert config.endpoints == expected["endpoints"]
        assert config.token == "token-" + os.path.basename(expected["token_file"])


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_files_from_windows_are_read(home: Path, encoding: str) -> None:
    for path in (home / "one", home / "ca.pem", home / ".local/share/kvctl/contexts.json"):
        path.write_text("\ufeff" + path.read_text(), encoding, newline="\r\n")
    config = resolve({"HOME": str(home)})
    assert config.token == "token-one" and "token-one" not in repr(config)


@pytest.mark.parametrize("name", ["one", "ca.pem", ".local/share/kvctl/contexts.json"])
@pytest.mark.parametrize("content", [b"", b"\xff\xff\xff", b"[1, 2]", "token".encode("utf-16-le")])
def test_a_broken_file_is_a_config_error(home: Path, name: str, content: bytes) -> None:
    (home / name).write_bytes(content)
    with pytest.raises(kvstore.ConfigError):
        resolve({"HOME": str(home)})
