#!/usr/bin/env bash
# The checks before a release; `make publishable` calls it. It uploads nothing. Arguments choose checks; without any, all run.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

cargo=${CARGO:-cargo}
target=${CARGO_TARGET_DIR:-target}
COMMAND_BYTES_MAX=20000000

needs() {
    "$cargo" "$1" --version >/dev/null 2>&1 || "$cargo" install --locked "cargo-$1"
}

# Packs each crate, and builds it from its package against the packages of the others, in their order. It needs Cargo 1.90.
packages() {
    "$cargo" publish --workspace --dry-run --no-default-features
}

# OLDEST_CARGO names the Cargo of that version if rustup does not manage it.
oldest_rust() {
    local version oldest
    version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
    if [[ -n ${OLDEST_CARGO:-} ]]; then
        oldest=(env "RUSTC=$(dirname "$OLDEST_CARGO")/rustc" "$OLDEST_CARGO")
    else
        rustup toolchain install --profile minimal "$version"
        oldest=(rustup run "$version" cargo)
    fi
    "${oldest[@]}" --version | grep -F " $version."
    "${oldest[@]}" check --locked --target-dir "$target/oldest" --no-default-features \
        -p actinic -p actinic-data -p actinic-rl -p actinic-serve -p actinic-tune \
        --features actinic/chaos,actinic/cli,actinic/opentelemetry,actinic/postgres,actinic/sqlite,actinic/topics
}

licences() {
    needs deny
    "$cargo" deny --all-features check
}

# The build of docs/CLUSTER.md. The command runs no entities, so it needs neither `sqlite` nor `topics`.
command_size() {
    "$cargo" build --profile dist --locked --bin actinic --no-default-features --features cli,rocksdb
    local bytes
    bytes=$(wc -c <"$target/dist/actinic")
    echo "the command has $bytes bytes"
    ((bytes < COMMAND_BYTES_MAX))
}

(($#)) || set -- packages oldest_rust licences command_size
for check; do
    echo
    echo "== $check"
    "$check"
done
