//! Lets `perf record` sample only the measured parts of a row.
//!
//! The start of nodes and the first touch of memory take longer than most measurements, and would dominate a profile. `scripts/profile.sh`
//! starts `perf` with its events disabled, and this module turns the events on and off through the control pipes of perf-record(1).

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use actinic_bench_harness::stats::upper_median;

use crate::row::{Ctx, Outcome, Row};
use crate::run;

/// The row is repeated for this time.
const DURATION: Duration = Duration::from_secs(4);

/// The pipes for commands and for their acknowledgements.
static PIPES: Mutex<Option<(File, BufReader<File>)>> = Mutex::new(None);

/// Switches the sampling on or off, if a row is being profiled.
pub(crate) fn sample(is_on: bool) -> Outcome<()> {
    let mut pipes = PIPES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((commands, replies)) = &mut *pipes {
        commands.write_all(if is_on { b"enable\n" } else { b"disable\n" })?;
        replies.skip_until(b'\n')?;
    }
    Ok(())
}

/// Warms a row up, repeats it under `perf`, and prints its median. `folder` has the pipes.
pub(crate) fn run(row: &Row, folder: &Path) -> Outcome<()> {
    let mut ctx = Ctx::new(false);
    let mut figures = Vec::new();
    run::caught(row.measure, &mut ctx)?;
    let commands = File::options().write(true).open(folder.join("commands"))?;
    let replies = File::open(folder.join("replies"))?;
    *PIPES.lock().unwrap_or_else(PoisonError::into_inner) = Some((commands, BufReader::new(replies)));
    let began = Instant::now();
    while figures.is_empty() || began.elapsed() < DURATION {
        let figure = run::caught(row.measure, &mut ctx)?;
        figures.push(figure);
    }
    let runs = figures.len();
    println!("{}: {:.3e} {} in {runs} runs", row.name, upper_median(figures), row.unit.sign());
    Ok(())
}
