//! The metrics that user code defines: one table for the process.
//!
//! A process sends the increments of its counters and histograms to its node, so they outlive the process. Gauges are read on request.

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
        let metric_type = if name.ends_with("_total") { MetricType::Counter } else { MetricType::Gauge };
        let series = Self { name: format!("actinic_{name}"), labels };
        let sample = Sample { of: metric_type, help: help.to_owned(), value, buckets: Vec::new() };
        (series, sample)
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
    /// Adds a multiple of another sample. A sample with another type or other bounds is ignored.
    pub fn add(&mut self, other: &Self, factor: f64) {
        let own_bounds = self.buckets.iter().map(|(bound, _)| *bound);
        let other_bounds = other.buckets.iter().map(|(bound, _)| *bound);
        if self.of == other.of && own_bounds.eq(other_bounds) {
            self.value += factor * other.value;
            for ((_, count), (_, other_count)) in self.buckets.iter_mut().zip(&other.buckets) {
                *count += factor * other_count;
            }
        }
    }
}

static TABLE: Mutex<SortedMap<Series, Arc<Mutex<Sample>>>> = Mutex::new(SortedMap::new());

/// Returns the sample of a series in this process, and adds the series to the table if it is new. If the table is full or has the series
/// with another type, the returned sample is never reported.
#[must_use]
pub fn register(series: &Series, empty: &Sample) -> Arc<Mutex<Sample>> {
    let mut table = TABLE.lock();
    let known = table.get(series);
    if let Some(known) = known
        && known.lock().of == empty.of
    {
        return known.clone();
    }
    let sample = Arc::new(Mutex::new(empty.clone()));
    if known.is_none() && table.len() < SERIES_MAX {
        table.insert(series.clone(), sample.clone());
    }
    sample
}

/// All series of this process.
pub fn snapshot() -> Vec<(Series, Sample)> {
    TABLE.lock().iter().map(|(series, sample)| (series.clone(), sample.lock().clone())).collect()
}
