//! Actor programs after the descriptions of Savina (Imam and Sarkar, AGERE 2014). Each is written once, and runs on all systems.

mod programs;
mod systems;

use serde::{Deserialize, Serialize};

use self::{programs::PROGRAMS, systems::SYSTEMS};
use crate::{Effort, Outcome};

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Note {
    /// Chosen by the program. Zero starts an actor.
    kind: u8,
    /// The number of an actor, mostly of the sender.
    actor: u32,
    value: u32,
}

/// What an actor can do.
trait Post {
    fn send(&self, to: u32, note: Note);
    /// Adds to the result of the program.
    fn report(&self, value: u64);
}

type Behaviour = Box<dyn FnMut(Note, &dyn Post) + Send + Sync>;

struct Program {
    actors: Vec<Behaviour>,
    /// The first actors, up to this number, get a note that starts them.
    started: u32,
    /// The program ends with this number of reports, which must have this sum.
    reports: u32,
    sum: u64,
}

pub(crate) fn run(effort: Effort, only: &str) -> Outcome<()> {
    let names = SYSTEMS.map(|(name, _)| name).join(" | ");
    println!("\n| program | {names} | ratio to the best peer |\n|---|{}", "--:|".repeat(SYSTEMS.len() + 1));
    let mut rows = Vec::new();
    let print = |name: &str, row: &[f64]| {
        let cells: Vec<String> = row[..SYSTEMS.len()].iter().map(|ms| format!("{ms:.0} ms")).collect();
        println!("| {name} | {} | {:.2} |", cells.join(" | "), row[SYSTEMS.len()]);
    };
    for (name, program, size) in PROGRAMS.into_iter().filter(|(name, ..)| name.contains(only)) {
        let mut row = effort.medians(SYSTEMS.len(), |system| {
            let (system, run) = SYSTEMS[system];
            let took = run(program(size / effort.divisor)).map_err(|error| format!("{name} on {system}: {error}"))?;
            Ok(took.as_secs_f64() * 1e3)
        })?;
        row.push(row[1..].iter().copied().fold(f64::MAX, f64::min) / row[0]);
        print(name, &row);
        rows.push(row);
    }
    let mean = |column: usize| (rows.iter().map(|row| row[column].ln()).sum::<f64>() / rows.len() as f64).exp();
    print("geometric mean", &(0..=SYSTEMS.len()).map(mean).collect::<Vec<_>>());
    Ok(())
}
