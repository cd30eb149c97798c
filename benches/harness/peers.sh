# What the installers of the peers share. They source this file.
# shellcheck shell=bash

benches=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)

# Usage: create_environment PYTHON FOLDER PACKAGE...
create_environment() {
    local python=$1 folder=$2
    shift 2
    "$python" -m venv "$folder" && "$folder/bin/pip" install --quiet --disable-pip-version-check "$@"
}

as_root() {
    if ((EUID == 0)); then "$@"; else sudo "$@"; fi
}

# Installs Debian's OpenMPI if there is none. The lists of packages are updated only if the first attempt fails.
install_open_mpi() {
    local install=(apt-get install -y --no-install-recommends openmpi-bin libopenmpi-dev)
    if command -v mpicc >/dev/null || as_root "${install[@]}"; then
        return 0
    fi
    as_root apt-get update && as_root "${install[@]}"
}

# Builds OpenMPI's side of the allreduce into the folder $1.
build_allreduce() {
    mpicc -O2 -o "$1/allreduce" "$benches/paper/peers/allreduce.c"
}
