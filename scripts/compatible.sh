#!/usr/bin/env bash
# Type-checks the unchanged examples of each release in tests/releases against this checkout; `make test` calls it. It needs no git history.
set -euo pipefail
shopt -s inherit_errexit nullglob
cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/suite.sh

work=$target/checks/compatible
files=()
# The arguments of rustdoc give a program its crates.
ONLY_ARGUMENTS=yes describe_into "$work/doc"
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
