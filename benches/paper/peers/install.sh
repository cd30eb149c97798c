#!/usr/bin/env bash
# Installs the tools that `make paper` measures beside Actinic, into the given folder. What cannot be installed is named, and the
# page marks it as not measured. PyTorch takes several gigabytes. OpenMPI and Fashion-MNIST are Debian's packages.
set -uo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../../harness/peers.sh"
mkdir -p "${1:?usage: install.sh FOLDER}" && cd "$1" || exit 1

fashion_mnist() {
    apt-get download dataset-fashion-mnist && dpkg -x dataset-fashion-mnist_*.deb package &&
        mv package/usr/share/datasets/fashion-mnist . && rm -r package dataset-fashion-mnist_*.deb
}

python_tools() {
    create_environment python3 environment gymnasium numpy optuna torch && ln -s environment python
}

{ install_open_mpi && build_allreduce .; } || echo "OpenMPI is not installed" >&2
[[ -e fashion-mnist ]] || fashion_mnist || echo "Fashion-MNIST is not installed" >&2
[[ -e python ]] || python_tools || echo "Gymnasium, Optuna and PyTorch are not installed" >&2
