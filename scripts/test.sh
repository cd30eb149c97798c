#!/usr/bin/env bash
# Every test, and every example once; `make test` calls it. GATE=yes adds the gate, and BENCHES=yes the short form of each benchmark.
# With arguments, it runs only the tests that `cargo nextest run` selects by them.
# It goes on after a failure, counts what cargo reports, and ends with the sum.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source scripts/suite.sh

log=$(mktemp)
results=$(mktemp -d)
trap 'rm -rf "$log" "$results"' EXIT
passed=0
failed=0
ignored=0
failures=()

# A runaway program must not hang the run; where there is no `timeout`, it is run without.
bounded() {
    if command -v timeout >/dev/null; then timeout --kill-after=10 "$@"; else shift; "$@"; fi
}

# Runs something that counts as one.
step() {
    local name=$1
    shift
    echo
    echo "== $name, after $SECONDS s: $*"
    if "$@"; then
        passed=$((passed + 1))
    else
        failed=$((failed + 1))
        failures+=("$name")
    fi
}

# Says what is not run, and why.
skip() {
    echo
    echo "== $1: skipped, $2"
    echo "skipped: $1: $2" >>"$results/skipped"
    ignored=$((ignored + 1))
}

# Runs nextest or cargo test, and adds up its result lines. A run that fails without a failed test (it did not compile) counts as one.
tests() {
    local name=$1 status=0 counts
    shift
    echo
    echo "== $name, after $SECONDS s: $*"
    "$@" 2>&1 | tee "$log" || status=$?
    counts=$(awk '/^test result:/ { p += $4; f += $6; i += $8 }
        /^ *Summary / { for (at = 2; at <= NF; at++) { p += $at ~ /^passed/ ? $(at - 1) : 0; f += $at ~ /^(failed|timed)/ ? $(at - 1) : 0 } }
        END { print p + 0, f + 0, i + 0 }' "$log")
    read -r p f i <<<"$counts"
    if ((status != 0 && f == 0)); then f=1; fi
    passed=$((passed + p))
    failed=$((failed + f))
    ignored=$((ignored + i))
    if ((f > 0)); then failures+=("$name"); fi
    sed -n -e '/^failures:$/,/^test result:/p' -e '/^ *Summary /,$p' "$log" >>"$results/failures"
}

# Runs a command beside the next steps. `output_of NAME` waits for it, prints its output, and has its status.
start() {
    local file=$results/$1
    shift
    mkfifo "$file.status"
    {
        status=0
        "$@" >"$file" 2>&1 || status=$?
        echo "$status" >"$file.status"
    } >/dev/null 2>&1 &
}

output_of() {
    local status
    read -r status <"$results/$1.status"
    cat "$results/$1"
    return "$status"
}

# What the caller's shell says to programs of a cluster does not concern the tests.
unset ACTINIC_ADDRESS ACTINIC_TOKEN ACTINIC_PROCESS ACTINIC_MEMORY_THRESHOLD ACTINIC_DASHBOARD ACTINIC_STORAGE POSTGRES_URL

PATH=$PATH:$(scripts/tools.sh initdb pgbouncer minio nats-server wrk strace promtool helm kubernetes-validate dockerfile-utils)

# With Gymnasium, MuJoCo and Atari. Where they cannot be installed, their tests are skipped by name.
ACTINIC_PYTHON=$(scripts/python.sh) || true
export ACTINIC_PYTHON

# Many tests wait for leases and timeouts, so one thread per core would leave cores idle.
export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$((2 * $(getconf _NPROCESSORS_ONLN)))}

# Otherwise each node of each test would copy and hash an executable of 200 MB.
export ACTINIC_EXECUTABLE_CACHE=$results/executables

# Tests that this machine does not permit say so here by their names, since what a test prints that passes is not shown.
export ACTINIC_PASSED_OVER=$results/passed-over

if (($#)); then
    "$cargo" nextest run --cargo-profile "${suite[@]:1}" "$@"
    exit
fi

# The times of its steps are in cargo-timings/ of the target folder.
build --timings
echo "the build has ended, after $SECONDS s; processor time, as user and in the kernel:"
times

# The checks use the cores while tests wait.
checks() {
    [[ ${GATE:-} != yes ]] || nice -n 19 scripts/gate.sh || return
    nice -n 19 scripts/compatible.sh
}
start checks checks

# Only one runtime at a time can open the default storage, so tests that use it would fail each other now and then.
default_storage() { stat -c %y actinic-data/* 2>/dev/null || true; }
before=$(default_storage)
tests "tests" "$cargo" nextest run --cargo-profile "${suite[@]:1}" --color never
step "no test has used the default storage" test "$before" = "$(default_storage)"

# Most examples use one core at most.
start doctests bounded 900 "$cargo" test "${suite[@]}" --doc --no-fail-fast

if [[ -e $ACTINIC_PASSED_OVER ]]; then
    while read -r line; do
        skip "${line%% *}" "${line#*: }"
        passed=$((passed - 1))
    done <"$ACTINIC_PASSED_OVER"
fi

examples=()
for file in examples/*.rs libraries/*/examples/*.rs; do
    example=$(basename "$file" .rs)
    if [[ $example == pong && -z $ACTINIC_PYTHON ]]; then skip "example pong" "Atari is not installed"; else examples+=("$example"); fi
done
for example in "${examples[@]}"; do
    step "example $example" bounded 120 "$target/suite/examples/$example"
done

# As on macOS, where nodes and workers take their roles within `main`.
step "example chaos, with roles in main" bounded 120 env ACTINIC_ROLE_IN_MAIN=1 "$target/suite/examples/chaos"

# The same examples on a cluster of one node, which has a run directory of its own.
on_cluster() { ACTINIC_RUN_DIR=$results/run ACTINIC_ADDRESS=auto bounded 120 "$@"; }
trap 'on_cluster "$target/suite/actinic" stop >/dev/null || true; rm -rf "$log" "$results"' EXIT
step "a cluster for the examples" on_cluster "$target/suite/actinic" start --head --num-cpus 4 --num-gpus 4
for example in "${examples[@]}"; do
    step "example $example on a cluster" on_cluster "$target/suite/examples/$example"
done
step "the end of the cluster" on_cluster "$target/suite/actinic" stop

embeddings() {
    local status=0
    bounded 900 "$ACTINIC_PYTHON" examples/models/tests/test_client.py "$target/suite/actinic-models" || status=$?
    ((status == 77)) || return "$status"
    skip "embeddings through OpenAI's client" "the Hugging Face hub cannot be reached"
    passed=$((passed - 1))
}

neighbours() {
    local status=0
    output_of neighbours || status=$?
    ((status == 77)) || return "$status"
    skip "Actinic beside other crates" "the registry cannot be reached"
    passed=$((passed - 1))
}

tests "doctests" output_of doctests

start neighbours bounded 300 tests/guest/resolve.py
start digits bounded 600 "$target/suite/digits"
step "example tcp_chat" bounded 120 "$target/suite/examples/tcp_chat"
step "the demo" bounded 120 "$target/suite/cartpole"
if [[ -n $ACTINIC_PYTHON ]]; then
    step "the hopper, short" bounded 300 "$target/suite/hopper" --quick --out "$results/hopper"
    step "TPC-H beside DuckDB, small" bounded 600 "$target/suite/actinic-bench-libraries" tpch --quick
    step "embeddings through OpenAI's client" embeddings
else
    skip "the hopper, TPC-H and OpenAI's client" "their Python packages are not installed"
fi
step "the convolutional network, short" bounded 300 "$target/suite/actinic-models" convnet --epochs 2 --folder "$results/convnet"
step "the digits" output_of digits
# The drill mostly waits.
flights=$([[ -n $ACTINIC_PYTHON ]] && scripts/flights.sh) || true
if [[ -n $flights ]]; then
    start flights bounded 600 "$ACTINIC_PYTHON" examples/flights/tests/test_flights.py "$target/suite/flights" "$flights"
fi
if compgen -G "/usr/lib/postgresql/*/bin/initdb" >/dev/null || command -v initdb >/dev/null; then
    step "the drill of the shop" bounded 600 "$target/suite/shop-drill"
else
    skip "the drill of the shop" "PostgreSQL is not installed"
fi

if [[ -n $flights ]]; then
    step "the flights beside pandas" output_of flights
else
    skip "the flights beside pandas" "their data or the Python packages cannot be fetched"
fi

with_libraries() { build --message-format json | "$@"; }
start lines with_libraries benches/compile_cost.py lines
step "task graphs with checked results" bounded 300 "$target/suite/actinic-bench-graphs" --lengths 1000
step "actor programs and maps with checked results" bounded 300 "$target/suite/actinic-bench-programs" --quick
step "the code that each method compiles" output_of lines
step "programs that must not compile" with_libraries tests/compile_fail/check.py
step "Actinic beside other crates" neighbours
step "tests of the page of benchmarks" python3 benches/test_page.py
if [[ ${BENCHES:-} == yes ]]; then
    step "the page of benchmarks, short" bounded 600 benches/page.py "$target/suite" --quick --out "$results/benchmarks.md"
    step "the pool of actors, short" bounded 600 "$target/suite/actinic-bench-libraries" pool --quick
    # It includes the short forms of failover, recovery and flushing.
    step "the figures of the paper, short" bounded 600 "$target/suite/actinic-paper" --quick --out "$results/paper"
fi

step "the checks, and the examples of the releases" output_of checks

# Ray's side, as far as that goes without Ray.
step "the scripts beside Ray" bounded 60 benches/peers/check.sh

# The output of failed tests once more, since it is thousands of lines above.
echo
tail -n 200 "$results/failures"
if [[ -e $results/skipped ]]; then
    cat "$results/skipped"
    echo "to run skipped tests, see 'What the tests install' in CONTRIBUTING.md"
fi
for name in ${failures[@]+"${failures[@]}"}; do echo "failed: $name"; done
echo "the tests have ended, after $SECONDS s"
echo "$passed passed, $failed failed, $ignored skipped"
((failed == 0))
