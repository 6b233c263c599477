"""Measures a restore into an empty three-node cluster, with today's programs and with those of an earlier release.

Usage: restore.py EARLIER [--programs DIRECTORY] [--keys N]. Both directories hold kvctl and kvnode. Exits 1 if today's
restore is less than four times as fast. Both releases restore the same file, which the earlier one wrote.
"""

import argparse
import contextlib
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from backup import free_port, load

LEAST_GAIN = 4


@contextlib.contextmanager
def cluster(programs: Path) -> Iterator[list[str]]:
    """Yields the start of a kvctl command line for a new cluster."""
    with tempfile.TemporaryDirectory() as state:
        kvctl = [str(programs / "kvctl"), "--quiet", "--state-dir", state]
        ports = [f"--{name}-port={free_port()}" for name in ("api", "peer", "gossip")]
        try:
            subprocess.run([*kvctl, "cluster", "up", "--kvnode", programs / "kvnode", *ports], check=True)
            yield kvctl
        finally:
            subprocess.run([*kvctl, "cluster", "down", "--delete-data", "--yes"], check=False)


def seconds(programs: Path, backup: Path, flags: list[str]) -> float:
    with cluster(programs) as kvctl:
        began = time.monotonic()
        subprocess.run([*kvctl, "restore", "--yes", backup, *flags], check=True)
        return time.monotonic() - began


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("earlier", type=Path)
    parser.add_argument("--programs", type=Path, default=Path("target/release"))
    parser.add_argument("--keys", type=int, default=1_000_000)
    arguments = parser.parse_args()
    earlier, today, gains = arguments.earlier.resolve(), arguments.programs.resolve(), []
    with tempfile.TemporaryDirectory() as directory:
        backup = Path(directory) / "backup"
        with cluster(today) as kvctl:
            load(kvctl, Path(directory), 0, arguments.keys)
            subprocess.run([earlier / "kvctl", *kvctl[1:], "backup", backup], check=True)
        for flags in (["--overwrite"], []):
            before, now = seconds(earlier, backup, flags), seconds(today, backup, flags)
            gains.append(before / now)
            print(f"restore {' '.join(flags)}: {before:.1f} s earlier, {now:.1f} s today, {gains[-1]:.1f} x")
    return int(min(gains) < LEAST_GAIN)


if __name__ == "__main__":
    sys.exit(main())
