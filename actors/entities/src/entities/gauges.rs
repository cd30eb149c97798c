//! The metrics of the ledgers in this process. `docs/reference/metrics.md` lists them.
//!
//! The metrics change only when a ledger changes. A gauge for an age holds the start time, which a scrape converts to the age. So the age
//! grows even in a stalled host.

use std::sync::{Arc, LazyLock};

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_wire::state::metrics::{register, Sample, Series};
use parking_lot::Mutex;

use super::core::ledger::{Backlog, UnixMs};

struct Metric(Arc<Mutex<Sample>>);

impl Metric {
    fn new(name: &str, help: &str, labels: &[(&str, &str)]) -> Self {
        let (series, empty) = Series::of_runtime(name, help, labels, 0.0);
        Self(register(&series, &empty))
    }

    fn add(&self, amount: f64) {
        self.0.lock().value += amount;
    }

    fn set(&self, value: f64) {
        self.0.lock().value = value;
    }
}

/// A gauge that holds the earliest of the times that the ledgers report, or zero if there is none.
struct Earliest {
    metric: Metric,
    /// The number of ledgers that report each time.
    counts: SortedMap<UnixMs, usize>,
}

impl Earliest {
    fn replace(&mut self, old: Option<UnixMs>, new: Option<UnixMs>) {
        let Self { metric, counts } = self;
        if let Some(new) = new {
            *counts.entry(new).or_default() += 1;
        }
        if let Some(old) = old
            && let Some(count) = counts.remove(&old)
            && count > 1
        {
            counts.insert(old, count - 1);
        }
        let earliest = counts.keys().next().copied().unwrap_or(0);
        metric.set(earliest as f64);
    }
}

struct Metrics {
    waiting: Metric,
    set_aside: Metric,
    oldest_message: Earliest,
    first_reminder: Earliest,
    late_reminders: Metric,
    storage_errors: Metric,
}

static METRICS: LazyLock<Mutex<Metrics>> = LazyLock::new(|| {
    let messages = |state| Metric::new("messages", "Stored messages that have not taken effect.", &[("state", state)]);
    let earliest = |name, help| Earliest { metric: Metric::new(name, help, &[]), counts: SortedMap::new() };
    Mutex::new(Metrics {
        waiting: messages("WAITING"),
        set_aside: messages("SET_ASIDE"),
        oldest_message: earliest("message_age_since_ms", "The age of the oldest waiting message."),
        first_reminder: earliest("reminder_delay_since_ms", "How long the earliest reminder is overdue."),
        late_reminders: Metric::new("reminders_late_total", "Reminders that have fired over a second late.", &[]),
        storage_errors: Metric::new("storage_errors_total", "Failed requests to the storage of entities.", &[]),
    })
});

pub fn count_storage_error() {
    METRICS.lock().storage_errors.add(1.0);
}

/// The contribution of one ledger to the metrics. Dropping the share removes it.
pub struct Share(Backlog);

impl Share {
    pub fn new(backlog: Backlog) -> Self {
        LazyLock::force(&METRICS);
        let mut share = Self(Backlog::default());
        share.set(backlog);
        share
    }

    pub fn set(&mut self, new: Backlog) {
        let old = std::mem::replace(&mut self.0, new);
        if old != new {
            let mut metrics = METRICS.lock();
            metrics.waiting.add(new.waiting as f64 - old.waiting as f64);
            metrics.set_aside.add(new.set_aside as f64 - old.set_aside as f64);
            metrics.oldest_message.replace(old.waiting_since, new.waiting_since);
            metrics.first_reminder.replace(old.first_reminder, new.first_reminder);
            metrics.late_reminders.add(new.late_reminders.saturating_sub(old.late_reminders) as f64);
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(Backlog::default());
    }
}
