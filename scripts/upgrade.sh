#!/usr/bin/env bash
# Upgrades real clusters; `make upgrade` calls it. Arguments choose among these; without any, all run.
#
#   from_release   stops a cluster of a10b2ba6, and starts this checkout from its folder. It needs that commit in git
#   rolling        replaces each node and each replica of 5ac21ebe by this checkout, while they work. It needs that commit, too
#   to_next        replaces each node by a copy of this checkout with the next version of the protocol, and with further fields
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source scripts/suite.sh

work=$target/upgrade

# The files get new times, since the builds share one target folder.
unpack() {
    rm -rf "$work/source"
    mkdir -p "$work/source"
    tar -xm -C "$work/source"
}
build() {
    (cd "$work/source" && CARGO_TARGET_DIR=$work "$cargo" build -p actinic --profile demo --no-default-features --features cli,rocksdb --bin actinic "$@")
}

from_release() (
    git -C "${GIT_CHECKOUT:-.}" archive a10b2ba6 | unpack
    cp tests/releases/examples/kept_tally.rs "$work/source/examples"
    build --example kept_tally
    "$cargo" build "${suite[@]}" --bin actinic --example kept_tally
    old=$work/demo
    new=$target/suite
    scratch=$(mktemp -d)
    unset "${!ACTINIC_@}"
    export ACTINIC_RUN_DIR=$scratch/run
    trap '"$new/actinic" stop &>/dev/null || true; rm -rf "$scratch"' EXIT
    start() { "$1/actinic" start --head --tls --num-cpus 2 --gcs-folder "$scratch/gcs" >/dev/null; }
    counts() { diff <(timeout 120 "$1/examples/kept_tally") <(echo "$2"); }
    start "$old"
    counts "$old" 1
    counts "$old" 2
    "$old/actinic" stop
    start "$new"
    counts "$new" 3
    counts "$old" 4
    echo "the detached actor of a10b2ba6 has kept its name and its state, for the rebuilt program and the old one"
)

rolling() (
    git -C "${GIT_CHECKOUT:-.}" archive 5ac21ebe | unpack
    cp tests/releases/examples/counting_replica.rs "$work/source/examples"
    build --features sqlite --example counting_replica --test state
    "$cargo" build "${suite[@]}" --bin actinic --example counting_replica
    unset "${!ACTINIC_@}"
    # That release tests its upgrade to the next one. Its program stays the driver of the job.
    (cd "$work/source" && NEXT_ACTINIC=$target/suite/actinic CARGO_TARGET_DIR=$work "$cargo" test --profile demo --no-default-features \
        --features cli,rocksdb,sqlite --test state -- --test-threads 1 next_release runbook)
    roll_replicas
)

# Each replica counts in its own entities, which all replicas host. No round may be missing or repeated.
roll_replicas() {
    scratch=$(mktemp -d)
    trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$scratch"' EXIT
    export ACTINIC_STORAGE=folder:$scratch/store ACTINIC_LISTEN=127.0.0.1:0 ACTINIC_SECRET=$scratch-of-this-run
    local -A pids
    start() {
        touch "$scratch/$1"
        ACTINIC_RELEASE=$2 "$3/examples/counting_replica" "$1" "$scratch/$1.end" >>"$scratch/$1" &
        pids[$1]=$!
    }
    end() { touch "$scratch/$1.end" && wait "${pids[$1]}" && rm "$scratch/$1.end"; }
    all_count() {
        for counters in a b c; do
            local goal=$(($(wc -l <"$scratch/$counters") + 20)) deadline=$((SECONDS + 120))
            while (($(wc -l <"$scratch/$counters") < goal)); do kill -0 "${pids[$counters]}" && ((SECONDS < deadline)) && sleep 0.1 || return; done
        done
    }
    # Replicas of that release can fail if they create the database at once.
    start a released "$work/demo"
    timeout 120 bash -c 'until [[ -s $0 ]]; do sleep 0.1; done' "$scratch/a"
    for name in b c; do start $name released "$work/demo"; done
    all_count
    for name in a b c; do
        end $name
        start $name current "$target/suite"
        all_count
    done
    for name in a b c; do
        end $name
        diff "$scratch/$name" <(seq "$(wc -l <"$scratch/$name")")
    done
    echo "the replicas of 5ac21ebe were replaced in $(cat "$scratch"/[abc] | wc -l) rounds of 64 calls, and each call has counted once"
}

# Adds a field at the end of a struct.
add_field() {
    local file=$work/source/actors/$1
    sed -i "/^pub struct $2 {/,/^}/ s/^}/    #[serde(default)]\n    pub added: Vec<(String, u64)>,\n}/" "$file"
    grep -q "pub added" "$file"
}
# Gives it a value in a literal.
set_field() {
    local file=$work/source/actors/$1
    sed -i "s/$2/& added: vec![(\"next\".to_owned(), 1)],/" "$file"
    grep -q '"next"' "$file"
}

to_next() {
    git ls-files -z | tar --null --files-from - -c | unpack
    local frame=$work/source/actors/wire/src/net/frame.rs
    sed -i 's/^\(pub const PROTOCOL_VERSION: u16 = [0-9]*\);/\1 + 1;/' "$frame"
    grep -q '^pub const PROTOCOL_VERSION.* + 1;' "$frame"
    add_field wire/src/net/frame.rs Handshake
    set_field wire/src/net/membership.rs '^        Handshake {'
    add_field wire/src/protocol/node.rs NodeLoad
    set_field node/src/node/local_scheduler/core/stats.rs '^        NodeLoad {'
    # Fields are known by their position, so only the last one can be left out.
    sed -i 's/, skip_serializing_if = "Option::is_none"//' "$work/source/actors/wire/src/protocol/hello_reply.rs"
    add_field wire/src/protocol/hello_reply.rs HelloReply
    set_field node/src/node/local_listener.rs '^    HelloReply {'
    add_field wire/src/protocol/node.rs ClusterStatus
    build
    NEXT_ACTINIC=$work/demo/actinic scripts/test.sh --test state -E 'test(/next_release|runbook/)'
}

(($#)) || set -- from_release rolling to_next
for part; do "$part"; done
