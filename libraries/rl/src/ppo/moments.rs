//! `Moments`: running means and deviations (Welford, 1962).

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Moments {
    rows: u64,
    /// For each column, its mean and the sum of the squared distances from the mean.
    columns: Vec<(f64, f64)>,
}

impl Moments {
    pub(super) fn new(width: usize) -> Self {
        Self { rows: 0, columns: vec![(0.0, 0.0); width] }
    }

    /// Adds whole rows.
    pub(super) fn add(&mut self, values: &[f32]) {
        for row in values.chunks_exact(self.columns.len()) {
            self.rows += 1;
            let weight = 1.0 / self.rows as f64;
            for ((mean, squares), value) in self.columns.iter_mut().zip(row) {
                let distance = f64::from(*value) - *mean;
                *mean += weight * distance;
                *squares += distance * (f64::from(*value) - *mean);
            }
        }
    }

    /// The mean and the standard deviation of each column.
    pub(super) fn columns(&self) -> impl Iterator<Item = (f64, f64)> + '_ {
        let rows = self.rows.max(1) as f64;
        self.columns.iter().map(move |(mean, squares)| {
            let variance = squares / rows;
            (*mean, variance.sqrt())
        })
    }
}
