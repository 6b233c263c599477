"""The steps before and after mdBook in `.ci/book.sh`.

mdBook reads one directory, but the manual also links to files outside docs/. `collect DIR` therefore copies the pages of
docs/SUMMARY.md and the files that they link to, in the repository's layout. `check DIR` checks the links of the rendered
book. Links to other sites are not requested.
"""

from __future__ import annotations

import os
import re
import shutil
import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parent.parent
SUMMARY = Path("docs/SUMMARY.md")
# The pages that these indexes list are not in the summary.
INDEXES = [Path("docs/internals/README.md"), Path("docs/adr/README.md")]
# Code comes first, so that text in it is not taken for a link.
CODE_OR_LINK = re.compile(r"(?s:```.*?```)|`[^`]*`|\[(?P<text>[^\[\]]*)\]\((?P<url>[^)\s]+)\)")


def local_target(page: Path, url: str) -> Path | None:
    """Returns the file that a link on this page names, or None for a link to another site."""
    parts = urlsplit(url)
    if parts.scheme or parts.netloc:
        return None
    return Path(os.path.normpath(page.parent / unquote(parts.path))) if parts.path else page


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, encoding="utf-8")


def collect_page(page: Path, out: Path) -> None:
    def follow(link: re.Match[str]) -> str:
        target = local_target(page, link["url"]) if link["url"] else None
        if target is None:
            return link[0]
        if (ROOT / target).is_dir() or target == SUMMARY:
            # The book has no directory listings, and shows its contents in the sidebar.
            return link["text"]
        if target.suffix != ".md" and (ROOT / target).is_file():
            (out / target).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(ROOT / target, out / target)
        return link[0]

    write(out / page, CODE_OR_LINK.sub(follow, (ROOT / page).read_text(encoding="utf-8")))


def list_page(link: re.Match[str], listed_in: Path, indent: str, out: Path) -> str:
    """Collects a listed page, and returns its entry. The pages of an index follow, because mdBook renders only those listed."""
    page = local_target(listed_in, link["url"]) if link["url"] else None
    if page is None:
        return link[0]
    if not (ROOT / page).is_file():
        sys.exit(f"{listed_in} lists {page}, which does not exist")
    collect_page(page, out)

    entries = [f"[{link['text']}]({page})"]
    if page in INDEXES:
        lines = (ROOT / page).read_text(encoding="utf-8").splitlines()
        entries += [list_line(f"{indent}  {line}", page, out) for line in lines if line.lstrip().startswith("- [")]
    return "\n".join(entries)


def list_line(line: str, listed_in: Path, out: Path) -> str:
    indent = line.removesuffix(line.lstrip())
    return CODE_OR_LINK.sub(lambda link: list_page(link, listed_in, indent, out), line)


def collect(out: Path) -> None:
    shutil.copytree(ROOT / "docs", out / "docs", ignore=shutil.ignore_patterns("*.md"))
    lines = (ROOT / SUMMARY).read_text(encoding="utf-8").splitlines()
    write(out / "SUMMARY.md", "".join(f"{list_line(line, SUMMARY, out)}\n" for line in lines))


class RenderedPage(HTMLParser):
    """The anchors and links of an HTML file."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: set[str] = set()
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src", "srcset") and tag != "base":
                self.links.add(value)


def check(book: Path) -> None:
    pages = {path: RenderedPage(path) for path in book.rglob("*.html")}
    dead = []
    for path, page in pages.items():
        for link in page.links:
            target = local_target(path, link)
            if target is None:
                continue
            anchor = unquote(urlsplit(link).fragment)
            lacks_anchor = anchor and target in pages and anchor not in pages[target].anchors
            if lacks_anchor or not target.is_file() or not target.is_relative_to(book):
                dead.append(f"{path.relative_to(book)}: {link}")
    if not pages:
        sys.exit(f"{book} has no pages")
    if dead:
        sys.exit("\n".join([f"dead links; correct them, or add their pages to {SUMMARY}:", *sorted(dead)]))


if __name__ == "__main__":
    {"collect": collect, "check": check}[sys.argv[1]](Path(sys.argv[2]))
