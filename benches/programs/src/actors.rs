//! Actor programs based on the descriptions of Savina (Imam and Sarkar, AGERE 2014). Each is written once, and runs on all systems.

mod programs;
mod systems;

use std::{fmt::Display, hint::black_box, time::Instant};

use actinic_bench_harness::table::{print_header, print_row};
use serde::{Deserialize, Serialize};

use self::{
    programs::PROGRAMS,
    systems::{Runner, SYSTEMS},
};
use crate::{Effort, Outcome};

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Note {
    /// The program defines the kinds. A note of kind zero starts an actor.
    kind: u8,
    /// The number of an actor, usually the sender.
    actor: u32,
    value: u32,
}

/// The means by which an actor sends notes and reports results.
trait Post {
    fn send(&self, to: u32, note: Note);
    /// Adds to the result of the program.
    fn report(&self, value: u64);
}

type Behaviour = Box<dyn FnMut(Note, &dyn Post) + Send + Sync>;

struct Program {
    actors: Vec<Behaviour>,
    /// The first `started` actors get a note that starts them.
    started: u32,
    /// The program ends after this many reports. Their values must add up to `sum`.
    reports: u32,
    sum: u64,
}

pub(crate) const WORK_US: [u32; 2] = [0, 10];

/// The number of notes is divided by this if the actors compute for each note.
const WORK_DIVISOR: u32 = 10;

/// Computes a fixed number of steps, so the work advances only while its thread has a processor.
#[inline(never)]
fn work(steps: u64) {
    let mix = |hash: u64, step: u64| (hash ^ step).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(23);
    black_box((0..steps).fold(black_box(1), mix));
}

fn steps_per_us() -> f64 {
    const STEPS: u64 = 1_000_000;
    let mut fastest: f64 = 0.0;
    for _ in 0..9 {
        let began = Instant::now();
        work(black_box(STEPS));
        let elapsed_us = began.elapsed().as_secs_f64() * 1e6;
        fastest = fastest.max(STEPS as f64 / elapsed_us);
    }
    fastest
}

/// Wraps `behaviour` so that it computes `steps` steps before it handles each note.
fn after_work(mut behaviour: Behaviour, steps: u64) -> Behaviour {
    Box::new(move |note, post| {
        work(steps);
        behaviour(note, post);
    })
}

impl Program {
    fn with_work(self, steps: u64) -> Self {
        if steps == 0 {
            return self;
        }
        let actors = self.actors.into_iter().map(|behaviour| after_work(behaviour, steps)).collect();
        Self { actors, ..self }
    }
}

pub(crate) fn run(effort: Effort, only: &str, work_lengths_us: &[u32], is_alone: bool) -> Outcome<()> {
    let systems = if is_alone { &SYSTEMS[..1] } else { &SYSTEMS };
    for &work_us in work_lengths_us {
        table(effort, only, work_us, systems)?;
    }
    Ok(())
}

fn table(effort: Effort, only: &str, work_us: u32, systems: &[(&str, Runner)]) -> Outcome<()> {
    let steps = (f64::from(work_us) * steps_per_us()) as u64;
    let divisor_min = if work_us == 0 { 1 } else { WORK_DIVISOR };
    let divisor = effort.divisor.max(divisor_min);
    let mut columns: Vec<&str> = systems.iter().map(|(name, _)| *name).collect();
    columns.push("ratio to the best peer");
    print_header(&format!("{work_us} µs of work"), &columns);
    let mut rows = Vec::new();
    let mut ratios = Vec::new();
    for (name, make_program, size) in PROGRAMS.into_iter().filter(|(name, ..)| name.contains(only)) {
        let medians = effort.medians(systems.len(), |index| {
            let (system, run) = systems[index];
            let program = make_program(size / divisor).with_work(steps);
            let took = run(program).map_err(|error| format!("{name} on {system}: {error}"))?;
            Ok(took.as_secs_f64() * 1e3)
        })?;
        let row: Vec<f64> = medians.iter().map(|median| median.value).collect();
        let own_ms = row[0];
        // Without peers, the ratio is 1.
        let best_peer_ms = row[1..].iter().copied().reduce(f64::min).unwrap_or(own_ms);
        let ratio = best_peer_ms / own_ms;
        print_times(name, &medians, ratio);
        ratios.push(ratio);
        rows.push(row);
    }
    let mut means = Vec::new();
    for column in 0..systems.len() {
        let times_ms: Vec<f64> = rows.iter().map(|row| row[column]).collect();
        means.push(geometric_mean(&times_ms));
    }
    let mean_ratio = geometric_mean(&ratios);
    print_times("geometric mean", &means, mean_ratio);
    Ok(())
}

fn geometric_mean(values: &[f64]) -> f64 {
    let sum_of_logarithms: f64 = values.iter().map(|value| value.ln()).sum();
    (sum_of_logarithms / values.len() as f64).exp()
}

fn print_times(name: &str, times_ms: &[impl Display], ratio: f64) {
    let mut cells: Vec<String> = times_ms.iter().map(|ms| format!("{ms:.0} ms")).collect();
    cells.push(format!("{ratio:.2}"));
    print_row(name, &cells);
}
