//! Timers that call an actor.
//!
//! The process's I/O runtime only keeps the time. A callback is user code that may block, so it runs in a turn on a worker thread.
//!
//! Invariants:
//! - Ticks fall on multiples of the period, whatever happens to the actor.
//! - A tick is skipped while the callback of an earlier tick runs, or while a call from that callback still waits.
//! - A tick is skipped while the timer is *paused*: the state of its actor is saved for a move, and must not change.
//! - All ticks of a timer share one context, so the calls of all ticks keep their order.
//! - A callback is dropped on a worker thread, never on the thread that keeps the time.

mod calls;
mod names;
mod table;

use std::{
    sync::{
        atomic::{AtomicBool, AtomicU32, Ordering},
        Arc, OnceLock, Weak,
    },
    time::Duration,
};

use actinic_actors_base::panics;
use actinic_gcs::{ActorId, TaskId};
use parking_lot::Mutex;
use tokio::{
    task::AbortHandle,
    time::{interval_at, Instant, MissedTickBehavior},
};

use self::calls::OpenCalls;
pub use self::{
    calls::on_call,
    names::LatestCall,
    table::{TimerOwner, TimerTable},
};
use crate::runtime::{
    callback,
    context::{self, Cpu, Frame},
    drain::core::{DrainCore, Recurrence},
    engine::Engine,
    run_queue::Turn,
    task::TaskKind,
};

/// The shortest period.
const PERIOD_MIN: Duration = Duration::from_millis(1);
/// The time until a single timer ticks again. Another tick is needed while it is unknown whether the actor has a handle.
const REPEAT_AFTER: Duration = Duration::from_millis(100);
/// The longest pause. A pause reaches this limit only if the managing node of the actor is lost.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The actor that a timer calls.
pub struct TimerTarget {
    pub owner: TimerOwner,
    /// Whether a call to this actor id goes to the timer's actor. An entity has a new id in each activation.
    pub has_id: Box<dyn Fn(ActorId) -> bool + Send + Sync>,
    /// For an actor in another process: how many `async` calls it runs at a time.
    pub remote_concurrency: Option<usize>,
    /// Called with the reason if the callback panics.
    pub crash: Box<dyn Fn(String) + Send + Sync>,
}

/// The callback of a timer. It returns whether the timer goes on. A single timer goes on if its callback must be called again.
pub type Tick = Box<dyn Fn() -> bool + Send + Sync>;

#[derive(Default)]
struct Flags {
    ended: AtomicBool,
    /// Whether a tick is queued or running.
    busy: AtomicBool,
}

/// The pause of a timer during one round of a move.
#[derive(Clone, Copy)]
struct Pause {
    round: u32,
    until: Instant,
}

/// The calls that a timer has made.
struct Calls {
    /// The context of the callback, or `None` while the callback runs. The context persists between ticks, because it numbers the calls.
    frame: Option<Frame>,
    open: OpenCalls,
    pause: Option<Pause>,
}

impl Calls {
    fn is_paused(&self) -> bool {
        self.pause.is_some_and(|pause| Instant::now() < pause.until)
    }
}

struct Timer {
    flags: Arc<Flags>,
    repeat: bool,
    recurrence: Recurrence,
    /// The ticks that a drain has counted.
    drain_ticks: AtomicU32,
    is_named: AtomicBool,
    tick: Tick,
    id: TaskId,
    calls: Mutex<Calls>,
    target: TimerTarget,
    /// The constructor or life with which the timer ends. `None` unless an actor has set the timer during its start.
    set_by: Option<TimerOwner>,
    engine: Weak<Engine>,
    keeps_time: OnceLock<AbortHandle>,
}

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

    /// Marks the timer as named: it replaces an earlier timer of the same name.
    #[doc(hidden)]
    pub fn mark_named(&self) {
        if let Some(timer) = self.0.upgrade() {
            timer.is_named.store(true, Ordering::Relaxed);
        }
    }

    /// Skips the ticks during a round of a move.
    pub fn pause(&self, round: u32) {
        if let Some(timer) = self.0.upgrade() {
            timer.calls.lock().pause = Some(Pause { round, until: Instant::now() + PAUSE_MAX });
        }
    }

    /// Ends the pause, unless a later round has renewed it.
    pub fn resume(&self, round: u32) {
        let Some(timer) = self.0.upgrade() else { return };
        let mut calls = timer.calls.lock();
        if calls.pause.is_some_and(|pause| pause.round == round) {
            calls.pause = None;
        }
    }

    /// Whether the timer's callback is running.
    pub fn is_ticking(&self) -> bool {
        self.0.upgrade().is_some_and(|timer| timer.calls.lock().frame.is_none())
    }

    /// Ends the timer. A running callback is not interrupted.
    pub fn cancel(&self) {
        if let Some(timer) = self.0.upgrade() {
            timer.end();
        }
    }
}

/// The recurrence of a timer that this thread sets now.
fn recurrence(repeat: bool) -> Recurrence {
    if repeat {
        return Recurrence::Repeating;
    }
    let is_chained = callback::is_running() || context::current_task().is_some_and(|task| task.head().is_essential());
    if is_chained {
        Recurrence::Chained
    } else {
        Recurrence::Never
    }
}

/// Calls `tick` after `period` and, if `repeat` is set, at each multiple of `period`. The timer ends when `tick` returns `false`, or when
/// an owner ends it.
pub fn start(engine: &Arc<Engine>, target: TimerTarget, (period, repeat): (Duration, bool), tick: Tick) -> TimerHandle {
    let (_, id) = context::next_child(engine);
    let creation = context::current_task().filter(|task| matches!(task.head().kind(), TaskKind::Creation(_)));
    let timer = Arc::new(Timer {
        flags: Arc::default(),
        repeat,
        recurrence: recurrence(repeat),
        drain_ticks: AtomicU32::new(0),
        is_named: AtomicBool::new(false),
        tick,
        id,
        calls: Mutex::new(Calls {
            frame: Some(Frame::of_callback(id, "timer")),
            open: OpenCalls::default(),
            pause: None,
        }),
        target,
        set_by: creation.and_then(|task| task.local_actor()).map(|creator| creator.running_start()),
        engine: Arc::downgrade(engine),
        keeps_time: OnceLock::new(),
    });
    let handle = TimerHandle(Arc::downgrade(&timer));
    engine.actors.timers.insert(&timer);
    let clock = keep_time(handle.0.clone(), timer.flags.clone(), Arc::downgrade(engine), period, repeat);
    let clock_task = crate::runtime::own_tasks::spawn(&engine.io, clock).abort_handle();
    let _ = timer.keeps_time.set(clock_task);
    // Checked after the insertion, since a shutdown ends only the timers that it finds.
    if engine.is_down() {
        timer.end();
    }
    handle
}

async fn keep_time(timer: Weak<Timer>, flags: Arc<Flags>, engine: Weak<Engine>, period: Duration, repeat: bool) {
    let period = period.max(PERIOD_MIN);
    let Some(first) = Instant::now().checked_add(period) else {
        // The first tick lies beyond the range of the clock, so it never comes.
        return std::future::pending().await;
    };
    let mut ticks = interval_at(first, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        if flags.ended.load(Ordering::Acquire) {
            return;
        }
        let was_busy = flags.busy.swap(true, Ordering::AcqRel);
        if !was_busy {
            let Some(timer) = timer.upgrade() else { return };
            let Some(engine) = engine.upgrade() else { return };
            engine.run_queue.push_turn(timer);
            engine.rouse();
        }
        if !repeat {
            ticks.reset_after(REPEAT_AFTER);
        }
    }
}

impl Timer {
    fn end(&self) {
        self.flags.ended.store(true, Ordering::Release);
        if let Some(keeps_time) = self.keeps_time.get() {
            keeps_time.abort();
        }
        if let Some(engine) = self.engine.upgrade() {
            engine.actors.timers.remove(self);
        }
    }

    fn tick(&self) {
        let mut calls = self.calls.lock();
        if calls.is_paused() {
            return;
        }
        let Some(frame) = calls.frame.take() else { return };
        let mut open = std::mem::take(&mut calls.open);
        drop(calls);
        context::push_frame(frame);
        let outcome = panics::catch(|| context::with_cpu(Cpu::None, || self.run_callback(&mut open)));
        let frame = context::pop_frame();
        let mut calls = self.calls.lock();
        calls.frame = frame;
        calls.open = open;
        drop(calls);
        let goes_on = match outcome {
            Ok(goes_on) => goes_on,
            Err(_) => self.repeat,
        };
        if !goes_on {
            self.end();
        }
        if let Err(panic) = outcome {
            (self.target.crash)(format!("the callback of a timer panicked at {}: {}", panic.location, panic.message));
        }
    }

    /// Returns whether the timer goes on.
    fn run_callback(&self, open: &mut OpenCalls) -> bool {
        // The calls of a single timer are essential. Only a repeating timer can make up for a refused call, at its next tick.
        if !self.repeat {
            return context::with_essential_calls(&self.tick);
        }
        if open.has_waiting(&self.target) {
            return true;
        }
        open.record(self.id, &self.tick)
    }
}

impl Turn for Timer {
    fn is_progress(&self) -> bool {
        false
    }

    fn run(self: Arc<Self>, engine: &Arc<Engine>) {
        if !self.flags.ended.load(Ordering::Acquire) {
            let port = &engine.actors.port;
            let count_tick = || self.drain_ticks.fetch_add(1, Ordering::Relaxed);
            let may_tick =
                !port.is_draining() || DrainCore::admits_tick(self.recurrence, port.has_deferred_calls(), count_tick);
            if may_tick {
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

    #[test]
    fn a_single_timer_ticks_until_it_has_called_its_actor() {
        let running = RunningEngine::start(EngineConfig::for_tests()).unwrap();
        let owner = TimerOwner::Local(1);
        let target = TimerTarget { owner, has_id: Box::new(|_| true), remote_concurrency: None, crash: Box::new(drop) };
        let ticks = Arc::new(AtomicUsize::new(0));
        let counted = ticks.clone();
        let tick = Box::new(move || counted.fetch_add(1, Ordering::Relaxed) < 2);
        start(running.engine(), target, (PERIOD_MIN, false), tick);
        while running.engine().actors.timers.has(owner) {
            std::thread::yield_now();
        }
        assert_eq!(ticks.load(Ordering::Relaxed), 3);
    }
}
