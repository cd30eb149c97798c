//! Runs the rows. A row and its references alternate (A B C A B C ..), so a change of the machine's speed affects all of them.
//!
//! If a run fails, its row shows the error, and the other rows continue.

use std::process::{Command, ExitStatus, Stdio};
use std::time::Instant;

use crate::args::Args;
use crate::machine;
use crate::row::{Ctx, Measure, Outcome, Reference, Row, Unit};
use crate::stats::Summary;

/// A measured reference.
#[derive(Debug)]
pub(crate) struct Beside {
    pub(crate) name: &'static str,
    pub(crate) summary: Summary,
}

/// The figures of a row.
#[derive(Debug)]
pub(crate) struct Figures {
    pub(crate) summary: Summary,
    /// Its references, the strongest first.
    pub(crate) beside: Vec<Beside>,
    /// The quality of the row relative to the strongest reference. Above 1 is better.
    pub(crate) ratio: Option<f64>,
    /// Whether the goal is met, if it was checked.
    pub(crate) met: Option<bool>,
}

/// A row with its result.
#[derive(Debug)]
pub(crate) struct Measured<'a> {
    pub(crate) row: &'a Row,
    /// The figures, or the error.
    pub(crate) figures: Outcome<Figures>,
}

/// Measures the rows one after another, and reports each on standard error.
pub(crate) fn measure_all<'a>(rows: &'a [Row], args: &Args) -> Vec<Measured<'a>> {
    let mut results = Vec::with_capacity(rows.len());
    for (index, row) in rows.iter().enumerate() {
        let start = Instant::now();
        eprint!("[{}/{}] {} ", index + 1, rows.len(), row.name);
        let figures = measure(row, args);
        let seconds = start.elapsed().as_secs_f64();
        match &figures {
            Ok(_) => eprintln!("({seconds:.1} s, load {:.1})", machine::load().unwrap_or_default()),
            Err(error) => eprintln!("failed: {error}"),
        }
        results.push(Measured { row, figures });
    }
    results
}

/// Measures one row and its references.
fn measure(row: &Row, args: &Args) -> Outcome<Figures> {
    let mut ctx = Ctx::new(args.quick);
    let mut row_runs = Vec::with_capacity(args.runs);
    let mut reference_runs = vec![Vec::with_capacity(args.runs); row.references.len()];
    // Memory is measured in a new process, which does not benefit from a warm-up.
    if !args.quick && row.unit != Unit::Bytes {
        warm_up(row, &mut ctx)?;
    }
    for _ in 0..args.runs {
        let figure = run_once(row.name, row.unit, row.measure, &mut ctx)?;
        row_runs.push(figure);
        for (runs, reference) in reference_runs.iter_mut().zip(&row.references) {
            assert_eq!(reference.unit, row.unit, "invariant: `{}` has the unit of `{}`", reference.name, row.name);
            let figure = run_once(reference.name, reference.unit, reference.measure, &mut ctx)?;
            runs.push(figure);
        }
    }
    let summary = Summary::of(&row_runs).ok_or(NotANumber)?;
    let beside = ranked(row.unit, &row.references, &reference_runs)?;
    let ratio_to = |other: &Beside| row.unit.goodness(summary.median, other.summary.median);
    let ratio = beside.first().map(ratio_to);
    let ratio_for_goal = match row.goal.of {
        Some(name) => beside.iter().find(|other| other.name == name).map(ratio_to),
        None => ratio,
    };
    let met = if args.quick { None } else { row.goal.met(row.unit, summary.median, ratio_for_goal) };
    Ok(Figures { summary, beside, ratio, met })
}

/// Runs the row and each reference once without counting the figures. This starts threads, touches memory and fills caches.
fn warm_up(row: &Row, ctx: &mut Ctx) -> Outcome<()> {
    caught(row.measure, ctx)?;
    for reference in &row.references {
        caught(reference.measure, ctx)?;
    }
    Ok(())
}

/// One run. Memory is measured in a new process, because freed memory of earlier runs would be reused and not counted.
fn run_once(name: &str, unit: Unit, measure: Measure, ctx: &mut Ctx) -> Outcome<f64> {
    if unit == Unit::Bytes && !cfg!(test) {
        in_new_process(name, ctx.quick)
    } else {
        caught(measure, ctx)
    }
}

/// Runs this program for one figure.
fn in_new_process(name: &str, quick: bool) -> Outcome<f64> {
    let program = std::env::current_exe()?;
    let mut command = Command::new(program);
    command.args(["--one", name]).stderr(Stdio::inherit());
    if quick {
        command.arg("--quick");
    }
    let output = command.output()?;
    if !output.status.success() {
        return Err(Box::new(ProcessFailed(output.status)));
    }
    let printed = String::from_utf8(output.stdout)?;
    Ok(printed.trim().parse()?)
}

/// One run in this process. A panic becomes an error, so that the other rows continue.
pub(crate) fn caught(measure: Measure, ctx: &mut Ctx) -> Outcome<f64> {
    let run = std::panic::AssertUnwindSafe(|| measure(ctx));
    std::panic::catch_unwind(run).unwrap_or_else(|_| Err(Box::new(Panicked)))
}

/// The references with their figures, the strongest first.
fn ranked(unit: Unit, references: &[&Reference], runs: &[Vec<f64>]) -> Outcome<Vec<Beside>> {
    let mut beside = Vec::with_capacity(references.len());
    for (reference, figures) in references.iter().zip(runs) {
        let summary = Summary::of(figures).ok_or(NotANumber)?;
        beside.push(Beside { name: reference.name, summary });
    }
    beside.sort_by(|one, other| {
        let advantage = unit.goodness(one.summary.median, other.summary.median);
        // Above 1, `one` is the stronger reference and comes first.
        advantage.total_cmp(&1.0).reverse()
    });
    Ok(beside)
}

/// The run did not return a finite number.
#[derive(Debug, thiserror::Error)]
#[error("a run gave no finite number")]
struct NotANumber;

/// The process of a run failed. The reason is on standard error.
#[derive(Debug, thiserror::Error)]
#[error("the process of a run failed: {0}")]
struct ProcessFailed(ExitStatus);

/// The run panicked. The message is on standard error.
#[derive(Debug, thiserror::Error)]
#[error("a run panicked")]
struct Panicked;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::Goal;

    static SLOW: Reference = Reference { name: "slow", unit: Unit::PerSecond, measure: |_| Ok(10.0) };
    static FAST: Reference = Reference { name: "fast", unit: Unit::PerSecond, measure: |_| Ok(40.0) };

    fn row(measure: Measure) -> Row {
        let goal = Goal { text: "half of the fastest", ratio: Some(0.5), ..Goal::NONE };
        Row { name: "row", unit: Unit::PerSecond, goal, measure, references: vec![&SLOW, &FAST] }
    }

    fn args(words: &[&str]) -> Args {
        Args::parse(words.iter().map(ToString::to_string), None).expect("the options are right")
    }

    #[test]
    fn the_ratio_is_to_the_strongest_reference() {
        let figures = measure(&row(|_| Ok(20.0)), &args(&[])).expect("nothing fails");
        assert_eq!(figures.beside[0].name, "fast");
        assert_eq!(figures.beside[1].name, "slow");
        assert_eq!(figures.ratio, Some(0.5));
        assert_eq!(figures.met, Some(true));
        assert_eq!(figures.summary.runs, 5);
    }

    #[test]
    fn a_goal_that_names_a_reference_is_judged_by_that() {
        let met = |reference: &'static str| {
            let mut row = row(|_| Ok(5.0));
            row.goal.of = Some(reference);
            measure(&row, &args(&[])).expect("nothing fails").met
        };
        assert_eq!((met("slow"), met("fast"), met("missing")), (Some(true), Some(false), None));
    }

    #[test]
    fn the_short_form_checks_no_goals() {
        let figures = measure(&row(|_| Ok(1.0)), &args(&["--quick"])).expect("nothing fails");
        assert_eq!((figures.met, figures.summary.runs), (None, 1));
    }

    #[test]
    fn a_run_that_fails_or_panics_keeps_the_other_results() {
        let rows = [row(|_| Err("no".into())), row(|_| panic!("on purpose")), row(|_| Ok(1.0))];
        let results = measure_all(&rows, &args(&["--quick"]));
        let failed: Vec<bool> = results.iter().map(|result| result.figures.is_err()).collect();
        assert_eq!(failed, [true, true, false]);
    }
}
