#!/usr/bin/env bash
# Format, lints, types and docs; `make gate` calls it. It changes nothing, and stops at the first check that fails.
# Arguments choose checks; without any, all run. The files in scripts/exempt.txt are not linted.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/suite.sh
use_folder_of_checks

# Runs Cargo, and fails for an error, or for a warning in a file that is not exempt.
without_warnings() {
    local log=$target/gate.log
    "$cargo" "$@" --color never --message-format short 2>&1 | tee "$log"
    awk -F : 'NR == FNR { exempt[$0]; next }
        /^[^ ]+:[0-9]+:[0-9]+: warning/ && !($1 in exempt) { print "refused: " $0; failed = 1 }
        END { exit failed }' scripts/exempt.txt "$log"
}

format() {
    "$cargo" fmt --all --check
    for package in tests/api tests/fuzz; do "$cargo" fmt --check --manifest-path "$package/Cargo.toml"; done
}

python() {
    local versions=(ruff==0.14.0 mypy==1.18.2) tools files sources
    tools=$target/python-$(cksum <<<"${versions[*]}" | cut -d ' ' -f 1)
    if [[ ! -x $tools/bin/mypy ]]; then
        python3 -m venv "$tools"
        "$tools/bin/pip" install --quiet "${versions[@]}"
    fi
    mapfile -t files < <(find actors benches deploy examples gcs libraries macros scripts src tests -name '*.py' | grep -vxFf scripts/exempt.txt)
    mapfile -t sources < <(printf '%s\n' "${files[@]}" | grep -vE '(^|/)(tests/|test_)')
    "$tools/bin/ruff" check --no-cache "${files[@]}"
    "$tools/bin/mypy" --strict --follow-imports silent --cache-dir "$tools/cache" "${sources[@]}"
}

clippy() {
    without_warnings clippy "${suite[@]}" --all-targets
    without_warnings clippy --locked --manifest-path tests/api/Cargo.toml --target-dir "$target/compatible" --all-targets
}

docs() { without_warnings doc "${suite[@]}" "${libraries[@]}"; }

no_default_features() { without_warnings check --profile suite -p actinic --lib --no-default-features; }

(($#)) || set -- format python clippy docs no_default_features
for check; do
    echo
    echo "== $check, after $SECONDS s"
    "$check"
done
echo "the gate has passed, after $SECONDS s"
