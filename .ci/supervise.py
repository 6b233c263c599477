"""Runs a command, and kills every process that it leaves behind. Usage: supervise.py COMMAND [ARGUMENT ...]

Daemons leave their process group, so the signal that stops a test misses them. As a child subreaper (prctl(2)), this
process becomes the parent of every orphan below it, and therefore never signals a process that it does not own.
"""

import contextlib
import ctypes
import os
import signal
import subprocess
import sys
from pathlib import Path

PR_SET_CHILD_SUBREAPER = 36
STOP_SIGNALS = {signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM}
# Shorter than the 10 s after which nextest kills this process too.
GRACE_SECONDS = 5


def prctl(option: int, value: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(option, ctypes.c_ulong(value), 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl failed")


def wait_for(command: int) -> int:
    """Reaps orphans and forwards stop signals until the command exits. Returns its exit code as a shell does."""
    while True:
        received = signal.sigwait({signal.SIGCHLD, signal.SIGALRM, *STOP_SIGNALS})
        if received == signal.SIGALRM:
            os.kill(command, signal.SIGKILL)
        elif received in STOP_SIGNALS:
            os.kill(command, received)
            signal.alarm(GRACE_SECONDS)
        while (exited := os.waitpid(-1, os.WNOHANG))[0]:
            if exited[0] == command:
                code = os.waitstatus_to_exitcode(exited[1])
                return code if code >= 0 else 128 - code


def kill_descendants() -> None:
    children = Path(f"/proc/self/task/{os.getpid()}/children")
    # The children of a killed process become ours, so this repeats until none is left.
    with contextlib.suppress(ChildProcessError):
        while True:
            for child in children.read_text().split():
                os.kill(int(child), signal.SIGKILL)
            if os.waitpid(-1, os.WNOHANG)[0] == 0:
                signal.sigtimedwait({signal.SIGCHLD}, 0.05)


def main() -> int:
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGCHLD, signal.SIGALRM, *STOP_SIGNALS})
    prctl(PR_SET_CHILD_SUBREAPER, 1)
    # Python ignores the first two, and a shell's background job the others. The command must not inherit that.
    defaults = (signal.SIGPIPE, signal.SIGXFSZ, signal.SIGINT, signal.SIGQUIT)
    command = os.posix_spawnp(sys.argv[1], sys.argv[1:], os.environ, setsigmask=mask, setsigdef=defaults)
    try:
        return wait_for(command)
    finally:
        kill_descendants()
        if any(Path("/run/netns").glob(f"kvt{command}-*")):
            subprocess.run(["sh", Path(__file__).with_name("sweep-machines.sh"), str(command)], check=False)


if __name__ == "__main__":
    sys.exit(main())
