#!/usr/bin/env bash
# Runs a command of Cargo at the top of the checkout. It fails for an error, and for a warning in a file that scripts/exempt.txt does not list.
set -euo pipefail

log=$(mktemp)
trap 'rm -f "$log"' EXIT
CARGO_TERM_COLOR=never "$@" 2>&1 | tee "$log"
awk -F : 'NR == FNR { exempt[$0]; next }
    /^[a-z]/ { warning = /^warning/ ? $0 : "" }
    warning && sub(/^ *--> /, "") || /^[^ ]+:[0-9]+:[0-9]+: warning/ {
        if (!($1 in exempt)) { print "refused: " $0, warning; failed = 1 }
        warning = ""
    }
    END { exit failed }' scripts/exempt.txt "$log"
