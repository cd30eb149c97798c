//! Small programs that use the system allocator, compared with their peers. Each result is checked.

mod actors;
mod awaits;
mod effort;
mod idle;
mod instructions;
mod jobs;
mod map;
mod shards;

use std::num::NonZeroUsize;

use actinic_bench_harness::Outcome;
use clap::{Parser, Subcommand};

use self::effort::Effort;

#[derive(Parser)]
struct Arguments {
    /// One run with a hundredth of the work
    #[arg(long, global = true)]
    quick: bool,
    /// The runs of each system, of which the median counts
    #[arg(long, global = true, default_value = "5")]
    runs: NonZeroUsize,
    /// Without one: actors, awaits, map and idle
    #[command(subcommand)]
    section: Option<Section>,
}

#[derive(Subcommand)]
enum Section {
    /// Programs after the Savina suite, beside Actix, kameo and ractor
    Actors {
        /// Only the programs with this text in their names
        #[arg(default_value = "")]
        only: String,
        /// The microseconds of work for each message; one table for each
        #[arg(long, value_delimiter = ',', default_values_t = actors::WORK_US)]
        work_us: Vec<u32>,
        /// Without the peers, for a profiler
        #[arg(long)]
        alone: bool,
    },
    /// One actor from `#[actix::main]`, beside Actix and kameo
    Awaits {
        /// Only the operations with this text in their names
        #[arg(default_value = "")]
        only: String,
        /// Only the systems with this text in their names, for a profiler
        #[arg(long, default_value = "")]
        system: String,
    },
    /// `f.map` beside rayon
    Map,
    /// The processor time of nodes without work
    Idle,
    /// The disk, memory and open files of a node over many short jobs, each with another executable
    Jobs {
        #[arg(default_value_t = 5_000)]
        count: u32,
    },
    #[command(hide = true)]
    OneJob { address: String },
    /// The share of the control store's writes that the busiest node handles, by the number of shards
    Shards,
    /// Counts the instructions of a task and of a call with callgrind, and fails if they differ from the stored figures
    Instructions,
    #[command(hide = true)]
    Counted { operation: instructions::Operation },
}

fn main() -> Outcome<()> {
    let Arguments { quick, runs, section } = Arguments::parse();
    let effort = if quick { Effort { runs: 1, divisor: 100 } } else { Effort { runs: runs.get(), divisor: 1 } };
    match section {
        Some(Section::Actors { only, work_us, alone }) => actors::run(effort, &only, &work_us, alone),
        Some(Section::Awaits { only, system }) => awaits::run(effort, &only, &system),
        Some(Section::Map) => map::run(effort),
        Some(Section::Idle) => idle::run(effort),
        Some(Section::Jobs { count }) => jobs::run(count / effort.divisor),
        Some(Section::OneJob { address }) => jobs::run_one(&address),
        Some(Section::Shards) => shards::run(effort),
        Some(Section::Instructions) => instructions::compare(),
        Some(Section::Counted { operation }) => instructions::repeat(operation),
        None => {
            actors::run(effort, "", &actors::WORK_US, false)?;
            awaits::run(effort, "", "")?;
            map::run(effort)?;
            idle::run(effort)
        }
    }
}
