#!/usr/bin/env bash
# Runs the checks and benchmarks of this folder on a GPU; `make gpu` calls it. Its arguments go to the program.
# ACTINIC_PYTHON, or else python3, needs PyTorch with CUDA. If PROGRAM names an executable, this machine needs no Rust.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

python=${ACTINIC_PYTHON:-python3}
if ! "$python" -c 'import sys, torch; sys.exit(not torch.cuda.is_available())' 2>/dev/null; then
    echo "skipped: the checks and benchmarks on a GPU, since $python has no PyTorch that finds one"
    exit
fi

options=(--device cuda)
if ! "$python" -c 'import importlib.util, sys; sys.exit(not importlib.util.find_spec("ray"))'; then
    echo "skipped: the comparisons with Ray, which is not installed"
    options+=(--without-ray)
fi

[[ -z ${PROGRAM:-} ]] || exec "$PROGRAM" "${options[@]}" "$@"
exec "${CARGO:-cargo}" run --release --config benches/page.toml -p actinic-bench-models -- "${options[@]}" "$@"
