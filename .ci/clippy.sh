#!/bin/sh
# Compiles one crate of the workspace with clippy's lints; see build.sh.
exec "$KVSTORE_CLIPPY" "$@" "$KVSTORE_LINT_LEVEL"
