# shellcheck shell=bash
# The rule for skipped steps, and the place of the installed tools. A script sources this in the root of the repository.

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# Where `.ci/install` puts the programs that don't come from the system's packages.
tools=$target/tools
PATH=$PATH:$tools/bin

# The names of the steps that were skipped.
skipped=()

under_ci() { [ -n "${CI:-}" ]; }

installed() { command -v "$1" >/dev/null; }

# skip STEP REASON: under CI this is a failure.
skip() {
    if under_ci; then
        echo "$1 can't be skipped under CI: $2" >&2
        exit 1
    fi
    skip_even_under_ci "$@"
}

skip_even_under_ci() {
    echo "SKIPPED $1: $2"
    skipped+=("$1")
}

# can_run STEP PROGRAM...: whether all these programs are installed. If not, the step is skipped.
can_run() {
    local program
    for program in "${@:2}"; do
        if ! installed "$program"; then
            skip "$1" "$program is not installed"
            return 1
        fi
    done
}

# conclude TEXT: prints a script's last line, which names every skipped step.
conclude() {
    local names
    if [ ${#skipped[@]} -eq 0 ]; then
        printf '\n%s\n' "$1"
    else
        printf -v names '%s; ' "${skipped[@]}"
        printf '\n%s, but SKIPPED: %s\n' "$1" "${names%; }"
    fi
}
