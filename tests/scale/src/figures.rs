//! The figures of the simulation: how each is measured and shown.
//!
//! Each figure has its own module.

pub(crate) mod allreduce;
pub(crate) mod autoscaling;
pub(crate) mod control;
pub(crate) mod empty_tasks;
pub(crate) mod locality;
pub(crate) mod maintenance;
pub(crate) mod recovery;
pub(crate) mod simulation;
pub(crate) mod spread;
pub(crate) mod trouble;

use std::{error::Error, path::PathBuf};

/// The available figures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Figure {
    /// Empty tasks for each second, with a driver on every node: Figure 8b of the paper.
    EmptyTasks,
    /// Tasks with large inputs, with and without locality: Figure 8a of the paper.
    Locality,
    /// One driver with many nodes.
    Spread,
    /// An allreduce with a slow scheduler: Figure 12b of the paper.
    Allreduce,
    /// Simulations in rounds and as independent tasks: Table 4 of the paper.
    Simulation,
    /// The requests to the control store, and the load reports between nodes.
    Control,
    /// Lost nodes, processes and connections.
    Trouble,
    /// Histories of actors and results of tasks under losses, with the control store; known bugs.
    Recovery,
    /// The control store under drains, restarts, new disks and losses of power.
    Maintenance,
    /// The autoscaler under failing launches, lost nodes, stuck drains and its own restarts.
    Autoscaling,
}

/// The options of all figures.
#[derive(Clone, Debug)]
pub struct Options {
    /// The seed of all random choices.
    pub seed: u64,
    /// The maximum number of nodes.
    pub nodes: u32,
    /// The number of seeds with random faults.
    pub seeds: u64,
    /// The folder of the plots.
    pub plots: PathBuf,
}

/// Creates the given figures, or all.
///
/// # Errors
/// If a plot cannot be written, or a figure violates a bound.
pub fn run(figures: &[Figure], options: &Options) -> Result<(), Box<dyn Error>> {
    let wanted = |figure| figures.is_empty() || figures.contains(&figure);
    if wanted(Figure::EmptyTasks) {
        empty_tasks::figure(options)?;
    }
    if wanted(Figure::Locality) {
        locality::figure(options)?;
    }
    if wanted(Figure::Spread) {
        spread::figure(options)?;
    }
    if wanted(Figure::Allreduce) {
        allreduce::figure(options)?;
    }
    if wanted(Figure::Simulation) {
        simulation::figure(options)?;
    }
    if wanted(Figure::Control) {
        control::figure(options)?;
    }
    if wanted(Figure::Trouble) {
        trouble::figure(options)?;
    }
    if wanted(Figure::Recovery) {
        recovery::figure(options)?;
    }
    if wanted(Figure::Maintenance) {
        maintenance::figure(options)?;
    }
    if wanted(Figure::Autoscaling) {
        autoscaling::figure(options)?;
    }
    Ok(())
}
