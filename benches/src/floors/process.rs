//! The floor of an actor with its own process: starting this program and receiving a line from it.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use super::rate;
use crate::row::{Ctx, Outcome, Reference, Unit};

/// The number of processes. The row with one process per actor starts the same number.
pub(crate) const PROCESSES: usize = 40;

/// Starts several processes of this program, then reads a line from each. All stay alive until the last one has printed its line. The
/// time includes fork, exec, the loader and the pipe.
pub(crate) static STARTED: Reference =
    Reference { name: "processes of this program, until they print a line", unit: Unit::PerSecond, measure: started };

fn started(ctx: &mut Ctx) -> Outcome<f64> {
    let processes = ctx.size(PROCESSES);
    let mut alive: Vec<Child> = Vec::with_capacity(processes);
    let rate = rate(processes, || {
        for _ in 0..processes {
            let program = std::env::current_exe()?;
            let child = Command::new(program).arg("--alive").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
            alive.push(child);
        }
        for child in &mut alive {
            let mut line = String::new();
            let stdout = child.stdout.take().ok_or("a process without output")?;
            BufReader::new(stdout).read_line(&mut line)?;
            if line.is_empty() {
                return Err("a process has ended without output".into());
            }
        }
        Ok(())
    });
    for mut child in alive {
        drop(child.stdin.take());
        child.wait()?;
    }
    rate
}

/// Runs in each started process: prints a line and waits until standard input is closed.
pub(crate) fn alive() -> Outcome<()> {
    println!("alive");
    std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink())?;
    Ok(())
}
