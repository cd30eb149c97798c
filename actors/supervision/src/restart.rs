//! Failures: restarts of actors and groups, and escalation.
//!
//! A *round* restarts several children of a supervisor:
//! 1. Running children are told to stop, the last started first.
//! 2. A child that has stopped waits. If its policy is `Never`, it is dead instead.
//! 3. When the last child has stopped and the back-off is over, all children are started in their start order.
//!
//! A failure within a round extends or delays the round. A failure further up the tree replaces the round. So rounds are never nested.
//!
//! **Escalation.** A supervisor that exceeds its limit fails. Its parent counts this failure towards the parent's own limit, and treats
//! the supervisor like a failed child: the parent's strategy determines what else restarts. The restart clears the failures that the
//! supervisor has counted within a window, but not those of its whole life.
//!
//! The root counts the failures of each supervisor directly below it separately. A supervisor that exceeds the limit of the root
//! ends, with all actors below it. If such a supervisor has a limit for its whole life, it ends at its first failure, since a restart
//! would not help. Other children of the root are not affected.

use std::{sync::Arc, time::Duration};

use super::{
    core::{SupervisionCore, Timer},
    effect::{Cause, Effect, MemberId, SupervisorId},
    policy::{Exit, RestartPolicy, Role, Strategy},
    tree::{Fate, Phase, Round},
};

/// The values of the argument `fire_links`.
pub(super) const FIRE_LINKS: bool = true;
const IGNORE_LINKS: bool = false;

impl SupervisionCore {
    /// Handles the end of `actor` with `exit`: restarts the actor, or ends it for ever.
    pub(super) fn fail(
        &mut self,
        now: Duration,
        actor: MemberId,
        exit: Exit,
        fire_links: bool,
        effects: &mut Vec<Effect>,
    ) {
        let member = self.tree.member_mut(actor);
        let spec = Arc::clone(&member.spec);
        let supervisor = member.supervisor;
        let failure = if matches!(exit, Exit::Failed(_)) { Some(exit.clone()) } else { None };
        member.record.get_or_insert_default().failure = failure;
        if spec.role != Role::Alone {
            // `fire_links` is false only for an actor that was stopped because of another actor.
            effects.push(Effect::Report { actor, exit: exit.clone(), is_requested: !fire_links });
        }
        if spec.role == Role::Delegating {
            member.phase = Phase::Stopped;
            return;
        }
        if !spec.policy.restarts(&exit) {
            self.bury(actor, Cause::Ended, exit, fire_links, effects);
            return;
        }
        let within_limit = member.record.get_or_insert_default().allow(now, &spec.limit);
        if !within_limit {
            // If the supervisor has reached its limit too, that limit takes precedence: `restart` below then escalates.
            let escalates = supervisor != SupervisorId::ROOT && !self.has_room(now, supervisor);
            if !escalates {
                self.bury(actor, Cause::OverLimit, exit, fire_links, effects);
                return;
            }
        }
        let strikes = if fire_links && exit.is_abnormal() { self.struck(actor) } else { Vec::new() };
        self.restart(now, actor, effects);
        self.strike(actor, strikes, &exit, effects);
    }

    fn has_room(&mut self, now: Duration, supervisor: SupervisorId) -> bool {
        let branch = self.tree.branch_mut(supervisor);
        branch.record.has_room(now, &branch.spec.limit)
    }

    /// Restarts an actor that is down, as the strategy of its supervisor requires.
    fn restart(&mut self, now: Duration, actor: MemberId, effects: &mut Vec<Effect>) {
        let seed = self.seed;
        let member = self.tree.member_mut(actor);
        let supervisor = member.supervisor;
        let order = member.order;
        let record = member.record.get_or_insert_default();
        let at = record.streak.due(now, &member.spec.backoff, seed, actor.0);
        member.phase = Phase::Waiting(at);
        let branch = self.tree.branch_mut(supervisor);
        let strategy = if supervisor == SupervisorId::ROOT { Strategy::OneForOne } else { branch.spec.strategy };
        if supervisor != SupervisorId::ROOT {
            let within_limit = branch.record.allow(now, &branch.spec.limit);
            if !within_limit {
                self.escalate(now, supervisor, effects);
                return;
            }
        }
        match strategy {
            Strategy::OneForAll => self.begin_round(now, supervisor, 0, at, effects),
            Strategy::RestForOne => self.begin_round(now, supervisor, order, at, effects),
            Strategy::OneForOne if at <= now => self.start(actor, now, effects),
            Strategy::OneForOne => {
                self.timers.insert((at, Timer::Actor(actor)));
            }
        }
    }

    /// `supervisor`, which is not the root, has exceeded its limit.
    fn escalate(&mut self, now: Duration, supervisor: SupervisorId, effects: &mut Vec<Effect>) {
        let seed = self.seed;
        let mut failed = supervisor;
        loop {
            let branch = self.tree.branch_mut(failed);
            let (parent, order) = branch.parent.expect("invariant: the root's own actors do not escalate");
            branch.record.pardon_window();
            let at = branch.record.streak.due(now, &branch.spec.backoff, seed, u128::from(failed.0));
            let parent_restarts_it = self.allow_restart_of(now, parent, failed);
            if parent == SupervisorId::ROOT && !parent_restarts_it {
                effects.push(Effect::SupervisorFailed { supervisor: failed });
                self.close(failed, Cause::SupervisorFailed, effects);
                return;
            }
            effects.push(Effect::Escalated { supervisor: failed, parent });
            if parent_restarts_it {
                let above = self.tree.branch_mut(parent);
                let strategy = if parent == SupervisorId::ROOT { Strategy::OneForOne } else { above.spec.strategy };
                let (round_owner, from) = match strategy {
                    Strategy::OneForOne => (failed, 0),
                    Strategy::OneForAll => (parent, 0),
                    Strategy::RestForOne => (parent, order),
                };
                let (actors, _) = self.tree.below(failed, 0);
                for actor in actors {
                    self.tree.member_mut(actor).record.get_or_insert_default().pardon_window();
                }
                self.begin_round(now, round_owner, from, at, effects);
                return;
            }
            failed = parent;
        }
    }

    /// Counts the failure of `failed`, and returns whether `parent` restarts it.
    fn allow_restart_of(&mut self, now: Duration, parent: SupervisorId, failed: SupervisorId) -> bool {
        let above = self.tree.branch_mut(parent);
        if parent != SupervisorId::ROOT {
            return above.record.allow(now, &above.spec.limit);
        }
        let limit = above.spec.limit;
        let branch = self.tree.branch_mut(failed);
        if branch.spec.limit.window.is_none() {
            return false;
        }
        branch.escalations.allow(now, &limit)
    }

    /// Stops the children of `supervisor` from start order `from` on, to restart them at `at` or later.
    fn begin_round(
        &mut self,
        now: Duration,
        supervisor: SupervisorId,
        mut from: u64,
        mut at: Duration,
        effects: &mut Vec<Effect>,
    ) {
        let outer_owner =
            self.tree.branches[&supervisor].parent.and_then(|(parent, order)| self.tree.covering(parent, order));
        let owner = outer_owner.unwrap_or(supervisor);
        if let Some(old) = self.take_round(owner) {
            // A round further up the tree covers these children already, so it keeps its own `from`.
            from = if outer_owner.is_some() { old.from } else { from.min(old.from) };
            at = at.max(old.at);
        }
        let (actors, supervisors) = self.tree.below(owner, from);
        for inner in supervisors {
            if let Some(old) = self.take_round(inner) {
                at = at.max(old.at);
            }
        }
        let mut outstanding = 0;
        for actor in actors.into_iter().rev() {
            let member = self.tree.member_mut(actor);
            match member.phase {
                Phase::Running | Phase::Starting => {
                    effects.push(Effect::Stop { actor });
                    member.phase = Phase::Stopping(Fate::Restart);
                }
                Phase::Stopping(Fate::Linked(_)) => member.phase = Phase::Stopping(Fate::Restart),
                Phase::Waiting(due) => {
                    member.phase = Phase::Stopped;
                    at = at.max(due);
                    self.timers.remove(&(due, Timer::Actor(actor)));
                }
                Phase::Stopping(_) | Phase::Stopped => {}
            }
            if matches!(member.phase, Phase::Stopping(_)) {
                outstanding += 1;
            }
        }
        self.tree.branch_mut(owner).round = Some(Round { from, at, outstanding });
        self.settle(now, owner, effects);
    }

    /// Removes a supervisor's round, with its timer if it has one.
    pub(super) fn take_round(&mut self, owner: SupervisorId) -> Option<Round> {
        let round = self.tree.branch_mut(owner).round.take()?;
        self.timers.remove(&(round.at, Timer::Round(owner)));
        Some(round)
    }

    /// Starts the actors in the round of `owner`, if all have stopped and the back-off is over. If only the back-off remains, sets a timer.
    pub(super) fn settle(&mut self, now: Duration, owner: SupervisorId, effects: &mut Vec<Effect>) {
        let Some(round) = self.tree.branches.get(&owner).and_then(|branch| branch.round) else {
            return;
        };
        if round.outstanding > 0 {
            return;
        }
        if round.at > now {
            self.timers.insert((round.at, Timer::Round(owner)));
            return;
        }
        self.take_round(owner);
        let (actors, supervisors) = self.tree.below(owner, round.from);
        for supervisor in supervisors {
            self.tree.branch_mut(supervisor).record.streak.started(now);
        }
        self.tree.branch_mut(owner).record.streak.started(now);
        for actor in actors {
            if self.tree.members[&actor].phase == Phase::Stopped {
                self.start(actor, now, effects);
            }
        }
    }

    /// Requests the start of an actor that is down.
    pub(super) fn start(&mut self, actor: MemberId, at: Duration, effects: &mut Vec<Effect>) {
        let member = self.tree.member_mut(actor);
        member.phase = Phase::Starting;
        let record = member.record.get_or_insert_default();
        record.restarts = record.restarts.saturating_add(1);
        record.streak.started(at);
        effects.push(Effect::Restart { actor, at });
    }

    /// An actor has stopped as requested, or has failed just before the requested stop.
    pub(super) fn stopped(
        &mut self,
        now: Duration,
        actor: MemberId,
        fate: Fate,
        exit: Exit,
        effects: &mut Vec<Effect>,
    ) {
        let member = self.tree.member_mut(actor);
        let supervisor = member.supervisor;
        let order = member.order;
        let policy = member.spec.policy;
        let role = member.spec.role;
        member.phase = Phase::Stopped;
        let round_owner = self.tree.covering(supervisor, order);
        if let Some(owner) = round_owner
            && let Some(round) = &mut self.tree.branch_mut(owner).round
        {
            round.outstanding -= 1;
        }
        match fate {
            Fate::Restart if policy == RestartPolicy::Never => {
                self.bury(actor, Cause::GroupRestart, Exit::Killed, FIRE_LINKS, effects);
            }
            Fate::Restart => {}
            // The actor's supervisor, in another process, restarts it because of a sibling. That is not a failure of this actor.
            Fate::Linked(origin) if origin == actor && role == Role::Delegating => {
                let exit = Exit::Failed("its supervisor has restarted its group".to_owned());
                effects.push(Effect::Report { actor, exit, is_requested: true });
            }
            Fate::Linked(origin) => {
                let exit = Exit::Failed(format!("linked actor {origin} failed"));
                self.fail(now, actor, exit, IGNORE_LINKS, effects);
            }
            Fate::Kill => self.bury(actor, Cause::Killed, Exit::Killed, FIRE_LINKS, effects),
            // The actor's last call failed.
            Fate::End if matches!(exit, Exit::Failed(_)) => self.bury(actor, Cause::Ended, exit, FIRE_LINKS, effects),
            Fate::End => self.bury_unneeded(actor, effects),
            Fate::Close(cause) => {
                let exit = if cause == Cause::SupervisorStopped { Exit::Normal } else { Exit::Killed };
                self.bury(actor, cause, exit, IGNORE_LINKS, effects);
            }
        }
        if let Some(owner) = round_owner {
            self.settle(now, owner, effects);
        }
    }
}
