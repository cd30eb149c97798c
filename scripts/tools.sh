#!/usr/bin/env bash
# Fetches the validators of deploy/ and an S3 server into a cache folder, and prints the folders for PATH. A test is skipped by name if its tool
# cannot be had.
set -uo pipefail

tools=${XDG_CACHE_HOME:-$HOME/.cache}/actinic-tools
mkdir -p "$tools"
cd "$tools" || exit 0
folders=$tools/helm/bin:$tools/minio/bin:$tools/prometheus/usr/bin:$tools/python/bin:$tools/node_modules/.bin
PATH=$PATH:$folders

{
    # Unpacked and not installed, since Debian's package would start a server.
    command -v promtool || { apt-get download prometheus && dpkg -x prometheus_*.deb prometheus; rm -f prometheus_*.deb; }
    command -v kubernetes-validate || { python3 -m venv python && python/bin/pip install kubernetes-validate; }
    command -v helm || micromamba create --yes --prefix "$tools/helm" --override-channels --channel conda-forge kubernetes-helm
    command -v minio || micromamba create --yes --prefix "$tools/minio" --override-channels --channel conda-forge minio-server
    command -v dockerfile-utils || npm install --prefix . --ignore-scripts dockerfile-utils
} >install.log 2>&1
echo "$folders"
