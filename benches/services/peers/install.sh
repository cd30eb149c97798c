#!/usr/bin/env bash
# Installs DBOS into a folder.
set -euo pipefail
folder=${1:?usage: install.sh FOLDER}
[[ -e $folder/complete ]] && exit 0
"${PYTHON:-python3}" -m venv "$folder"
"$folder/bin/pip" install --quiet --disable-pip-version-check dbos==3.9.0
touch "$folder/complete"
