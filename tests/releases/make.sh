#!/usr/bin/env bash
# `make.sh COMMIT [OPTIONS OF CARGO BUILD]` builds a released commit, and lets it write `data.tar.gz` in the folder COMMIT here.
# It needs that commit in git, COMMIT/write.rs, PostgreSQL, and the free ports 27391 to 27394. The tests never run it.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

release=${1:?name a commit}
shift
out=$PWD/tests/releases/$release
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
trap '{ "$scratch/actinic" stop; database pg_ctl stop; } &>/dev/null || true; rm -rf "$scratch"' EXIT

source tests/releases/build.sh
build_release "$release" "$scratch" --example releases "$@"

# A node restarts on its stored port, and the tests of the releases run at the same time.
case $release in
5ac21ebe) options=(--listen 127.0.0.1:27392) ;;
44262130) options=(--listen 127.0.0.1:27393 --gcs-shards 3) ;;
c376caed) options=(--listen 127.0.0.1:27394) ;;
*) options=(--listen 127.0.0.1:27391) ;;
esac

mkdir "$scratch/postgres" "$scratch/data"
if ((EUID == 0)); then chmod 711 "$scratch" && chown 65534 "$scratch/postgres"; fi
database initdb -N -A trust -U actinic
database pg_ctl start -o "-k $scratch/postgres -c listen_addresses="
export POSTGRES_URL="postgres:///postgres?user=actinic&host=$scratch/postgres"

cd "$scratch/data"
../actinic start --head --tls --num-cpus 4 --gcs-folder "$PWD/node" "${options[@]}" >/dev/null
../releases
../actinic stop
for history in "$ACTINIC_RUN_DIR"/history-*; do mv "$history" history; done
if [[ -d sqlite ]]; then
    # Without the settings and commands that only some versions of PostgreSQL have.
    "$postgres/pg_dump" --no-owner --inserts "$POSTGRES_URL" | grep -vE '^(--|SET |\\|$)' >postgres.sql
fi
# Executables are too large to keep. The packages of submissions lie among them, and a node unpacks those again.
find node -path 'node/exe/*' -type f -size +100k -delete
tar --sort=name --owner=0 --group=0 --numeric-owner -c --exclude 'node/exe/*.d' --exclude 'LOG*' --exclude 'OPTIONS-*' ./* |
    gzip -9n >"$out/data.tar.gz"
