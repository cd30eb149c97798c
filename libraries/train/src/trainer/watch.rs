//! Detects a run that continues but is not healthy: ranks that hang, and metrics that are not finite. This module is a core: it uses no
//! clock, thread or socket.

use std::{collections::BTreeSet, time::Duration};

use super::{rank::Pulse, Checkpoint, Report};
use actinic::library::ThreadTimes;

/// A thread counts as computing if its turns on a processor last at least this long on average. A polling thread has shorter turns.
const COMPUTING_TURN_MIN: Duration = Duration::from_micros(300);

/// Whether a thread computes on a crowded machine. Such a thread mostly waits for a processor, and uses each turn that it gets.
fn is_starved(before: ThreadTimes, after: ThreadTimes, timeout: Duration) -> bool {
    let running = after.running.saturating_sub(before.running);
    let waiting = after.waiting.saturating_sub(before.waiting);
    let turns = after.turns.saturating_sub(before.turns);
    let is_mostly_runnable = running + waiting > timeout / 2;
    is_mostly_runnable && running >= COMPUTING_TURN_MIN.mul_f64(turns as f64)
}

/// Whether a rank has made no progress between two of its pulses.
fn is_idle(before: &Pulse, after: &Pulse, timeout: Duration) -> bool {
    let has_computed = match (before.cpu_time, after.cpu_time) {
        (Some(before), Some(after)) => after > before + timeout / 10,
        // Without a measurement, the rank counts as working.
        _ => true,
    };
    let has_starved_thread = after.threads.iter().any(|(thread, times_after)| {
        let times_before = before.threads.get(thread).copied().unwrap_or_default();
        is_starved(times_before, *times_after, timeout)
    });
    let has_used_worker = before.events != after.events || after.is_in_operation();
    !has_used_worker && !has_computed && !has_starved_thread
}

/// The time of the last progress, and the pulses of all ranks at that time.
#[derive(Default)]
pub(super) struct Stall(Option<(Duration, Vec<Pulse>)>);

impl Stall {
    /// Returns whether no rank has made progress for the timeout.
    pub(super) fn on_pulses(&mut self, now: Duration, pulses: Vec<Pulse>, timeout: Duration) -> bool {
        if let Some((since, earlier)) = &self.0 {
            let are_all_idle = earlier.iter().zip(&pulses).all(|(before, after)| is_idle(before, after, timeout));
            if are_all_idle {
                return now >= *since + timeout;
            }
        }
        self.0 = Some((now, pulses));
        false
    }
}

/// The checkpoints that a run keeps.
pub(super) struct Kept {
    pub(super) last: Option<Checkpoint>,
    /// The last checkpoint with finite metrics, unless that is `last`.
    pub(super) finite: Option<Checkpoint>,
    is_last_finite: bool,
    /// The metrics that were NaN or infinite in their latest report.
    not_finite: BTreeSet<String>,
}

impl Kept {
    pub(super) fn new(last: Option<Checkpoint>, finite: Option<Checkpoint>) -> Self {
        // `finite` is set only if `last` is not finite.
        Self { is_last_finite: finite.is_none(), last, finite, not_finite: BTreeSet::new() }
    }

    /// Records a report. Returns the name of a metric that has just diverged: it is not finite at the report's checkpoint, while all
    /// metrics were finite at the previous checkpoint.
    pub(super) fn on_report(&mut self, report: &Report) -> Option<String> {
        for (name, value) in &report.metrics {
            if value.is_finite() {
                self.not_finite.remove(name);
            } else {
                self.not_finite.insert(name.clone());
            }
        }
        let checkpoint = report.checkpoint.clone()?;
        let previous = self.last.replace(checkpoint);
        let was_finite = self.is_last_finite;
        self.is_last_finite = self.not_finite.is_empty();
        if self.is_last_finite {
            self.finite = None;
        } else if was_finite && previous.is_some() {
            self.finite = previous;
            return self.not_finite.first().cloned();
        }
        None
    }
}
