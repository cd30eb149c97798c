//! Actor programs after the descriptions of Savina (Imam and Sarkar, AGERE 2014). Each is written once, and runs on all systems.

mod programs;
mod systems;

use std::{fmt::Display, hint::black_box, time::Instant};

use serde::{Deserialize, Serialize};

use self::{
    programs::PROGRAMS,
    systems::{Runner, SYSTEMS},
};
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

pub(crate) const WORK_US: [u32; 2] = [0, 10];

/// A program with work passes this many times fewer notes.
const WORK_DIVISOR: u32 = 10;

/// Computes, so a thread without a processor makes no progress.
#[inline(never)]
fn work(steps: u64) {
    black_box(
        (0..steps)
            .fold(black_box(1_u64), |hash, step| (hash ^ step).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(23)),
    );
}

fn steps_per_us() -> f64 {
    const STEPS: u64 = 1_000_000;
    let measure = |_| {
        let began = Instant::now();
        work(black_box(STEPS));
        STEPS as f64 / (began.elapsed().as_secs_f64() * 1e6)
    };
    (0..9).map(measure).fold(0.0, f64::max)
}

impl Program {
    fn with_work(self, steps: u64) -> Self {
        let working = |mut behaviour: Behaviour| -> Behaviour {
            Box::new(move |note, post| {
                work(steps);
                behaviour(note, post);
            })
        };
        if steps == 0 {
            self
        } else {
            Self { actors: self.actors.into_iter().map(working).collect(), ..self }
        }
    }
}

pub(crate) fn run(effort: Effort, only: &str, work_us: &[u32], is_alone: bool) -> Outcome<()> {
    work_us
        .iter()
        .try_for_each(|work_us| table(effort, only, *work_us, if is_alone { &SYSTEMS[..1] } else { &SYSTEMS }))
}

fn table(effort: Effort, only: &str, work_us: u32, systems: &[(&str, Runner)]) -> Outcome<()> {
    let steps = (f64::from(work_us) * steps_per_us()) as u64;
    let divisor = effort.divisor.max(if work_us == 0 { 1 } else { WORK_DIVISOR });
    let names = systems.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(" | ");
    println!(
        "\n| {work_us} µs of work | {names} | ratio to the best peer |\n|---|{}",
        "--:|".repeat(systems.len() + 1)
    );
    let mut rows = Vec::new();
    for (name, program, size) in PROGRAMS.into_iter().filter(|(name, ..)| name.contains(only)) {
        let medians = effort.medians(systems.len(), |system| {
            let (system, run) = systems[system];
            let took = run(program(size / divisor).with_work(steps))
                .map_err(|error| format!("{name} on {system}: {error}"))?;
            Ok(took.as_secs_f64() * 1e3)
        })?;
        let mut row: Vec<f64> = medians.iter().map(|median| median.value).collect();
        let ratio = row[1..].iter().copied().reduce(f64::min).unwrap_or(row[0]) / row[0];
        print_row(name, &medians, ratio);
        row.push(ratio);
        rows.push(row);
    }
    let mean = |column: usize| (rows.iter().map(|row| row[column].ln()).sum::<f64>() / rows.len() as f64).exp();
    let means: Vec<f64> = (0..systems.len()).map(mean).collect();
    print_row("geometric mean", &means, mean(systems.len()));
    Ok(())
}

fn print_row(name: &str, times_ms: &[impl Display], ratio: f64) {
    let cells: Vec<String> = times_ms.iter().map(|ms| format!("{ms:.0} ms")).collect();
    println!("| {name} | {} | {ratio:.2} |", cells.join(" | "));
}
