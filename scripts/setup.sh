#!/usr/bin/env bash
# Installs what a target needs, and says so first. It starts no service, and never uses sudo.
# Without an argument, that is libclang, which RocksDB's bindings need.
set -euo pipefail

tools=$(dirname "$0")/tools.sh
cached=$("$tools" | sed 's,/bin:.*,/libclang/lib,')

has_libclang() {
    [[ ${LIBCLANG_PATH:-$cached} == "$cached" ]] || return 0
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
cached-libclang)
    # Prints its folder in the cache. Fails if the machine has a libclang of its own.
    ! has_libclang && echo "$cached"
    exit
    ;;
network) type ip nft tc >/dev/null 2>&1 || optional iproute2 nftables ;;
browser) command -v chromedriver >/dev/null || optional chromium chromium-driver ;;
redis) "$tools" redis-server >/dev/null ;;
valgrind) "$tools" valgrind >/dev/null ;;
services) "$tools" initdb wrk >/dev/null ;;
esac
(($# == 0)) || exit 0

has_libclang && exit 0
"$tools" libclang >/dev/null
if [[ ! -e $cached/libclang.so ]]; then
    echo "libclang is missing: install it (Debian: libclang-dev; Fedora: clang-devel), or set LIBCLANG_PATH to its folder" >&2
    exit 1
fi
