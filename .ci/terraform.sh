#!/bin/sh
# terraform/: formatting, validation, tests with a made-up provider, checkov, and the real thing on the emulated AWS in
# a network of its own with nothing but loopback. Words name the steps to run: static, mock, modules, checkov, real,
# options, example, upgrade; none: all. The word `mirror` only finds the provider, and writes target/terraform/cli.tfrc.
#
# The provider comes from TF_PLUGIN_MIRROR, from a folder `tf-plugins` on this machine, or from the registry, in that
# order (TF_PLUGIN_MIRROR=registry skips the search); the lock file says which one it must be. What cannot run here is LEFT OUT, which is a failure with CI=true.
set -eu
cd "$(dirname "$0")/.."
. .ci/bounded.sh
root=$PWD
work=$root/target/terraform
steps=${*:-static mock modules checkov real options example upgrade}
modules="vpc nat endpoints security_groups nacls vpc-flow alb nodes alerts cluster"
wants() { case " $steps " in *" $1 "*) ;; *) return 1 ;; esac; }
step() { printf '\n-- terraform: %s\n' "$1"; }
left_out=0
leave_out() {
    echo "LEFT OUT: $1" >&2
    left_out=1
}
finish() {
    [ "$left_out" = 0 ] || [ "${CI:-}" != true ]
    exit
}

command -v terraform >/dev/null 2>&1 || {
    leave_out "everything about terraform/: terraform is missing (get 1.11 or newer: https://developer.hashicorp.com/terraform/install)"
    finish
}
version=$(TF_CLI_CONFIG_FILE=/dev/null terraform version -json | sed -n 's/.*"terraform_version": *"\([^"]*\)".*/\1/p')
case $version in
0.* | 1.[0-9].* | 1.10.*)
    leave_out "everything about terraform/: terraform $version is too old (get 1.11 or newer)"
    finish
    ;;
esac

# The first of a few standard places that holds the AWS provider as a filesystem mirror.
find_mirror() {
    if [ -n "${TF_PLUGIN_MIRROR:-}" ]; then
        [ "$TF_PLUGIN_MIRROR" = registry ] || echo "$TF_PLUGIN_MIRROR"
        return
    fi
    for place in "$root" "$root/.." "$root/../.." "${HOME:-/nonexistent}" /usr/local/share /usr/share /opt /; do
        [ -d "$place" ] || continue
        found=$(find "$place" -maxdepth 2 -type d -name tf-plugins -not -path '/proc/*' -print -quit 2>/dev/null || true)
        if [ -d "$found/registry.terraform.io/hashicorp/aws" ]; then
            echo "$found"
            return
        fi
    done
}

# In a copy: nothing that terraform writes lands among the sources.
copy=$work/copy
mkdir -p "$work"
rm -rf "$copy"
cp -R terraform "$copy"
for module in $modules; do cp terraform/.terraform.lock.hcl "$copy/$module/"; done

# Terraform is told nothing by this machine's own settings.
configuration=$work/cli.tfrc
export TF_CLI_CONFIG_FILE="$configuration" TF_IN_AUTOMATION=1 CHECKPOINT_DISABLE=1
# Go's garbage collector otherwise takes almost half of Terraform's CPU time.
export GOGC="${GOGC:-400}"
unset TF_DATA_DIR TF_WORKSPACE TF_CLI_ARGS TF_LOG || true
echo 'disable_checkpoint = true' >"$configuration"
mirror=$(find_mirror)
if [ -z "$mirror" ]; then
    # Fetched once and kept: the emulated AWS stands in a network that reaches no registry.
    mirror=$work/mirror
    echo "provider from the registry, kept in $mirror"
    if ! [ -d "$mirror/registry.terraform.io/hashicorp/aws" ]; then
        rm -rf "$mirror" "$mirror.part"
        mkdir "$mirror.part"
        # A plugin cache has the layout of an unpacked mirror, to which each test can link instead of unpacking 700 MB.
        if TF_PLUGIN_CACHE_DIR=$mirror.part timeout 600 terraform -chdir="$copy/bootstrap" init -input=false -no-color \
            -backend=false >"$work/mirror.log" 2>&1; then
            mv "$mirror.part" "$mirror"
        else
            leave_out "the provider hashicorp/aws cannot be downloaded; see $work/mirror.log"
        fi
        rm -rf "$copy/bootstrap/.terraform"
        cp terraform/bootstrap/.terraform.lock.hcl "$copy/bootstrap/"
    fi
    mkdir -p "$mirror"
else
    echo "provider from the mirror $mirror"
fi
printf 'provider_installation {\n  filesystem_mirror {\n    path = "%s"\n  }\n}\n' "$mirror" >>"$configuration"

if wants static; then
    step "formatting"
    terraform fmt -check -diff -recursive "$copy"
    step "both configurations use the same provider"
    cmp terraform/.terraform.lock.hcl terraform/bootstrap/.terraform.lock.hcl
    step "the state is locked and encrypted"
    for wanted in 'use_lockfile *= true' 'encrypt *= true'; do grep -q "$wanted" terraform/backend.tf; done
fi

if wants static || wants mock || wants modules || wants real || wants options || wants example || wants upgrade; then
    step "provider"
    if ! terraform -chdir="$copy" init -input=false -no-color -backend=false -lockfile=readonly >"$work/init.log" 2>&1; then
        cat "$work/init.log" >&2
        leave_out "validation and tests of terraform/: the provider hashicorp/aws of the lock file cannot be installed (needs registry.terraform.io, or TF_PLUGIN_MIRROR=folder made by \`terraform providers mirror\`)"
        steps=$(echo " $steps " | sed 's/ mock / /; s/ modules / /; s/ real / /; s/ options / /; s/ example / /; s/ upgrade / /; s/ static / /')
    fi
fi

# start_emulated STEP SCRIPT: the provider mostly sleeps, so these run beside each other and beside the other steps.
start_emulated() {
    wants "$1" || return 0
    python=$(sh .ci/emulator.sh)
    alone="unshare --net"
    [ "$(id -u)" = 0 ] || alone="unshare --map-root-user --net"
    if [ -z "$python" ]; then
        left_out=1
    elif ! $alone true 2>/dev/null; then
        leave_out "terraform on the emulated AWS: no network namespace can be made here ($alone)"
    else
        python=$root/$python
        PYTHONPATH=$root/kvctl/tests/aws/emulator $bounded $alone "$python" -B .ci/loopback.py \
            "$python" "$root/.ci/supervise.py" "$python" -B "$root/terraform/tests/$2" \
            "$root/terraform" "$root/kvctl/tests/aws/emulator/launcher.py" "$work/$1" >"$work/$1.log" 2>&1 &
        emulated_jobs="$emulated_jobs $1:$!"
    fi
}
emulated_jobs=
trap 'for job in $emulated_jobs; do kill "${job#*:}" 2>/dev/null || true; done' EXIT
trap 'exit 130' INT TERM
start_emulated real end_to_end.py
start_emulated options network_options.py
start_emulated example example.py
if wants upgrade && ! git cat-file -e f35c727e68562db4631f03895b938b2764de93ca 2>/dev/null; then
    leave_out "the state of release 0.2.0, which this clone does not have (git fetch --unshallow)"
else
    start_emulated upgrade upgrade.py
fi

initialise() {
    terraform -chdir="$copy/$1" init -input=false -no-color -backend=false >"$work/init.log" 2>&1 ||
        { cat "$work/init.log" >&2; exit 1; }
}
mocked() {
    module=$1
    shift
    step "test $module $*"
    $bounded terraform -chdir="$copy/$module" test -no-color "$@" >"$work/test.log" 2>&1 ||
        { cat "$work/test.log" >&2; exit 1; }
    # A filter that matches no file is a success to Terraform.
    tail -n 1 "$work/test.log" | grep '^Success! [1-9]'
}

if wants static; then
    initialise bootstrap
    example=examples/environments
    sed -i 's|"git::.*//terraform/\(.*\)?ref=.*"|"../../\1"|' "$copy/$example/main.tf"
    cp terraform/.terraform.lock.hcl "$copy/$example/"
    : >"$copy/$example/kvnode"
    initialise $example
    # The root calls every module, so they are validated with it.
    for module in . bootstrap $example; do
        step "validate $module"
        terraform -chdir="$copy/$module" validate -no-color
    done
fi
if wants mock; then
    mocked . -filter=tests/defaults.tftest.hcl
fi
if wants modules; then
    mocked .
    for one in bootstrap $modules; do
        initialise "$one"
        mocked "$one"
    done
fi

# Its packages are a virtual environment of their own; the pins are in the requirements.
checkov() {
    requirements=terraform/tests/requirements-checkov.txt
    wanted=$(cksum <"$requirements")
    if [ "$(cat "$work/checkov-made-from" 2>/dev/null)" != "$wanted" ]; then
        rm -rf "$work/checkov"
        python3 -m venv "$work/checkov" >&2 && "$work/checkov/bin/python" -m pip install --quiet --no-compile \
            --disable-pip-version-check --no-deps --requirement "$requirements" >&2 || return 1
        echo "$wanted" >"$work/checkov-made-from"
    fi
}
if wants checkov; then
    step "checkov"
    if checkov; then
        "$work/checkov/bin/python" "$work/checkov/bin/checkov" --config-file terraform/.checkov.yaml --directory terraform
    else
        leave_out "checkov on terraform/: its packages cannot be installed (needs python3 with venv, and a package index)"
    fi
fi

failed=0
for job in $emulated_jobs; do
    step "the real provider on the emulated AWS: ${job%:*}"
    wait "${job#*:}" || failed=1
    cat "$work/${job%:*}.log"
done
emulated_jobs=
[ "$failed" = 0 ] || exit 1
finish
