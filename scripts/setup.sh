#!/usr/bin/env bash
# Installs what cannot lie in a cache folder, and says so first; scripts/tools.sh has the other programs. None of it is a service.
# Without an argument, that is libclang, which RocksDB's bindings need. It is the only part for which this script uses sudo.
set -euo pipefail

has_libclang() {
    [[ -n ${LIBCLANG_PATH:-} ]] && return 0
    local folder
    for folder in /usr/lib/llvm-*/lib /usr/lib /usr/lib64 /usr/lib/*-linux-gnu /usr/local/lib /opt/homebrew/opt/llvm/lib \
        /Library/Developer/CommandLineTools/usr/lib; do
        # Not libclang-cpp, which is another library, and often there alone.
        compgen -G "$folder/libclang.so*" >/dev/null && return 0
        compgen -G "$folder/libclang-[0-9]*.so*" >/dev/null && return 0
        compgen -G "$folder/libclang.dylib" >/dev/null && return 0
    done
    return 1
}

as_root() {
    if [[ $(id -u) == 0 ]]; then "$@"; elif command -v sudo >/dev/null; then sudo "$@"; else return 1; fi
}

install() {
    if command -v apt-get >/dev/null; then
        as_root apt-get install -y --no-install-recommends libclang-dev ||
            { as_root apt-get update && as_root apt-get install -y --no-install-recommends libclang-dev; }
    elif command -v dnf >/dev/null; then
        as_root dnf install -y clang-devel
    elif command -v apk >/dev/null; then
        as_root apk add clang-dev
    elif command -v pacman >/dev/null; then
        as_root pacman -S --noconfirm clang
    elif command -v brew >/dev/null; then
        brew install llvm
    else
        return 1
    fi
}

# Installs Debian's packages if this is root, as in a container. Otherwise their tests are skipped by name.
optional() {
    local apt=(env DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "$@")
    if [[ $(id -u) == 0 ]] && command -v apt-get >/dev/null; then
        echo "installing the system packages $*"
        { "${apt[@]}" || { apt-get update && "${apt[@]}"; }; } >/dev/null 2>&1 && return
    fi
    echo "some tests will be skipped; to run them, install these packages: $*"
}

case ${1:-} in
nextest)
    "${CARGO:-cargo}" nextest show-config version >/dev/null 2>&1 && exit
    echo "installing cargo-nextest, which runs the tests"
    # Optimising it would take minutes, and gain nothing.
    exec "${CARGO:-cargo}" install --locked --debug --force cargo-nextest
    ;;
network) type ip nft tc >/dev/null 2>&1 || optional iproute2 nftables ;;
browser) command -v chromedriver >/dev/null || optional chromium chromium-driver ;;
redis) "$(dirname "$0")/tools.sh" redis-server >/dev/null ;;
valgrind) "$(dirname "$0")/tools.sh" valgrind >/dev/null ;;
services) "$(dirname "$0")/tools.sh" initdb wrk >/dev/null ;;
esac
(($# == 0)) || exit 0

has_libclang && exit 0
echo "installing libclang, which the bindings of RocksDB are made with"
if ! install || ! has_libclang; then
    echo "libclang is missing: install it (Debian: libclang-dev; Fedora: clang-devel), or set LIBCLANG_PATH to its folder" >&2
    exit 1
fi
