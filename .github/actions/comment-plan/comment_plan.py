"""Publishes the report of `kvctl cluster plan`, and replaces that of the pull request's earlier commit."""

from pathlib import Path

from github_step import publish, run, setting

FAILURE = "### The plan could not be made\n\nThe job's log says why.\n"


def main() -> int:
    path = Path(setting("report"))
    report = path.read_text(encoding="utf-8") if path.is_file() else ""
    # A cluster that the pull request leaves alone needs no comment.
    is_unchanged = report.partition("\n")[0].endswith(": no changes")
    publish("plan", setting("name"), report or FAILURE, wants_comment=True, may_create=not is_unchanged)
    return 0


if __name__ == "__main__":
    run(main)
