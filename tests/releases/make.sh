#!/usr/bin/env bash
# `make.sh COMMIT [OPTIONS OF CARGO BUILD]` builds a released commit, and lets it write the archives in the folder COMMIT here.
# It needs that commit in git, COMMIT/write.rs, PostgreSQL, and the free ports 27391 to 27393. The tests never run it.
set -euo pipefail
shopt -s nullglob
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

release=${1:?name a commit}
shift
out=$PWD/tests/releases/$release
build=$(realpath -m "${CARGO_TARGET_DIR:-target}/releases/$release")
scratch=$(mktemp -d)
postgres=$(printf '%s\n' /usr/lib/postgresql/*/bin | tail -n 1)
unset "${!ACTINIC_@}" RUST_BACKTRACE
export ACTINIC_RUN_DIR=$scratch/run

# PostgreSQL refuses to run as root.
database() {
    local user=()
    if ((EUID == 0)); then user=(setpriv --reuid 65534 --regid 65534 --clear-groups); fi
    (cd "$scratch" && "${user[@]}" "$postgres/$1" -D postgres "${@:2}" >/dev/null)
}
pack() { tar --sort=name --owner=0 --group=0 --numeric-owner -c "${@:2}" | gzip -9n >"$out/$1.tar.gz"; }
trap '{ "$scratch/actinic" stop; database pg_ctl stop; } &>/dev/null || true; rm -rf "$scratch"' EXIT

# The release as it was, with the writer as one more example. It has the name of the test, since ids of methods depend on that.
mkdir -p "$build/source/tests/releases"
git archive "$release" | tar -x -C "$build/source"
cp -r tests/releases/writers "$out" "$build/source/tests/releases"
cd "$build/source"
programs=(examples/*.{rs,html} {examples,libraries}/*/examples {examples,libraries}/{,*/}data/*.gz)
# This example includes the licence as a sample text.
if [[ -d examples/models ]]; then programs+=(LICENSE-APACHE); fi
for main in examples/*/{,src/}main.rs; do programs+=("$(dirname "$main")"); done
pack examples "${programs[@]}"
manifest=Cargo.toml
# A node restarts on its stored port, and the tests of the releases run at the same time.
port=27391
shards=()
if [[ -f scripts/rustc.sh ]]; then
    # From 44262130 on, the writer is built as the suite is. The package of the tests has all crates that it uses.
    export CARGO_TARGET_DIR=$build/target
    source scripts/suite.sh
    set -- "$@" "${suite[@]}"
    manifest=tests/releases/Cargo.toml
    port=27393
    shards=(--gcs-shards 3)
else
    if [[ -d examples/tune || -d libraries/tune ]]; then
        printf '\n[dev-dependencies.actinic-%s]\nworkspace = true\n' data rl train tune >>Cargo.toml
        set -- "$@" --features actinic/postgres
    fi
    if [[ -f src/workflow.rs ]]; then
        port=27392
        set -- "$@" --features actinic/workflows
    fi
fi
writer=$(realpath --relative-to "$(dirname "$manifest")" "tests/releases/$release/write.rs")
printf '\n[[example]]\nname = "releases"\npath = "%s"\n' "$writer" >>"$manifest"
cargo build --target-dir "$build/target" --bin actinic --example releases --message-format json-render-diagnostics "$@" |
    sed -n 's/.*"executable":"\([^"]*\)".*/\1/p' | xargs -d '\n' cp -t "$scratch"

mkdir "$scratch/postgres" "$scratch/data"
if ((EUID == 0)); then chmod 711 "$scratch" && chown 65534 "$scratch/postgres"; fi
database initdb -N -A trust -U actinic
database pg_ctl start -o "-k $scratch/postgres -c listen_addresses="
export POSTGRES_URL="postgres:///postgres?user=actinic&host=$scratch/postgres"

cd "$scratch/data"
../actinic start --head --tls --num-cpus 4 --listen "127.0.0.1:$port" --gcs-folder "$PWD/node" "${shards[@]}" >/dev/null
../releases
../actinic stop
for history in "$ACTINIC_RUN_DIR"/history-*; do mv "$history" history; done
if [[ -d sqlite ]]; then
    # Without the settings and commands that only some versions of PostgreSQL have.
    "$postgres/pg_dump" --no-owner --inserts "$POSTGRES_URL" | grep -vE '^(--|SET |\\|$)' >postgres.sql
fi
# Executables are too large to keep. The packages of submissions lie among them, and a node unpacks those again.
find node -path 'node/exe/*' -type f -size +100k -delete
pack data --exclude 'node/exe/*.d' --exclude 'LOG*' --exclude 'OPTIONS-*' ./*
