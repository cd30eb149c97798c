#!/usr/bin/env bash
# Compiles a crate of this workspace for the suite. Cargo passes the path of rustc, and its arguments.
set -eu

# A profile cannot tell a crate from its unit tests. Optimising these pays only if they run long simulations.
if [[ " $* " == *" --test "* ]]; then
    case $CARGO_CRATE_NAME in
    actinic_actors_engine | actinic_actors_entities | actinic_actors_wire | actinic_actors_worker | actinic_core)
        set -- "$@" -C opt-level=0 -C debug-assertions=off
        ;;
    actinic_serve) set -- "$@" -C opt-level=1 -C codegen-units=1 ;;
    esac
fi

# The tests start tens of thousands of processes. Each would otherwise relocate some 300,000 addresses.
if [[ $OSTYPE == linux* && " $* " =~ \ (--test|--crate-type\ bin)\  && " $* " != *" --extern proc_macro "* ]]; then
    set -- "$@" -C relocation-model=static
fi

# Clippy is a compiler, too. So the lints need no second pass, and Cargo keeps their warnings for the gate. But clippy does not simplify
# generic functions. So the runtime is compiled as for a user, and linted with its unit tests.
clippy-driver --version >/dev/null 2>&1 || exec "$@"
[[ " $* " == *" --crate-type lib "* && ${CARGO_CRATE_NAME:-} =~ ^actinic_(actors_.*|core|gcs)$ ]] || exec clippy-driver "$@"
exec "$@"
