#!/bin/sh
# `containers.sh DIRECTORY`: runs the image and the compose.yaml that `make dist` put there, without a container engine.
# Docker Compose validates and expands the file. Needs root, and docker-compose 2 or later or micromamba to install it.
set -eu
dist=$(cd "$1" && pwd)
cd "$(dirname "$0")/../.."
PATH=$PWD/target/compose/bin:$PATH
. .ci/conda.sh
command -v docker-compose >/dev/null || conda_install "$PWD/target/compose" docker-compose=5.5.1
# In a clone, the same services come from the file at the root, and one of them builds the image of all.
in_clone=$(unshare --net docker-compose --profile tools config --format json)
echo "$in_clone" | jq --exit-status --arg root "$PWD" \
    '.name == "kvstore" and [.services[].build.context // empty] == [$root] and ([.services[].image] | unique | length) == 1'
project=$(unshare --net docker-compose --file "$dist/compose.yaml" --profile tools config --format json)
# The namespaces have no route to the outside, and all of their processes end with the first one.
isolated() { unshare --net --mount --pid --fork --kill-child --mount-proc python3 -B "$@"; }
isolated .ci/dist/containers.py "$dist"/kvnode-*.oci.tar "$project"

# The last release packs its own image and Compose file. A shallow clone lacks it, and the upgrade is left out.
previous=$(sh .ci/previous.sh)
[ -z "$previous" ] || IMAGE_ONLY=1 sh "$previous/source/.ci/dist.sh" "$previous" "$previous/dist"
isolated .ci/dist/applications.py "$dist"/kvnode-*.oci.tar ${previous:+"$previous/dist"}
