//! An empty build script. Its dependencies make Cargo compile RocksDB once.
//!
//! Cargo compiles a crate again for each set of features, and that set depends on the selected packages. Without this script,
//! `cargo test -p` of one crate after another would compile RocksDB each time, which takes twenty minutes. The build dependencies
//! select the features of the whole workspace, so every selection has the same set.

#[cfg(feature = "rocksdb")]
use {libc as _, syn as _};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
