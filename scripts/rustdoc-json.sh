#!/usr/bin/env bash
# Takes the place of rustdoc in `cargo test --doc`, and writes the JSON of a library into the folder $DESCRIPTIONS.
# That command passes the crates of the suite's build, whereas `cargo doc` would check all dependencies again.
set -euo pipefail

arguments=()
while (($#)); do
    case "$1 ${2:-}" in
    "--test "*) shift ;;
    "--test-run-directory "* | "--extern $CARGO_CRATE_NAME="*) shift 2 ;;
    *) arguments+=("$1") && shift ;;
    esac
done

# The JSON is unstable. Only rustdoc gets the variable, since build scripts would run again with it.
RUSTC_BOOTSTRAP=1 exec rustdoc -Z unstable-options --output-format json --out-dir "$DESCRIPTIONS" "${arguments[@]}"
