#!/usr/bin/env bash
# The checks that `make verify` adds to the gate and the tests: the fuzzers and the licences.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

cargo=${CARGO:-cargo}
# The fuzzers are outside of the workspace. Without their features, they need neither libFuzzer nor a nightly toolchain.
cp Cargo.lock tests/fuzz/Cargo.lock
"$cargo" clippy --target-dir "${CARGO_TARGET_DIR:-target}" --manifest-path tests/fuzz/Cargo.toml --no-default-features -- -D warnings
if "$cargo" deny --version >/dev/null 2>&1; then
    "$cargo" deny --workspace --all-features check
else
    echo "skipped: cargo deny (not installed)"
fi
