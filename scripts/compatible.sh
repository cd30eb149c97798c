#!/usr/bin/env bash
# Checks that the programs of each release in tests/releases still compile; `make test` calls it. It needs no git history.
#
#   compatible.sh examples   type-checks the unchanged examples of each release against this checkout
#   compatible.sh api        compares the public API of each published crate with that of each release that has a listing
#   compatible.sh list TREE  prints the listing of the checkout TREE
#   compatible.sh test       tests the comparison itself
set -euo pipefail
shopt -s inherit_errexit nullglob
cd "$(dirname "${BASH_SOURCE[0]}")/.."

cargo=${CARGO:-cargo}
tree=$(realpath "${2:-.}")
work=$(realpath -m "${CARGO_TARGET_DIR:-target}/compatible")
# Nothing is linked with RocksDB. Any folder here keeps it from being compiled.
export CARGO_TARGET_DIR=$work/target CARGO_PROFILE_DEV_DEBUG=false ROCKSDB_LIB_DIR=$work
unset ROCKSDB_STATIC

# A package outside of the workspace, as a user has it. It depends on each published crate, with all features.
mkdir -p "$work/src"
: >"$work/src/lib.rs"
cp "$tree/Cargo.lock" "$work"
cat >"$work/Cargo.toml" <<END
[workspace]

[package]
name = "programs"
edition = "2021"

[lints.rust]
deprecated = "allow"

[dependencies]
actix = { version = "0.13", default-features = false, features = ["macros"] }
actix-rt = { version = "2", default-features = false }
actix-web = { version = "4", default-features = false, features = ["macros"] }
arrow = { version = "60", default-features = false }
fastrand = "2"
flate2 = "1"
futures = "0.3"
indicatif = "0.18"
ndarray = "0.17"
owo-colors = "4"
parking_lot = "0.12"
rmp-serde = "1"
schemars = "1"
serde = { version = "1", features = ["derive"] }
serde_json = "1"
tempfile = "3"
thiserror = "2"
tokio = "1"
ureq = { version = "3", default-features = false }
END
published=()
while read -r name folder; do
    if grep -q '^publish = false' "$folder/Cargo.toml"; then continue; fi
    published+=("$name")
    features=$(sed -n '/^\[features\]/,/^\[/s/^\([a-z0-9_-]*\) = .*/"\1",/p' "$folder/Cargo.toml" | tr -d '\n')
    echo "$name = { path = \"$folder\", features = [$features] }" >>"$work/Cargo.toml"
done < <("$cargo" tree --manifest-path "$tree/Cargo.toml" --workspace --depth 0 --color never | sed -n 's| v.* (\(/.*\))$| \1|p')

examples() {
    local archive release file name
    for archive in tests/releases/*/examples.tar.gz; do
        release=$(basename "$(dirname "$archive")")
        rm -rf "${work:?}/$release"
        mkdir "$work/$release"
        tar -xmzf "$archive" -C "$work/$release"
        for file in "$work/$release"/{examples,libraries}/{*.rs,*/examples/*.rs,*/src/main.rs}; do
            name=$(basename "${file%/src/main.rs}" .rs)
            printf '[[example]]\nname = "%s"\npath = "%s"\n' "$name-$release" "$file" >>"$work/Cargo.toml"
        done
    done
    local count
    count=$(grep -cF '[[example]]' "$work/Cargo.toml")
    "$cargo" check --manifest-path "$work/Cargo.toml" --examples --keep-going
    echo "$count examples compile"
}

tool() { "$cargo" run --quiet --locked --manifest-path tests/api/Cargo.toml -- "$@"; }

list() {
    # Rustdoc's JSON is unstable. Only rustdoc gets the variable, since build scripts would run again with it.
    printf '#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc -Z unstable-options --output-format json --cap-lints allow --cfg api_listing "$@"\n' >"$work/rustdoc"
    chmod +x "$work/rustdoc"
    rm -rf "$CARGO_TARGET_DIR/doc"
    RUSTDOC=$work/rustdoc "$cargo" doc --manifest-path "$work/Cargo.toml" --no-deps --lib "${published[@]/#/--package=}"
    tool list "$CARGO_TARGET_DIR"/doc/*.json
}

api() {
    local listings=(tests/releases/*/api.txt.gz)
    list >"$work/api.txt"
    gzip -dc "${listings[@]:?no release has a listing}" >"$work/released.txt"
    tool compare "$work/released.txt" "$work/api.txt" tests/api/accepted.txt
}

case ${1:-} in
examples | api | list) "$1" ;;
test) "$cargo" test --locked --manifest-path tests/api/Cargo.toml ;;
*) echo "usage: $0 examples | api | list TREE | test" >&2 && exit 2 ;;
esac
