#!/bin/sh
# `make test-changed`: lists the parts of the tests that cover a change, and runs them. With `--list` it runs nothing.
#
# The change is everything since this branch has left REVISION, including uncommitted and new files. A part covers the paths
# that parts.txt gives it, and the files that have its deep tests.
set -eu
cd "$(dirname "$0")/.."

only_list=
if [ "${1:-}" = --list ]; then
    only_list=yes
    shift
fi
[ "$#" = 1 ] || { echo "usage: sh .ci/changed.sh [--list] REVISION" >&2 && exit 2; }
base=$(git merge-base "$1" HEAD) || { echo "$1 is no revision of this repository; name one with REVISION=" >&2 && exit 2; }

# A moved file counts under both its names.
changed=$({
    git -c core.quotePath=false diff --name-only --no-renames "$base" --
    git -c core.quotePath=false ls-files --others --exclude-standard
})
[ -n "$changed" ] || { echo "nothing differs from $1, so no test is needed" && exit 0; }

marked=$(echo "$changed" | while IFS= read -r file; do
    case $file in *.rs) [ ! -f "$file" ] || sed -n 's/^#\[ignore = "deep: \([a-z-]*\).*/\1/p' "$file" ;; esac
done)

selected=$(CHANGED=$changed MARKED=$marked awk '
    function covers(path, file) {
        return path == "." || file == path || index(file, path "/") == 1 || index(file, path ".") == 1
    }
    BEGIN { split(ENVIRON["CHANGED"], files, "\n") }
    /^[a-z]/ { heading = $0; is_covered = index("\n" ENVIRON["MARKED"] "\n", "\n" $1 "\n") }
    /^ / {
        for (field = 1; field <= NF; field++) for (number in files) if (covers($field, files[number])) is_covered = 1
        if (is_covered) print heading
    }' .ci/parts.txt)

echo "$selected" | awk '{ print; minutes += $2 } END { printf "about %d minutes in all, with everything compiled\n", minutes }'
[ -z "$only_list" ] || exit 0

targets=$(echo "$selected" | awk '$1 ~ /^test/ { print $1 }')
deep_parts=$(echo "$selected" | awk '$1 !~ /^test/ { printf "%s ", $1 }')
for target in $targets; do
    make "$target"
done
[ -z "$deep_parts" ] || make test-deep PARTS="$deep_parts"
