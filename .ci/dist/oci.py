"""Unpacks an image archive in OCI layout, and checks every part against its digest."""

import gzip
import hashlib
import json
import subprocess
import tarfile
from pathlib import Path
from typing import Any


def digest(content: bytes) -> str:
    return "sha256:" + hashlib.sha256(content).hexdigest()


def unpack(archive: Path, root: Path) -> dict[str, Any]:
    """Writes the image's files to `root`, and returns its runtime configuration (Env, Entrypoint and so on)."""
    root.mkdir(parents=True, exist_ok=True)
    with tarfile.open(archive) as layout:

        def read(name: str) -> bytes:
            file = layout.extractfile(f"./{name}")
            assert file, name
            return file.read()

        def read_blob(descriptor: dict[str, Any]) -> bytes:
            content = read("blobs/" + descriptor["digest"].replace(":", "/"))
            assert (len(content), digest(content)) == (descriptor["size"], descriptor["digest"]), descriptor
            return content

        manifest = json.loads(read_blob(json.loads(read("index.json"))["manifests"][0]))
        image = json.loads(read_blob(manifest["config"]))
        for layer, expected in zip(manifest["layers"], image["rootfs"]["diff_ids"], strict=True):
            content = gzip.decompress(read_blob(layer))
            assert digest(content) == expected, expected
            subprocess.run(["tar", "-x", "--numeric-owner", "-C", root], input=content, check=True)
    return dict(image["config"])
