//! The benchmarks of Actinic. Each row is measured in turns with its floor or peer.
//!
//! The program prints a table and writes `bench-results.json`. A missed goal is shown in its row, and does not change the exit
//! code.

mod args;
mod failover;
mod floors;
mod flushing;
mod gcs_group;
mod json;
mod machine;
mod plot;
mod profile;
mod recovery;
mod row;
mod rows;
mod run;
mod stats;
mod table;
mod throttle;

use std::path::Path;
use std::process::ExitCode;

use args::{Args, Mode};
use row::{Ctx, Outcome, Row};
use run::Measured;

/// The allocator of all rows and peers. A result is usually allocated on one thread and freed on another, and glibc's malloc makes
/// both threads wait in that case. `make bench ALLOCATOR=system` measures with the system allocator.
#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The file name of the results, in the current folder.
const RESULTS: &str = "bench-results.json";

fn main() -> ExitCode {
    let args = Args::parse(std::env::args().skip(1), std::env::var("ONLY").ok()).unwrap_or_else(|error| error.exit());
    match start(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("actinic-bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn start(args: &Args) -> Outcome<()> {
    let rows = match &args.row {
        Some(name) => {
            let row = row_named(name)?;
            vec![row]
        }
        None => selected(args),
    };
    match &args.mode {
        Mode::List => print!("{}", table::list(&rows)),
        Mode::Run => {
            for warning in machine::warnings() {
                eprintln!("warning: {warning}");
            }
            let results = run::measure_all(&rows, args);
            report(&results, args)?;
        }
        Mode::Failover => failover::run(args.quick)?,
        Mode::Flushing { tasks, replicas } => flushing::run(args.quick, *tasks, *replicas)?,
        Mode::Recovery => recovery::run(args.quick)?,
        Mode::TaskEvents => recovery::task_events(args.quick)?,
        Mode::Series(series) => flushing::series(series)?,
        Mode::Alive => floors::process::alive()?,
        Mode::Driver(address, tasks) => rows::drive(address, *tasks)?,
        Mode::Keeper(network) => failover::keep(network.as_deref())?,
        Mode::Cut(network, folder) => failover::cut(network, folder, args.quick)?,
        Mode::Replica(id, addresses, folder) => failover::replica(*id, addresses, folder)?,
        Mode::One(name) => {
            let row = row_named(name)?;
            let figure = run::caught(row.measure, &mut Ctx::new(args.quick))?;
            println!("{figure}");
        }
        Mode::Profile(name, folder) => {
            let row = row_named(name)?;
            profile::run(&row, folder)?;
        }
    }
    Ok(())
}

fn row_named(name: &str) -> Result<Row, NoRow> {
    every_row().find(|row| row.name == name).ok_or_else(|| NoRow(name.to_owned()))
}

/// The selected rows, in the order of the list.
fn selected(args: &Args) -> Vec<Row> {
    let candidates = if args.micro {
        rows::micro()
    } else if args.cluster {
        rows::cluster()
    } else if args.floors {
        floors::rows()
    } else if args.quick {
        // `--quick` runs every row, so that no row stops working unnoticed.
        every_row().collect()
    } else {
        rows::goals()
    };
    candidates.into_iter().filter(|row| args.selects(row.name)).collect()
}

/// Every row. Floors and peers come last.
fn every_row() -> impl Iterator<Item = Row> {
    rows::goals().into_iter().chain(rows::micro()).chain(floors::rows())
}

/// Prints the results, and writes them to the current folder.
fn report(results: &[Measured<'_>], args: &Args) -> Outcome<()> {
    let text = json::results(results)?;
    if args.json {
        println!("{text}");
    } else {
        println!("{}", table::results(results));
        std::fs::write(Path::new(RESULTS), text + "\n")?;
        eprintln!("written: {RESULTS}");
    }
    Ok(())
}

/// There is no row with this name.
#[derive(Debug, thiserror::Error)]
#[error("there is no row `{0}`")]
struct NoRow(String);
