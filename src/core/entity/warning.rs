//! The warnings of entities.

use std::{
    sync::LazyLock,
    time::{Duration, Instant},
};

use actinic_actors::{log_rate::LogRateLimit, report};

use super::pace;

/// Programs may name this target in their log filters.
const LOG_TARGET: &str = "actinic::entity::tenure";

/// Reports a problem that no caller learns of, at most ten times in ten seconds.
pub(crate) fn warn(is_on_cluster: bool, text: impl FnOnce() -> String) {
    if let Some(simulator) = pace::simulator() {
        simulator.note(&text());
        return;
    }
    static LINES: LazyLock<LogRateLimit> = LazyLock::new(|| LogRateLimit::new(10, Duration::from_secs(10)));
    let Some(omitted) = LINES.on_event(Instant::now()) else { return };
    let text = report::as_one_line(&text());
    tracing::warn!(target: LOG_TARGET, omitted, "{text}");
    // A worker has no `tracing` subscriber, but its error output appears at the driver.
    if is_on_cluster || !tracing::dispatcher::has_been_set() {
        eprintln!("actinic: {text}");
    }
}
