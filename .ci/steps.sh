# shellcheck shell=sh
# Sourced: runs the steps of a test script. A failed step does not stop the run, so that one run shows all failures.
steps_began=$(date +%s)
failed_steps=

# step TITLE COMMAND...: `set -e` has no effect inside the command, so a function must return its own failures.
step() {
    step_title=$1
    shift
    printf '\n== %s  (minute %s)\n' "$step_title" "$((($(date +%s) - steps_began) / 60))"
    "$@" && return
    echo "NOTE: this step failed: $step_title"
    failed_steps=$failed_steps.
}

# required_step TITLE COMMAND...: a step without which the later ones cannot run.
required_step() {
    failed_before=$failed_steps
    step "$@"
    [ "$failed_steps" = "$failed_before" ] || exit 1
}

all_steps_passed() { [ -z "$failed_steps" ]; }
