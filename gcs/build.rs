//! An empty build script. Its dependencies make Cargo compile RocksDB only once.
//!
//! Cargo compiles a crate again for each set of features, and that set depends on the selected packages. Without this script,
//! running `cargo test -p` for one crate after another would compile RocksDB each time, which takes twenty minutes. The build
//! dependencies enable the features of the whole workspace, so every selection of packages has the same set of features.

#[cfg(feature = "rocksdb")]
use {libc as _, syn as _};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
