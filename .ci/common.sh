# shellcheck shell=bash
# The rule for skipped steps, the place of the installed tools, and the build for checks. A script sources this in the root
# of the repository.

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# Where `.ci/install` puts the programs that don't come from the system's packages. They come first, because the system's
# Node.js may be too old.
tools=$target/tools
PATH=$tools/bin:$PATH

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

# Builds in a directory of its own, so that no other build waits for its lock. Nothing that is compiled there is run, so not
# even C is optimized. All checks have the same flags, and share their results.
use_checks_build() {
    export CARGO_TARGET_DIR=$target/checks CARGO_PROFILE_DEV_OPT_LEVEL=0
    export CFLAGS="${CFLAGS:-} -O0" RUSTFLAGS="${RUSTFLAGS:-} -D warnings"
}

# What `cargo clippy` does to `cargo check`. `cargo doc` then finds the crates checked, and doesn't do it again.
cargo_with_clippy() { RUSTC_WORKSPACE_WRAPPER=clippy-driver cargo "$@"; }
