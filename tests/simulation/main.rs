//! Entities as a whole under seeded faults, and the simulator itself. `make sim-entities` runs 10,000 seeds.
#![allow(clippy::unwrap_used)]

mod chat;
mod deploys;
mod edits;
mod failing;
mod guarantees;
mod long_steps;
mod newcomers;
mod plain;
mod planted;
mod program;
mod progress;
mod retries;
mod rooms;
mod runs;
mod simulator;
mod stalls;
mod tokio_tasks;
mod years;
