//! Metrics of your own, from tasks, actors and any other code. They appear in [`State::prometheus`](crate::state::State::prometheus)
//! and at `/metrics` of the dashboard.
//!
//! ```
//! use actinic::{metrics::Counter, prelude::*};
//!
//! #[remote]
//! fn deliver(country: String) {
//!     Counter::new("parcels_total", "Delivered parcels.").with("country", &country).inc();
//! }
//!
//! let rt = Runtime::init()?;
//! rt.get(&deliver.remote("NO".to_owned()))?;
//! assert!(rt.state().prometheus()?.contains(r#"parcels_total{country="NO","#));
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! - Metrics with the same name and labels share their value. The first use of a handle looks the value up, so reuse it in a hot loop.
//! - Counters and histograms are summed for each node (label `node`), and outlive their worker. A worker that is killed loses the
//!   last half second. A gauge belongs to its process (label `worker`).
//! - Characters that Prometheus does not allow in a name become `_`. Reserved names get the prefix `user_`.
//! - A process and a node each keep 10,000 series, and do not report further series. A metric is also not reported if a metric of another
//!   type has its name, or if its name is a histogram's name followed by `_sum`, `_count` or `_bucket`.

use std::sync::{Arc, OnceLock};

use actinic_actors::{
    sorted::OrderBy,
    state::metrics::{register, MetricType, Sample, Series},
};
use parking_lot::{Mutex, MutexGuard};

/// The limit of names, label values and help texts, in characters.
const TEXT_CHARS_MAX: usize = 200;
const LABELS_MAX: usize = 16;
const BUCKETS_MAX: usize = 64;

#[derive(Clone, Debug)]
struct Metric {
    series: Series,
    /// The sample with which a new series starts.
    empty: Sample,
    /// The value is registered at its first use, so that a metric that only serves as the base for `with` leaves no series.
    value: OnceLock<Arc<Mutex<Sample>>>,
}

fn valid_name(name: &str, is_reserved: impl Fn(&str) -> bool) -> String {
    let name: String =
        name.chars().take(TEXT_CHARS_MAX).map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    if is_reserved(&name) || !name.starts_with(|c: char| c.is_ascii_alphabetic()) {
        format!("user_{name}")
    } else {
        name
    }
}

impl Metric {
    fn new(kind: MetricType, name: &str, help: &str, buckets: Vec<(f64, f64)>) -> Self {
        let name = valid_name(name, |name| name.starts_with("actinic_"));
        let series = Series { name, labels: [].into() };
        let help = help.chars().take(TEXT_CHARS_MAX).collect();
        Self { series, empty: Sample { of: kind, help, value: 0.0, buckets }, value: OnceLock::new() }
    }

    fn with(&self, label: &str, value: &str) -> Self {
        let mut series = self.series.clone();
        // For Prometheus, an empty value is the same as no label.
        if series.labels.len() < LABELS_MAX && !value.is_empty() {
            let label = valid_name(label, |label| ["le", "node", "worker"].contains(&label));
            series.labels.insert(label, value.chars().take(TEXT_CHARS_MAX).collect());
        }
        Self { series, empty: self.empty.clone(), value: OnceLock::new() }
    }

    fn lock(&self) -> MutexGuard<'_, Sample> {
        self.value.get_or_init(|| register(&self.series, &self.empty)).lock()
    }
}

macro_rules! metrics {
    ($($(#[$doc:meta])* $name:ident,)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug)]
        pub struct $name(Metric);

        impl $name {
            /// Returns this metric with a further label, as in `with("country", "NO")`. A metric has at most 16 labels.
            #[must_use]
            pub fn with(&self, label: &str, value: &str) -> Self {
                Self(self.0.with(label, value))
            }
        }
    )*};
}

metrics! {
    /// A metric that only grows, such as the number of orders. By convention its name ends in `_total`.
    Counter,
    /// A metric that can rise and fall, such as the length of a queue.
    Gauge,
    /// A metric that counts values in buckets by their size, such as the durations of requests.
    Histogram,
}

impl Counter {
    /// Returns a handle to the counter with this name. `help` says what is counted.
    #[must_use]
    pub fn new(name: &str, help: &str) -> Self {
        Self(Metric::new(MetricType::Counter, name, help, Vec::new()))
    }

    /// Adds one.
    pub fn inc(&self) {
        self.add(1.0);
    }

    /// Adds an amount. A negative or non-finite amount is ignored.
    pub fn add(&self, amount: f64) {
        if amount >= 0.0 && amount.is_finite() {
            self.0.lock().value += amount;
        }
    }
}

impl Gauge {
    /// Returns a handle to the gauge with this name. `help` says what is measured.
    #[must_use]
    pub fn new(name: &str, help: &str) -> Self {
        Self(Metric::new(MetricType::Gauge, name, help, Vec::new()))
    }

    /// Sets the value.
    pub fn set(&self, value: f64) {
        self.0.lock().value = value;
    }

    /// Adds an amount, which may be negative.
    pub fn add(&self, amount: f64) {
        self.0.lock().value += amount;
    }
}

impl Histogram {
    /// Returns a handle to the histogram with this name. `help` says what is measured.
    ///
    /// `bounds` are the upper bounds of up to 64 buckets, in any order. All uses of a name need the same bounds.
    #[must_use]
    pub fn new(name: &str, help: &str, bounds: &[f64]) -> Self {
        let mut bounds: Vec<f64> = bounds.iter().copied().filter(|bound| bound.is_finite()).take(BUCKETS_MAX).collect();
        bounds.order_by(f64::total_cmp);
        bounds.dedup();
        let buckets = bounds.into_iter().chain([f64::INFINITY]).map(|bound| (bound, 0.0)).collect();
        Self(Metric::new(MetricType::Histogram, name, help, buckets))
    }

    /// Counts a value. A non-finite value is ignored.
    pub fn observe(&self, value: f64) {
        if value.is_finite() {
            let mut sample = self.0.lock();
            sample.value += value;
            for (_, count) in sample.buckets.iter_mut().filter(|(bound, _)| value <= *bound) {
                *count += 1.0;
            }
        }
    }
}
