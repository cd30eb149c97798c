//! `LocalActors`: the plain actors of a runtime that have an `Addr`, and their part in a drain. The engine does not see their messages.
//!
//! An actor of `start`, `create` or `restartable` without a supervisor is often one of thousands of sessions. It *stops with its type*:
//!
//! 1. Once a drain has begun, the threads of the program cannot start further such actors.
//! 2. If the runtime is still busy after half of the time, the busy actors are closed, since their clients could keep them busy for ever.
//! 3. When the drain reaches the latest actor of a type, all actors of that type are closed together. An actor is cut off if it needs over
//!    half of the remaining time.

use std::{
    sync::{atomic::Ordering, Arc},
    time::Instant,
};

use actinic_actors::{
    report,
    runtime::{drain::let_all_end, engine::Engine, shutdown::wait_until},
    sorted::SortedMap,
};
use actinic_gcs::ActorId;
use parking_lot::Mutex;

use super::{caller_thread, forwarder::Forwarders, lives::Lives};
use crate::runtime::services::half_of;

#[derive(Default)]
pub(crate) struct LocalActors(pub(super) Mutex<SortedMap<ActorId, Arc<Lives>>>);

impl LocalActors {
    fn all(&self) -> Vec<Arc<Lives>> {
        self.0.lock().values().cloned().collect()
    }

    fn stopping_with_type(&self) -> Vec<Arc<Lives>> {
        let mut actors = self.all();
        actors.retain(|lives| lives.stops_with_type() && !lives.has_ended());
        actors
    }

    /// Stops the plain actor of `proxy` after its accepted messages. Returns whether such an actor exists.
    pub(super) fn close(&self, proxy: ActorId) -> bool {
        let lives = self.0.lock().get(&proxy).cloned();
        let Some(lives) = lives else { return false };
        lives.close();
        true
    }

    /// Stops all actors after their accepted messages. Returns whether all have ended.
    #[cfg(feature = "simulation")]
    pub(super) fn close_all(&self) -> bool {
        let actors = self.all();
        for lives in &actors {
            lives.close();
        }
        actors.iter().all(|lives| lives.has_ended())
    }

    /// Polls the actors of this thread, and returns the type of each actor that still has work afterwards.
    #[cfg(feature = "simulation")]
    pub(super) fn busy_types(&self) -> Vec<&'static str> {
        let mut actors = self.all();
        actors.retain(|lives| lives.is_on_this_thread());
        probe(&actors, None);
        actors.retain(|lives| lives.is_probed.load(Ordering::SeqCst) && !lives.has_ended());
        actors.iter().map(|lives| lives.type_name).collect()
    }

    /// Refuses further messages from the threads of the program.
    pub(super) fn begin_drain(&self) {
        for lives in self.all() {
            lives.begin_drain();
        }
    }

    /// Waits until these actors, the forwarders and all tasks are idle at the same time. Returns whether that happens by `until`.
    pub(super) fn settle(&self, engine: &Engine, forwarders: &Forwarders, until: Option<Instant>) -> bool {
        // Submitted tasks count as progress, since a probe can resume a future of an actor, which then submits its next task.
        let progress = |actors: &[Arc<Lives>]| {
            let submitted = if actors.is_empty() { None } else { Some(engine.stats().tasks_submitted) };
            let taken: u64 = actors.iter().map(|lives| lives.taken.load(Ordering::Acquire)).sum();
            (taken, submitted)
        };
        let try_to_settle = || {
            let actors = self.all();
            let progress_before = progress(&actors);
            let is_idle = probe(&actors, until) && forwarders.wait_for_all(until) && let_all_end(engine, until);
            if !is_idle {
                return false;
            }
            // The second probe makes each actor take the messages that were sent after the first probe.
            let is_still_idle = probe(&self.all(), until);
            is_still_idle && progress(&self.all()) == progress_before
        };
        wait_until(until, try_to_settle)
    }

    /// Closes the actors that stop with their type and are still busy after half of the time. This is step 2 of the module's list.
    pub(super) fn close_restless(&self, engine: &Engine, forwarders: &Forwarders, until: Option<Instant>) {
        let half_time = half_of(until);
        if self.stopping_with_type().is_empty() {
            return;
        }
        let quarter_time = half_of(half_time);
        if self.settle(engine, forwarders, quarter_time) {
            return;
        }
        // An actor counts as busy if it has work in the second quarter of the time.
        let actors = self.stopping_with_type();
        let poll_counts: Vec<u64> = actors.iter().map(|lives| lives.polls_with_work.load(Ordering::Relaxed)).collect();
        if self.settle(engine, forwarders, half_time) {
            return;
        }
        for (lives, polls_before) in actors.iter().zip(poll_counts) {
            if lives.polls_with_work.load(Ordering::Relaxed) != polls_before {
                lives.close();
            }
        }
    }

    /// Stops all actors of a type, as in step 3 of the module's list. Returns whether all have stopped without being cut off.
    pub(super) fn stop_type(&self, type_name: &str, until: Option<Instant>) -> bool {
        let mut actors = self.stopping_with_type();
        actors.retain(|lives| lives.type_name == type_name);
        for lives in &actors {
            lives.close();
        }
        if wait_for_ends(&mut actors, half_of(until)) {
            return true;
        }
        report::warn(&format!(
            "a drain cuts off {} actors of `{type_name}`, which have not stopped in time",
            actors.len()
        ));
        for lives in &actors {
            lives.end();
        }
        wait_for_ends(&mut actors, half_of(until));
        false
    }

    /// The type of an actor that still has to be stopped. Other actors may have started such an actor during the drain.
    pub(super) fn type_left(&self) -> Option<&'static str> {
        self.stopping_with_type().iter().find(|lives| !lives.is_closing()).map(|lives| lives.type_name)
    }
}

/// Asks each actor whether it is idle. Returns whether each actor of another thread was idle at some time before `until`.
fn probe(actors: &[Arc<Lives>], until: Option<Instant>) -> bool {
    for lives in actors {
        lives.probe();
        caller_thread::poll_host(lives);
    }
    // The timers and sockets of this thread do not run until the drain has ended, so the drain cannot wait for the actors of this thread.
    for lives in actors.iter().filter(|lives| !lives.is_on_this_thread()) {
        let was_idle = wait_until(until, || !lives.is_probed.load(Ordering::SeqCst) || lives.has_ended());
        if !was_idle {
            return false;
        }
    }
    true
}

/// Removes the actors that end by `until`, and returns whether all have.
fn wait_for_ends(actors: &mut Vec<Arc<Lives>>, until: Option<Instant>) -> bool {
    let poll_and_remove_ended = || {
        for lives in &*actors {
            caller_thread::poll_host(lives);
        }
        actors.retain(|lives| !lives.has_ended());
        actors.is_empty()
    };
    wait_until(until, poll_and_remove_ended)
}
