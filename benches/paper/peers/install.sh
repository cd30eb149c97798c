#!/usr/bin/env bash
# Installs the tools that `make paper` measures beside Actinic, into the given folder. What cannot be installed is named, and the
# page marks it as not measured. PyTorch takes several gigabytes. OpenMPI and Fashion-MNIST are Debian's packages.
set -uo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
mkdir -p "${1:?usage: install.sh FOLDER}" && cd "$1" || exit 1

as_root() { if [[ $(id -u) == 0 ]]; then "$@"; else sudo "$@"; fi; }

open_mpi() {
    command -v mpicc >/dev/null || as_root apt-get install -y --no-install-recommends openmpi-bin libopenmpi-dev ||
        { as_root apt-get update && as_root apt-get install -y --no-install-recommends openmpi-bin libopenmpi-dev; }
    mpicc -O2 -o allreduce "$here/allreduce.c"
}

fashion_mnist() {
    apt-get download dataset-fashion-mnist && dpkg -x dataset-fashion-mnist_*.deb package &&
        mv package/usr/share/datasets/fashion-mnist . && rm -r package dataset-fashion-mnist_*.deb
}

python_tools() {
    python3 -m venv environment && environment/bin/pip install --quiet --disable-pip-version-check gymnasium numpy optuna torch &&
        ln -s environment python
}

open_mpi || echo "OpenMPI is not installed" >&2
[[ -e fashion-mnist ]] || fashion_mnist || echo "Fashion-MNIST is not installed" >&2
[[ -e python ]] || python_tools || echo "Gymnasium, Optuna and PyTorch are not installed" >&2
