#!/usr/bin/env bash
# Installs the named programs into a cache folder, unless the machine has them, and prints the folders for PATH:
#     PATH=$PATH:$(scripts/tools.sh initdb minio)
# It needs no root, and starts no service. If a program cannot be installed, it says so and goes on: its tests are skipped by name.
set -uo pipefail

tools=${XDG_CACHE_HOME:-$HOME/.cache}/actinic-tools
# PostgreSQL refuses to run as root, and no other user can enter root's home.
[[ $(id -u) != 0 || -n ${XDG_CACHE_HOME:-} ]] || tools=/var/cache/actinic-tools
folders=$(printf '%s:' "$tools"/{bin,{helm,initdb,libclang,minio,redis-server,strace,valgrind,wrk,python}/bin,node_modules/.bin})/usr/sbin
echo "$folders"
(($#)) || exit 0
PATH=$PATH:$folders:$(printf '%s\n' /usr/lib/postgresql/*/bin | tail -n 1)
mkdir -p "$tools/bin" && cd "$tools" || exit 0

# Two runs at the same time would write into one folder.
exec 9>lock
if command -v flock >/dev/null; then flock 9; fi

fetch_micromamba() {
    local platform sum
    case $(uname -sm) in
    "Linux x86_64") platform=linux-64 sum=8761c382127e6363bd9e0a2451aa3ef90d071a79133f736e2f759a3bf13040dd ;;
    "Linux aarch64") platform=linux-aarch64 sum=e705ffeed90ce0659eb546e4b1e1028c9eaf0bc9cc854867b19ac5ce0ba5852f ;;
    *) echo "install micromamba for $(uname -sm) yourself" && return 1 ;;
    esac
    curl -fsSL -o micromamba.tar.bz2 "https://conda.anaconda.org/conda-forge/$platform/micromamba-2.9.0-0.tar.bz2" &&
        sha256sum --check <<<"$sum micromamba.tar.bz2" && tar -xf micromamba.tar.bz2 bin/micromamba
}

# Installs the package $2, which has the program $1.
from_conda() {
    provide micromamba
    micromamba create --yes --prefix "$tools/$1" --override-channels --channel conda-forge "$2"
}

# Unpacks the package $2 and the libraries that the machine lacks for its program $1. Installing the package would start a server.
from_debian() (
    mkdir -p "$2" && cd "$2" || exit
    apt-cache show "$2" || apt-get update
    mapfile -t libraries < <(apt-get install --simulate --no-install-recommends "$2" | awk '/^Inst lib/ { print $2 }')
    apt-get download "$2" "${libraries[@]}" || exit
    for package in *.deb; do dpkg -x "$package" . && rm "$package" || exit; done
    printf '#!/usr/bin/env bash\nLD_LIBRARY_PATH=%q exec %q "$@"\n' "$PWD/usr/lib/$(uname -m)-linux-gnu" "$PWD"/usr/*bin/"$1" >"../bin/$1"
    chmod +x "../bin/$1"
)

fetch() {
    case $1 in
    micromamba) fetch_micromamba ;;
    helm) from_conda "$1" kubernetes-helm ;;
    initdb) from_conda "$1" postgresql=15 ;;
    minio) from_conda "$1" minio-server ;;
    libclang | redis-server | strace | valgrind | wrk) from_conda "$1" "$1" ;;
    nats-server | pgbouncer) from_debian "$1" "$1" ;;
    promtool) from_debian "$1" prometheus ;;
    kubernetes-validate) python3 -m venv python && python/bin/pip install "$1" ;;
    dockerfile-utils) npm install --prefix . --ignore-scripts "$1" ;;
    *) echo "scripts/tools.sh has no source for $1" && return 1 ;;
    esac
}

exec 8>&2
provide() {
    if command -v "$1" >/dev/null || [[ -e $1/lib/$1.so ]]; then return; fi
    echo "installing $1 into $tools" >&8
    fetch "$1" >"$1.log" 2>&1 || echo "$1 could not be installed: see $tools/$1.log" >&8
}

for program; do provide "$program"; done
