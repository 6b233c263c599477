"""Compiles the C code of all dependencies in WORK/debian13, and links kvctl and kvnode there, into WORK/programs.

Usage: link.py WORK. If cargo compiled the C code again, it would also compile every crate above it, including the AWS
SDK. So this runs their build scripts itself, and puts the results first on the linker's command line.
"""

import json
import os
import shlex
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

Message = dict[str, Any]


def build(search_path: str) -> list[Message]:
    command = "cargo test --workspace --locked --test it --no-run --message-format json-render-diagnostics"
    output = subprocess.check_output(command.split(), env=os.environ | {"PATH": search_path})
    return [json.loads(line) for line in output.splitlines()]


def artifacts(messages: list[Message], kind: str) -> list[Message]:
    return [one for one in messages if one["reason"] == "compiler-artifact" and one["target"]["kind"] == [kind]]


def compile_c(root: Path, script: Message, results: Path) -> Path:
    """Runs a build script in the root, as cargo would. Returns its output directory, which has the crate's name."""
    manifest = Path(script["manifest_path"])
    package = tomllib.loads(manifest.read_text())["package"]
    out = results / str(package["name"]).replace("-", "_")
    out.mkdir()

    triple = "x86_64-unknown-linux-gnu"
    target = {"ARCH": "x86_64", "VENDOR": "unknown", "OS": "linux", "ENV": "gnu", "FAMILY": "unix", "ENDIAN": "little"}
    version = zip(["MAJOR", "MINOR", "PATCH", "PRE"], [*package["version"].split("+")[0].split("."), ""], strict=True)
    variables = [
        # The default of GCC 15, under which C code needs more of a new glibc than under Debian 13's own default.
        "CFLAGS=-std=gnu23",
        *["PATH=/usr/bin", f"OUT_DIR={out}", f"HOST={triple}", f"TARGET={triple}", "OPT_LEVEL=2", "DEBUG=false"],
        f"CARGO_MANIFEST_DIR={manifest.parent}",
        f"CARGO_MANIFEST_LINKS={package.get('links', '')}",
        f"CARGO_PKG_NAME={package['name']}",
        *(f"CARGO_PKG_VERSION_{part}={value}" for part, value in version),
        *(f"CARGO_CFG_TARGET_{name}={value}" for name, value in target.items()),
        *(f"CARGO_FEATURE_{feature.upper().replace('-', '_')}=1" for feature in script["features"]),
    ]
    with (out / "log").open("w") as log:
        in_root = ["chroot", str(root), "env", "-i", f"--chdir={manifest.parent}", *variables]
        subprocess.run([*in_root, script["filenames"][0]], stdout=log, check=True)
    return out


def write_linker(path: Path, root: Path, crates: list[Path]) -> None:
    lines = ["#!/bin/sh"]
    for crate in crates:
        archives = shlex.join(["-Wl,--whole-archive", *map(str, crate.glob("*.a")), "-Wl,--no-whole-archive"])
        lines.append(f'case "$*" in */lib{crate.name}-*) set -- {archives} "$@" ;; esac')
    lines.append(f'exec chroot {shlex.quote(str(root))} /usr/bin/gcc "$@"\n')
    path.write_text("\n".join(lines))
    path.chmod(0o755)


def forget(programs: list[Path]) -> None:
    """Deletes cargo's own links to these programs, so that the next build links them again."""
    for program in programs:
        for file in program.parent.glob(f"deps/{program.name}-*"):
            if file.samefile(program):
                file.unlink()


def main() -> None:
    work = Path(sys.argv[1])
    root = work / "debian13"
    for name in ["c", "programs"]:
        shutil.rmtree(work / name, ignore_errors=True)
        (work / name).mkdir()

    messages = build(os.environ["PATH"])
    with_c = {one["package_id"] for one in messages if one.get("linked_libs")}
    scripts = [one for one in artifacts(messages, "custom-build") if one["package_id"] in with_c]
    write_linker(work / "c/cc", root, [compile_c(root, script, work / "c") for script in scripts])

    programs = [Path("target/debug/kvctl"), Path("target/debug/kvnode")]
    forget(programs)
    try:
        build(f"{work / 'c'}:{os.environ['PATH']}")
    finally:
        forget(programs)

    for program in programs:
        compilers = subprocess.check_output(["readelf", "--string-dump=.comment", program], text=True)
        versions = [line for line in compilers.splitlines() if "GCC: " in line]
        assert versions and all("(Debian 14." in line for line in versions), f"{program} has other C code: {compilers}"
        subprocess.run(["strip", "-o", work / "programs" / program.name, program], check=True)


if __name__ == "__main__":
    main()
