#!/usr/bin/env bash
# Installs Ray and Dask into a folder, and Debian's OpenMPI if there is none. Builds the programs of the peers there.
set -euo pipefail
folder=${1:?usage: install.sh FOLDER}
here=$(dirname "${BASH_SOURCE[0]}")
if [[ ! -e $folder/complete ]]; then
    python3 -m venv "$folder"
    "$folder/bin/pip" install --quiet --disable-pip-version-check ray==2.61.0 distributed numpy
    touch "$folder/complete"
fi
if ! command -v mpicc >/dev/null; then
    ((EUID == 0)) || sudo=sudo
    ${sudo:-} sh -c 'apt-get update && apt-get install -y --no-install-recommends openmpi-bin libopenmpi-dev'
fi
cc -O3 -shared -fPIC -o "$folder/kernel.so" "$here/kernel.c"
mpicc -O3 -o "$folder/ranks" "$here/ranks.c"
mpicc -O2 -o "$folder/allreduce" "$here/../../paper/peers/allreduce.c"
