//! A row of the table: a figure of Actinic with its unit, its goal, and the floors or peers that it is compared with.
//!
//! One call of a [`Measure`] is one run, and returns one figure in the base unit (seconds, 1/s, bytes/s, bytes, or a plain number).
//! So runs of a row and of its references can alternate.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::error::Error;
use std::future::Future;

use tokio::runtime::Runtime;

/// The result of a measurement. An error affects only its own row.
pub(crate) type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// One run, which returns one figure.
pub(crate) type Measure = fn(&mut Ctx) -> Outcome<f64>;

/// The number of threads of every runtime in the table (Actinic, tokio and rayon), so that they are comparable.
pub(crate) const WORKERS: usize = 2;

/// The unit of a figure, which also determines whether more is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    /// Operations per second.
    PerSecond,
    /// Bytes per second.
    BytesPerSecond,
    /// Seconds per operation.
    Seconds,
    /// Bytes of memory per item.
    Bytes,
    /// A plain number. More is better.
    Count,
}

impl Unit {
    /// The symbol of the base unit in JSON.
    pub(crate) fn sign(self) -> &'static str {
        match self {
            Self::PerSecond => "1/s",
            Self::BytesPerSecond => "B/s",
            Self::Seconds => "s",
            Self::Bytes => "B",
            Self::Count => "",
        }
    }

    /// Whether higher figures are better, as for rates.
    pub(crate) fn higher_is_better(self) -> bool {
        matches!(self, Self::PerSecond | Self::BytesPerSecond | Self::Count)
    }

    /// The quality of `value` relative to `reference`. Above 1 is better, for every unit.
    pub(crate) fn goodness(self, value: f64, reference: f64) -> f64 {
        if self.higher_is_better() {
            value / reference
        } else {
            reference / value
        }
    }
}

/// A floor (what the machine allows) or a peer (another library), measured in the unit of its rows.
#[derive(Debug)]
pub(crate) struct Reference {
    pub(crate) name: &'static str,
    pub(crate) unit: Unit,
    pub(crate) measure: Measure,
}

/// The goal of a row. All given parts must hold.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Goal {
    pub(crate) text: &'static str,
    /// The required figure in the base unit.
    pub(crate) figure: Option<f64>,
    /// The minimum ratio to the strongest reference, or to the reference that `of` names.
    pub(crate) ratio: Option<f64>,
    /// The name of the reference for the ratio, if it is not the strongest.
    pub(crate) of: Option<&'static str>,
}

impl Goal {
    /// No goal.
    pub(crate) const NONE: Self = Self { text: "", figure: None, ratio: None, of: None };

    /// Whether the goal is met. `None` without a goal, or if no reference was measured.
    pub(crate) fn met(&self, unit: Unit, value: f64, ratio: Option<f64>) -> Option<bool> {
        let meets_figure = self.figure.map(|figure| unit.goodness(value, figure) >= 1.0);
        let Some(ratio_min) = self.ratio else { return meets_figure };
        let ratio = ratio?;
        Some(ratio >= ratio_min && meets_figure.unwrap_or(true))
    }
}

/// One line of the table.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) unit: Unit,
    pub(crate) goal: Goal,
    pub(crate) measure: Measure,
    /// The references that are measured in turns with the row. The ratio is to the strongest.
    pub(crate) references: Vec<&'static Reference>,
}

/// State that the runs of one row share, such as runtimes. Dropped between rows.
pub(crate) struct Ctx {
    /// Whether to use tiny sizes.
    pub(crate) quick: bool,
    kept: HashMap<TypeId, Box<dyn Any>>,
}

impl Ctx {
    /// An empty context. `quick` makes every size tiny.
    pub(crate) fn new(quick: bool) -> Self {
        Self { quick, kept: HashMap::new() }
    }

    /// Returns `full`. With `--quick`, returns a two-hundredth of `full`, but at least ten and at most `full`.
    pub(crate) fn size(&self, full: usize) -> usize {
        if self.quick {
            (full / 200).max(10).min(full)
        } else {
            full
        }
    }

    /// Returns the value of type `T` that an earlier run of the row has kept. If there is none, makes one and keeps it.
    ///
    /// # Errors
    /// If `make` fails.
    pub(crate) fn kept<T: 'static>(&mut self, make: impl FnOnce(&Self) -> Outcome<T>) -> Outcome<&mut T> {
        if !self.kept.contains_key(&TypeId::of::<T>()) {
            let value = make(self)?;
            self.kept.insert(TypeId::of::<T>(), Box::new(value));
        }
        let value = self.kept.get_mut(&TypeId::of::<T>()).and_then(|value| value.downcast_mut());
        Ok(value.expect("invariant: a value is kept under its own type"))
    }

    /// The tokio runtime of the floors and peers, with [`WORKERS`] threads.
    ///
    /// # Errors
    /// If its threads cannot be started.
    pub(crate) fn tokio(&mut self) -> Outcome<&mut Runtime> {
        self.kept(|_| Ok(tokio::runtime::Builder::new_multi_thread().worker_threads(WORKERS).enable_all().build()?))
    }

    /// Runs the future as a task of the tokio runtime, so that a worker thread runs it.
    ///
    /// # Errors
    /// If the future fails or panics.
    pub(crate) fn within_tokio<T: Send + 'static>(
        &mut self,
        work: impl Future<Output = Outcome<T>> + Send + 'static,
    ) -> Outcome<T> {
        let runtime = self.tokio()?;
        let task = runtime.spawn(work);
        runtime.block_on(task)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_above_one_is_better_in_both_directions() {
        assert_eq!(Unit::PerSecond.goodness(4.0, 2.0), 2.0);
        assert_eq!(Unit::Seconds.goodness(2.0, 4.0), 2.0);
    }

    #[test]
    fn every_part_of_a_goal_must_hold() {
        let goal = Goal { text: "", figure: Some(10.0), ratio: Some(0.5), of: None };
        assert_eq!(goal.met(Unit::PerSecond, 11.0, Some(0.6)), Some(true));
        assert_eq!(goal.met(Unit::PerSecond, 9.0, Some(0.6)), Some(false));
        assert_eq!(goal.met(Unit::PerSecond, 11.0, Some(0.4)), Some(false));
        assert_eq!(goal.met(Unit::PerSecond, 11.0, None), None);
        assert_eq!(Goal::NONE.met(Unit::Seconds, 1.0, Some(9.0)), None);
    }

    #[test]
    fn a_run_finds_the_results_of_the_one_before() {
        let mut ctx = Ctx::new(false);
        *ctx.kept(|_| Ok(1_u32)).expect("made") += 1;
        assert_eq!(*ctx.kept(|_| Ok(7_u32)).expect("kept"), 2);
    }
}
