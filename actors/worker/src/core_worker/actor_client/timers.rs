//! Timers of this process for actors in other processes. A timer belongs to no handle, and ends with its actor.

use std::{sync::Arc, time::Duration};

use actinic_actors_engine::runtime::actor::{
    timer::{self, Tick, TimerOwner, TimerTarget},
    TimerHandle,
};
use actinic_actors_wire::protocol::{ActorRequest, ProcessId};
use actinic_gcs::ActorId;

use super::{ActorClient, RemoteActor, WeakRemoteActor};

impl RemoteActor {
    /// Calls `tick` after each period, until `tick` returns `false` or the actor is dead.
    /// `when` is the period, and whether the timer repeats.
    pub fn start_timer(self: &Arc<Self>, when: (Duration, bool), tick: Tick) -> TimerHandle {
        let Some(engine) = self.engine() else { return TimerHandle::ended() };
        let WeakRemoteActor { wire, owner, client, .. } = self.downgrade();
        let id = wire.id;
        let crash = move |reason: String| {
            tracing::warn!(actor = %id, "{reason}");
            if let Some(client) = client.upgrade() {
                client.link.to_manager_of(id, owner, ActorRequest::Restart(id, reason));
            }
        };
        let target = TimerTarget {
            owner: TimerOwner::Remote(id, Some(owner)),
            has_id: Box::new(move |other| other == id),
            remote_concurrency: Some(self.wire.max_concurrency),
            crash: Box::new(crash),
        };
        let handle = timer::start(&engine, target, when, tick);
        // Checked after the insertion, since the actor's death ends only the timers that are registered at that moment.
        if self.is_ended() {
            handle.cancel();
        }
        handle
    }
}

impl ActorClient {
    /// The remote actors for which this process has timers, with their owners, starting at the id `first`.
    pub(in crate::core_worker) fn timed_from(
        &self,
        first: ActorId,
    ) -> impl Iterator<Item = (ActorId, ProcessId)> + use<> {
        let engine = self.link.engine();
        let next_timed_from = move |id| {
            let engine = engine.as_ref()?;
            engine.actors.timers.remote_from(id)
        };
        std::iter::successors(next_timed_from(first), move |(previous, _)| {
            let next_id = previous.0.checked_add(1)?;
            next_timed_from(ActorId(next_id))
        })
    }

    pub(in crate::core_worker) fn timers_for(&self, actor: ActorId) -> Option<TimerOwner> {
        let (first_timed, owner) = self.timed_from(actor).next()?;
        if first_timed != actor {
            return None;
        }
        Some(TimerOwner::Remote(actor, Some(owner)))
    }

    pub(in crate::core_worker) fn has_timers(&self) -> bool {
        self.timed_from(ActorId(0)).next().is_some()
    }
}
