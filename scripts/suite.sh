# The one build that tests, examples, lints and docs share. Other scripts source this file at the top of the checkout.
# shellcheck shell=bash disable=SC2034

cargo=${CARGO:-cargo}
target=$("$cargo" metadata --no-deps --format-version 1 | sed -n 's/.*"target_directory":"\([^"]*\)".*/\1/p')
suite=(--profile suite --workspace --all-features)
# With an example among its targets, Cargo chooses the same features of dependencies as for the tests.
libraries=(--no-deps --lib --example released_program)

if [[ -z ${ROCKSDB_LIB_DIR:-} ]] && rocksdb=$(scripts/rocksdb.sh "$target/rocksdb"); then
    export ROCKSDB_LIB_DIR=$rocksdb
    if [[ -e $rocksdb/librocksdb.a ]]; then export ROCKSDB_STATIC=1; fi
fi

# Lints and rustdoc have a folder of their own, so they can run beside the build and the tests.
use_folder_of_checks() {
    target=$target/checks
    export CARGO_TARGET_DIR=$target
    mkdir -p "$target"
}
