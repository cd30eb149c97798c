#!/usr/bin/env bash
# Upgrades real clusters; `make upgrade` calls it. Arguments choose among these; without any, both run.
#
#   from_release   stops a cluster of a10b2ba6, and starts this checkout from its folder. It needs that commit in git
#   to_next        replaces each node by a copy of this checkout with the next version of the protocol, and with further fields
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source scripts/suite.sh

work=$target/upgrade

# The files get new times, since both builds share one target folder.
unpack() {
    rm -rf "$work/source"
    mkdir -p "$work/source"
    tar -xm -C "$work/source"
}
build() {
    (cd "$work/source" && CARGO_TARGET_DIR=$work "$cargo" build --profile demo --no-default-features --features cli,rocksdb --bin actinic "$@")
}

from_release() (
    git archive a10b2ba6 | unpack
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
    set_field wire/src/net/frame.rs '^        Handshake {'
    add_field wire/src/protocol/node.rs NodeLoad
    set_field node/src/node/local_scheduler/core/stats.rs '^        NodeLoad {'
    # Fields are known by their position, so only the last one can be left out.
    sed -i 's/, skip_serializing_if = "Option::is_none"//' "$work/source/actors/wire/src/protocol/hello.rs"
    add_field wire/src/protocol/hello.rs HelloReply
    set_field node/src/node/local_listener.rs '^    HelloReply {'
    add_field wire/src/protocol/node.rs ClusterStatus
    build
    NEXT_ACTINIC=$work/demo/actinic scripts/test.sh --test state -E 'test(/next_release|runbook/)'
}

(($#)) || set -- from_release to_next
for part; do "$part"; done
