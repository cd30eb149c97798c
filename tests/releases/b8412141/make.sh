#!/usr/bin/env bash
# Builds `actinic-rl` of b8412141, and lets it write data.tar.gz here. It needs that commit in git. The tests never run it.
# The commit is no release, but the only source of version 2 of a training's checkpoint.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."

commit=b8412141
out=$PWD/tests/releases/$commit
build=$(realpath -m "${CARGO_TARGET_DIR:-target}/releases/$commit")
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
unset "${!ACTINIC_@}"
export ACTINIC_RUN_DIR=$scratch/run

mkdir -p "$build/source/examples/rl/examples" "$scratch/data"
git archive "$commit" | tar -x -C "$build/source"
cp "$out/write.rs" "$build/source/examples/rl/examples"
cd "$build/source"
cargo build --target-dir "$build/target" --locked --package actinic-rl --no-default-features --example write

cd "$scratch/data"
"$build/target/debug/examples/write"
tar --sort=name --owner=0 --group=0 --numeric-owner -c ./*/checkpoint.msgpack | gzip -9n >"$out/data.tar.gz"
