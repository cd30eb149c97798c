//! Stands for an example of a release. `scripts/compatible.sh` checks those with the crates that Cargo passes to this one, so
//! no dependency is compiled once more.

fn main() {}
