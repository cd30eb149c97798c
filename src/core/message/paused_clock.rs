//! `ClockHold`: keeps the paused clock of a Tokio test from advancing while the threads of the runtime work for the test.
//!
//! A paused clock jumps to the next timer as soon as its thread is idle, so each timeout would expire. The clock stands still while a
//! task of `spawn_blocking` runs, so the hold is such a task.

use std::sync::mpsc;

/// The clock can advance again when this is dropped.
pub(super) struct ClockHold {
    _release: mpsc::Sender<()>,
}

impl ClockHold {
    pub(super) fn if_paused() -> Option<Self> {
        let tokio_before = tokio::time::Instant::now();
        let real_before = std::time::Instant::now();
        // Spins until the real clock advances. Tokio's clock has then advanced too, unless it is paused.
        while std::time::Instant::now() == real_before {}
        if tokio::time::Instant::now() != tokio_before {
            return None;
        }
        let (release, released) = mpsc::channel();
        tokio::task::spawn_blocking(move || released.recv());
        Some(Self { _release: release })
    }
}
