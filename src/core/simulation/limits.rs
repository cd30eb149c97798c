//! `Limits`: counts the steps of a run, and decides when the run must be given up.

use std::cell::Cell;

use super::world::{Time, TIME_MAX};

const STEPS_MAX: u64 = 5_000_000;
/// The limit for steps without progress. It applies only to a strict test with an open request.
const STEPS_WITHOUT_PROGRESS_MAX: u64 = 100_000;
/// The steps that a tick counts in `steps`: one for the tick itself, and one for the wait before it.
const STEPS_PER_TICK: u64 = 2;
/// The number of idle ticks that count as one step of `work`.
const IDLE_TICKS_PER_WORK_STEP: u64 = 3;

#[derive(Default)]
pub(super) struct Limits {
    is_strict: bool,
    steps: Cell<u64>,
    /// The [ticks](super::tokio_tasks) that have found no task.
    idle_ticks: Cell<u64>,
    /// The value of `work` at the last progress.
    progress_at: Cell<u64>,
}

impl Limits {
    pub(super) fn new(is_strict: bool) -> Self {
        Self { is_strict, ..Self::default() }
    }

    /// A measure of the real time that the run has taken. Unlike that time, it is the same in a replay.
    pub(super) fn steps(&self) -> u64 {
        self.steps.get()
    }

    /// The number of steps, in which idle ticks have a lower weight.
    fn work(&self) -> u64 {
        let ticks = self.idle_ticks.get();
        let steps_without_ticks = self.steps().saturating_sub(STEPS_PER_TICK * ticks);
        steps_without_ticks + ticks / IDLE_TICKS_PER_WORK_STEP
    }

    pub(super) fn on_step(&self) {
        self.steps.set(self.steps() + 1);
    }

    pub(super) fn on_idle_tick(&self) {
        self.idle_ticks.set(self.idle_ticks.get() + 1);
    }

    /// Records progress: a request has begun or ended, or the trace has a new line.
    pub(super) fn on_progress(&self) {
        self.progress_at.set(self.work());
    }

    /// The reason to give up, if there is one.
    pub(super) fn find_excess(&self, now: Time, has_open_request: impl FnOnce() -> bool) -> Option<String> {
        let work_without_progress = self.work().saturating_sub(self.progress_at.get());
        let is_stalled = work_without_progress > STEPS_WITHOUT_PROGRESS_MAX;
        if self.work() > STEPS_MAX {
            Some(format!("the test has not ended after {STEPS_MAX} steps"))
        } else if now >= TIME_MAX {
            Some("the test still waits after two years".to_owned())
        } else if self.is_strict && is_stalled && has_open_request() {
            Some(format!("for {STEPS_WITHOUT_PROGRESS_MAX} steps, nothing was stored, noted or answered; if that is intended, call `note` now and then"))
        } else {
            None
        }
    }
}
