//! Logs the error of a task or call if no code has read it when its last copy is dropped.

use std::{
    io::Write as _,
    sync::{
        atomic::{AtomicBool, Ordering},
        LazyLock,
    },
    time::{Duration, Instant},
};

use super::{Failure, KnownCause, TaskError, TaskErrorKind};
use crate::{
    log_rate::LogRateLimit,
    report,
    text::{shortened, REASON_BYTES_MAX},
};

/// The rate limits for ordinary errors and for panics. They are separate, so that ordinary errors cannot hide a panic.
static ERROR_LINES: LazyLock<LogRateLimit> = LazyLock::new(new_rate_limit);
static PANIC_LINES: LazyLock<LogRateLimit> = LazyLock::new(new_rate_limit);

fn new_rate_limit() -> LogRateLimit {
    const LINES_MAX: u32 = 10;
    LogRateLimit::new(LINES_MAX, Duration::from_secs(10))
}

/// Whether any code has read an error. Several calls can share one error, and then share these flags.
#[derive(Default)]
pub(super) struct Reading {
    /// Whether the error is due to be logged: it has had no reader since it last became a result.
    is_due: AtomicBool,
    /// Whether the error has ever had a reader. The flag stays set, also if the error later becomes the result of another call.
    has_reader: AtomicBool,
}

impl TaskError {
    /// Marks the error as due to be logged. The owner of a result calls this when the error becomes that result. Cancellations and
    /// shutdowns are exempt, since they are not failures. The loss of an actor is exempt, since it has its own report.
    #[doc(hidden)]
    pub fn mark_unread(&self) {
        use TaskErrorKind as K;
        let is_shutdown = matches!(self.kind(), K::NoRuntime { .. }) && !KnownCause::Drain.explains(self);
        let is_exempt = self.is_cancelled() || is_shutdown || matches!(self.kind(), K::ActorUnavailable { .. });
        self.0.reading.is_due.store(!is_exempt, Ordering::Relaxed);
    }

    #[doc(hidden)]
    pub fn mark_read(&self) {
        self.0.reading.has_reader.store(true, Ordering::Relaxed);
        self.0.reading.is_due.store(false, Ordering::Relaxed);
    }

    /// Whether the error still waits for its first reader.
    #[doc(hidden)]
    #[must_use]
    pub fn is_unread(&self) -> bool {
        let Reading { is_due, has_reader } = &self.0.reading;
        is_due.load(Ordering::Relaxed) && !has_reader.load(Ordering::Relaxed)
    }

    /// Whether any code has read the error, such as a task that has it as an argument.
    #[doc(hidden)]
    #[must_use]
    pub fn was_read(&self) -> bool {
        self.0.reading.has_reader.load(Ordering::Relaxed)
    }

    /// Marks the error as read, and returns a copy for the reader.
    #[doc(hidden)]
    #[must_use]
    pub fn read(&self) -> Self {
        self.mark_read();
        self.clone()
    }
}

impl Drop for Failure {
    fn drop(&mut self) {
        let is_due = *self.reading.is_due.get_mut();
        if !is_due {
            return;
        }
        if let TaskErrorKind::ActorDied { actor, method, .. } = &self.kind {
            if !report::is_built_in(actor) {
                let text = || format!("dead letter, reported once for each method: {}", self.kind);
                report::warn_once_for(method, text);
            }
            return;
        }
        let is_panic = matches!(self.kind, TaskErrorKind::Panicked { .. });
        let rate_limit = if is_panic { &PANIC_LINES } else { &ERROR_LINES };
        let Some(omitted) = rate_limit.on_event(Instant::now()) else { return };
        let error = shortened(&self.to_string(), REASON_BYTES_MAX);
        if tracing::enabled!(tracing::Level::ERROR) {
            tracing::error!(error, omitted, "unread error");
            return;
        }
        let more = if omitted > 0 { format!(" ({omitted} earlier ones are not shown)") } else { String::new() };
        let _ = writeln!(std::io::stderr(), "actinic: unread error{more}: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_stays_read_when_it_becomes_a_second_result() {
        let error = TaskError::failed("order", "node", "sold out".into());
        error.mark_unread();
        assert!(error.is_unread());
        drop(error.read());
        error.mark_unread();
        assert!(!error.is_unread());
        error.mark_read();
    }
}
