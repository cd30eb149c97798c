//! Saves the records of detached actors, and continues actors from the record that a dead node has left.
//!
//! Invariants:
//!
//! - Callers learn of a host only after the record names it.
//! - A host learns that a checkpoint is saved only after the record contains it.

use std::time::Duration;

use actinic_actors_wire::protocol::{Endpoints, ProcessId};
use actinic_gcs::{
    spec::{ActorInfo, ActorState},
    tables::ActorStep,
    ActorId, Millis,
};

use super::{
    journal::{self, LoadedActor, Unsaved},
    notify_all_watchers, ActorManagerCore, ActorManagerEffect, ActorPhase, HostLease, HostingPhase, Outdated, Record,
};

impl Record {
    /// Requests a save of a detached actor's record. `note` sets what waits for that save. Returns false for other actors.
    pub(super) fn save(&mut self, note: impl FnOnce(&mut Unsaved), effects: &mut Vec<ActorManagerEffect>) -> bool {
        let Some(journal) = &mut self.saved.journal else { return false };
        let due = journal.change();
        note(due);
        self.start_save(effects);
        true
    }

    /// Continues an actor that another node has managed. Its `restarts` there count towards a limit without a window.
    pub(super) fn continue_after(&mut self, restarts: u32) {
        self.incarnation = restarts;
        let limit = &self.new.options.restarts;
        if limit.max.is_some() && limit.window.is_none() {
            for _ in 0..restarts {
                self.restarts.on_restart(Duration::ZERO);
            }
        }
    }

    fn start_save(&mut self, effects: &mut Vec<ActorManagerEffect>) {
        let actor = self.new.spec.id;
        if let Some(writes) = journal::next_save(self) {
            effects.push(ActorManagerEffect::Save(actor, writes));
        }
    }
}

impl ActorManagerCore {
    /// The control store has applied all writes of an [`ActorManagerEffect::Save`].
    pub fn on_saved(&mut self, actor: ActorId, effects: &mut Vec<ActorManagerEffect>) {
        let Some(record) = self.actors.get_mut(&actor) else { return };
        let Some(journal) = &mut record.saved.journal else { return };
        let Some(saved) = journal.on_saved() else { return };
        if saved.is_news {
            effects.push(ActorManagerEffect::Announce);
        }
        if let HostingPhase::Held(held) = &mut record.phase {
            if let Some((lease, calls)) = saved.checkpoint
                && lease == held.lease
            {
                effects.push(ActorManagerEffect::Saved { host: held.host, actor, calls });
            }
            if saved.up == Some(held.lease) && !held.up {
                held.up = true;
                notify_all_watchers(actor, record, effects);
            }
        }
        record.start_save(effects);
    }

    /// This node has taken over an actor in the control store. If its host is a worker of this node, the actor continues there.
    /// Otherwise it restarts. Call [`ActorManagerCore::place`] after a batch of events.
    pub fn on_taken_over(
        &mut self,
        now: Millis,
        info: &ActorInfo,
        loaded: LoadedActor,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        let LoadedActor { mut new, args, root, saved } = loaded;
        let actor = new.spec.id;
        let me = ProcessId::manager(self.me);
        if self.actors.contains_key(&actor) {
            return;
        }
        new.owner = me;
        new.spec.owner = info.spec.owner;
        // If a request for this actor has timed out before the takeover, the actor was marked as dead.
        self.dead.remove(&actor);
        let mut record = self.new_record(me, new, root.code.clone(), effects);
        if root.is_outdated() {
            record.outdated = Some(Outdated::new(root.code, root.protocol));
        }
        record.args = args;
        record.saved = saved;
        record.continue_after(info.incarnation);
        record.ties.links = root.links.into_iter().collect();
        let is_alive = info.state == ActorState::Alive;
        record.life = if is_alive { ActorPhase::Alive } else { ActorPhase::Creating };
        let local_host = root.host.filter(|(host, _)| host.node == self.me && !self.gone.contains(host));
        if let Some((host, lease)) = local_host {
            let endpoints = Endpoints::default();
            let held = HostLease { lease, host, endpoints, up: true, is_built: true, moving: None };
            self.phases.turn(actor, &mut record, HostingPhase::Held(held));
            self.of_process.insert((host, actor));
            effects.push(ActorManagerEffect::TakeOver { host, actor, lease });
        } else if !is_alive {
            // The actor was being placed, so its restart is counted already.
            let phase = self.phases.last_turn();
            self.phases.turn(actor, &mut record, phase);
        }
        if info.state == ActorState::DependenciesUnready {
            effects.push(ActorManagerEffect::Step(actor, 0, ActorStep::PendingCreation));
        }
        notify_all_watchers(actor, &record, effects);
        self.actors.insert(actor, record);
        self.apply_early_requests(actor, effects);
        if local_host.is_none() && is_alive {
            self.host_lost(now, actor, "its node was lost", effects);
        }
        // This comes last, so that an actor without a restart left ends as after any other stop of its cluster.
        if let Some(code) = self.early_builds.remove(&actor) {
            self.on_new_build(actor, code, effects);
        }
    }
}
