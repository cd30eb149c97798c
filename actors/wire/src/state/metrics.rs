//! The metrics that user code defines: one table for the process.
//!
//! A process sends the increments of its counters and histograms to its node, so they outlive it. Gauges are read on request.

use std::{collections::BTreeMap, sync::Arc};

use actinic_actors_base::sorted::SortedMap;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The maximum number of series in a process, and in the history of a node.
pub const SERIES_MAX: usize = 10_000;

/// The name of a metric, and the values of its labels.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Series {
    pub name: String,
    pub labels: BTreeMap<String, String>,
}

impl Series {
    /// A series of the runtime itself. A name that ends in `_total` is a counter, any other a gauge.
    #[must_use]
    pub fn of_runtime(name: &str, help: &str, labels: &[(&str, &str)], value: f64) -> (Self, Sample) {
        let labels = labels.iter().map(|(label, value)| ((*label).to_owned(), (*value).to_owned())).collect();
        let of = if name.ends_with("_total") { MetricType::Counter } else { MetricType::Gauge };
        (
            Self { name: format!("actinic_{name}"), labels },
            Sample { of, help: help.to_owned(), value, buckets: Vec::new() },
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetricType {
    Counter,
    Gauge,
    Histogram,
}

/// The value of a series.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    pub of: MetricType,
    pub help: String,
    /// For a histogram: the sum of the observations.
    pub value: f64,
    /// For a histogram: each upper bound with the number of observations up to it. The last bound is infinite.
    pub buckets: Vec<(f64, f64)>,
}

impl Sample {
    /// Adds a multiple of another sample. One with another type or other bounds is ignored.
    pub fn add(&mut self, other: &Self, factor: f64) {
        let bounds = |sample: &Self| sample.buckets.iter().map(|(bound, _)| *bound).collect::<Vec<_>>();
        if self.of == other.of && bounds(self) == bounds(other) {
            self.value += factor * other.value;
            for (own, other) in self.buckets.iter_mut().zip(&other.buckets) {
                own.1 += factor * other.1;
            }
        }
    }
}

static TABLE: Mutex<SortedMap<Series, Arc<Mutex<Sample>>>> = Mutex::new(SortedMap::new());

/// The value of a series in this process. It is not reported if the table is full, or the series has another type.
#[must_use]
pub fn register(series: &Series, empty: &Sample) -> Arc<Mutex<Sample>> {
    let mut table = TABLE.lock();
    let new = || Arc::new(Mutex::new(empty.clone()));
    match table.get(series) {
        Some(known) if known.lock().of == empty.of => known.clone(),
        None if table.len() < SERIES_MAX => table.entry(series.clone()).or_insert_with(new).clone(),
        _ => new(),
    }
}

/// All series of this process.
pub fn snapshot() -> Vec<(Series, Sample)> {
    TABLE.lock().iter().map(|(series, sample)| (series.clone(), sample.lock().clone())).collect()
}
