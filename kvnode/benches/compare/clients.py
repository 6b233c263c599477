"""`make bench-clients`: runs the command in its arguments, and copies its result for gets to docs/performance.md.

The result is copied even if the benchmark fails for a ratio below 1, because the page also shows where kvstore loses.
Lock hand-overs are only printed, because the page has those of `make bench-peers`.
"""

import subprocess
import sys

import report
from stores import ROOT

MARKER = "<!-- `make bench-clients` writes from here -->"

if __name__ == "__main__":
    result = subprocess.run(sys.argv[1:], check=False, text=True, stdout=subprocess.PIPE)
    print(result.stdout, end="")
    gets = "".join(line for line in result.stdout.splitlines(keepends=True) if " gets: " in line)
    if gets:
        report.replace(ROOT / "docs/performance.md", [MARKER, f"```text\n{gets}```"])
    sys.exit(result.returncode)
