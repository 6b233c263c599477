#!/bin/sh
# `make book`: renders the manual to target/book/html, and checks every link in the result. target/book/markdown gets the
# same pages as text. Without the tools this fails, or with `--if-possible` is LEFT OUT, which is a failure with CI=true.
set -eu
cd "$(dirname "$0")/.."
. .ci/conda.sh
book=target/book
tools=$PWD/target/tools/mdbook

find_mdbook() {
    case $(mdbook --version 2>/dev/null) in "mdbook v0.5."*) return 0 ;; esac
    conda_install "$tools" mdbook=0.5 && PATH=$tools/bin:$PATH
}

rm -rf "$book"
if ! command -v python3 >/dev/null || ! find_mdbook; then
    missing="python3, and micromamba or mdBook 0.5 (get it: cargo install --locked mdbook --version ^0.5)"
    [ "${1:-}" = --if-possible ] || { echo "the book needs $missing" >&2 && exit 1; }
    echo "LEFT OUT: the book, which needs $missing" >&2
    [ "${CI:-}" != true ]
    exit
fi

python3 -B .ci/book.py collect "$book/markdown"
cp .ci/book.toml .ci/book.css "$book"
status=0
MDBOOK_LOG=warn mdbook build "$book" 2>"$book/warnings" || status=$?
cat "$book/warnings" >&2
# mdBook only warns of text such as <NAME>, which a browser takes for a tag and hides.
[ "$status" = 0 ] && [ ! -s "$book/warnings" ] || exit 1
python3 -B .ci/book.py check "$book/html"
echo "open $book/html/index.html"
