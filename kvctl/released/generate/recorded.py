"""Reads what the files of earlier releases already check, so that a new release does not repeat it."""

import re
from collections.abc import Iterator
from pathlib import Path

BLOCK_START = "const _: () = {\n"
BLOCK_END = "\n};\n"


def read_blocks(directory: Path, name: str) -> Iterator[str]:
    """The blocks in every release's file of that name, each on one line."""
    for file in directory.glob(f"v*/{name}"):
        for block in file.read_text().split(BLOCK_START)[1:]:
            yield " ".join(block.removesuffix(BLOCK_END).split())


class Recorded:
    def __init__(self, directory: Path) -> None:
        self.pins = list(read_blocks(directory, "libraries.rs"))
        self.paths: set[str] = set()
        for block in read_blocks(directory, "paths.rs"):
            imported = {
                name: f"{module}::{name}"
                for module, names in re.findall(r"use (\S+)::\{(.*?)\};", block)
                for name in names.split(", ")
            }
            self.paths.update(imported.values())
            for owner, methods in re.findall(r"methods!\((\S+): (.*?)\);", block):
                self.paths.update(f"{imported.get(owner, owner)}::{method}" for method in methods.split())

    def without_known_pins(self, block: list[str]) -> list[str]:
        """A block is a single statement, or the `use` of a type and statements about it."""
        first, *statements = (" ".join(statement.split()) for statement in block)
        earlier = [known for known in self.pins if known.startswith(first)]
        new = [statement for statement in statements if not any(statement in known for known in earlier)]
        return [first, *new] if new or not earlier else []
