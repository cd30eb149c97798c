//! `Clock`: the component of a host that fires reminders, repeats messages, opens lost partitions again, and passivates idle entities.

use std::{
    sync::{
        atomic::{AtomicU64, Ordering},
        Arc, Weak,
    },
    time::{Duration, Instant},
};

use actinic_actors::{
    entities::{
        component::{Bell, Component, Next},
        core::{ledger::UnixMs, passivation::Cause},
    },
    runtime::{engine::Engine, task::TaskState},
    sorted::{SortedMap, SortedSet},
};
use parking_lot::Mutex;

use super::{activation::Activation, Host, Partition};
use crate::entity::{
    pace::{self, now_ms},
    warning::warn,
};

/// The longest sleep. It bounds the effect of a jump of the system's clock.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// The time until reminders are checked again while the host has no lease or its journal is full.
const PAUSE_MS: u64 = 20;
/// An entity is passivated after this many idle checks in a row. Its `idle_timeout` is therefore exceeded by at most a quarter.
const IDLE_CHECKS: u32 = 4;
/// The time of a wake-up that is not planned.
const NEVER: UnixMs = UnixMs::MAX;

/// The longest time between two checks of an entity that must stop once it is idle.
const STOP_CHECK_MAX: Duration = Duration::from_millis(50);

/// Why an activation is checked.
#[derive(Clone, Copy)]
pub(crate) enum Check {
    /// A check for the `idle_timeout`, with the number of idle checks in a row so far.
    Idle(u32),
    /// A check for a requested stop, with the time since the last check.
    Stop(Duration, Cause),
}

pub(super) type Watched = (Weak<Activation>, Check);

#[derive(Default)]
struct IdleChecks {
    /// The pending checks, keyed by their due time and a number that makes the key unique.
    pending: SortedMap<(Instant, u64), Watched>,
    last_number: u64,
}

#[derive(Default)]
pub(crate) struct Clock {
    /// The time of the next wake-up.
    next: AtomicU64,
    pub(crate) bell: Arc<Bell>,
    idle_checks: Mutex<IdleChecks>,
}

impl Clock {
    /// Makes the clock wake at `time` or earlier.
    pub(super) fn wake_at(&self, time: UnixMs) {
        let planned = self.next.fetch_min(time, Ordering::SeqCst);
        if time < planned {
            self.bell.ring();
        }
    }

    /// Passivates the activation once it is idle.
    pub(crate) fn watch(&self, activation: &Arc<Activation>) {
        self.check_later(activation, Check::Idle(0));
    }

    /// Passivates the activation as soon as no call waits or runs. New calls are not held back meanwhile, since an accepted call may wait
    /// for a later call.
    pub(crate) fn stop_when_idle(&self, activation: &Arc<Activation>, cause: Cause) {
        if activation.has_room(cause) {
            let is_closed = activation.close_if_idle(cause);
            if is_closed {
                return;
            }
        }
        let was_requested = activation.must_stop.swap(true, Ordering::Relaxed);
        // A forced stop gets a check of its own, since an earlier stop may still wait for room to run its hook.
        if !was_requested || cause == Cause::Forced {
            self.check_later(activation, Check::Stop(Duration::ZERO, cause));
        }
    }

    fn check_later(&self, activation: &Arc<Activation>, check: Check) {
        let period = match check {
            Check::Idle(_) => {
                let Some(timeout) = activation.class.settings().idle_timeout else { return };
                timeout / IDLE_CHECKS
            }
            Check::Stop(period, _) => period,
        };
        let period = period.max(Duration::from_millis(1));
        let Some(at) = pace::instant().checked_add(period) else { return };
        let mut checks = self.idle_checks.lock();
        checks.last_number += 1;
        let key = (at, checks.last_number);
        checks.pending.insert(key, (Arc::downgrade(activation), check));
        self.wake_at(now_ms().saturating_add(period.as_millis() as u64));
    }

    /// Runs the checks that are due. Returns the time until the next check.
    fn check_idle(&self, host: &Host) -> Option<Duration> {
        let now = pace::instant();
        let due = {
            let mut checks = self.idle_checks.lock();
            let later = checks.pending.split_off(&(now, u64::MAX));
            std::mem::replace(&mut checks.pending, later)
        };
        // The iterator is lazy, so it removes each waiting check only after the loop has handled the previous one.
        let waiting = std::iter::from_fn(|| host.passivations.lock().next_with_room());
        for (activation, check) in waiting.chain(due.into_values()) {
            // Closed activations are not skipped here: a concurrent `close_if_idle` marks an activation as closed for a moment.
            let Some(activation) = activation.upgrade() else { continue };
            let next = match check {
                Check::Stop(period, cause) => {
                    let longer = 2 * period + Duration::from_millis(1);
                    Check::Stop(longer.min(STOP_CHECK_MAX), cause)
                }
                Check::Idle(count) => {
                    let was_used = activation.check_use();
                    Check::Idle(if was_used { 0 } else { count + 1 })
                }
            };
            let cause = match next {
                Check::Idle(count) if count < IDLE_CHECKS => {
                    self.check_later(&activation, next);
                    continue;
                }
                Check::Idle(_) => Cause::Idle,
                Check::Stop(_, cause) => cause,
            };
            if activation.class.has_stopping_hook {
                let is_admitted = host.passivations.lock().admit(cause, (Arc::downgrade(&activation), next));
                if !is_admitted {
                    continue;
                }
            }
            let is_closed = activation.close_if_idle(cause);
            if !is_closed {
                self.check_later(&activation, next);
            }
        }
        let checks = self.idle_checks.lock();
        let (first_due, _) = checks.pending.keys().next()?;
        Some(first_due.saturating_duration_since(pace::instant()))
    }

    /// Does all that is due.
    fn tick(&self, host: &Arc<Host>, engine: &Arc<Engine>) {
        self.next.store(NEVER, Ordering::SeqCst);
        if host.needs_open()
            && let Err(error) = host.open()
            && !host.is_closed()
        {
            warn(|| format!("reminders and messages of entities wait: {error}"));
            self.next.store(now_ms() + SLEEP_MAX.as_millis() as u64, Ordering::SeqCst);
        }
        let now = now_ms();
        let mut next = match self.check_idle(host) {
            Some(wait) => now.saturating_add(wait.as_millis() as u64).saturating_add(1),
            None => NEVER,
        };
        // A drain pauses reminders, since they would keep the drain from ending.
        // Partitions with a pending reply are exempt, since the reply may need a reminder.
        let exempt = if engine.actors.port.is_draining() { Some(partitions_with_replies(engine)) } else { None };
        for tenure in host.partitions.iter().filter_map(Partition::tenure) {
            tenure.resume();
            let is_paused_by_drain = exempt.as_ref().is_some_and(|exempt| !exempt.contains(&tenure.partition));
            let is_paused = !host.has_lease() || host.journal.is_full() || is_paused_by_drain;
            let next_of_tenure = if is_paused { now + PAUSE_MS } else { tenure.on_time(host, now) };
            next = next.min(next_of_tenure);
            if is_paused_by_drain {
                tenure.retry_for_drain(now);
            }
            tenure.send_queued(host);
        }
        host.flush(engine);
        self.next.fetch_min(next, Ordering::SeqCst);
    }
}

/// The component that runs the ticks of a host's clock.
pub(super) struct Ticks {
    pub(crate) host: Arc<Host>,
    /// The time of the latest routine tick.
    pub(crate) latest: Instant,
    /// The system's clock at the latest step.
    pub(super) latest_ms: UnixMs,
}

impl Component for Ticks {
    fn step(&mut self, engine: &Arc<Engine>) -> Next {
        let clock = &self.host.clock;
        let now = pace::instant();
        if self.host.is_closed() {
            return Next::End;
        }
        let until_routine = SLEEP_MAX.saturating_sub(now - self.latest);
        let next = clock.next.load(Ordering::SeqCst);
        let now_ms = now_ms();
        let step_back_ms = self.latest_ms.saturating_sub(now_ms);
        self.latest_ms = now_ms;
        if step_back_ms > 0 {
            for tenure in self.host.partitions.iter().filter_map(Partition::tenure) {
                tenure.on_clock_back(step_back_ms, now_ms);
            }
        } else if next > now_ms && !until_routine.is_zero() {
            let due = if next == NEVER { None } else { Some(Duration::from_millis(next - now_ms)) };
            return Next::Wait { due, routine: Some(until_routine) };
        }
        if until_routine.is_zero() {
            self.latest = now;
            self.host.lose_revoked();
        }
        clock.tick(&self.host, engine);
        Next::Now
    }
}

/// The partitions in which a call of an entity waits for its `Reply`.
fn partitions_with_replies(engine: &Arc<Engine>) -> SortedSet<u16> {
    let calls = engine.actors.port.deferred_calls();
    let waiting = calls.iter().filter(|call| call.head().state() != TaskState::Done);
    let activations = waiting.filter_map(|call| Activation::of_task(&**call));
    let partitions = activations.map(|activation| activation.address.partition()).collect();
    // Drop the calls on a worker thread, since the drop of a call can run user code.
    if !calls.is_empty() {
        engine.call_back("the drop of a call", move |_| drop(calls));
    }
    partitions
}
