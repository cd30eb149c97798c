#!/usr/bin/env bash
# Upgrades a real cluster and a real service from the latest release to this checkout; `make upgrade` calls it. It needs that commit in git.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

release=c376caed
programs=(--example kept_tally --example counting_replica)
scratch=$(mktemp -d)
old=$scratch/old
new=$scratch/new
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$scratch"' EXIT
mkdir "$old" "$new"

source tests/releases/build.sh
build_release "$release" "$old" "${programs[@]}"
source scripts/suite.sh
"$cargo" build "${suite[@]}" --bin actinic "${programs[@]}"
cp "$target"/suite/{actinic,examples/kept_tally,examples/counting_replica} "$new"

unset "${!ACTINIC_@}"
cd "$scratch"

fail() { echo "failed: $*" >&2 && exit 1; }

# Runs a command until its output has a text.
until_it_says() {
    local deadline=$((SECONDS + 120)) output
    until output=$("${@:2}" 2>&1) || true; grep -F "$1" <<<"$output"; do
        ((SECONDS < deadline)) || fail "'${*:2}' does not say '$1', but: $output"
        sleep 0.2
    done
}

# The command must fail, and name both versions of the protocol.
is_refused() {
    local output
    ! output=$(timeout 60 "$@" 2>&1) || fail "'$*' is not refused"
    grep -w 35 <<<"$output" | grep -w 37 || fail "'$*' does not name both versions: $output"
}

cluster() {
    local -x ACTINIC_RUN_DIR=$scratch/run ACTINIC_TOKEN
    local network=127.$((RANDOM % 200 + 1)).$((RANDOM % 200)) nodes=()
    local heads=$network.1:7001,$network.2:7001,$network.3:7001
    ACTINIC_TOKEN=$("$old/actinic" token --new)
    start() {
        for n in 1 2 3; do
            "$1/actinic" start --block --heads "$heads" --listen "$network.$n:7001" --num-cpus 1 --gcs-folder "gcs$n" &>>"node$n.log" &
            nodes[n]=$!
        done
        until_it_says "3 of 3 replicas" "$1/actinic" status --check
    }
    stop() { kill "${nodes[@]}" && wait "${nodes[@]}"; }
    counts() { diff <(timeout 120 "$1/kept_tally") <(echo "$2"); }

    start "$old"
    counts "$old" 1
    counts "$old" 2
    is_refused "$new/kept_tally"
    is_refused "$new/actinic" start --block --join "$heads" --join-wait 0
    stop

    start "$new"
    is_refused "$old/kept_tally"
    is_refused "$old/actinic" start --block --join "$heads" --join-wait 0
    until_it_says "waits until a program" "$new/actinic" status
    counts "$new" 3
    stop

    # The record now names the new executable, so the actor restarts without its program.
    start "$new"
    until_it_says ALIVE "$new/actinic" list actors
    counts "$new" 4
    stop
    echo "the detached actor of $release has kept its name and its state"
}

# A replica counts in 64 entities. No round may be missing or repeated.
service() {
    local -x ACTINIC_STORAGE=folder:$scratch/store ACTINIC_LISTEN=127.0.0.1:0 ACTINIC_SECRET=$scratch-of-this-run
    local build goal replica
    touch rounds
    for build in "$old" "$new"; do
        goal=$(($(wc -l <rounds) + 20))
        "$build/counting_replica" counters end >>rounds &
        replica=$!
        until_it_says "$goal" grep -x "$goal" rounds
        if [[ $build == "$old" ]]; then is_refused "$new/counting_replica" others end; else is_refused "$old/counting_replica" others end; fi
        touch end && wait "$replica" && rm end
    done
    diff rounds <(seq "$(wc -l <rounds)")
    echo "the service of $release has continued, and each call of $(wc -l <rounds) rounds has counted once"
}

cluster
service
