//! Entities as a whole under seeded faults, and the simulator itself. `make sim-entities` runs 10,000 seeds.
#![allow(clippy::unwrap_used)]

mod failing;
mod guarantees;
mod program;
mod progress;
mod runs;
mod simulator;
