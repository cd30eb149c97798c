//! The scheduling class of a task: the options that must be equal for tasks to share a lease.

use std::time::Duration;

use actinic_actors_base::options::{RunSettings, TaskOptions, MAX_RETRIES_DEFAULT};
use actinic_actors_wire::protocol::ClassSpec;

pub(super) fn class_of(options: Option<&TaskOptions>) -> ClassSpec {
    let default = TaskOptions::default();
    let options = options.unwrap_or(&default);
    let strategy = options.strategy.clone();
    let mut labels = options.labels.clone();
    // All time limits become the same value, so that tasks with different limits can share their workers.
    RunSettings::change(&mut labels, |settings| {
        if settings.time_limit.is_some() {
            settings.time_limit = Some(Duration::ZERO);
        }
    });
    let retriable = options.max_retries.unwrap_or(MAX_RETRIES_DEFAULT) > 0;
    ClassSpec { demand: options.resources(), strategy, labels, near: None, retriable }
}
