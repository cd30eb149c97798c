//! Timers that call an actor.
//!
//! The process's I/O runtime only keeps the time. A callback is user code that may block, so it runs in a turn on a worker thread.
//!
//! Invariants:
//! - Ticks fall on multiples of the period, whatever happens to the actor.
//! - A tick is skipped while the callback of an earlier one runs, or a call that it made still waits.
//! - A tick is skipped while the timer is *paused*: the state of its actor is saved for a move, and must not change.
//! - All ticks of a timer share one context, so the calls of all ticks keep their order.
//! - A callback is dropped on a worker thread, never on the thread that keeps the time.

use std::{
    ops::RangeInclusive,
    sync::{
        atomic::{AtomicBool, AtomicU32, Ordering},
        Arc, OnceLock, Weak,
    },
    time::Duration,
};

use actinic_gcs::TaskId;
use parking_lot::Mutex;
use slab::Slab;
use tokio::{
    task::AbortHandle,
    time::{interval_at, Instant, MissedTickBehavior},
};

use crate::{
    panics::{self, Panic},
    runtime::{
        callback,
        context::{self, Cpu, Frame},
        engine::Engine,
        run_queue::Turn,
        task::TaskKind,
    },
};

/// The shortest period.
const PERIOD_MIN: Duration = Duration::from_millis(1);
/// The time until a single timer ticks again, if it is unknown whether its actor has a handle.
const REPEAT_AFTER: Duration = Duration::from_millis(100);
/// A drain delays each timer of a chain by this number of ticks. It ends in such a pause, unless other work waits for the chain.
/// A repeating timer gets as many further ticks while a reply is unanswered.
const DRAIN_TICKS_MAX: u32 = 10;

/// The longest pause. It ends a pause only if the managing node of the actor is lost.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The actor that a timer calls.
pub trait Timed: Send + Sync {
    fn is_dead(&self) -> bool;
    /// The number of the latest call to the actor.
    fn latest_call(&self) -> u64;
    /// Whether a call of `caller` with a number in `places` still waits.
    fn has_waiting(&self, caller: TaskId, places: &RangeInclusive<u64>) -> bool;
    /// The callback panicked, which counts as a crash of the actor.
    fn callback_panicked(self: Arc<Self>, panic: &Panic);
}

/// The callback of a timer. It returns whether the timer goes on. A single timer goes on if its callback must be called again.
pub type Tick = Box<dyn Fn() -> bool + Send + Sync>;

#[derive(Default)]
struct Flags {
    ended: AtomicBool,
    /// Whether a tick is queued or running.
    busy: AtomicBool,
}

/// The calls that a timer has made.
struct Calls {
    /// The context of the callback. It persists between ticks, because it numbers the calls.
    frame: Option<Frame>,
    of_last_tick: RangeInclusive<u64>,
    /// The round of the move, and the end of the pause.
    pause: Option<(u32, Instant)>,
}

impl Calls {
    fn is_paused(&self) -> bool {
        self.pause.is_some_and(|(_, until)| Instant::now() < until)
    }
}

struct Timer {
    flags: Arc<Flags>,
    repeat: bool,
    /// Whether a callback or an essential call has set it, such as that of another single timer.
    is_chained: bool,
    /// The ticks that count towards [`DRAIN_TICKS_MAX`].
    drain_ticks: AtomicU32,
    is_named: AtomicBool,
    tick: Tick,
    id: TaskId,
    calls: Mutex<Calls>,
    actor: Weak<dyn Timed>,
    timers: Weak<Timers>,
    key: OnceLock<usize>,
    keeps_time: OnceLock<AbortHandle>,
}

/// The timers of one actor.
#[derive(Default)]
pub struct Timers(Mutex<Slab<Arc<Timer>>>);

/// A handle to a timer. Dropping it does not end the timer.
#[derive(Clone)]
pub struct TimerHandle(Weak<Timer>);

impl TimerHandle {
    /// A handle to a timer that has ended.
    #[must_use]
    pub fn ended() -> Self {
        Self(Weak::new())
    }

    /// Whether the timer will not tick again.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.0.upgrade().is_none_or(|timer| timer.flags.ended.load(Ordering::Acquire))
    }

    /// Whether the timer has ended and its callback is dropped. Unlike [`TimerHandle::has_ended`], this never runs that drop.
    pub(super) fn is_dropped(&self) -> bool {
        self.0.strong_count() == 0
    }

    /// The timer replaces an earlier one of the same name.
    #[doc(hidden)]
    pub fn mark_named(&self) {
        self.0.upgrade().inspect(|timer| timer.is_named.store(true, Ordering::Relaxed));
    }

    pub(super) fn is_named(&self) -> bool {
        self.0.upgrade().is_some_and(|timer| timer.is_named.load(Ordering::Relaxed))
    }

    /// Skips the ticks during a round of a move.
    pub(crate) fn pause(&self, round: u32) {
        self.0.upgrade().inspect(|timer| timer.calls.lock().pause = Some((round, Instant::now() + PAUSE_MAX)));
    }

    /// Ends the pause, unless a later round has renewed it.
    pub(crate) fn resume(&self, round: u32) {
        self.0.upgrade().inspect(|timer| _ = timer.calls.lock().pause.take_if(|(of, _)| *of == round));
    }

    /// Whether its callback runs now.
    pub(crate) fn is_ticking(&self) -> bool {
        self.0.upgrade().is_some_and(|timer| timer.calls.lock().frame.is_none())
    }

    /// Ends the timer. A running callback is not interrupted.
    pub fn cancel(&self) {
        if let Some(timer) = self.0.upgrade() {
            timer.end();
        }
    }
}

impl Timers {
    /// Calls `tick` after `period`, and then at its multiples if `repeat` is set, until it returns `false` or all timers end.
    /// If the constructor of any actor starts the timer, the timer also ends when that constructor runs again.
    pub fn start(
        self: &Arc<Self>,
        node: &Arc<Engine>,
        actor: Weak<dyn Timed>,
        (period, repeat): (Duration, bool),
        tick: Tick,
    ) -> TimerHandle {
        let (_, id) = context::next_child(node);
        let timer = Arc::new(Timer {
            flags: Arc::default(),
            repeat,
            is_chained: callback::is_running()
                || context::current_task().is_some_and(|task| task.head().is_essential()),
            drain_ticks: AtomicU32::new(0),
            is_named: AtomicBool::new(false),
            tick,
            id,
            calls: Mutex::new(Calls { frame: Some(Frame::of_callback(id, "timer")), of_last_tick: 0..=0, pause: None }),
            actor,
            timers: Arc::downgrade(self),
            key: OnceLock::new(),
            keeps_time: OnceLock::new(),
        });
        let handle = TimerHandle(Arc::downgrade(&timer));
        let _ = timer.key.set(self.0.lock().insert(timer.clone()));
        let keep_time = keep_time(handle.0.clone(), timer.flags.clone(), Arc::downgrade(node), period, repeat);
        let _ = timer.keeps_time.set(node.io.spawn(keep_time).abort_handle());
        let creation = context::current_task().filter(|task| matches!(task.head().kind(), TaskKind::Creation(_)));
        if let Some(creator) = creation.and_then(|task| task.local_actor()) {
            creator.on_constructor_timer(handle.clone());
        }
        handle
    }

    /// Whether no timer runs.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Whether each timer is paused, and no callback runs.
    pub(super) fn are_paused(&self) -> bool {
        let is_paused = |calls: &Calls| calls.is_paused() && calls.frame.is_some();
        self.0.lock().iter().all(|(_, timer)| is_paused(&timer.calls.lock()))
    }

    /// Ends all timers. The caller must drop the result where user code may run.
    #[must_use]
    pub fn end_all(&self) -> Vec<Arc<dyn Turn>> {
        let timers = std::mem::take(&mut *self.0.lock());
        timers
            .into_iter()
            .map(|(_, timer)| {
                timer.stop();
                timer as Arc<dyn Turn>
            })
            .collect()
    }
}

async fn keep_time(timer: Weak<Timer>, flags: Arc<Flags>, node: Weak<Engine>, period: Duration, repeat: bool) {
    let period = period.max(PERIOD_MIN);
    let first = Instant::now().checked_add(period);
    let Some(first) = first else { return std::future::pending().await };
    let mut ticks = interval_at(first, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        if flags.ended.load(Ordering::Acquire) {
            return;
        }
        if !flags.busy.swap(true, Ordering::AcqRel) {
            let (Some(timer), Some(node)) = (timer.upgrade(), node.upgrade()) else { return };
            node.run_queue.push_turn(timer);
            node.rouse();
        }
        if !repeat {
            ticks.reset_after(REPEAT_AFTER);
        }
    }
}

impl Timer {
    /// Prevents further ticks.
    fn stop(&self) {
        self.flags.ended.store(true, Ordering::Release);
        if let Some(keeps_time) = self.keeps_time.get() {
            keeps_time.abort();
        }
    }

    fn end(&self) {
        self.stop();
        let (Some(timers), Some(key)) = (self.timers.upgrade(), self.key.get()) else { return };
        let mut timers = timers.0.lock();
        let is_there = timers.get(*key).is_some_and(|timer| std::ptr::eq(&raw const **timer, self));
        let removed = is_there.then(|| timers.remove(*key));
        drop(timers);
        drop(removed);
    }

    fn tick(&self) {
        let Some(actor) = self.actor.upgrade().filter(|actor| !actor.is_dead()) else { return self.end() };
        let mut calls = self.calls.lock();
        if calls.is_paused() || (self.repeat && actor.has_waiting(self.id, &calls.of_last_tick)) {
            return;
        }
        let Some(frame) = calls.frame.take() else { return };
        drop(calls);
        let first = actor.latest_call() + 1;
        context::push_frame(frame);
        // A repeating timer makes up for a refused call at its next tick.
        let tick = || if self.repeat { (self.tick)() } else { context::with_essential_calls(&self.tick) };
        let goes_on = panics::catch(|| context::with_cpu(Cpu::None, tick));
        let frame = context::pop_frame();
        let of_last_tick = first..=actor.latest_call();
        let mut calls = self.calls.lock();
        (calls.frame, calls.of_last_tick) = (frame, of_last_tick);
        drop(calls);
        if !goes_on.as_ref().copied().unwrap_or(self.repeat) {
            self.end();
        }
        if let Err(panic) = goes_on {
            actor.callback_panicked(&panic);
        }
    }
}

impl Turn for Timer {
    fn is_progress(&self) -> bool {
        false
    }

    fn run(self: Arc<Self>, node: &Arc<Engine>) {
        if !self.flags.ended.load(Ordering::Acquire) {
            // A repeating timer or a chain would keep a drain from ending, but a reply may need it.
            let port = &node.actors.port;
            let is_early = || self.drain_ticks.fetch_add(1, Ordering::Relaxed) < DRAIN_TICKS_MAX;
            let is_skipped = || match self.repeat {
                true => !(port.has_deferred_calls() && is_early()),
                false => self.is_chained && !port.has_deferred_calls() && is_early(),
            };
            if !(port.is_draining() && is_skipped()) {
                let _side_work = port.begin_side_work();
                callback::run_marked("timer", || self.tick());
            }
            self.flags.busy.store(false, Ordering::Release);
        }
        // The drop of the callback is user code.
        panics::contain_drop(self);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;
    use crate::runtime::{engine::EngineConfig, start::RunningEngine};

    struct Living;

    impl Timed for Living {
        fn is_dead(&self) -> bool {
            false
        }

        fn latest_call(&self) -> u64 {
            0
        }

        fn has_waiting(&self, _caller: TaskId, _places: &RangeInclusive<u64>) -> bool {
            false
        }

        fn callback_panicked(self: Arc<Self>, _panic: &Panic) {}
    }

    #[test]
    fn a_single_timer_ticks_until_it_has_called_its_actor() {
        let running = RunningEngine::start(EngineConfig::for_tests()).unwrap();
        let (timers, actor) = (Arc::new(Timers::default()), Arc::new(Living));
        let (ticks, weak) = (Arc::new(AtomicUsize::new(0)), Arc::downgrade(&actor));
        let counted = ticks.clone();
        let tick = Box::new(move || counted.fetch_add(1, Ordering::Relaxed) < 2);
        timers.start(running.node(), weak, (PERIOD_MIN, false), tick);
        while !timers.is_empty() {
            std::thread::yield_now();
        }
        assert_eq!(ticks.load(Ordering::Relaxed), 3);
    }
}
