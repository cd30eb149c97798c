#!/usr/bin/env bash
# Checks that the programs of each release in tests/releases still compile; `make test` calls it. It needs no git history.
#
#   compatible.sh examples   type-checks the unchanged examples of each release against this checkout
#   compatible.sh api        compares the public API of each published crate with that of each release that has a listing
#   compatible.sh list       prints the listing of this checkout
#   compatible.sh test       tests the comparison itself
#
# Several checks in one call share one run of rustdoc.
set -euo pipefail
shopt -s inherit_errexit nullglob
cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/suite.sh

work=$target/checks/compatible
tool=(--quiet --locked --manifest-path tests/api/Cargo.toml --target-dir "$work")
is_described=

# Writes rustdoc's JSON of each library, and the arguments that give a program its crates.
describe() {
    [[ -n $is_described ]] || API_LISTING=yes describe_into "$work/doc"
    is_described=yes
}

examples() {
    local archive release source crates files=()
    describe
    mapfile -t crates < <(grep -x -A 1 --no-group-separator -e --extern -e -L "$work/doc/actinic_releases.arguments")
    for archive in tests/releases/*/examples.tar.gz; do
        release=$work/$(basename "$(dirname "$archive")")
        rm -rf "$release"
        mkdir "$release"
        tar -xmzf "$archive" -C "$release"
        files+=("$release"/{examples,libraries}/{*.rs,*/main.rs,*/examples/*.rs})
        for source in "$release"/examples/*/src; do
            case $source in
            # It needs candle, which tests/releases/Cargo.toml lacks.
            */models/src) ;;
            # Its main.rs only calls its library.
            */shop-service/src) echo 'fn main() {}' >>"$source/lib.rs" && files+=("$source/lib.rs") ;;
            *) files+=("$source/main.rs") ;;
            esac
        done
    done
    printf '%s\n' "${files[@]:?no release has examples}" |
        xargs -d '\n' -P "$(nproc)" -I {} rustc --edition 2021 --allow deprecated --emit 'metadata={}.rmeta' "${crates[@]}" {}
    echo "${#files[@]} examples compile"
}

list() {
    describe
    "$cargo" run "${tool[@]}" -- list "$work"/doc/*.json
}

# Each listing is compared alone. An item that a later release exports was no promise of the earlier ones.
api() {
    local listing status=0 listings=(tests/releases/*/api.txt.gz)
    describe
    list >"$work/api.txt"
    for listing in "${listings[@]:?no release has a listing}"; do
        echo "the API of $(basename "$(dirname "$listing")"):"
        gzip -dc "$listing" >"$work/released.txt"
        "$cargo" run "${tool[@]}" -- compare "$work/released.txt" "$work/api.txt" || status=$?
    done
    return "$status"
}

for check in "${@:-}"; do
    case $check in
    examples | api | list) "$check" ;;
    test) "$cargo" test "${tool[@]}" ;;
    *) echo "usage: $0 examples | api | list | test" >&2 && exit 2 ;;
    esac
done
