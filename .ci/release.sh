#!/bin/sh
# The steps of .github/workflows/release.yml that also run without GitHub. DIRECTORY holds the files of `make dist`.
#
#   notes TAG                    prints the changelog's entry; fails unless the tag names this version and the entry is dated
#   complete DIRECTORY IMAGE     adds the chart, which then uses the repository IMAGE, the SBOM, and checksums of all files
#   push DIRECTORY DESTINATION   copies the images of all architectures to one name, in buildah's notation
set -eu
cd "$(dirname "$0")/.."
. .ci/conda.sh
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
fail() { echo "release: $*" >&2 && exit 1; }

notes() {
    [ "$1" = "v$version" ] || fail "the tag is $1, but Cargo.toml has version $version; tag the commit as v$version"
    grep -q "^## \[$version\] - [0-9]" CHANGELOG.md || fail "CHANGELOG.md has no date for $version; add it, and tag again"
    awk -v heading="## [$version]" '/^## / { inside = index($0, heading) == 1; next } inside' CHANGELOG.md
}

complete_directory() {
    conda_install "$PWD/target/kubernetes/helm" kubernetes-helm=3.14.4
    conda_install "$PWD/target/tools/syft" syft=1.44.0
    cp -R infra/kubernetes "$work/chart"
    sed -i "s|^  repository: kvnode\$|  repository: $2|" "$work/chart/values.yaml"
    grep -qF "repository: $2" "$work/chart/values.yaml" || fail "values.yaml has no default for image.repository"
    target/kubernetes/helm/bin/helm package "$work/chart" --destination "$1"
    SYFT_CHECK_FOR_APP_UPDATE=false target/tools/syft/bin/syft scan --quiet file:Cargo.lock --source-name kvstore \
        --source-version "$version" --output "cyclonedx-json=$1/kvstore-$version.cdx.json"
    # The files have passed through other jobs since `make dist` wrote their checksums.
    (cd "$1" && sha256sum --check --quiet SHA256SUMS && rm SHA256SUMS && sha256sum -- * >"$work/sums")
    cp "$work/sums" "$1/SHA256SUMS"
}

push() {
    images() { buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs manifest "$@"; }
    images create all
    for archive in "$1"/kvnode-*.oci.tar; do images add all "oci-archive:$(realpath "$archive")"; done
    images push --quiet --all all "$2"
}

case ${1:-}:$# in
notes:2) notes "$2" ;;
complete:3) complete_directory "$2" "$3" ;;
push:3) push "$2" "$3" ;;
*) fail "unknown arguments; see the top of $0" ;;
esac
