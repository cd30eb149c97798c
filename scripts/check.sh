#!/usr/bin/env bash
# The fast loop; `make check` calls it. Clippy runs while the tests compile and run.
#
#   check.sh                 lints the libraries, and runs the tests of all cores
#   check.sh CRATE [TEST..]  lints one crate, and runs its unit tests. CRATE is a package, or its last word: node, gcs, serve
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

cargo=${CARGO:-cargo}
if (($#)); then
    package=$1
    [[ $1 == actinic* ]] || package=actinic-$1
    [[ $1 == supervise || ! -e actors/$1/Cargo.toml ]] || package=actinic-actors-$1
    linted=(-p "$package" --lib --profile test --no-deps)
    tested=(-p "$package" -- "${@:2}")
else
    linted=(-p actinic --features cli)
    # Test names that belong to cores. Tests of shells use sockets, files and timers, and take most of the time.
    cores=(core:: placement supervision:: tests::groups tests::properties tests::single tests::ties policy:: record:: mailbox:: leader:: reference_counter:: replica:: shard:: tables:: spec::)
    tested=(-p actinic-gcs -p 'actinic-actors-*' -- "${cores[@]}" --skip interleavings::)
fi

# Cargo locks its build folder, so clippy has one of its own.
"$cargo" clippy --quiet --target-dir "${CARGO_TARGET_DIR:-target}/clippy" --no-default-features "${linted[@]}" &
clippy=$!
status=0
ACTINIC_TEST_CASES=few PROPTEST_CASES=25 "$cargo" test --quiet --no-default-features --lib "${tested[@]}" || status=$?
wait "$clippy" || status=$?
exit "$status"
