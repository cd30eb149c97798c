//! Simulates the schedulers in virtual time: the production cores form a cluster of 1 to 1,000 nodes in one thread.
//!
//! [`world`] is a discrete-event simulation of nodes, links, drivers and workers around the cores of scheduling,
//! actors, references and objects. [`figures`] contains the measurements with their tables and plots. The simulation
//! makes no scheduling decisions, and its figures are not those of a real machine: the costs of everything outside of
//! the cores are constants in [`model`], with the place where they were measured.
//!
//! [`recovery`] is a second simulation, with the control store, calls of actors and lineage. [`maintenance`] is a third, with
//! the placement of replicas while nodes stop and start; [`recovery::planned`] adds detached actors. [`autoscaling`] has the autoscaler.
//!
//! The same seed gives the same events. Only the processor time of the cores depends on this machine.

#[path = "../../support/agenda.rs"]
mod agenda;
mod autoscaling;
mod figures;
mod maintenance;
mod meter;
mod model;
mod plan;
mod recovery;
mod rng;
mod show;
mod world;

#[cfg(test)]
mod tests;

pub use figures::{run, Figure, Options};
