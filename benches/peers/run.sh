#!/usr/bin/env bash
# Compares Ray and Actinic: runs Ray's microbenchmark and its clusters of real processes, then the same rows of Actinic.
# The README describes what is installed and started, and how long it takes.
set -euo pipefail

ray_version=2.61.0
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
source "$here/../harness/peers.sh"
home=${XDG_CACHE_HOME:-$HOME/.cache}/actinic-peers/ray-$ray_version
only=${ONLY:-}
quick=

usage() {
    echo "usage: run.sh [--quick] [--only TEXT]   (TEXT: a part of a benchmark's name; also ONLY=TEXT)"
}

while (($#)); do
    case $1 in
        --quick) quick=yes ;;
        --only) only=${2:?--only needs a text}; shift ;;
        --help | -h) usage; exit 0 ;;
        *) usage >&2; exit 2 ;;
    esac
    shift
done

python=${PYTHON:-python3}
command -v "$python" >/dev/null || { echo "run.sh: Python 3.10 or later is needed" >&2; exit 1; }

# A folder without this mark is an incomplete installation.
if [[ ! -e $home/complete ]]; then
    echo "installing Ray $ray_version (once, about 300 MB)" >&2
    rm -rf "$home"
    create_environment "$python" "$home" "ray==$ray_version" numpy
    touch "$home/complete"
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

bounds=(--deadline 600)
quick_actinic=()
if [[ -n $quick ]]; then
    bounds=(--seconds 0.2 --rounds 1 --deadline 30)
    quick_actinic=(--quick)
fi

# Built before the measurements, so that no compiler runs at the same time as Ray.
cargo build --release --quiet --package actinic-bench --manifest-path "$here/../Cargo.toml"

# Ends Ray if it hangs. On the signal it ends its child processes.
ray() {
    local script=$1
    shift
    timeout --signal=INT --kill-after=30 1200 "$home/bin/python" "$here/../local_ray.py" "$here/$script" "$@" --only "$only" "${bounds[@]}" >&2
}
actinic() {
    ONLY=$only cargo run --release --quiet --package actinic-bench --manifest-path "$here/../Cargo.toml" -- "$@"
}

for part in micro cluster; do
    # A pattern may select rows of one script only. The other one reports that, and writes an empty result.
    ray "ray_$part.py" "$work/ray-$part.json" || [[ -n $only && -e $work/ray-$part.json ]]
    actinic "--$part" --json "${quick_actinic[@]}" >"$work/actinic-$part.json"
done
"$home/bin/python" "$here/compare.py" "$work/ray-micro.json,$work/ray-cluster.json" \
    "$work/actinic-micro.json,$work/actinic-cluster.json"
