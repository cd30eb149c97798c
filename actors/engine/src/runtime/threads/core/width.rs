//! Decides how many workers run the turns of actors.
//!
//! A call that passes to another core costs several cache misses, which is more than a brief method takes. So actors that only exchange
//! messages are fastest on one thread, while independent ones gain from each core. The queues do not show which case applies.
//! This core finds out by *trials*: for one window of ticks it allows one worker more or less, and keeps the better number. After each
//! trial that loses, the pause before the next one doubles. Long calls always gain from further workers, so they need no trial.

use std::time::Duration;

/// The ticks over which a rate is measured.
pub(super) const WINDOW_TICKS: u32 = 8;
/// Calls are *brief* if a worker ends this number of them in a second.
const BRIEF_RATE: f64 = 250_000.0;
/// A further worker is kept only if it adds more than this share of the rate of one worker.
const GAIN_MIN: f64 = 0.2;
/// The bounds of the number of windows between two trials.
const PAUSE_MIN: u32 = 16;
const PAUSE_MAX: u32 = 128;

/// What the workers have done in one window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The end of the window.
    at: Duration,
    /// The number of calls and tasks that have ended.
    ended: u64,
    /// The number of workers that have ended a significant share of these calls and tasks.
    pub(super) busy: usize,
}

impl Tally {
    /// `ended` has the number of ended calls and tasks of each worker.
    #[must_use]
    pub fn of(at: Duration, ended: &[u64]) -> Self {
        let most = ended.iter().copied().max().unwrap_or(0);
        let significance_bound = most / 8;
        let busy = ended.iter().filter(|&&count| count > significance_bound).count();
        Self { at, ended: ended.iter().sum(), busy }
    }
}

/// A number of workers, and the calls that they have ended in a second.
#[derive(Clone, Copy, Debug)]
struct Measurement {
    limit: usize,
    rate: f64,
}

#[derive(Debug, Default)]
pub(super) struct Width {
    /// The number of workers that should run brief calls. `None` if calls are long or rare.
    limit: Option<usize>,
    latest: Tally,
    /// During a trial: the measurement before the trial.
    before: Option<Measurement>,
    /// Whether the present or next trial allows one worker more, rather than one less.
    tries_more: bool,
    pause: u32,
    windows_left: u32,
}

impl Width {
    pub(super) fn limit(&self) -> Option<usize> {
        self.limit
    }

    /// Adjusts the limit at the end of a window.
    pub(super) fn on_window(&mut self, now: Tally, cpus: usize) {
        let earlier = std::mem::replace(&mut self.latest, now);
        let seconds = now.at.saturating_sub(earlier.at).as_secs_f64().max(1e-6);
        let rate = now.ended as f64 / seconds;
        let limit = self.limit.unwrap_or(now.busy).max(1);
        if let Some(before) = self.before.take() {
            self.limit = Some(self.judge(before, Measurement { limit, rate }));
            return;
        }
        let are_calls_long = rate < BRIEF_RATE * limit as f64;
        let has_no_choice = limit == 1 && cpus <= 1;
        if are_calls_long {
            self.windows_left = 0;
            self.tries_more = false;
            self.limit = None;
        } else if self.windows_left > 0 || has_no_choice {
            self.windows_left = self.windows_left.saturating_sub(1);
            self.limit = Some(limit);
        } else {
            let can_add_worker = limit < cpus;
            let is_at_minimum = limit == 1;
            self.tries_more = is_at_minimum || (self.tries_more && can_add_worker);
            self.before = Some(Measurement { limit, rate });
            self.limit = Some(if self.tries_more { limit + 1 } else { limit - 1 });
        }
    }

    /// Ends a trial: returns the better of the two limits, and sets the pause and the direction of the next trial.
    fn judge(&mut self, before: Measurement, tried: Measurement) -> usize {
        let (fewer, more) = if self.tries_more { (before, tried) } else { (tried, before) };
        let rate_to_beat = fewer.rate * (1.0 + GAIN_MIN / fewer.limit as f64);
        let best = if more.rate > rate_to_beat { more.limit } else { fewer.limit };
        let goes_on = best == tried.limit && best > 1;
        self.pause = if goes_on { 0 } else { (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX) };
        self.windows_left = self.pause;
        if !goes_on {
            self.tries_more = !self.tries_more;
        }
        best
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of workers in each of 1,000 windows of a millisecond. `calls(window, workers)` is the number of calls ended in a window.
    fn widths(cpus: usize, calls: impl Fn(u32, usize) -> u64) -> Vec<usize> {
        let mut width = Width::default();
        let mut now = Tally::default();
        let mut widths = Vec::new();
        for window in 0..1_000 {
            let awake = width.limit().unwrap_or(cpus);
            now = Tally { at: now.at + Duration::from_millis(1), ended: calls(window, awake), busy: awake };
            width.on_window(now, cpus);
            widths.push(awake);
        }
        widths
    }

    fn share_of(width: usize, all: &[usize]) -> f64 {
        all.iter().filter(|awake| **awake == width).count() as f64 / all.len() as f64
    }

    #[test]
    fn brief_calls_get_as_many_workers_as_gain() {
        for (cpus, useful) in [(1, 1), (2, 1), (2, 2), (8, 1), (8, 3), (8, 8), (64, 20)] {
            let all = widths(cpus, |_, awake| 4_000 * awake.min(useful) as u64);
            assert!(share_of(useful, &all[200..]) > 0.95, "{useful} of {cpus}: {all:?}");
        }
    }

    #[test]
    fn long_calls_get_all_workers_at_once() {
        let all = widths(8, |window, awake| if window < 500 { 4_000 } else { 40 * awake as u64 });
        assert_eq!(all[500], 1);
        assert_eq!(share_of(8, &all[502..]), 1.0);
    }
}
