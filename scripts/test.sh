#!/usr/bin/env bash
# Every test and example; `make test` calls it. GATE=yes adds the gate, and BENCHES=yes the short form of each benchmark.
# With arguments, it runs only the tests that `cargo nextest run` selects by them.
# It goes on after a failure, and ends with the failures and the sum.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source scripts/suite.sh

results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT

# What the caller's shell says to programs of a cluster does not concern the tests.
unset ACTINIC_ADDRESS ACTINIC_TOKEN ACTINIC_PROCESS ACTINIC_MEMORY_THRESHOLD ACTINIC_DASHBOARD ACTINIC_STORAGE POSTGRES_URL

PATH=$PATH:$(scripts/tools.sh initdb pgbouncer minio nats-server wrk strace promtool helm kubernetes-validate dockerfile-utils)

# With Gymnasium, MuJoCo and Atari. Where they cannot be installed, their tests are skipped by name.
ACTINIC_PYTHON=$(scripts/python.sh) || true
export ACTINIC_PYTHON

# Many tests wait, so two of them share a core. In .config/nextest.toml, an ordinary test takes two of these threads.
export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$((4 * $(getconf _NPROCESSORS_ONLN)))}

# Otherwise each node of each test would copy and hash an executable of 200 MB.
export ACTINIC_EXECUTABLE_CACHE=$results/executables

# Tests that this machine does not permit say so here by their names, since what a test prints that passes is not shown.
export ACTINIC_PASSED_OVER=$results/skipped

# For tests/programs.
export ACTINIC_PROGRAMS=$target/suite

nextest() { "$cargo" nextest run --cargo-profile "${suite[@]:1}" "$@"; }
if (($#)); then
    nextest "$@"
    exit
fi

# The times of its steps are in cargo-timings/ of the target folder.
mkdir -p "$ACTINIC_PROGRAMS"
build --timings --message-format json-render-diagnostics >"$ACTINIC_PROGRAMS/build.json"
echo "the build has ended, after $SECONDS s"

# Runs a part of the tests, and keeps its output. A part that fails does not end the script.
part() {
    local name=$1
    shift
    "$@" 2>&1 | tee "$results/$name.log" || echo "failed: $name" >>"$results/failed"
    echo "== $name: ended after $SECONDS s"
}

# These parts run beside the tests. The gate has no deadlines, so it takes only the time that they leave.
part doctests "$cargo" test "${suite[@]}" --doc --no-fail-fast >"$results/doctests" &
if [[ ${GATE:-} == yes ]]; then part gate nice -n 19 scripts/gate.sh; fi >"$results/gate" &

# Only one runtime at a time can open the default storage, so tests that use it would fail each other now and then.
default_storage() { stat -c %y actinic-data/* 2>/dev/null || true; }
before=$(default_storage)
part tests nextest --color never
wait
cat "$results"/{doctests,gate}
part "no test uses the default storage" test "$before" = "$(default_storage)"

if [[ ${BENCHES:-} == yes ]]; then
    part "the page of benchmarks" benches/page.py "$target/suite" --quick --out "$results/benchmarks.md"
    part "the pool of actors" "$target/suite/actinic-bench-libraries" pool --quick
    # It includes the short forms of failover, recovery and flushing.
    part "the figures of the paper" "$target/suite/actinic-paper" --quick --out "$results/paper"
fi

# The output of failed tests once more, since it is thousands of lines above.
echo
sed -n -e '/^failures:$/,/^test result:/p' -e '/^ *Summary /,$p' "$results"/{doctests,tests}.log | tail -n 200
if [[ -e $results/skipped ]]; then
    cat "$results/skipped"
    echo "to run skipped tests, see 'What the tests install' in CONTRIBUTING.md"
fi
touch "$results"/{skipped,failed}
cat "$results/failed"
echo "the tests have ended, after $SECONDS s"
passed=$(cat "$results"/{doctests,tests}.log | grep -cE '^test .* \.\.\. ok$|^ +(PASS|LEAK) \[' || true)
failed=$(cat "$results"/{doctests,tests}.log | grep -E '^test .* FAILED$|^ +(FAIL|TIMEOUT|SIG[A-Z]+) \[' | sort -u | wc -l || true)
((failed > 0)) || failed=$(wc -l <"$results/failed")
skipped=$(wc -l <"$results/skipped")
echo "$((passed - skipped)) passed, $failed failed, $skipped skipped"
[[ ! -s $results/failed ]]
