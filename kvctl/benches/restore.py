"""Measures a restore into an empty three-node cluster, with today's programs and with those of an earlier release.

Usage: restore.py EARLIER [--programs DIRECTORY] [--keys N] [--conditional-keys N]. Both directories hold kvctl and
kvnode. Both releases restore the same file, which the earlier one wrote. Exits 1 if today's restore is less than four
times as fast, or if a node needs over a fifth more memory.
"""

import argparse
import contextlib
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from backup import free_port, load

LEAST_GAIN = 4
MOST_MEMORY = 1.2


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


def peak_mib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) >> 10


def measure(programs: Path, backup: Path, keys: int, flags: list[str]) -> tuple[float, int]:
    """Returns the seconds of a restore, and the peak memory of the largest node in MiB."""
    with cluster(programs) as kvctl:
        began = time.monotonic()
        subprocess.run([*kvctl, "restore", "--yes", backup, *flags], check=True)
        seconds = time.monotonic() - began
        # The listing also builds the key index, whose memory must count.
        listed = subprocess.check_output([*kvctl, "kv", "list"]).count(b"/")
        if listed != keys:
            sys.exit(f"{programs} restored {listed} of {keys} keys")
        status = subprocess.run([*kvctl, "cluster", "status", "-o", "json"], stdout=subprocess.PIPE, check=False)
        return seconds, max(peak_mib(node["pid"]) for node in json.loads(status.stdout)["nodes"])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("earlier", type=Path)
    parser.add_argument("--programs", type=Path, default=Path("target/release"))
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--conditional-keys", type=int, help="fewer keys for the restore without --overwrite")
    arguments = parser.parse_args()
    earlier, today, is_good = arguments.earlier.resolve(), arguments.programs.resolve(), True
    few = min(arguments.conditional_keys or arguments.keys, arguments.keys)
    with tempfile.TemporaryDirectory() as directory:
        whole, part = Path(directory) / "whole", Path(directory) / "part"
        with cluster(today) as kvctl:
            load(kvctl, Path(directory), few, arguments.keys)
            subprocess.run([earlier / "kvctl", *kvctl[1:], "backup", whole], check=True)
            subprocess.run([earlier / "kvctl", *kvctl[1:], "backup", part, "--prefix", "a/"], check=True)
        for backup, keys, flags in ((whole, arguments.keys, ["--overwrite"]), (part, few, [])):
            (before, mib_before), (now, mib_now) = (measure(it, backup, keys, flags) for it in (earlier, today))
            print("restore of", keys, "keys", *flags)
            print(f"  {before:.1f} s earlier, {now:.1f} s today: {before / now:.1f} x as fast")
            print(f"  {mib_before} MiB earlier, {mib_now} MiB today: {mib_now / mib_before:.2f} x the memory")
            is_good &= before / now >= LEAST_GAIN and mib_now / mib_before <= MOST_MEMORY
    return int(not is_good)


if __name__ == "__main__":
    sys.exit(main())
