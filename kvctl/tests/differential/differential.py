"""The differential test of `kvctl verify sg-rules --changes`; `.ci/differential.sh` runs it.

`stacks` makes random edits, `record` lets Terraform or OpenTofu apply them to the emulator, `account` reads the result,
and `compare` holds kvctl's answer against it. Without `--tool`, the rounds already in the directory are compared again.
"""

import argparse
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from compare import compare
from record import record


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kvctl", type=Path)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--tool", type=Path, action="append", default=[])
    parser.add_argument("--mirror", type=Path, help="a filesystem mirror with the AWS provider")
    parser.add_argument("--rounds", type=int, default=25)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    directory = options.directory.absolute()
    # The tools often wait for the emulator, so they run side by side, each with its own.
    with ThreadPoolExecutor() as pool:
        recordings = [
            pool.submit(record, tool, options.mirror, directory / tool.name, options.rounds, options.seed)
            for tool in options.tool
        ]
    for recording in recordings:
        recording.result()
    cases = sorted(one.parent for one in directory.glob("*/round*/outcome.json"))
    edits: Counter[str] = Counter()
    unknown: Counter[str] = Counter()
    changed = disagreements = 0
    for case in cases:
        result = compare(options.kvctl.absolute(), case)
        edits.update(result.edits.values())
        unknown.update(result.edits[stack] for stack in result.unknown)
        changed += len(result.changed)
        disagreements += len(result.disagreements)
        for line in result.disagreements:
            print(f"{case}: {line}", flush=True)
    for name, count in sorted(edits.items()):
        print(f"{count:5} {name}: {unknown[name]} unknown")
    print(f"{edits.total()} edits, {changed} changed traffic, {unknown.total()} unknown, {disagreements} disagreements")
    sys.exit(1 if disagreements or not changed else 0)


if __name__ == "__main__":
    main()
