#!/bin/sh
# Prints the compiler flag for lints. They are errors only with the tested compiler (`rust-version`), because every
# newer one brings new lints.
set -eu
tested=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' "$(dirname "$0")/../Cargo.toml")
case $(rustc --version) in
"rustc $tested".*) echo --deny=warnings ;;
*)
    echo "LEFT OUT: lints are only warnings, because the compiler is not the tested Rust $tested" >&2
    echo --cap-lints=warn
    ;;
esac
