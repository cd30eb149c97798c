#!/usr/bin/env bash
# Prints where the time of one row of the benchmarks goes, over all its processes: profile.sh BENCH_EXECUTABLE ROW [FUNCTIONS]
set -euo pipefail

bench=$1
row=${2:?name a row of make bench, as in make profile ROW=\"actor calls, one at a time\"}
command -v perf >/dev/null || { echo "perf is missing; on Debian, install linux-perf" >&2; exit 1; }
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
mkfifo "$folder/commands" "$folder/replies"
# Workers run a copy of the executable that is gone at the end, so perf must find it by its build id.
perf() { command perf --buildid-dir "$folder/cache" "$@"; }
perf record --quiet --buildid-mmap --freq 2999 --delay -1 --control "fifo:$folder/commands,$folder/replies" --output "$folder/samples" \
    -- "$bench" --profile "$row" "$folder"
perf buildid-cache --add "$bench"
perf report --input "$folder/samples" --stdio --quiet --fields sample,comm,sym --sort comm,sym --field-separator $'\t' 2>/dev/null >"$folder/table"

# Sums the samples by a key, and prints the largest shares.
shares() {
    printf '\n%s\n' "$1"
    awk -F'\t' "NF >= 3 { sub(/ +\$/, \"\", \$3); $2; sums[key] += \$1; all += \$1 }"'
        END { for (key in sums) printf "%5.1f %%  %.130s\n", 100 * sums[key] / all, key }' "$folder/table" | sort -rn | sed -n "1,$3p"
}

shares "by thread" 'key = $2' 6
shares "by component" '
    if ($3 ~ /^\[k\]/) key = $3 ~ /copy_(to|from)_|rep_movs/ ? "kernel: copies" : $3 ~ /page|folio|alloc_hook|fault/ ? "kernel: pages" : "kernel: other"
    else if ($3 ~ /mi_|malloc|_int_free|cfree/) key = "allocator"
    else if ($3 ~ /__mem(move|cpy|set|cmp)/) key = "memmove and the like"
    else if ($3 ~ /clock_gettime|Timespec/) key = "clock"
    else if (match($3, /actinic_actors[a-z_]*::[a-z_]+(::[a-z_]+)?|actinic[a-z_]*::[a-z_]+/)) key = substr($3, RSTART, RLENGTH)
    else if (match($3, /rocksdb|raft|actix|tokio|crossbeam|rustls|ring_core|rmp|serde|bytes/)) key = substr($3, RSTART, RLENGTH)
    else key = "standard library and others"' 16
shares "by function" 'key = substr($3, 5)' "${3:-20}"
