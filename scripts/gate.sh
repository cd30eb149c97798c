#!/usr/bin/env bash
# Format, lints, types and docs; `make gate` calls it. It changes nothing, and stops at the first check that fails.
# Arguments choose checks; without any, all run. The files in scripts/exempt.txt are not linted.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/suite.sh
work=$target/checks
mkdir -p "$work"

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
    scripts/without-warnings.sh "$cargo" build "${suite[@]}" --bins --examples --tests
}

docs() {
    mkdir -p "$work/docs"
    DESCRIPTIONS=$work/docs RUSTDOC=$PWD/scripts/rustdoc-json.sh scripts/without-warnings.sh "$cargo" test "${suite[@]}" --doc
}

# In a folder of its own, so that it can run beside the tests.
no_default_features() {
    local package
    for package in actinic-core actinic-service actinic; do
        RUSTC_WORKSPACE_WRAPPER='' scripts/without-warnings.sh "$cargo" check --target-dir "$work" --profile suite -p "$package" --lib --no-default-features
    done
}

(($#)) || set -- format python past_bugs clippy docs no_default_features
for check; do
    echo
    echo "== $check, after $SECONDS s"
    "$check"
done
echo "the gate has passed, after $SECONDS s"
