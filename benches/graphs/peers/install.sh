#!/usr/bin/env bash
# Installs Ray and Dask into a folder, and Debian's OpenMPI if there is none. Builds the programs of the peers there.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../../harness/peers.sh"
folder=${1:?usage: install.sh FOLDER}
if [[ ! -e $folder/complete ]]; then
    create_environment python3 "$folder" ray==2.61.0 distributed numpy
    touch "$folder/complete"
fi
install_open_mpi
cc -O3 -shared -fPIC -o "$folder/kernel.so" "$benches/graphs/peers/kernel.c"
mpicc -O3 -o "$folder/ranks" "$benches/graphs/peers/ranks.c"
build_allreduce "$folder"
