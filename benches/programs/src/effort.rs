//! Repeats a measurement, and tells how well its runs agree.

use std::fmt;

use actinic_bench_harness::{stats::sorted, timing::in_turns};

use crate::Outcome;

/// The spread of the runs counts as wide if their interquartile range exceeds this fraction of their median.
const SPREAD_MAX: f64 = 0.2;

#[derive(Clone, Copy)]
pub(crate) struct Effort {
    pub(crate) runs: usize,
    /// Divides the size of each run.
    pub(crate) divisor: u32,
}

impl Effort {
    /// Measures the systems in turns, and returns the median of each.
    pub(crate) fn medians(self, systems: usize, measure: impl FnMut(usize) -> Outcome<f64>) -> Outcome<Vec<Median>> {
        let runs = in_turns(self.runs, systems, measure)?;
        Ok(runs.into_iter().map(Median::of).collect())
    }
}

/// The median of several runs. It is displayed with a leading `≈` if the runs have a wide spread.
#[derive(Clone, Copy)]
pub(crate) struct Median {
    pub(crate) value: f64,
    is_uncertain: bool,
}

impl Median {
    pub(crate) fn of(runs: Vec<f64>) -> Self {
        let runs = sorted(runs);
        let value = runs[runs.len() / 2];
        let spread = runs[3 * runs.len() / 4] - runs[runs.len() / 4];
        Self { value, is_uncertain: spread > SPREAD_MAX * value }
    }
}

impl fmt::Display for Median {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_uncertain {
            f.write_str("≈ ")?;
        }
        self.value.fmt(f)
    }
}
