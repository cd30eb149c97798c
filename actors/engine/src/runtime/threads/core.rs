//! Decides when a worker thread is woken or added.
//!
//! At each tick the monitor passes a view of the run queue, and carries out the effects. While work waits, there is soon a thread for
//! each CPU; the thread that submits the work counts as one. Further threads are added only if no work starts. The core sees whether
//! work starts, but not why it stalls. So a method that blocks in foreign code is handled like one that blocks in `get`. The cost is an
//! additional thread from time to time.
//!
//! If more workers compute than there are CPUs, a further worker adds no throughput. Then the core adds one only after [`CPU_BOUND_TICKS`]
//! without progress. Otherwise a thousand actors with methods of a millisecond would get a thread each.
//!
//! Many threads can still be added while all workers are blocked, for example on the allocator's lock while its holder is descheduled. So
//! while a [crowd](ThreadPoolView::crowd) of workers computes, these workers go to sleep one after the other, at the ends of their turns.
//!
//! In an embedded runtime, turns that keep waiting get a thread for each CPU, unless fewer threads are faster (`core/width.rs`).
//!
//! Each tick takes processor time from the work. So the monitor ticks less often while a web server starts its own calls, and while the
//! tasks of an embedded runtime hold all its CPUs. A thread that blocks wakes the monitor at once.
//!
//! Invariant: the ticks continue while a turn waits, or while a task waits and a permit is free. After a bounded number of ticks without
//! progress, a worker is woken. If no worker sleeps or is about to run, a worker is added instead, up to the limit. The same holds if no
//! thread polls the connections to other processes.

mod width;

use std::time::Duration;

pub use self::width::Tally;
use self::width::{Width, WINDOW_TICKS};
use crate::runtime::threads::leader::PollerState;

/// The number of ticks without progress after which a worker is woken or added, even if the other workers use all CPUs.
pub const CPU_BOUND_TICKS: u32 = 64;

/// The number of ticks without progress after which the work counts as stalled.
const STALLED_TICKS_MIN: u32 = 2;

/// The factor by which the tick interval grows while there is no activity.
const QUIET_SLOWDOWN: u32 = 4;

/// The factor by which the tick interval grows while the work needs no monitor.
const SLOWDOWN: u32 = 8;

/// The number of [saturated](ThreadPoolView::is_saturated) ticks in a row after which the work probably needs no monitor.
const SATURATED_TICKS_MIN: u32 = 16;

/// The state of the thread pool at a tick.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThreadPoolView {
    /// A task is in a queue from which any worker can take it.
    pub tasks_waiting: bool,
    /// A turn is queued.
    pub turns_waiting: bool,
    /// Free CPU permits.
    pub permits_free: i64,
    /// A counter that grows while workers start tasks or turns.
    pub progress: u64,
    /// All worker threads.
    pub threads: usize,
    /// The whole CPUs of the process.
    pub cpus: usize,
    /// Sleeping worker threads.
    pub parked: usize,
    /// Worker threads that are searching for work.
    pub searching: usize,
    /// Worker threads that were woken or started, and that the operating system has not run since.
    pub awaiting_cpu: usize,
    /// Worker threads that run or wait for a CPU, as last counted. Zero if unknown.
    pub computing: usize,
    /// Work was moved out of a LIFO slot since the last tick.
    pub lifo_slot_moved: bool,
    /// Since the last tick, a web server has started the work of a round of requests itself. It will probably do so again.
    pub has_round: bool,
    /// Whether a thread polls the connections to other processes.
    pub lead: PollerState,
    /// What the workers have done in this window. Set only in an embedded runtime, if [`ThreadPoolCore::wants_tally`] is true.
    pub tally: Option<Tally>,
    /// Whether the runtime has no cluster. In a cluster, the ticks also send the waiting messages.
    pub is_embedded: bool,
}

impl ThreadPoolView {
    /// The number of computing workers that counts as too many. The margin above the CPUs keeps workers from resting and waking in turn.
    #[must_use]
    pub fn crowd(&self) -> usize {
        self.cpus + 5
    }

    /// Whether only tasks wait, and none of them has a free CPU. A further worker could then run nothing.
    fn is_saturated(&self) -> bool {
        let tasks_lack_cpus = self.tasks_waiting && self.permits_free <= 0;
        let has_other_work = self.turns_waiting || self.lifo_slot_moved;
        self.is_embedded && tasks_lack_cpus && !has_other_work
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThreadPoolEffect {
    /// Wake a sleeping worker.
    Wake,
    /// Start another worker thread.
    Spawn,
    /// Make one worker sleep, although turns wait.
    Rest,
    /// Run the next tick after this time.
    TickAgain(Duration),
    /// Sleep until work is submitted.
    Sleep,
    /// Work waits, but the maximum number of threads is reached. Reported once each time that the limit is reached.
    AtLimit,
}

/// The number of stalled ticks at the thread limit after which the work counts as starved. They take about a second.
pub const STARVED_TICKS: u32 = 5_000;

/// Limits and intervals.
#[derive(Clone, Copy, Debug)]
pub struct ThreadPoolLimits {
    /// The maximum number of worker threads.
    pub threads_max: usize,
    /// The interval of the ticks during activity.
    pub tick_interval: Duration,
    /// The number of ticks without activity before the monitor sleeps.
    pub idle_ticks: u32,
    /// As `idle_ticks`, if there was no activity since the monitor's last sleep.
    pub idle_ticks_after_sleep: u32,
}

impl ThreadPoolLimits {
    /// The limits for a worker process. Hundreds of such processes can share a few processors, so their monitors sleep early.
    #[must_use]
    pub fn for_worker(self) -> Self {
        Self { idle_ticks: 6, idle_ticks_after_sleep: 1, ..self }
    }
}

impl Default for ThreadPoolLimits {
    fn default() -> Self {
        Self {
            threads_max: 8_192,
            tick_interval: Duration::from_micros(100),
            idle_ticks: 50,
            idle_ticks_after_sleep: 50,
        }
    }
}

/// A series of ticks over which the rate of calls is measured. Only ticks with progress count.
#[derive(Clone, Copy, Debug, Default)]
struct Window {
    ticks: u32,
    ticks_with_waiting_turns: u32,
}

#[derive(Debug)]
pub struct ThreadPoolCore {
    limits: ThreadPoolLimits,
    last_progress: u64,
    stalled_ticks: u32,
    quiet_ticks: u32,
    saturated_ticks: u32,
    at_limit: bool,
    width: Width,
    window: Window,
    /// The number of workers that were awake in the last window, but blocked or in long calls. They do not count towards the width's limit.
    occupied: usize,
}

impl ThreadPoolCore {
    #[must_use]
    pub fn new(limits: ThreadPoolLimits) -> Self {
        Self {
            limits,
            last_progress: 0,
            stalled_ticks: 0,
            quiet_ticks: 0,
            saturated_ticks: 0,
            at_limit: false,
            width: Width::default(),
            window: Window::default(),
            occupied: 0,
        }
    }

    /// Whether work is waiting in vain for another thread. This is `true` once every [`STARVED_TICKS`] of such a stall.
    #[must_use]
    pub fn is_starved(&self) -> bool {
        self.at_limit && self.stalled_ticks > 0 && self.stalled_ticks.is_multiple_of(STARVED_TICKS)
    }

    /// Whether the next tick ends a window.
    #[must_use]
    pub fn wants_tally(&self) -> bool {
        self.window.ticks >= WINDOW_TICKS
    }

    /// One tick of the monitor.
    pub fn on_tick(&mut self, view: ThreadPoolView, effects: &mut Vec<ThreadPoolEffect>) {
        let progressed = view.progress != self.last_progress;
        self.last_progress = view.progress;
        let runnable = view.turns_waiting || (view.tasks_waiting && view.permits_free > 0);
        let has_activity = runnable || progressed || view.lifo_slot_moved || view.tasks_waiting;
        let quiet = !has_activity && view.lead == PollerState::Led;
        self.quiet_ticks = if quiet { self.quiet_ticks + 1 } else { 0 };
        self.stalled_ticks = if runnable && !progressed { self.stalled_ticks + 1 } else { 0 };
        self.saturated_ticks = if view.is_saturated() { self.saturated_ticks.saturating_add(1) } else { 0 };

        let has_backlog = self.measure(view, progressed);
        let awake = view.threads.saturating_sub(view.parked + self.occupied);
        let width_applies = self.stalled_ticks < STALLED_TICKS_MIN && !view.tasks_waiting;
        let lacks_threads = view.parked == 0 && view.threads < view.cpus.min(self.limits.threads_max);
        // A received task is left to the thread that received it, unless that thread is already running something.
        let needs_worker = runnable && view.searching == 0 && view.lead != PollerState::Busy;
        if width_applies
            && let Some(limit) = self.width.limit()
            && awake >= limit
        {
            if view.tally.is_some() && awake > limit {
                effects.push(ThreadPoolEffect::Rest);
            }
        } else if has_backlog && lacks_threads {
            self.add(view, effects);
        } else if needs_worker {
            self.add_worker_if_stalled(view, progressed, effects);
        } else if view.lead == PollerState::NeedsLeader {
            self.appoint_poller(view, effects);
        }
        if self.quiet_ticks > self.limits.idle_ticks {
            // The count restarts so that the monitor sleeps again after only `idle_ticks_after_sleep` quiet ticks.
            self.quiet_ticks = self.limits.idle_ticks.saturating_sub(self.limits.idle_ticks_after_sleep);
            effects.push(ThreadPoolEffect::Sleep);
        } else {
            effects.push(ThreadPoolEffect::TickAgain(self.interval(view)));
        }
    }

    /// Counts this tick in the window, or ends the window. Returns whether a window has ended in which turns waited most of the time.
    fn measure(&mut self, view: ThreadPoolView, progressed: bool) -> bool {
        if !self.wants_tally() {
            if progressed {
                self.window.ticks += 1;
                if view.turns_waiting {
                    self.window.ticks_with_waiting_turns += 1;
                }
            }
            return false;
        }
        let window = std::mem::take(&mut self.window);
        let Some(tally) = view.tally else { return false };
        self.occupied = view.threads.saturating_sub(view.parked + tally.busy);
        self.width.on_window(tally, view.cpus);
        2 * window.ticks_with_waiting_turns > window.ticks
    }

    /// Records that a thread is about to block, so that the next tick acts without waiting for a stall.
    pub fn on_blocked(&mut self) {
        self.stalled_ticks = self.stalled_ticks.max(STALLED_TICKS_MIN);
        self.quiet_ticks = 0;
        self.saturated_ticks = 0;
    }

    fn add_worker_if_stalled(&mut self, view: ThreadPoolView, progressed: bool, effects: &mut Vec<ThreadPoolEffect>) {
        if view.computing > view.cpus && self.stalled_ticks < CPU_BOUND_TICKS {
            let is_crowded = view.computing >= view.crowd() && view.awaiting_cpu == 0;
            if is_crowded {
                effects.push(ThreadPoolEffect::Rest);
            }
            return;
        }
        // The thread that submits the work uses one of the CPUs.
        let has_unused_cpu = view.threads + 1 < view.cpus.min(self.limits.threads_max);
        let is_stalled = !progressed && self.stalled_ticks >= STALLED_TICKS_MIN;
        if view.parked > 0 {
            effects.push(ThreadPoolEffect::Wake);
        } else if view.threads == 0 || has_unused_cpu || is_stalled {
            self.add(view, effects);
        }
    }

    /// Wakes or adds a worker to poll the connections.
    fn appoint_poller(&mut self, view: ThreadPoolView, effects: &mut Vec<ThreadPoolEffect>) {
        if view.parked > 0 {
            effects.push(ThreadPoolEffect::Wake);
        } else {
            self.add(view, effects);
        }
    }

    fn add(&mut self, view: ThreadPoolView, effects: &mut Vec<ThreadPoolEffect>) {
        if view.awaiting_cpu > 0 {
            // A thread that is about to run will take the work. On a busy machine, each further thread would delay it more.
            return;
        }
        if view.threads < self.limits.threads_max {
            self.at_limit = false;
            self.stalled_ticks = 0;
            effects.push(ThreadPoolEffect::Spawn);
        } else if !self.at_limit {
            self.at_limit = true;
            effects.push(ThreadPoolEffect::AtLimit);
        }
    }

    /// The time until the next tick. It is longer if there is no activity or the work needs no monitor, since each tick takes a processor
    /// from another thread.
    fn interval(&self, view: ThreadPoolView) -> Duration {
        let server_starts_work = view.has_round && self.stalled_ticks == 0 && view.lead == PollerState::Led;
        if server_starts_work || self.saturated_ticks >= SATURATED_TICKS_MIN {
            self.limits.tick_interval * SLOWDOWN
        } else if self.quiet_ticks > self.limits.idle_ticks / 2 {
            self.limits.tick_interval * QUIET_SLOWDOWN
        } else {
            self.limits.tick_interval
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tick(core: &mut ThreadPoolCore, view: ThreadPoolView) -> Vec<ThreadPoolEffect> {
        let mut effects = Vec::new();
        core.on_tick(view, &mut effects);
        effects
    }

    fn busy() -> ThreadPoolView {
        ThreadPoolView { tasks_waiting: true, permits_free: 1, threads: 2, ..ThreadPoolView::default() }
    }

    #[test]
    fn the_monitor_of_an_idle_worker_sleeps_again_at_once() {
        let mut core = ThreadPoolCore::new(ThreadPoolLimits::default().for_worker());
        let ticks_before_sleep = [1, 1, 2].map(|progress| {
            let view = ThreadPoolView { progress, ..ThreadPoolView::default() };
            (0..100).take_while(|_| tick(&mut core, view) != [ThreadPoolEffect::Sleep]).count()
        });
        // The second round has no new progress, so the monitor sleeps again early.
        assert_eq!(ticks_before_sleep, [7, 1, 7]);
    }

    #[test]
    fn rounds_of_a_server_slow_the_ticks_unless_work_stalls() {
        let limits = ThreadPoolLimits::default();
        let mut core = ThreadPoolCore::new(limits);
        let after = |factor| Some(ThreadPoolEffect::TickAgain(limits.tick_interval * factor));
        let in_round = |progress| ThreadPoolView { progress, has_round: true, ..busy() };
        let without_round = |progress| ThreadPoolView { progress, has_round: false, ..busy() };
        assert_eq!(tick(&mut core, in_round(1)).pop(), after(SLOWDOWN));
        assert_eq!(tick(&mut core, without_round(2)).pop(), after(1));
        assert_eq!(tick(&mut core, in_round(3)).pop(), after(SLOWDOWN));
        // The progress is unchanged, so the work stalls.
        assert_eq!(tick(&mut core, in_round(3)).pop(), after(1));
    }

    #[test]
    fn tasks_on_all_cpus_slow_the_ticks_until_other_work_waits() {
        let limits = ThreadPoolLimits::default();
        let after = |factor| Some(ThreadPoolEffect::TickAgain(limits.tick_interval * factor));
        let saturated = ThreadPoolView { permits_free: 0, is_embedded: true, ..busy() };
        let others = [
            ThreadPoolView { turns_waiting: true, ..saturated },
            ThreadPoolView { permits_free: 1, ..saturated },
            ThreadPoolView { lifo_slot_moved: true, ..saturated },
            ThreadPoolView { is_embedded: false, ..saturated },
        ];
        let mut core = ThreadPoolCore::new(limits);
        for other in others {
            for _ in 1..SATURATED_TICKS_MIN {
                assert_eq!(tick(&mut core, saturated).pop(), after(1));
            }
            assert_eq!(tick(&mut core, saturated).pop(), after(SLOWDOWN));
            assert_eq!(tick(&mut core, other).pop(), after(1));
        }
    }

    /// The effects of 199 ticks with waiting turns on two CPUs. `ended` has the number of calls that each worker ends in a window.
    fn with_turns(threads: usize, ended: &[u64]) -> Vec<ThreadPoolEffect> {
        let mut core = ThreadPoolCore::new(ThreadPoolLimits::default());
        let mut effects = Vec::new();
        for progress in 1..200 {
            let tally = core.wants_tally().then(|| Tally::of(Duration::from_micros(100 * progress), ended));
            let view = ThreadPoolView { turns_waiting: true, cpus: 2, threads, progress, tally, ..Default::default() };
            core.on_tick(view, &mut effects);
        }
        effects
    }

    #[test]
    fn turns_that_keep_waiting_get_a_thread_for_each_cpu() {
        assert!(with_turns(1, &[100]).contains(&ThreadPoolEffect::Spawn));
        assert!(with_turns(2, &[100, 100]).iter().all(|effect| matches!(effect, ThreadPoolEffect::TickAgain(_))));
    }

    #[test]
    fn a_worker_rests_only_if_another_one_runs_brief_calls() {
        assert!(with_turns(2, &[1_000, 1_000]).contains(&ThreadPoolEffect::Rest));
        assert!(!with_turns(9, &[2_000, 3]).contains(&ThreadPoolEffect::Rest));
    }

    #[test]
    fn waiting_work_wakes_a_sleeper() {
        let mut core = ThreadPoolCore::new(ThreadPoolLimits::default());
        assert_eq!(tick(&mut core, ThreadPoolView { parked: 1, ..busy() })[0], ThreadPoolEffect::Wake);
    }

    #[test]
    fn no_worker_is_woken_while_another_one_searches() {
        let mut core = ThreadPoolCore::new(ThreadPoolLimits::default());
        let effects = tick(&mut core, ThreadPoolView { parked: 1, searching: 1, ..busy() });
        assert!(matches!(effects[..], [ThreadPoolEffect::TickAgain(_)]));
    }

    #[test]
    fn a_task_without_a_free_permit_starts_no_thread() {
        let mut core = ThreadPoolCore::new(ThreadPoolLimits::default());
        for _ in 0..10 {
            let effects = tick(&mut core, ThreadPoolView { permits_free: 0, ..busy() });
            assert!(matches!(effects[..], [ThreadPoolEffect::TickAgain(_)]));
        }
    }

    #[test]
    fn no_thread_is_added_while_another_one_awaits_a_cpu() {
        let mut core = ThreadPoolCore::new(ThreadPoolLimits::default());
        let mut effects = (0..10).flat_map(|_| tick(&mut core, ThreadPoolView { awaiting_cpu: 1, ..busy() }));
        assert!(effects.all(|effect| matches!(effect, ThreadPoolEffect::TickAgain(_))));
        assert_eq!(tick(&mut core, busy())[0], ThreadPoolEffect::Spawn);
    }

    #[test]
    fn work_that_makes_no_progress_adds_a_thread() {
        let mut core = ThreadPoolCore::new(ThreadPoolLimits::default());
        let spawned = (0..3).flat_map(|_| tick(&mut core, busy())).filter(|e| *e == ThreadPoolEffect::Spawn).count();
        assert_eq!(spawned, 1);
    }

    // Guarantee: Actors that compute do not get a thread each. While all CPUs compute, a thread is added only if no call has started
    // for about 10 ms.
    #[test]
    fn workers_that_use_all_cpus_get_help_only_after_a_long_stall() {
        for (parked, help) in [(0, ThreadPoolEffect::Spawn), (1, ThreadPoolEffect::Wake)] {
            let mut core = ThreadPoolCore::new(ThreadPoolLimits::default());
            let view = ThreadPoolView { threads: 4, cpus: 2, computing: 3, parked, ..busy() };
            let first_tick_with_help = (1..).find(|_| tick(&mut core, view).contains(&help));
            assert_eq!(first_tick_with_help, Some(CPU_BOUND_TICKS));
        }
    }

    #[test]
    fn a_crowd_of_computing_workers_rests_until_work_stalls() {
        let mut core = ThreadPoolCore::new(ThreadPoolLimits::default());
        let view = ThreadPoolView { threads: 90, cpus: 2, turns_waiting: true, parked: 1, ..Default::default() };
        let crowded = ThreadPoolView { computing: view.crowd(), ..view };
        let fewer = ThreadPoolView { computing: view.crowd() - 1, ..view };
        assert!(matches!(tick(&mut core, fewer)[..], [ThreadPoolEffect::TickAgain(_)]));
        // The tick above was the first stalled tick.
        for _ in 2..CPU_BOUND_TICKS {
            assert_eq!(tick(&mut core, crowded)[0], ThreadPoolEffect::Rest);
        }
        assert!(matches!(tick(&mut core, crowded)[..], [ThreadPoolEffect::Wake, ThreadPoolEffect::TickAgain(_)]));
    }

    #[test]
    fn the_monitor_ticks_until_a_thread_polls() {
        let mut core = ThreadPoolCore::new(ThreadPoolLimits::default());
        let vacant = ThreadPoolView { threads: 1, lead: PollerState::Vacant, ..ThreadPoolView::default() };
        for _ in 0..200 {
            assert!(matches!(tick(&mut core, vacant)[..], [ThreadPoolEffect::TickAgain(_)]));
        }
        let needs_leader = ThreadPoolView { lead: PollerState::NeedsLeader, ..vacant };
        assert_eq!(tick(&mut core, needs_leader)[0], ThreadPoolEffect::Spawn);
        assert_eq!(tick(&mut core, ThreadPoolView { parked: 1, ..needs_leader })[0], ThreadPoolEffect::Wake);
    }

    #[test]
    fn new_messages_are_left_to_the_thread_that_received_them() {
        let mut core = ThreadPoolCore::new(ThreadPoolLimits::default());
        let received = ThreadPoolView {
            turns_waiting: true,
            parked: 1,
            threads: 2,
            lead: PollerState::Busy,
            ..ThreadPoolView::default()
        };
        assert!(!tick(&mut core, received).contains(&ThreadPoolEffect::Wake));
        assert_eq!(
            tick(&mut core, ThreadPoolView { lead: PollerState::Vacant, ..received })[0],
            ThreadPoolEffect::Wake
        );
    }

    #[test]
    fn a_turn_needs_no_permit() {
        let mut core = ThreadPoolCore::new(ThreadPoolLimits::default());
        let view =
            ThreadPoolView { turns_waiting: true, permits_free: 0, parked: 1, threads: 2, ..ThreadPoolView::default() };
        assert_eq!(tick(&mut core, view)[0], ThreadPoolEffect::Wake);
    }

    #[test]
    fn short_tasks_get_a_thread_for_each_cpu() {
        let mut core = ThreadPoolCore::new(ThreadPoolLimits::default());
        let mut view = ThreadPoolView { threads: 1, cpus: 4, ..busy() };
        for progress in 1..20 {
            view.progress = progress;
            let effects = tick(&mut core, view);
            if effects.contains(&ThreadPoolEffect::Spawn) {
                view.threads += 1;
            }
        }
        assert_eq!(view.threads, 3);
    }

    // Guarantee: The number of worker threads is bounded.
    #[test]
    fn threads_are_bounded_and_the_bound_is_logged_once() {
        let mut core = ThreadPoolCore::new(ThreadPoolLimits { threads_max: 2, ..ThreadPoolLimits::default() });
        let effects: Vec<_> = (0..20).flat_map(|_| tick(&mut core, busy())).collect();
        assert_eq!(effects.iter().filter(|e| **e == ThreadPoolEffect::Spawn).count(), 0);
        assert_eq!(effects.iter().filter(|e| **e == ThreadPoolEffect::AtLimit).count(), 1);
    }

    #[test]
    fn an_idle_pool_lets_the_monitor_sleep() {
        let mut core = ThreadPoolCore::new(ThreadPoolLimits::default());
        let view = ThreadPoolView { threads: 2, parked: 2, ..ThreadPoolView::default() };
        let slept = (0..60).flat_map(|_| tick(&mut core, view)).any(|e| e == ThreadPoolEffect::Sleep);
        assert!(slept);
    }
}
