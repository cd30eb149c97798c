//! Counts of instructions. Unlike times, they hardly depend on the machine or on its load.
//!
//! A waiting caller runs its task or call on its own thread, so the count of that thread covers the whole operation.

use std::{fs, hint::black_box, process::Command};

use actinic::prelude::*;

use crate::Outcome;

/// The expected counts for x86-64 with glibc. Update them after a deliberate change of speed, or for a new compiler.
const STORED: [(&str, f64); 2] = [("task", 2_790.0), ("call", 3_200.0)];
const TOLERANCE: f64 = 0.05;
const REPETITIONS: u64 = 50_000;

#[derive(Clone, Copy, clap::ValueEnum)]
pub(crate) enum Operation {
    Task,
    Call,
}

#[remote]
fn successor(number: u64) -> u64 {
    number + 1
}

#[remote]
struct Counter;

#[remote]
impl Counter {
    fn new() -> Self {
        Self
    }

    fn after(&mut self, number: u64) -> u64 {
        number + 1
    }
}

#[inline(never)]
fn counted_loop(step: &dyn Fn(u64) -> ObjectRef<u64>) -> Result<u64, TaskError> {
    black_box((0..REPETITIONS).try_fold(0, |number, _| step(number).get()))
}

pub(crate) fn repeat(operation: Operation) -> Outcome<()> {
    // Task events are off: their budget is per second, so a slower run would record more of them.
    let _rt = Runtime::builder().num_cpus(2).task_events(0).init()?;
    let counter = Counter::remote();
    counter.after(0).get()?;
    let counted = match operation {
        Operation::Task => counted_loop(&|number| successor.remote(number))?,
        Operation::Call => counted_loop(&|number| counter.after(number))?,
    };
    if counted != REPETITIONS {
        return Err("the result is wrong".into());
    }
    Ok(())
}

fn count(operation: &str) -> Outcome<f64> {
    let file = tempfile::NamedTempFile::new()?;
    let mut command = Command::new("valgrind");
    command.args(["--quiet", "--tool=callgrind", "--toggle-collect=*::counted_loop"]);
    command.arg(format!("--callgrind-out-file={}", file.path().display()));
    let program = std::env::current_exe()?;
    command.arg(program).args(["counted", operation]);
    let status = command.status().map_err(|error| format!("cannot start valgrind: {error}"))?;
    if !status.success() {
        return Err("the program fails under valgrind; `make instructions` builds it as needed".into());
    }
    let profile = fs::read_to_string(file.path())?;
    let total =
        profile.lines().find_map(|line| line.strip_prefix("totals:")).ok_or("callgrind has written no total")?;
    let total: f64 = total.trim().parse()?;
    Ok(total / REPETITIONS as f64)
}

pub(crate) fn compare() -> Outcome<()> {
    println!("\n| submit and get | instructions | stored | change |\n|---|--:|--:|--:|");
    let mut differs = false;
    for (operation, stored) in STORED {
        let counted = count(operation)?;
        let change = counted / stored - 1.0;
        println!("| one {operation} | {counted:.0} | {stored} | {:+.1} % |", 100.0 * change);
        if cfg!(target_arch = "x86_64") && change.abs() > TOLERANCE {
            differs = true;
        }
    }
    if differs {
        let percent = 100.0 * TOLERANCE;
        return Err(
            format!("a count has changed by over {percent} %; find the cause, or store it in {}", file!()).into()
        );
    }
    Ok(())
}
