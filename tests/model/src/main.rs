//! Random programs against the public API of Actinic, checked by a sequential model.
//!
//! ```text
//! actinic-model [--seconds N] [--seed N] [--machine 1|2|8|cluster|clusters|losses] [--limit-ms N] [--faults N]
//! actinic-model --print SEED-OF-A-PROGRAM
//! actinic-model [--machine ..] --repeat SEED-OF-A-PROGRAM
//! ```
#![allow(clippy::unwrap_used, reason = "the program is a test")]

mod bulk;
mod child;
#[path = "../../support/control_tables.rs"]
mod control_tables;
mod generate;
mod hunt;
mod interpret;
mod leaks;
mod library;
mod losses;
mod model;
mod print;
mod program;
mod rng;
mod shrink;
mod source;

use std::{process::ExitCode, time::Duration};

use model::Machine;
use stats_alloc::{StatsAlloc, INSTRUMENTED_SYSTEM};

/// Counts allocated bytes, to find leaks.
#[global_allocator]
static ALLOCATOR: &StatsAlloc<std::alloc::System> = &INSTRUMENTED_SYSTEM;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.first().is_some_and(|first| first == "child") {
        child::main();
        return ExitCode::SUCCESS;
    }
    let mut hunt = hunt::Hunt {
        seed: 1,
        time: Duration::from_secs(60),
        machines: vec![
            Machine::Embedded(2),
            Machine::Embedded(1),
            Machine::Cluster(1),
            Machine::Embedded(8),
            Machine::Cluster(2),
        ],
        limit: Duration::from_secs(20),
        faults_max: usize::MAX,
        programs_max: usize::MAX,
    };
    let mut has_losses = false;
    for pair in arguments.chunks(2) {
        let [name, value] = pair else { return usage() };
        let number = value.parse::<u64>().unwrap_or(0);
        match name.as_str() {
            "--seconds" => hunt.time = Duration::from_secs(number),
            "--seed" => hunt.seed = number,
            "--limit-ms" => hunt.limit = Duration::from_millis(number),
            "--print" => {
                let mut program = generate::generate(number);
                model::foresee(&mut program, hunt.machines[0]);
                print!("{}", print::print(&program, hunt.machines[0], &format!("seed {number}")));
                return ExitCode::SUCCESS;
            }
            "--repeat" => return repeat(&hunt, number),
            "--programs" => hunt.programs_max = number as usize,
            "--faults" => hunt.faults_max = number as usize,
            "--machine" if value == "losses" => has_losses = true,
            "--machine" => {
                hunt.machines = vec![match value.as_str() {
                    "cluster" => Machine::Cluster(1),
                    "clusters" => Machine::Cluster(2),
                    _ => Machine::Embedded(number.max(1) as u32),
                }];
            }
            _ => return usage(),
        }
    }
    println!("seed {}", hunt.seed);
    if has_losses {
        return ExitCode::from(u8::from(!losses::hunt((hunt.seed..).take(hunt.programs_max), hunt.time)));
    }
    let (found, count) = hunt.run();
    for (number, found) in found.iter().enumerate() {
        println!("fault {}: after {} programs, seed {}", number + 1, found.after, found.seed);
    }
    println!("{count} programs, {} faults", found.len());
    if found.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Runs one program forty times in each setup, and prints the first fault with the smallest program that has it.
fn repeat(hunt: &hunt::Hunt, seed: u64) -> ExitCode {
    let program = generate::generate(seed);
    for setup in hunt.setups() {
        if let Some((at, fault)) = hunt.job(setup, vec![program.clone(); 40]) {
            println!("run {} on {setup:?}: {fault:?}", at + 1);
            println!("{}", hunt.examine(setup, seed, at + 1, program, fault).source);
            return ExitCode::FAILURE;
        }
    }
    println!("no fault");
    ExitCode::SUCCESS
}

fn usage() -> ExitCode {
    eprintln!(
        "usage: actinic-model [--seconds N] [--seed N] [--machine CPUS|cluster|clusters|losses] [--limit-ms N] [--faults N]"
    );
    ExitCode::FAILURE
}
