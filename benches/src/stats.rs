//! The median and the range of a few runs.

use actinic_bench_harness::stats::{median, sorted};

/// A summary of a few runs.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Summary {
    /// The middle run, or the mean of the two middle ones.
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
    pub(crate) runs: usize,
}

impl Summary {
    /// Summarises the runs. `None` if there are no runs, or if a run is not a finite number.
    pub(crate) fn of(runs: &[f64]) -> Option<Self> {
        if runs.is_empty() || runs.iter().any(|run| !run.is_finite()) {
            return None;
        }
        let runs = sorted(runs.to_vec());
        Some(Self { min: runs[0], max: runs[runs.len() - 1], runs: runs.len(), median: median(runs) })
    }

    /// The difference between the highest and the lowest run, in percent of the median.
    pub(crate) fn spread_percent(&self) -> f64 {
        if self.median == 0.0 {
            0.0
        } else {
            (self.max - self.min) / self.median * 100.0
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_middle_run() {
        let odd = Summary::of(&[3.0, 1.0, 2.0]).expect("three runs");
        assert_eq!((odd.median, odd.min, odd.max, odd.runs), (2.0, 1.0, 3.0, 3));
        assert_eq!(Summary::of(&[4.0, 1.0, 2.0, 3.0]).expect("four runs").median, 2.5);
    }

    #[test]
    fn the_spread_is_a_share_of_the_median() {
        assert_eq!(Summary::of(&[9.0, 10.0, 12.0]).expect("three runs").spread_percent(), 30.0);
        assert_eq!(Summary::of(&[5.0]).expect("one run").spread_percent(), 0.0);
    }

    #[test]
    fn a_sample_with_nan_has_no_summary() {
        assert_eq!(Summary::of(&[]), None);
        assert_eq!(Summary::of(&[1.0, f64::NAN]), None);
        assert_eq!(Summary::of(&[f64::INFINITY]), None);
    }
}
