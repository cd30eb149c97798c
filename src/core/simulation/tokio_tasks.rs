//! The tasks of `tokio::spawn`. They can end with their replica only if that replica has its own Tokio runtime.
//!
//! Such a runtime has its own clock, and does not report when its next timer is due. So it *ticks*: it fires its due timers at intervals
//! that grow while its replica runs no code. That costs time, and timers are late. A run therefore begins with one runtime for all
//! replicas. If [`SpawnWatch`] sees a task of the program, the run begins again with one runtime for each replica.

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    task::Poll,
    time::Duration,
};

use actinic_actors::{panics, runtime::own_tasks};
use futures::FutureExt;
use tokio::{
    runtime::{Handle, Runtime},
    time::Instant,
};

use super::world::{self, Time};

/// Sets the interval of ticks: it is the time since the replica last ran code, divided by `SLACK`. So a timer is late by at most
/// `1 / SLACK` of its delay.
const SLACK: Time = 20;

/// Notices that code has spawned a task on the runtime that all replicas share.
pub(super) struct SpawnWatch {
    shared: Handle,
    /// The number of living tasks at the last check.
    alive_before: Cell<usize>,
    /// The number of tasks that Actinic itself had spawned at the last check.
    own_before: Cell<usize>,
}

impl SpawnWatch {
    pub(super) fn new(shared: Handle) -> Self {
        Self { shared, alive_before: Cell::new(0), own_before: Cell::new(0) }
    }

    /// Whether the program has spawned a task since the last call. The result is valid only if no task has run meanwhile.
    pub(super) fn has_new_task(&self) -> bool {
        let alive = self.shared.metrics().num_alive_tasks();
        let own = own_tasks::spawned();
        let alive_before = self.alive_before.replace(alive);
        let own_before = self.own_before.replace(own);
        let new_own = own - own_before;
        alive > alive_before + new_own
    }
}

/// The Tokio runtime of one replica.
pub(super) struct TokioTasks {
    runtime: RefCell<Option<Runtime>>,
    handle: Handle,
    /// Whether the last turn has run a task, which may have woken further tasks.
    is_busy: Cell<bool>,
    /// When the replica has last run code that can set a timer.
    active_at: Cell<Time>,
    next_tick: Cell<Time>,
}

impl TokioTasks {
    /// `now` is the time of the run, and `clock` is what Tokio's clock reads at that time.
    pub(super) fn new(now: Time, clock: Instant) -> Self {
        let runtime = loop {
            let runtime = world::tokio_runtime(|builder| builder.event_interval(1).global_queue_interval(1));
            // Tokio rounds each deadline up to whole milliseconds since the real start of its runtime. All runs must round alike.
            // So the loop discards the rare runtime that starts a whole number of milliseconds before `clock`.
            let start = runtime.block_on(async { Instant::now() });
            let is_whole_millis = (clock - start).subsec_nanos().is_multiple_of(1_000_000);
            if !is_whole_millis {
                break runtime;
            }
        };
        Self {
            handle: runtime.handle().clone(),
            runtime: RefCell::new(Some(runtime)),
            is_busy: Cell::new(false),
            active_at: Cell::new(now),
            next_tick: Cell::new(now),
        }
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Advances the clock of this runtime to the clock of the run. No timer fires before the next turn.
    pub(super) fn set_clock(&self, clock: Instant) {
        let _entered = self.handle.enter();
        let behind = clock - Instant::now();
        if behind > Duration::ZERO {
            // The first poll of `advance` sets the clock.
            tokio::time::advance(behind).now_or_never();
        }
    }

    pub(super) fn on_activity(&self, now: Time) {
        self.active_at.set(now);
        self.next_tick.set(self.next_tick().min(now + 1));
    }

    pub(super) fn next_tick(&self) -> Time {
        self.next_tick.get()
    }

    pub(super) fn needs_turn(&self, now: Time, is_dozing: bool) -> bool {
        let is_due = !is_dozing && self.next_tick() <= now;
        is_due || self.is_busy.get() || self.handle.metrics().global_queue_depth() > 0
    }

    /// Fires the due timers, and polls the tasks that are ready. Returns whether any task has run.
    pub(super) fn run_turn(&self, now: Time) -> bool {
        let runtime = self.runtime.borrow();
        let Some(runtime) = &*runtime else { return false };
        // Tokio fires its timers after each task, so the first pass fires them. The second pass runs the tasks that the timers have woken.
        let has_run = runtime.block_on(async {
            let has_run_first = run_ready_tasks().await;
            let has_run_second = run_ready_tasks().await;
            has_run_first || has_run_second
        });
        let time_without_code = now - self.active_at.get();
        let interval = (time_without_code / SLACK).max(1);
        self.next_tick.set(now + interval);
        self.is_busy.set(has_run);
        if has_run {
            self.on_activity(now);
        }
        has_run
    }

    pub(super) fn clear(&self) {
        panics::contain_drop(self.runtime.take());
    }
}

/// Spawns an empty *marker* task at the end of the queue, and waits for it. Returns whether another task has run before it.
async fn run_ready_tasks() -> bool {
    let marker = tokio::spawn(async {});
    let mut tasks_run = 0;
    poll_fn(|cx| {
        if marker.is_finished() {
            // The count includes the marker.
            return Poll::Ready(tasks_run > 1);
        }
        // With an `event_interval` of 1, Tokio runs one task between two polls.
        tasks_run += 1;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}
