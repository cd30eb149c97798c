#!/usr/bin/env bash
# Compiles a crate of this workspace for the suite. Cargo passes the path of rustc, and its arguments.
set -eu

# A profile cannot tell a crate from its unit tests. Optimising these pays only if they run long simulations.
if [[ " $* " == *" --test "* ]]; then
    case $CARGO_CRATE_NAME in
    actinic_actors_engine | actinic_actors_entities | actinic_actors_wire | actinic_actors_worker)
        set -- "$@" -C opt-level=0 -C debug-assertions=off
        ;;
    actinic_serve) set -- "$@" -C opt-level=1 -C codegen-units=1 ;;
    esac
fi

# Clippy is a compiler, too. So the lints need no second pass over the dependencies, and Cargo keeps their warnings for the gate.
clippy-driver --version >/dev/null 2>&1 || exec "$@"
[[ " $* " == *" --crate-type lib "* && ${CARGO_CRATE_NAME:-} =~ ^actinic_(actors_.*|core|gcs)$ ]] || exec clippy-driver "$@"

# But it does not simplify generic functions. So the runtime is only checked by it, and compiled as for a user.
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
check=()
previous=
for argument; do
    case "$previous $argument" in
    "--out-dir "*) check+=("$scratch") ;;
    "-C incremental="*) check+=("$argument/clippy") ;;
    *" --emit="*) check+=(--emit=metadata) ;;
    *" --json="*) check+=("${argument/,artifacts/}") ;;
    *) check+=("$argument") ;;
    esac
    previous=$argument
done
clippy-driver "${check[@]}"
"$@" --cap-lints allow
