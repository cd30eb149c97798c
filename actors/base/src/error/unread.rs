//! Logs the error of a task or call if no code has read it when its last copy is dropped.

use std::{
    io::Write as _,
    sync::{atomic::Ordering, LazyLock},
    time::{Duration, Instant},
};

use super::{Failure, TaskError, TaskErrorKind};
use crate::{
    log_rate::LogRateLimit,
    report,
    text::{shortened, REASON_BYTES_MAX},
};

/// The second limit is for panics, so that other errors cannot hide them.
static LINES: LazyLock<[LogRateLimit; 2]> =
    LazyLock::new(|| [(); 2].map(|()| LogRateLimit::new(10, Duration::from_secs(10))));

impl TaskError {
    /// The error becomes a result at its owner. A cancel and a shutdown are no failures, and the loss of an actor has its own report.
    #[doc(hidden)]
    pub fn mark_unread(&self) {
        use TaskErrorKind as K;
        let is_exempt = self.is_cancelled() || matches!(self.kind(), K::NoRuntime { .. } | K::ActorUnavailable { .. });
        self.0.is_unread.store(!is_exempt, Ordering::Relaxed);
    }

    #[doc(hidden)]
    pub fn mark_read(&self) {
        self.0.is_unread.store(false, Ordering::Relaxed);
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_unread(&self) -> bool {
        self.0.is_unread.load(Ordering::Relaxed)
    }

    /// A copy for a reader.
    #[doc(hidden)]
    #[must_use]
    pub fn read(&self) -> Self {
        self.mark_read();
        self.clone()
    }
}

impl Drop for Failure {
    fn drop(&mut self) {
        if let TaskErrorKind::ActorDied { actor, method, .. } = &self.kind {
            if *self.is_unread.get_mut() && !report::is_built_in(actor) {
                let text = || format!("dead letter, reported once for each method: {}", self.kind);
                report::warn_once_for(method, text);
            }
            return;
        }
        let is_panic = matches!(self.kind, TaskErrorKind::Panicked { .. });
        let Some(omitted) =
            self.is_unread.get_mut().then(|| LINES[usize::from(is_panic)].on_event(Instant::now())).flatten()
        else {
            return;
        };
        let error = shortened(&self.kind.to_string(), REASON_BYTES_MAX);
        if tracing::enabled!(target: crate::log_target!(), tracing::Level::ERROR) {
            return crate::log!(error, error, omitted, "unread error");
        }
        let more = if omitted > 0 { format!(" ({omitted} earlier ones are not shown)") } else { String::new() };
        let _ = writeln!(std::io::stderr(), "actinic: unread error{more}: {error}");
    }
}
