//! Final ends: stops actors for ever and closes supervisors.
//!
//! Invariants: a dead actor has no links or watches, so no effect names it again; each watcher is notified exactly once; a closing
//! supervisor accepts no children, and is removed with its last child.

use std::collections::BTreeMap;

use super::{
    core::{SupervisionCore, Timer},
    effect::{Cause, Effect, MemberId, SupervisorId},
    policy::Exit,
    tree::{Child, Fate, Life, Phase},
};

/// How a dead actor ended.
#[derive(Clone, Debug)]
pub(super) struct Grave {
    pub(super) exit: Exit,
    pub(super) restarts: u32,
    /// The key of this grave in `by_age`.
    number: u64,
}

/// The latest dead actors, for late queries. The oldest are removed first.
#[derive(Clone, Debug, Default)]
pub(super) struct Graveyard {
    graves: BTreeMap<MemberId, Grave>,
    by_age: BTreeMap<u64, MemberId>,
    next: u64,
}

impl Graveyard {
    pub(super) fn find(&self, actor: MemberId) -> Option<&Grave> {
        self.graves.get(&actor)
    }

    pub(super) fn insert(&mut self, actor: MemberId, exit: Exit, restarts: u32) {
        self.graves.insert(actor, Grave { exit, restarts, number: self.next });
        self.by_age.insert(self.next, actor);
        self.next += 1;
        if self.by_age.len() > SupervisionCore::GRAVES_MAX
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.graves.remove(&oldest);
        }
    }

    pub(super) fn remove(&mut self, actor: MemberId) -> bool {
        let Some(grave) = self.graves.remove(&actor) else {
            return false;
        };
        self.by_age.remove(&grave.number);
        true
    }

    pub(super) fn sanity_check(&self) {
        assert!(self.graves.len() == self.by_age.len() && self.graves.len() <= SupervisionCore::GRAVES_MAX);
        assert!(self.graves.iter().all(|(actor, grave)| self.by_age.get(&grave.number) == Some(actor)));
    }
}

impl SupervisionCore {
    /// Tells a running actor to stop. If the actor is already stopping, only changes its fate.
    pub(super) fn request_stop(&mut self, actor: MemberId, fate: Fate, effects: &mut Vec<Effect>) {
        let member = self.tree.member_mut(actor);
        let supervisor = member.supervisor;
        let order = member.order;
        let previous_phase = member.phase;
        member.phase = Phase::Stopping(fate);
        if previous_phase.is_up() {
            effects.push(Effect::Stop { actor });
            if let Some(owner) = self.tree.covering(supervisor, order) {
                let branch = self.tree.branch_mut(owner);
                let round = branch.round.as_mut().expect("invariant: a round was just found here");
                round.outstanding += 1;
            }
        }
    }

    /// Ends an actor for ever. The actor must be down. `fire_links` tells whether its links fire after an abnormal end.
    pub(super) fn bury(
        &mut self,
        actor: MemberId,
        cause: Cause,
        exit: Exit,
        fire_links: bool,
        effects: &mut Vec<Effect>,
    ) {
        let strikes = if fire_links && exit.is_abnormal() { self.struck(actor) } else { Vec::new() };
        let Some(member) = self.tree.members.remove(&actor) else {
            return;
        };
        if let Phase::Waiting(due) = member.phase {
            self.timers.remove(&(due, Timer::Actor(actor)));
        }
        self.tree.branch_mut(member.supervisor).children.remove(&member.order);
        let watchers = self.watches.seconds(actor);
        self.watches.forget(actor);
        self.links.forget(actor);
        self.graves.insert(actor, exit.clone(), member.restarts());
        effects.push(Effect::Dead { actor, cause, exit: exit.clone() });
        for watcher in watchers {
            effects.push(Effect::Notify { watcher, watched: actor, exit: exit.clone() });
        }
        self.strike(actor, strikes, &exit, effects);
        self.reap(member.supervisor, effects);
    }

    /// Ends an actor that is down and no longer needed. The links do not fire: if the last life has failed, they have fired already.
    pub(super) fn bury_unneeded(&mut self, actor: MemberId, effects: &mut Vec<Effect>) {
        let exit = self.tree.member_mut(actor).take_failure().unwrap_or(Exit::Normal);
        let fire_links = false;
        self.bury(actor, Cause::Ended, exit, fire_links, effects);
    }

    /// Stops everything below `supervisor` for ever, the last started first.
    pub(super) fn close(&mut self, supervisor: SupervisorId, cause: Cause, effects: &mut Vec<Effect>) {
        let (actors, mut supervisors) = self.tree.below(supervisor, 0);
        supervisors.insert(0, supervisor);
        for branch in &supervisors {
            self.take_round(*branch);
            self.tree.branch_mut(*branch).life = Life::Closing;
        }
        let mut down = Vec::new();
        for actor in actors.into_iter().rev() {
            match self.tree.members[&actor].phase {
                Phase::Waiting(_) | Phase::Stopped => down.push(actor),
                Phase::Stopping(Fate::Kill | Fate::End | Fate::Close(_)) => {}
                _ => self.request_stop(actor, Fate::Close(cause), effects),
            }
        }
        let exit = if cause == Cause::SupervisorStopped { Exit::Normal } else { Exit::Killed };
        let fire_links = false;
        for actor in down {
            self.bury(actor, cause, exit.clone(), fire_links, effects);
        }
        for branch in supervisors.into_iter().rev() {
            self.reap(branch, effects);
        }
    }

    /// Removes a closing supervisor without children, and then its parents if they are in the same state.
    fn reap(&mut self, supervisor: SupervisorId, effects: &mut Vec<Effect>) {
        let mut next = Some(supervisor);
        while let Some(supervisor) = next.take() {
            let is_closing = self.tree.branches.get(&supervisor).is_some_and(|branch| branch.life == Life::Closing);
            if !is_closing || self.tree.has_children(supervisor) {
                return;
            }
            let branch = self.tree.branch_mut(supervisor);
            branch.life = Life::Closed;
            effects.push(Effect::SupervisorGone { supervisor });
            if let Some((parent, order)) = branch.parent {
                self.tree.branches.remove(&supervisor);
                let child = self.tree.branch_mut(parent).children.remove(&order);
                if cfg!(any(test, debug_assertions)) {
                    assert_eq!(child, Some(Child::Supervisor(supervisor)));
                }
                next = Some(parent);
            }
        }
    }
}
