//! The decisions of entities, without clock, thread, socket or storage. Monotonic times count from any fixed moment.

pub mod answers;
pub mod beats;
pub mod directory;
pub mod lease;
pub mod ledger;
pub mod moves;
pub mod parking;
pub mod passivation;
pub mod patience;
pub mod ring;
pub mod route;
pub mod rows;
pub mod run;
pub mod schema;

/// The number of partitions. It decides where rows are stored.
pub const PARTITIONS: u16 = 128;
