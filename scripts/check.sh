#!/usr/bin/env bash
# The fast loop; `make check` calls it. Clippy checks the libraries while the tests of the cores compile and run.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

cargo=${CARGO:-cargo}
# Test names that belong to cores. Tests of shells use sockets, files and timers, and take most of the time.
cores=(core:: placement supervision:: mailbox:: leader:: reference_counter:: replica:: shard:: tables:: spec::)

# Cargo locks its build folder, so clippy has one of its own.
"$cargo" clippy --quiet --target-dir "${CARGO_TARGET_DIR:-target}/clippy" --no-default-features --features cli &
clippy=$!
status=0
ACTINIC_TEST_CASES=few PROPTEST_CASES=25 "$cargo" test --quiet -p actinic-gcs -p actinic-actors --no-default-features --lib \
    -- "${cores[@]}" --skip interleavings:: || status=$?
wait "$clippy" || status=$?
exit "$status"
