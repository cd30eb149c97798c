//! `scripts/compatible.sh` checks the examples of the releases with the crates that Cargo passes to the doctests of this library.
