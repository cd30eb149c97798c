//! Restarts and deaths of actors after the loss of their worker, node or owner.
//!
//! Invariant: a dead actor has returned its lease and withdrawn its demand, and all processes that watch it are notified.

use std::time::Duration;

use actinic_actors_base::{placement::GROUP_REMOVED, supervision::Exit};
use actinic_actors_wire::protocol::{ActorStatus, ExitReport, LeaseId, ProcessId};
use actinic_gcs::{
    spec::{ActorDeath, Lifetime},
    tables::ActorStep,
    ActorId, Millis, NodeId,
};

use super::{unwanted, ActorManagerCore, ActorManagerEffect, ActorPhase, Death, HostingPhase, Record, ORPHANED_MS_MAX};

impl ActorManagerCore {
    // --- events: losses ------------------------------------------------------------------------------------------------

    /// A process of any node has ended.
    pub fn on_process_died(
        &mut self,
        now: Millis,
        process: ProcessId,
        reason: &str,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        self.gone.insert(process, ());
        let entries = self.of_process.range((process, ActorId(0))..=(process, ActorId(u128::MAX)));
        let actors: Vec<ActorId> = entries.map(|(_, actor)| *actor).collect();
        for actor in &actors {
            self.of_process.remove(&(process, *actor));
        }
        self.lose_processes(now, actors, &|other| other == process, reason, effects);
    }

    /// The host of an actor is about to end, to complete a restart.
    pub fn on_stuck(&mut self, actor: ActorId, lease: LeaseId) {
        if let Some(record) = self.held(actor, lease) {
            record.ties.is_stuck = true;
        }
    }

    /// Another node connected.
    pub fn on_node(&mut self, node: NodeId) {
        self.lost_nodes.remove(&node);
        self.phases.add_node(node);
    }

    /// The drain of a node begins or is cancelled.
    pub fn on_draining(&mut self, node: NodeId, is_draining: bool) {
        if is_draining || self.lost_nodes.contains(&node) {
            self.phases.remove_node(node);
        } else {
            self.phases.add_node(node);
        }
    }

    /// Another node disconnected. Its processes count as lost.
    pub fn on_node_died(&mut self, now: Millis, node: NodeId, reason: &str, effects: &mut Vec<ActorManagerEffect>) {
        self.phases.remove_node(node);
        self.of_process.retain(|(process, _)| process.node != node);
        let actors = self.actors.keys().copied().collect();
        let reason = format!("its node was lost: {reason}");
        self.lose_processes(now, actors, &|process| process.node == node, &reason, effects);
        self.lose_links(node, effects);
        for actor in self.placing.values() {
            let Some(record) = self.actors.get_mut(actor) else { continue };
            if let HostingPhase::Placing { class, on: Some(chosen_node), .. } = record.phase
                && chosen_node == node
            {
                // A `sent_at` of 0 is overdue, so the next tick sends the demand again, for another node.
                let again = HostingPhase::Placing { class, sent_at: Millis(0), on: None };
                self.phases.turn(*actor, record, again);
            }
        }
    }

    /// The lease of an actor was recalled because its placement group was removed; the actor ends.
    pub fn on_recalled(&mut self, lease: LeaseId, effects: &mut Vec<ActorManagerEffect>) {
        if let Some(actor) = self.phases.holder(lease) {
            self.on_end(actor, GROUP_REMOVED, false, effects);
        }
    }

    /// Some processes have ended. `actors` lists the actors that they may have owned, watched or hosted.
    fn lose_processes(
        &mut self,
        now: Millis,
        actors: Vec<ActorId>,
        is_lost: &dyn Fn(ProcessId) -> bool,
        reason: &str,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        let mut to_end = Vec::new();
        let mut hostless = Vec::new();
        for actor in actors {
            let Some(record) = self.actors.get_mut(&actor) else { continue };
            record.watchers.retain(|watcher| !is_lost(*watcher));
            let is_detached = record.new.spec.lifetime == Lifetime::Detached;
            // An actor whose creator is lost before sending the constructor's arguments ends, even if it is detached.
            let is_incomplete = matches!(record.phase, HostingPhase::Declared) && is_lost(record.declared_by);
            let is_orphaned = is_lost(record.new.owner) && !is_detached;
            if is_orphaned || is_incomplete {
                to_end.push(actor);
            } else if record.host().is_some_and(is_lost) {
                hostless.push(actor);
            }
        }
        for (_, waiting) in self.unknown.values_mut() {
            waiting.retain(|watcher| !is_lost(*watcher));
        }
        for actor in to_end {
            self.on_end(actor, &format!("its owner has ended: {reason}"), false, effects);
        }
        for actor in hostless {
            self.host_lost(now, actor, reason, effects);
        }
        self.lose_targets(is_lost, effects);
    }

    /// Restarts or ends an actor that has lost its host.
    pub(super) fn host_lost(
        &mut self,
        now: Millis,
        actor: ActorId,
        reason: &str,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        self.moves.remove(&actor);
        self.release_target(actor, effects);
        let Some(record) = self.actors.get_mut(&actor) else { return };
        if let Some((verdict_reason, exit)) = record.ties.verdict.as_deref().cloned() {
            self.bury(actor, &verdict_reason, exit, ActorDeath::Killed, effects);
            return;
        }
        if record.drain {
            self.bury(actor, "no handle to it was left", Exit::Normal, ActorDeath::OutOfScope, effects);
            return;
        }
        let message = format!("its worker was lost: {reason}");
        if record.ties.is_stopping {
            self.bury_without_restart(actor, &message, effects);
            return;
        }
        let is_building = record.life == ActorPhase::Creating;
        let was_stuck = std::mem::take(&mut record.ties.is_stuck);
        if was_stuck && is_building {
            // This restart is decided and counted already.
            self.place_again(actor, now, reason, effects);
            return;
        }
        let report = ExitReport { exit: Exit::Failed(message.clone()), has_served: false, is_requested: false };
        record.on_exit(report, effects);
        let lost_at = Duration::from_millis(now.0);
        if is_building {
            // Otherwise a constructor that ends its worker would run again without any pause.
            record.restarts.on_failed_start(lost_at);
        }
        let mut due = record.restarts.on_crash(lost_at);
        if record.is_supervised() {
            // A supervised actor waits for the command of its supervisor, so its back-off never ends.
            due = Some(Duration::MAX);
        }
        let Some(due) = due else {
            self.bury_without_restart(actor, &message, effects);
            return;
        };
        effects.push(ActorManagerEffect::Step(actor, record.incarnation, ActorStep::Restarting));
        record.incarnation += 1;
        let mut until = Millis(u64::try_from(due.as_millis()).unwrap_or(u64::MAX));
        let is_detached = record.saved.journal.is_some();
        let may_still_run = is_detached && record.host().is_some_and(|host| !self.gone.contains(&host));
        if may_still_run {
            until = until.max(now.after(ORPHANED_MS_MAX));
        }
        self.place_again(actor, until, reason, effects);
    }

    fn bury_without_restart(&mut self, actor: ActorId, message: &str, effects: &mut Vec<ActorManagerEffect>) {
        let exit = Exit::Failed(message.to_owned());
        let death = ActorDeath::RestartsSpent { message: message.to_owned() };
        self.bury(actor, message, exit, death, effects);
    }

    fn place_again(&mut self, actor: ActorId, until: Millis, reason: &str, effects: &mut Vec<ActorManagerEffect>) {
        let Some(record) = self.actors.get_mut(&actor) else { return };
        self.phases.turn(actor, record, HostingPhase::BackOff(until));
        record.save(|_| (), effects);
        for watcher in &record.watchers {
            let status = ActorStatus::Unavailable { reason: reason.to_owned() };
            effects.push(ActorManagerEffect::Tell(*watcher, actor, status));
        }
        self.apply_postponed(actor, effects);
    }

    /// Returns the lease of an actor, or withdraws its demand. The caller then changes the actor's phase.
    pub(super) fn give_up_place(&mut self, actor: ActorId, effects: &mut Vec<ActorManagerEffect>) {
        let Some(record) = self.actors.get(&actor) else { return };
        match &record.phase {
            HostingPhase::Held(held) => {
                self.of_process.remove(&(held.host, actor));
                effects.push(ActorManagerEffect::Return(held.lease));
            }
            HostingPhase::Placing { class, .. } => {
                self.placing.remove(class);
                self.revision += 1;
                effects.push(unwanted(record, *class, self.revision));
            }
            HostingPhase::Queued(_)
            | HostingPhase::Declared
            | HostingPhase::BackOff(_)
            | HostingPhase::AwaitsBuild
            | HostingPhase::Parked => {}
        }
    }

    /// Ends an actor for good.
    pub(super) fn bury(
        &mut self,
        actor: ActorId,
        reason: &str,
        exit: Exit,
        death: ActorDeath,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        if matches!(exit, Exit::Failed(_)) && self.survives_failed_build(actor, reason, effects) {
            return;
        }
        self.give_up_place(actor, effects);
        let Some(mut record) = self.actors.remove(&actor) else { return };
        self.moves.remove(&actor);
        self.end_parking(actor, effects);
        self.release_target(actor, effects);
        record.end_links(&exit, effects);
        self.remove_from_indices(actor, &record);
        effects.push(ActorManagerEffect::Step(actor, record.incarnation, ActorStep::Dead(death)));
        if record.new.spec.lifetime == Lifetime::Detached {
            effects.extend([ActorManagerEffect::Release(record.code.exe), ActorManagerEffect::Announce]);
        }
        let death = Death { reason: reason.to_owned(), exit, cause: record.cause_of_end };
        for watcher in &record.watchers {
            effects.push(ActorManagerEffect::Tell(*watcher, actor, death.status(record.ended_in_host)));
        }
        self.remember_dead(actor, death, effects);
    }

    pub(super) fn remove_from_indices(&mut self, actor: ActorId, record: &Record) {
        self.phases.leave(actor, record);
        for watcher in &record.watchers {
            self.of_process.remove(&(*watcher, actor));
        }
        self.of_process.remove(&(record.new.owner, actor));
    }

    /// Remembers a death. Actors that are no longer remembered leave the control store, too.
    pub(super) fn remember_dead(&mut self, actor: ActorId, death: Death, effects: &mut Vec<ActorManagerEffect>) {
        let forgotten = self.dead.insert(actor, death);
        if let Some(forgotten) = forgotten {
            effects.push(ActorManagerEffect::Forget(forgotten));
        }
    }
}
