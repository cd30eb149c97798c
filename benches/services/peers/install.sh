#!/usr/bin/env bash
# Installs DBOS into a folder.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../../harness/peers.sh"
folder=${1:?usage: install.sh FOLDER}
[[ -e $folder/complete ]] && exit 0
create_environment "${PYTHON:-python3}" "$folder" dbos==3.9.0
touch "$folder/complete"
