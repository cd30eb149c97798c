#!/usr/bin/env bash
# Format, lints, types and docs; `make gate` calls it. It changes nothing, and stops at the first check that fails.
# Arguments choose checks; without any, all run. The files in scripts/exempt.txt are not linted.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/suite.sh
work=$target/checks
mkdir -p "$work"

# Runs a command, and fails for an error, or for a warning in a file that is not exempt.
without_warnings() {
    local log=$work/gate.log
    CARGO_TERM_COLOR=never "$@" 2>&1 | tee "$log"
    awk -F : 'NR == FNR { exempt[$0]; next }
        /^[a-z]/ { warning = /^warning/ ? $0 : "" }
        warning && sub(/^ *--> /, "") || /^[^ ]+:[0-9]+:[0-9]+: warning/ {
            if (!($1 in exempt)) { print "refused: " $0, warning; failed = 1 }
            warning = ""
        }
        END { exit failed }' scripts/exempt.txt "$log"
}

format() {
    "$cargo" fmt --all --check
    "$cargo" fmt --check --manifest-path tests/fuzz/Cargo.toml
}

python() {
    local versions=(ruff==0.17.8 mypy==2.5.0) tools files sources
    tools=$work/python-$(cksum <<<"${versions[*]}" | cut -d ' ' -f 1)
    if [[ ! -x $tools/bin/mypy ]]; then
        python3 -m venv "$tools"
        "$tools/bin/pip" install --quiet "${versions[@]}"
    fi
    mapfile -t files < <(find actors benches deploy examples gcs libraries macros scripts src tests -name '*.py' | grep -vxFf scripts/exempt.txt)
    mapfile -t sources < <(printf '%s\n' "${files[@]}" | grep -vE '(^|/)(tests/|test_)')
    "$tools/bin/ruff" check --no-cache --target-version py310 --line-length 140 "${files[@]}"
    "$tools/bin/mypy" --strict --follow-imports silent --cache-dir "$tools/cache" "${sources[@]}"
}

past_bugs() { scripts/past_bugs.py --check; }

# The suite is compiled by clippy; see scripts/rustc.sh.
clippy() {
    clippy-driver --version
    without_warnings build
}

docs() { without_warnings describe_into "$work/docs"; }

# In a folder of its own, so that it can run beside the tests.
no_default_features() {
    local package
    for package in actinic-core actinic-service actinic; do
        RUSTC_WORKSPACE_WRAPPER='' without_warnings "$cargo" check --target-dir "$work" --profile suite -p "$package" --lib --no-default-features
    done
}

(($#)) || set -- format python past_bugs clippy docs no_default_features
for check; do
    echo
    echo "== $check, after $SECONDS s"
    "$check"
done
echo "the gate has passed, after $SECONDS s"
