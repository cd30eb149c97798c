#!/usr/bin/env bash
# Installs NumPy, pandas, PyArrow, Gymnasium, MuJoCo, the Atari games, OpenAI's client, DuckDB and the generator of TPC-H into a cache folder once,
# and prints their interpreter:
#     export ACTINIC_PYTHON=$(scripts/python.sh)
# If they cannot be had, it prints only the reason, to standard error, and fails.
set -euo pipefail

packages=(
    "numpy==2.4.6; python_version >= '3.11'" "numpy==2.2.6; python_version < '3.11'"
    "gymnasium[mujoco]==1.4.0" mujoco==4.2.0 ale-py==0.12.1
    openai==3.79.0 duckdb==2.0.1 tpchgen-cli==4.0.0
    "pandas==3.1.2; python_version >= '3.11'" "pandas==2.3.3; python_version < '3.11'"
    "pyarrow==27.0.0; python_version >= '3.11'" "pyarrow==21.0.0; python_version < '3.11'"
)
tools=${XDG_CACHE_HOME:-$HOME/.cache}/actinic-tools
folder=$tools/python-$(cksum <<<"${packages[*]}" | cut -d ' ' -f 1)
mkdir -p "$tools"

# Two runs at the same time would write into one folder.
exec 9>"$folder.lock"
if command -v flock >/dev/null; then flock 9; fi

if [[ ! -e $folder/complete || ! -x $folder/bin/python ]]; then
    echo "installing NumPy, pandas, PyArrow, Gymnasium, MuJoCo, Atari, DuckDB and OpenAI's client into $folder" >&2
    if ! { python3 -m venv --clear "$folder" && "$folder/bin/pip" install "${packages[@]}"; } >"$folder.log" 2>&1; then
        echo "the Python packages could not be installed: see $folder.log" >&2
        exit 1
    fi
    touch "$folder/complete"
fi
echo "$folder/bin/python"
