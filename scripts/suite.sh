# The one build that tests, examples, lints and docs share. Other scripts source this file at the top of the checkout.
# shellcheck shell=bash disable=SC2034

cargo=${CARGO:-cargo}
target=$("$cargo" metadata --no-deps --format-version 1 | sed -n 's/.*"target_directory":"\([^"]*\)".*/\1/p')
suite=(--profile suite --workspace --all-features)
export RUSTC_WORKSPACE_WRAPPER=$PWD/scripts/rustc.sh
# Huge pages for the allocator of rustc.
export MALLOC_CONF=${MALLOC_CONF:-thp:always}

if libclang=$(scripts/setup.sh cached-libclang); then
    export LIBCLANG_PATH=$libclang BINDGEN_EXTRA_CLANG_ARGS=-I$(cc -print-file-name=include)
fi

if [[ -z ${ROCKSDB_LIB_DIR:-} ]] && rocksdb=$(scripts/rocksdb.sh "$target/rocksdb"); then
    export ROCKSDB_LIB_DIR=$rocksdb
    if [[ -e $rocksdb/librocksdb.a ]]; then export ROCKSDB_STATIC=1; fi
fi

build() { "$cargo" build "${suite[@]}" --bins --examples --tests "$@"; }
