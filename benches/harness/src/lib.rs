//! Code that two or more of the benchmark packages share. The installers of their peers share `peers.sh`.

pub mod cluster;
pub mod figures;
pub mod machine;
pub mod peers;
pub mod stats;
pub mod table;
pub mod timing;
pub mod work;

/// The result of a benchmark, or of a step of it.
pub type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;
