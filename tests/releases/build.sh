# Builds a released commit. Other scripts source this file at the top of the checkout.
# shellcheck shell=bash

# `build_release COMMIT FOLDER OPTIONS..` puts the command and the examples that the options of `cargo build` name into FOLDER.
# The commit must be in git. Its writer is the example `releases`: it has the name of the test, since ids of methods depend on that.
build_release() (
    local release=$1 into=$2 build manifest=Cargo.toml
    shift 2
    build=$(realpath -m "${CARGO_TARGET_DIR:-target}/releases/$release")
    mkdir -p "$build/source/tests/releases"
    git -C "${GIT_CHECKOUT:-.}" archive "$release" | tar -x -C "$build/source"
    cp -r tests/releases/writers "tests/releases/$release" "$build/source/tests/releases"
    cd "$build/source" || exit
    export CARGO_TARGET_DIR=$build/target
    if [[ -f scripts/rustc.sh ]]; then
        # From 44262130 on, the writer is built as the suite is. The package of the tests has all crates that it uses.
        source scripts/suite.sh
        unset RUSTC_WORKSPACE_WRAPPER
        set -- "$@" "${suite[@]}"
        manifest=tests/releases/Cargo.toml
    elif [[ -d examples/tune || -d libraries/tune ]]; then
        printf '\n[dev-dependencies.actinic-%s]\nworkspace = true\n' data rl train tune >>Cargo.toml
        set -- "$@" --features actinic/postgres
        if [[ -f src/workflow.rs ]]; then set -- "$@" --features actinic/workflows; fi
    fi
    printf '\n[[example]]\nname = "releases"\npath = "%s"\n' "$PWD/tests/releases/$release/write.rs" >>"$manifest"
    cargo build --bin actinic --message-format json-render-diagnostics "$@" |
        sed -n 's/.*"executable":"\([^"]*\)".*/\1/p' | xargs -d '\n' cp -t "$into"
)
