//! Keeps a thread awake while it awaits one brief call after another.
//!
//! Putting the thread to sleep and waking it takes ten times as long as such a call. So the future of the call asks its executor for
//! another poll at once. The executor runs its other tasks in between, and no poll blocks the executor.
//!
//! Invariants:
//! - A future polls again only if its wait begins soon after an answer on its thread. So an idle or lightly loaded thread never does.
//! - The thread also needs `LONE_ANSWERS_MIN` answers in a row for calls that did not overlap. So a server with many requests never polls
//!   again.
//! - After a *miss*, in which a future has polled in vain, up to `SKIPS_MAX` later futures sleep at once. So slow calls cost almost no
//!   processor time.

use std::time::{Duration, Instant};

use super::{
    context::{self, ThreadState},
    threads::worker::is_worker_thread,
};

/// The longest time between an answer and the next wait of a streak.
const GAP_MAX: Duration = Duration::from_micros(20);

/// How long a future asks for polls. It includes the time in which a sleeping worker wakes up.
const POLLING_MAX: Duration = Duration::from_micros(50);

/// The maximum number of waits that sleep at once after a miss.
const SKIPS_MAX: u32 = 256;

/// The number of lone answers in a row that show a streak. An answer is *lone* if no later wait has begun on its thread. One such answer
/// is not enough, since the last answer of overlapping calls is lone, too.
const LONE_ANSWERS_MIN: u32 = 2;

/// The recent awaits of one thread.
#[derive(Default)]
pub(super) struct AwaitStreak {
    /// The number of the wait that has begun last.
    latest_wait: u32,
    last_answer: Option<Instant>,
    /// How many of the latest answers were lone.
    lone_answers: u32,
    /// The number of waits that sleep at once before the next one polls.
    skips_left: u32,
    /// The value with which `skips_left` started after the last miss.
    skips: u32,
}

impl AwaitStreak {
    /// Records the start of a wait. Returns the time until which its future asks for polls.
    fn on_wait(&mut self, now: Instant) -> Option<Instant> {
        self.latest_wait = self.latest_wait.wrapping_add(1);
        let last_answer = self.last_answer.take()?;
        if self.lone_answers < LONE_ANSWERS_MIN || now.saturating_duration_since(last_answer) > GAP_MAX {
            return None;
        }
        if self.skips_left > 0 {
            self.skips_left -= 1;
            return None;
        }
        Some(now + POLLING_MAX)
    }

    /// Records the end of the wait with this number.
    fn on_answer(&mut self, now: Instant, number: u32, was_polling: bool) {
        self.lone_answers = if number == self.latest_wait { self.lone_answers.saturating_add(1) } else { 0 };
        self.last_answer = Some(now);
        if was_polling {
            self.skips = 0;
        }
    }

    /// Records that a future has polled until its time was up.
    fn on_miss(&mut self) {
        self.skips = (2 * self.skips).clamp(1, SKIPS_MAX);
        self.skips_left = self.skips;
    }
}

/// Whether the futures of this thread may poll again.
fn may_poll(thread: &ThreadState) -> bool {
    let engine = thread.engine();
    // On a cluster, the thread that receives the answer needs the processor.
    let is_embedded = engine.config.cluster.is_none() && !engine.threads.are_simulated;
    // Under the middleware `Requests`, a server starts the calls of many requests together, which shares the wake-ups among them.
    let is_server = thread.deferred_start.borrow().is_some();
    is_embedded && !is_server && !is_worker_thread() && context::has_no_cpu()
}

/// The role of one future in the streak of its thread.
#[derive(Clone, Copy, Default)]
pub enum StreakWait {
    #[default]
    New,
    Polling {
        number: u32,
        until: Instant,
    },
    Asleep {
        number: u32,
    },
    /// The future's thread takes no part in streaks.
    Apart,
}

impl StreakWait {
    /// Called when the future is not ready. Returns whether it must ask for another poll.
    pub fn on_pending(&mut self) -> bool {
        match *self {
            Self::New => *self = context::with_thread(Self::begin).unwrap_or(Self::Apart),
            Self::Polling { number, until } if Instant::now() >= until => {
                let _ = context::with_thread(|thread| thread.await_streak.borrow_mut().on_miss());
                *self = Self::Asleep { number };
            }
            Self::Polling { .. } | Self::Asleep { .. } | Self::Apart => {}
        }
        matches!(self, Self::Polling { .. })
    }

    fn begin(thread: &ThreadState) -> Self {
        if !may_poll(thread) {
            return Self::Apart;
        }
        let mut streak = thread.await_streak.borrow_mut();
        let until = streak.on_wait(Instant::now());
        let number = streak.latest_wait;
        match until {
            Some(until) => Self::Polling { number, until },
            None => Self::Asleep { number },
        }
    }

    /// Called when the future is ready.
    pub fn end(&mut self) {
        let was_polling = matches!(self, Self::Polling { .. });
        let number = match std::mem::take(self) {
            Self::Polling { number, .. } | Self::Asleep { number } => number,
            Self::New | Self::Apart => return,
        };
        let _ = context::with_thread(|thread| {
            thread.await_streak.borrow_mut().on_answer(Instant::now(), number, was_polling);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Copy, PartialEq)]
    enum Calls {
        Brief,
        Slow,
    }

    /// Awaits `count` calls in a row, and returns how many of them have polled.
    fn polling_waits(streak: &mut AwaitStreak, now: Instant, count: u32, calls: Calls) -> u32 {
        let mut polled = 0;
        for _ in 0..count {
            let is_polling = streak.on_wait(now).is_some();
            if is_polling {
                polled += 1;
            }
            if is_polling && calls == Calls::Slow {
                streak.on_miss();
            }
            streak.on_answer(now, streak.latest_wait, is_polling && calls == Calls::Brief);
        }
        polled
    }

    #[test]
    fn only_the_first_wait_soon_after_an_answer_polls() {
        let now = Instant::now();
        let mut streak = AwaitStreak::default();
        assert_eq!(polling_waits(&mut streak, now, LONE_ANSWERS_MIN, Calls::Brief), 0);
        assert_eq!(streak.on_wait(now), Some(now + POLLING_MAX));
        assert_eq!(streak.on_wait(now), None);

        streak.on_answer(now, streak.latest_wait, true);
        assert_eq!(streak.on_wait(now + 2 * GAP_MAX), None);
    }

    #[test]
    fn overlapping_requests_never_poll() {
        let now = Instant::now();
        for requests in [2, 64] {
            let mut streak = AwaitStreak::default();
            let begin = |streak: &mut AwaitStreak| {
                assert_eq!(streak.on_wait(now), None);
                streak.latest_wait
            };
            for _round in 0..10 {
                // Each request makes two calls, one after the other.
                let mut waits: Vec<u32> = (0..requests).map(|_| begin(&mut streak)).collect();
                for number in &mut waits {
                    streak.on_answer(now, *number, false);
                    *number = begin(&mut streak);
                }
                for number in waits {
                    streak.on_answer(now, number, false);
                }
            }
        }
    }

    #[test]
    fn slow_calls_rarely_poll_and_brief_ones_poll_again() {
        let now = Instant::now();
        let mut streak = AwaitStreak::default();
        assert!(polling_waits(&mut streak, now, 10_000, Calls::Slow) < 50);
        assert!(polling_waits(&mut streak, now, 10_000, Calls::Brief) >= 10_000 - SKIPS_MAX);
    }
}
