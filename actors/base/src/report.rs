//! Warnings about problems of which no caller learns.
//!
//! Invariant: they appear also in a process without a `tracing` subscriber. A worker has none, but its driver prints its error output.

use std::{
    io::Write as _,
    sync::LazyLock,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::{log_rate::LogRateLimit, sorted::SortedSet};

/// Warns, at most ten times in ten seconds.
pub fn warn(text: &str) {
    static LINES: LazyLock<LogRateLimit> = LazyLock::new(|| LogRateLimit::new(10, Duration::from_secs(10)));
    match LINES.on_event(Instant::now()) {
        None => {}
        Some(0) => write(text),
        Some(omitted) => write(&format!("{text} ({omitted} earlier warnings are not shown)")),
    }
}

/// Warns once in this process. The text is kept, so it may name types and options, but no values.
pub fn warn_once(text: &str) {
    static WRITTEN: Mutex<SortedSet<String>> = Mutex::new(SortedSet::new());
    if WRITTEN.lock().insert(text.to_owned()) {
        write(text);
    }
}

fn write(text: &str) {
    crate::log!(warn, "{text}");
    if !tracing::dispatcher::has_been_set() {
        let _ = writeln!(std::io::stderr(), "actinic: {text}");
    }
}
