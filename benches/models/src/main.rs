//! Checks and benchmarks with PyTorch. `make models` runs them on the CPU, and `make gpu` on a GPU.
//!
//! The program is one executable, and reads its Python sources at run time. So it can be built on one machine and run on another.

mod inference;
mod ppo;
mod resources;
mod section;
mod serving;
mod tensors;
mod training;

use std::{
    process::{Command, ExitCode},
    time::Instant,
};

use anyhow::Context;
use clap::Parser;

use self::section::{Section, Settings};

const SECTIONS: [&[Section]; 6] =
    [resources::SECTIONS, tensors::SECTIONS, inference::SECTIONS, serving::SECTIONS, training::SECTIONS, ppo::SECTIONS];

#[derive(Parser)]
struct Options {
    /// Runs only the sections whose names begin with one of these, such as `check` or `bench/ppo`.
    only: Vec<String>,
    /// Prints the names of the sections, and runs none.
    #[arg(long)]
    list: bool,
    #[command(flatten)]
    settings: Settings,
}

/// Runs a section in a process of its own, so that it inherits no memory, process or failure of another section.
fn run_apart(section: &Section, settings: &Settings) -> anyhow::Result<bool> {
    println!("\n== {}", section.name);
    let began = Instant::now();
    let status = Command::new(std::env::current_exe()?).arg(section.name).args(settings.as_arguments()).status()?;
    let outcome = if status.success() { "passed" } else { "FAILED" };
    println!("{} has {outcome} after {:.0} s", section.name, began.elapsed().as_secs_f64());
    Ok(status.success())
}

fn main() -> anyhow::Result<ExitCode> {
    let Options { only, list, mut settings } = Options::parse();
    let is_chosen = |section: &&Section| only.is_empty() || only.iter().any(|prefix| section.name.starts_with(prefix));
    let chosen: Vec<&Section> = SECTIONS.into_iter().flatten().filter(is_chosen).collect();
    anyhow::ensure!(!chosen.is_empty(), "no section begins with {only:?}; `--list` prints their names");
    if list {
        for section in chosen {
            println!("{}", section.name);
        }
        return Ok(ExitCode::SUCCESS);
    }
    settings.sources = settings.sources.canonicalize().context("cannot find the Python sources; give `--sources`")?;
    if let [name] = &only[..]
        && let Some(section) = chosen.iter().find(|section| section.name == name)
    {
        (section.run)(&settings)?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut failed = 0;
    for section in &chosen {
        if !run_apart(section, &settings)? {
            failed += 1;
        }
    }
    println!("\n{} passed, {failed} failed", chosen.len() - failed);
    Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
