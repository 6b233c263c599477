# shellcheck shell=sh
# Sourced: installs programs from conda-forge.

# conda_install DIRECTORY PACKAGE...: does nothing if the directory has exactly these packages.
conda_install() {
    conda_prefix=$1
    shift
    [ "$(cat "$conda_prefix/made-from" 2>/dev/null)" != "$*" ] || return 0
    rm -rf "$conda_prefix"
    micromamba create --yes --quiet --prefix "$conda_prefix" --override-channels --channel conda-forge "$@" >&2 &&
        echo "$*" >"$conda_prefix/made-from"
}
