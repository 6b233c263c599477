#!/bin/sh
# Tests the Helm chart in infra/kubernetes, with programs from conda-forge.
#
#   chart          renders it with many values, without a cluster; part of `make test-all`
#   deep           packs target/debug and the last release into images, starts a control plane and runs all steps (root)
#   serve          only starts the control plane, and keeps it running until Ctrl-C
#   image          packs target/debug again, for the pods that start from now on
#   steps NAME...  runs steps of tests/chart_steps.py against that control plane
#   run COMMAND... runs kubectl, helm or anything else against it
set -eu
cd "$(dirname "$0")/.."
. .ci/bounded.sh
. .ci/conda.sh
directory=$PWD/target/kubernetes
tests=infra/kubernetes/tests
# The emulator's environment has PyYAML.
python=$(sh .ci/emulator.sh)
[ -n "$python" ] || exit 0
export PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1 PYTHONPATH="$PWD/.ci/dist"
export PATH="$directory/cluster/bin:$PATH" KUBECONFIG="$directory/run/kubeconfig" KUBECACHEDIR="$directory/run/cache"

install_helm_3() { conda_install "$directory/helm" kubernetes-helm=3.14.4; }
pack_image() { IMAGE_ONLY=1 sh .ci/dist.sh target/debug "$directory/image"; }
# The last release packs its own image. A shallow clone lacks it, and the steps that need it are left out.
pack_previous() {
    previous=$(sh .ci/previous.sh)
    rm -f "$directory/previous-chart"
    [ -n "$previous" ] || return 0
    IMAGE_ONLY=1 sh "$previous/source/.ci/dist.sh" "$previous" "$directory/previous-image"
    ln -s "$previous/source/infra/kubernetes" "$directory/previous-chart"
}
enter() {
    namespaces=/proc/$(cat "$directory/pid")/ns
    [ -e "$namespaces/../root$KUBECONFIG" ] || { echo "no control plane is running; start one: sh $0 serve" >&2; exit 1; }
    nsenter --net="$namespaces/net" --mount="$namespaces/mnt" --pid="$namespaces/pid_for_children" env --chdir="$PWD" "$@"
}

command=${1:-chart}
[ "$#" -eq 0 ] || shift
case $command in
chart)
    if install_helm_3; then
        $bounded "$python" "$tests/test_chart.py" "$@"
    else
        echo "LEFT OUT: the tests of the Helm chart (they need micromamba and conda-forge)" >&2
        [ "${CI:-}" != true ]
    fi
    ;;
deep | serve)
    install_helm_3
    conda_install "$directory/cluster" kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 kubernetes-helm=4.2.0
    pack_image
    pack_previous
    set --
    # shellcheck disable=SC2086
    [ "$command" = serve ] || set -- $bounded "$python" "$tests/chart_steps.py"
    echo $$ >"$directory/pid"
    # The namespaces have no route to the outside, and all of their processes end with the first one.
    exec unshare --net --mount --pid --fork --kill-child --mount-proc "$python" "$tests/control_plane.py" "$@"
    ;;
image) pack_image ;;
steps) enter "$python" "$tests/chart_steps.py" "$@" ;;
run) enter "$@" ;;
*) echo "there is no command $command; see the top of $0" >&2; exit 2 ;;
esac
