//! The warnings of entities.

use std::{
    sync::LazyLock,
    time::{Duration, Instant},
};

use actinic_actors::{log_rate::LogRateLimit, report};

use super::pace;

/// Reports a problem that no caller learns of, at most ten times in ten seconds.
pub(crate) fn warn(text: impl FnOnce() -> String) {
    if let Some(simulator) = pace::simulator() {
        simulator.note(&text());
        return;
    }
    static LINES: LazyLock<LogRateLimit> = LazyLock::new(|| LogRateLimit::new(10, Duration::from_secs(10)));
    let Some(omitted) = LINES.on_event(Instant::now()) else { return };
    let text = report::as_one_line(&text());
    tracing::warn!(omitted, "{text}");
    if !tracing::dispatcher::has_been_set() {
        eprintln!("actinic: {text}");
    }
}
