//! Links between actors, and supervisors in the processes of owners.
//!
//! - The managers of two linked actors both store the link. A [`Failure`] spreads from manager to manager, and stops each actor that runs.
//! - A supervised actor never restarts by itself. Its owner gets a notice of each exit, and sends a command.
//!
//! A supervisor decides in the process that created it, so one core serves embedded runtimes and clusters. Managers
//! keep the links, so a link does not depend on any process staying alive.
//!
//! Invariants:
//!
//! - A failure stops an actor at most once, and a stop for a link or a supervisor is no new failure.
//! - Each [`SupervisorCommand::Stop`] is followed by a notice of an exit, unless such a notice was already under way.

use std::collections::VecDeque;

use actinic_actors_base::{sorted::SortedSet, supervision::Exit};
use actinic_actors_wire::protocol::{
    ActorNotice, ActorRequest, ExitReport, Failure, LeaseId, LinkedActor, SupervisorCommand,
};
use actinic_gcs::{spec::ActorDeath, ActorId, NodeId};

use super::{ActorManagerCore, ActorManagerEffect, HostingPhase, LifeEvent, Record};

/// The number of failures that an actor remembers. The same failure can reach an actor over several links within a short time.
const FAILURES_MAX: usize = 64;

/// A request that waits for the end of a move.
pub(super) enum Postponed {
    Command(SupervisorCommand),
    /// A failure with this origin has arrived over a link.
    Failure(ActorId),
    Restart(String),
}

#[derive(Default)]
pub(super) struct Ties {
    pub(super) links: SortedSet<LinkedActor>,
    /// The latest failures that have reached the actor.
    failures: VecDeque<Failure>,

    /// Whether the actor's host is ending in order to stop a call of the former life.
    pub(super) is_stuck: bool,
    /// Whether the actor was told to stop after its accepted calls.
    pub(super) is_stopping: bool,
    /// Whether the actor's state has left one host, and has not reached the next.
    pub(super) is_moving: bool,
    /// The requests that would end the actor's life without `stopping`. They wait here until the next host has built the moved state.
    pub(super) postponed: Option<Vec<Postponed>>,
    /// The origin of a failure that has reached the actor while it had no host.
    pub(super) stopped_by: Option<ActorId>,
    /// The reason and the exit, if the supervisor has decided to end the actor.
    pub(super) verdict: Option<Box<(String, Exit)>>,
}

impl Ties {
    /// Passes a failure to all linked actors. Returns false if it has reached this actor before.
    pub(super) fn spread(&mut self, failure: Failure, effects: &mut Vec<ActorManagerEffect>) -> bool {
        if self.failures.contains(&failure) {
            return false;
        }
        if self.failures.len() == FAILURES_MAX {
            self.failures.pop_front();
        }
        if !self.links.is_empty() {
            self.failures.push_back(failure);
        }
        effects.extend(self.links.iter().map(|other| send_failure(*other, failure)));
        true
    }
}

fn send_failure(other: LinkedActor, failure: Failure) -> ActorManagerEffect {
    ActorManagerEffect::ToManager(other, Box::new(ActorRequest::LinkFailed(other.id, failure)))
}

fn death_of(actor: ActorId) -> Failure {
    Failure { origin: actor, life: Failure::DEATH }
}

impl Record {
    pub(super) fn is_supervised(&self) -> bool {
        self.new.options.supervisor.is_some()
    }

    pub(super) fn notify_supervisor(&self, notice: ActorNotice, effects: &mut Vec<ActorManagerEffect>) {
        if self.is_supervised() {
            effects.push(ActorManagerEffect::Notify(self.new.owner, self.new.spec.id, notice));
        }
    }

    /// The present life has ended.
    pub(super) fn on_exit(&mut self, report: ExitReport, effects: &mut Vec<ActorManagerEffect>) {
        let has_stopped = self.life.apply(LifeEvent::Stop);
        if !has_stopped {
            return;
        }
        if !report.is_requested && report.exit.is_abnormal() {
            self.ties.spread(Failure { origin: self.new.spec.id, life: self.incarnation }, effects);
        }
        self.notify_supervisor(ActorNotice::Exited(report), effects);
    }

    /// The actor is dead for good. If the death is a new failure, it spreads over the links. Then the links are removed.
    pub(super) fn end_links(&mut self, exit: &Exit, effects: &mut Vec<ActorManagerEffect>) {
        let me = LinkedActor { id: self.new.spec.id, owner: self.new.owner };
        let is_new_failure = match exit {
            Exit::Normal => false,
            Exit::Killed => self.ties.verdict.is_none(),
            Exit::Failed(_) => !self.is_down(),
        };
        if is_new_failure {
            self.ties.spread(death_of(me.id), effects);
        }
        for other in std::mem::take(&mut self.ties.links) {
            let request = ActorRequest::Link { actor: other.id, other: me, is_linked: false, number: None };
            effects.push(ActorManagerEffect::ToManager(other, Box::new(request)));
        }
    }
}

impl ActorManagerCore {
    /// The host reports the end of a life.
    pub fn on_exited(
        &mut self,
        actor: ActorId,
        lease: LeaseId,
        exit: ExitReport,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        if let Some(record) = self.held(actor, lease) {
            if exit.has_served {
                record.restarts.on_served();
            }
            record.on_exit(exit, effects);
            self.cancel_move(actor, effects);
            self.apply_postponed(actor, effects);
        }
    }

    /// A caller without the address of an actor requests its restart.
    pub fn on_restart_request(&mut self, actor: ActorId, reason: String, effects: &mut Vec<ActorManagerEffect>) {
        let Some(record) = self.actors.get_mut(&actor) else { return };
        if record.is_down() {
            return;
        }
        if let Some(postponed) = &mut record.ties.postponed {
            // Any postponed request ends the life, so a restart is needed only if there is none.
            if postponed.is_empty() {
                postponed.push(Postponed::Restart(reason));
            }
        } else if let Some((host, _)) = record.built_host() {
            effects.push(ActorManagerEffect::Notify(host, actor, ActorNotice::Crash(reason)));
            self.cancel_move(actor, effects);
        }
    }

    /// A move has ended, or cannot end soon.
    pub(super) fn apply_postponed(&mut self, actor: ActorId, effects: &mut Vec<ActorManagerEffect>) {
        self.targets.arrivals.remove(&actor);
        let Some(record) = self.actors.get_mut(&actor) else { return };
        let Some(postponed) = record.ties.postponed.take() else { return };
        for request in postponed {
            match request {
                Postponed::Command(command) => self.on_command(actor, command, effects),
                Postponed::Failure(origin) => self.stop_for_link(actor, origin, effects),
                Postponed::Restart(reason) => self.on_restart_request(actor, reason, effects),
            }
        }
    }

    /// The supervisor of an actor has decided.
    pub fn on_command(&mut self, actor: ActorId, command: SupervisorCommand, effects: &mut Vec<ActorManagerEffect>) {
        self.cancel_move(actor, effects);
        let Some(record) = self.actors.get_mut(&actor) else { return };
        if let SupervisorCommand::End { reason, exit } = &command {
            record.ties.verdict = Some(Box::new((reason.clone(), exit.clone())));
        }
        if let Some(postponed) = &mut record.ties.postponed {
            postponed.push(Postponed::Command(command));
            return;
        }
        let host = record.host();
        match command {
            SupervisorCommand::Stop if record.is_down() => {}
            SupervisorCommand::Stop => match host {
                Some(host) => effects.push(ActorManagerEffect::Notify(host, actor, ActorNotice::Stop(actor))),
                // The actor has no state yet, so it needs no restart.
                None => {
                    record.forget_moved_state(effects);
                    let report = ExitReport { exit: Exit::Killed, has_served: false, is_requested: true };
                    record.notify_supervisor(ActorNotice::Exited(report), effects);
                }
            },
            SupervisorCommand::Restart => {
                if record.is_down() {
                    record.life.apply(LifeEvent::Restart);
                    match host {
                        Some(host) => effects.push(ActorManagerEffect::Notify(host, actor, ActorNotice::Restart)),
                        None => {
                            let phase = self.phases.last_turn();
                            self.phases.turn(actor, record, phase);
                        }
                    }
                } else if record.built_host().is_some() {
                    record.notify_supervisor(ActorNotice::Up, effects);
                }
            }
            SupervisorCommand::End { reason, exit } => match host {
                // The host drops the state first.
                Some(host) => {
                    if exit == Exit::Normal {
                        effects.push(ActorManagerEffect::Notify(host, actor, ActorNotice::EndsNormally));
                    }
                    effects.push(ActorManagerEffect::End { host, actor, reason, drain: false });
                }
                None => self.bury(actor, &reason, exit, ActorDeath::Killed, effects),
            },
        }
    }

    /// Adds or removes one end of a link.
    pub fn on_link(
        &mut self,
        actor: ActorId,
        other: LinkedActor,
        is_linked: bool,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        let Some(record) = self.actors.get_mut(&actor) else {
            match self.dead.get(&actor) {
                Some(death) => {
                    if is_linked && death.exit.is_abnormal() {
                        effects.push(send_failure(other, death_of(actor)));
                    }
                }
                // The actor's declaration or takeover may be under way, so the request is kept.
                None => {
                    let mut early = self.early_links.remove(&actor).unwrap_or_default();
                    early.push((other, is_linked));
                    self.early_links.insert(actor, early);
                }
            }
            return;
        };
        if is_linked {
            let has_lost_owner = !other.owner.is_manager() && self.lost_nodes.contains(&other.owner.node);
            if has_lost_owner {
                self.on_link_failed(actor, death_of(other.id), effects);
                return;
            }
            record.ties.links.insert(other);
        } else {
            // Only the ids are compared, since the owner of a detached actor changes with a takeover.
            record.ties.links.retain(|linked| linked.id != other.id);
        }
        if !matches!(record.phase, HostingPhase::Declared) {
            record.save(|_| (), effects);
        }
    }

    /// Applies the requests for links that have arrived before the actor.
    pub(super) fn link_early(&mut self, actor: ActorId, effects: &mut Vec<ActorManagerEffect>) {
        let Some(requests) = self.early_links.remove(&actor) else { return };
        for (other, is_linked) in requests {
            self.on_link(actor, other, is_linked, effects);
        }
    }

    /// A failure has reached an actor over a link.
    pub fn on_link_failed(&mut self, actor: ActorId, failure: Failure, effects: &mut Vec<ActorManagerEffect>) {
        let Some(record) = self.actors.get_mut(&actor) else { return };
        if record.is_down() {
            return;
        }
        let is_new = record.ties.spread(failure, effects);
        if is_new {
            self.stop_for_link(actor, failure.origin, effects);
        }
    }

    fn stop_for_link(&mut self, actor: ActorId, origin: ActorId, effects: &mut Vec<ActorManagerEffect>) {
        let Some(record) = self.actors.get_mut(&actor) else { return };
        if record.is_down() {
            return;
        }
        if let Some(postponed) = &mut record.ties.postponed {
            postponed.retain(|request| matches!(request, Postponed::Command(_)));
            postponed.push(Postponed::Failure(origin));
        } else if let Some(host) = record.host() {
            effects.push(ActorManagerEffect::Notify(host, actor, ActorNotice::Stop(origin)));
        } else {
            record.ties.stopped_by = Some(origin);
        }
        self.cancel_move(actor, effects);
    }

    /// Fails the links to the actors that a lost node has managed. Those actors are dead, unless they are detached.
    pub(super) fn lose_links(&mut self, node: NodeId, effects: &mut Vec<ActorManagerEffect>) {
        self.lost_nodes.insert(node, ());
        let is_lost = |other: &LinkedActor| other.owner.node == node && !other.owner.is_manager();
        let mut failures = Vec::new();
        for (actor, record) in &mut self.actors {
            let lost_links = record.ties.links.iter().filter(|other| is_lost(other));
            failures.extend(lost_links.map(|other| (*actor, other.id)));
            record.ties.links.retain(|other| !is_lost(other));
        }
        for (actor, origin) in failures {
            self.on_link_failed(actor, death_of(origin), effects);
        }
    }
}
