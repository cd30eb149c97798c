#!/usr/bin/env bash
# Provides RocksDB for the tests in the folder $1, and prints the value for ROCKSDB_LIB_DIR. If it fails, the crate builds RocksDB.
#
# It installs conda-forge's build of the version in the crate librocksdb-sys. That is optimised, which saves a third of
# the CPU time of a test with a cluster.
#
# If that fails, it compiles the crate's source. The crate compiles its 343 files one by one, and parses the same headers for each. This
# script joins them into a few files, like RocksDB's `make unity.a`, and does not optimise: that takes about three minutes on two cores.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
[[ $(uname -s) == Linux && $(getconf LONG_BIT) == 64 ]]

manifest=$("${CARGO:-cargo}" metadata --format-version 1 | grep -o '"manifest_path":"[^"]*/librocksdb-sys-[^"]*"' | cut -d '"' -f 4)
source=$(dirname "$manifest")
library=$1/$(basename "$source")-$(cksum <scripts/rocksdb.sh | cut -d ' ' -f 1)

# The library gets absolute paths, so that executables find it without any variable, also with set-user-ID.
install() {
    local shared=$library/conda/lib/librocksdb-for-tests.so
    PATH=$PATH:$(scripts/tools.sh micromamba)
    echo "installing RocksDB into $library"
    command -v micromamba >/dev/null &&
        micromamba create --quiet --yes --prefix "$library/conda" --override-channels --channel conda-forge \
            "rocksdb=${source##*+}=*default" patchelf &&
        "$library/conda/bin/patchelf" --set-soname "$shared" --force-rpath --set-rpath "$library/conda/lib" \
            --output "$shared" "$library/conda/lib/librocksdb.so" &&
        ln -sf conda/lib/libstdc++.so "$library" &&
        ln -s "$shared" "$library/librocksdb.so"
}

if [[ ! -e $library/librocksdb.so && ! -e $library/librocksdb.a ]] && ! install >&2; then
    echo "compiling RocksDB for the tests" >&2
    mkdir -p "$library"
    parts=$(mktemp -d "$library/parts.XXXXXX")
    trap 'rm -rf "$parts"' EXIT
    cd "$parts"
    grep -v -e '^$' -e util/build_version.cc "$source/rocksdb_lib_sources.txt" | sed 's/.*/#include "&"/' | split -l 43 - part-
    echo '#include "build_version.cc"' >part-version
    # The definitions are those of the crate's build script. One compiler needs up to 3 GB.
    printf '%s\n' part-* | xargs -n 1 -P "$(($(nproc) < 4 ? $(nproc) : 4))" "${CXX:-c++}" -x c++ -c -std=c++20 -w -fPIC \
        -ffunction-sections -fdata-sections -include cstdint -I "$source" -I "$source/rocksdb" -I "$source/rocksdb/include" \
        -I "$source/rocksdb/third-party/gtest-1.8.1/fused-src" -DNDEBUG -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX \
        -DROCKSDB_{PLATFORM_POSIX,LIB_IO_POSIX} -DROCKSDB_{SCHED_GETCPU,AUXV_GETAUXVAL,FALLOCATE,RANGESYNC}_PRESENT
    ar crs librocksdb.a ./*.o
    mv librocksdb.a "$library"
fi
echo "$library"
