"""`make bench-clients`: runs the command in its arguments, and copies the output to docs/performance.md.

The output is copied even if the benchmark fails for a ratio below 1, because the page also shows where kvstore loses.
"""

import subprocess
import sys

import report
from stores import ROOT

MARKER = "<!-- `make bench-clients` writes from here -->"

if __name__ == "__main__":
    result = subprocess.run(sys.argv[1:], check=False, text=True, stdout=subprocess.PIPE)
    print(result.stdout, end="")
    if result.stdout:
        report.replace(ROOT / "docs/performance.md", [MARKER, f"```text\n{result.stdout}```"])
    sys.exit(result.returncode)
