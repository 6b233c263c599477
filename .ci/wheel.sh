#!/bin/sh
# `wheel.sh DIRECTORY` builds the wheel of the Python client into a directory. The same sources and SOURCE_DATE_EPOCH
# give the same bytes.
set -eu
[ "$#" = 1 ] || { echo "usage: sh .ci/wheel.sh DIRECTORY" >&2; exit 2; }
mkdir -p "$1"
out=$(cd "$1" && pwd)
cd "$(dirname "$0")/.."
# A release must not go without the wheel, so nothing is left out here.
python=$(CI=true sh .ci/python.sh --interpreter)
cd kvnode/client/python
"$python" -B -c 'import sys, flit_core.buildapi as backend; backend.build_wheel(sys.argv[1])' "$out"
# The backend writes through a temporary file, which only its owner may read.
chmod 644 "$out"/kvstore-*.whl
