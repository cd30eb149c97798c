//! The supervision core. The shell calls one method for each event, and carries out the effects in their order.
//!
//! | concern | methods |
//! |---|---|
//! | queries | `restarts`, `is_alive`, `exit_of`, `next_timer` |
//! | members | `add_supervisor`, `add_child`, `remove`, `link`, `unlink`, `watch`, `unwatch` |
//! | events | `on_exit`, `on_restarted`, `on_timer` |
//! | commands | `kill`, `end`, `stop_supervisor`; from other processes: `stop_for`, `start_again` |
//!
//! An event costs O(log n) in the number of actors, plus its effects. An idle actor needs one table entry, and shares its spec with
//! its class.
//!
//! **Links and watches.** A link fires at each failure of either actor, and when an actor that is down dies abnormally. The linked
//! actor is stopped, counts as failed, and is treated by its own policy. A linked actor that traps exits is only notified. A stop that a
//! supervisor orders, for a restart or at the end, is not a failure. A watch reports the final death, once. Links and watches end
//! with either actor.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use super::{
    effect::{Cause, Effect, MemberId, Refusal, SupervisorId},
    links::Pairs,
    policy::{ActorSpec, Exit, Role, SupervisorSpec},
    restart::FIRE_LINKS,
    stop::Graveyard,
    tree::{Fate, Life, Phase, Tree, DEPTH_MAX},
};

/// The purpose of a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// The restart of one actor.
    Actor(MemberId),
    /// The restart of a group.
    Round(SupervisorId),
}

/// A supervision tree with its links and watches.
///
/// ```
/// # use std::{sync::Arc, time::Duration};
/// # use actinic_actors_supervision::{ActorSpec, Effect, Exit, MemberId, SupervisionCore, SupervisorSpec};
/// let actor = MemberId(1);
/// let mut effects = Vec::new();
/// let mut core = SupervisionCore::new(SupervisorSpec::default(), 42);
/// core.add_child(actor, None, Arc::new(ActorSpec::default()))?;
/// core.on_exit(Duration::ZERO, actor, Exit::Failed("it panicked".to_owned()), &mut effects);
/// let Some(Effect::SetTimer { at }) = effects.pop() else { panic!("back-off needs a timer") };
/// core.on_timer(at, &mut effects);
/// assert_eq!(effects, [Effect::Restart { actor, at }]);
/// core.on_restarted(actor);
/// assert_eq!(core.restarts(actor), Some(1));
/// # Ok::<_, actinic_actors_supervision::Refusal>(())
/// ```
#[derive(Clone, Debug)]
pub struct SupervisionCore {
    pub(super) seed: u64,
    pub(super) tree: Tree,
    pub(super) links: Pairs,
    /// Pairs of watched actor and watcher.
    pub(super) watches: Pairs,
    pub(super) graves: Graveyard,
    pub(super) timers: BTreeSet<(Duration, Timer)>,
    /// The time of the timer that was requested from the shell and has not fired.
    armed: Option<Duration>,
}

impl SupervisionCore {
    /// Takes the ids of supervisors from the range with this index, so that this core does not mistake another core's ids for its own.
    #[must_use]
    pub fn with_id_range(mut self, index: u32) -> Self {
        self.tree.next += u64::from(index) << SupervisorId::RANGE_BITS;
        self
    }

    /// Each actor that is not directly below the root, with its supervisors, the outermost first.
    pub fn supervised(&self) -> impl Iterator<Item = (MemberId, Vec<String>)> + '_ {
        self.tree.members.iter().filter_map(move |(actor, member)| {
            let mut above = Vec::new();
            let mut id = member.supervisor;
            while let Some(branch) = self.tree.branches.get(&id)
                && let Some((parent, _)) = branch.parent
            {
                above.push(format!("supervisor {} ({:?})", id.0, branch.spec.strategy));
                id = parent;
            }
            if above.is_empty() {
                return None;
            }
            above.reverse();
            Some((*actor, above))
        })
    }

    /// All actors, depth first and in start order within each supervisor.
    #[must_use]
    pub fn start_order(&self) -> Vec<MemberId> {
        let (actors, _) = self.tree.below(SupervisorId::ROOT, 0);
        actors
    }

    /// The number of dead actors that are remembered. Actors that died earlier are unknown.
    pub const GRAVES_MAX: usize = 65_536;

    /// An empty tree. The root restarts actors one for one, each within its own limit. `root.limit` is the number of failures that
    /// the root accepts of each *supervisor* directly below it. `seed` determines the jitter.
    #[must_use]
    pub fn new(root: SupervisorSpec, seed: u64) -> Self {
        Self {
            seed,
            tree: Tree::new(root),
            links: Pairs::default(),
            watches: Pairs::default(),
            graves: Graveyard::default(),
            timers: BTreeSet::new(),
            armed: None,
        }
    }

    /// How often `actor` was restarted, alone or with a group. `None` if it is unknown.
    #[must_use]
    pub fn restarts(&self, actor: MemberId) -> Option<u32> {
        match self.tree.members.get(&actor) {
            Some(member) => Some(member.restarts()),
            None => self.graves.find(actor).map(|grave| grave.restarts),
        }
    }

    /// Whether `actor` is supervised and not dead. It may be waiting for a restart.
    #[must_use]
    pub fn is_alive(&self, actor: MemberId) -> bool {
        self.tree.members.contains_key(&actor)
    }

    /// How `actor` ended, if it is dead and remembered.
    #[must_use]
    pub fn exit_of(&self, actor: MemberId) -> Option<&Exit> {
        self.graves.find(actor).map(|grave| &grave.exit)
    }

    /// The number of living actors.
    #[must_use]
    pub fn len(&self) -> usize {
        self.tree.members.len()
    }

    /// Whether no actor is alive.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tree.members.is_empty()
    }

    /// The time of the next `on_timer`.
    #[must_use]
    pub fn next_timer(&self) -> Option<Duration> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Adds a supervisor as the last child of `parent`.
    ///
    /// # Errors
    /// If `parent` does not exist or is being stopped, or the tree would be too deep.
    pub fn add_supervisor(&mut self, parent: SupervisorId, spec: SupervisorSpec) -> Result<SupervisorId, Refusal> {
        self.ensure_open(parent)?;
        if self.tree.branches[&parent].depth >= DEPTH_MAX {
            return Err(Refusal::TooDeep { parent, max: DEPTH_MAX });
        }
        Ok(self.tree.add_branch(parent, spec))
    }

    /// Adds a running actor as the last child of `supervisor`. `None` means the root.
    ///
    /// # Errors
    /// If the actor is known already, or the supervisor does not exist or is being stopped.
    pub fn add_child(
        &mut self,
        actor: MemberId,
        supervisor: Option<SupervisorId>,
        spec: Arc<ActorSpec>,
    ) -> Result<(), Refusal> {
        let supervisor = supervisor.unwrap_or(SupervisorId::ROOT);
        if self.is_alive(actor) {
            return Err(Refusal::AlreadySupervised(actor));
        }
        if self.graves.find(actor).is_some() {
            return Err(Refusal::DeadActor(actor));
        }
        self.ensure_open(supervisor)?;
        self.tree.add_actor(actor, supervisor, spec);
        Ok(())
    }

    /// Removes a dead actor, so its id can be used again. All but the latest [`GRAVES_MAX`](Self::GRAVES_MAX) dead actors are
    /// removed automatically.
    ///
    /// # Errors
    /// If the actor is alive or unknown.
    pub fn remove(&mut self, actor: MemberId) -> Result<(), Refusal> {
        if self.is_alive(actor) {
            return Err(Refusal::StillAlive(actor));
        }
        let was_dead = self.graves.remove(actor);
        if was_dead {
            Ok(())
        } else {
            Err(Refusal::UnknownActor(actor))
        }
    }

    /// Links two actors: if one fails, the other is stopped, or only notified if it traps exits.
    ///
    /// # Errors
    /// If both are the same, or one is dead or unknown.
    pub fn link(&mut self, one: MemberId, other: MemberId) -> Result<(), Refusal> {
        if one == other {
            return Err(Refusal::SameActor(one));
        }
        self.ensure_alive(one)?;
        self.ensure_alive(other)?;
        self.links.insert(one.min(other), one.max(other));
        Ok(())
    }

    /// Handles a link from `actor` to `dead`, which has already ended. If that end was a failure, `actor` is treated as if the link had
    /// existed then.
    pub fn link_to_dead(&mut self, actor: MemberId, dead: MemberId, effects: &mut Vec<Effect>) {
        let Some(exit) = self.exit_of(dead) else { return };
        if !exit.is_abnormal() || !self.is_alive(actor) {
            return;
        }
        let exit = exit.clone();
        let lower = dead.min(actor);
        let higher = dead.max(actor);
        // `struck` follows the table of links, so the link is in that table for this one call.
        self.links.insert(lower, higher);
        let strikes = self.struck(dead);
        self.links.remove(lower, higher);
        self.strike(dead, strikes, &exit, effects);
        self.arm(effects);
    }

    /// Removes a link. Returns whether there was one.
    pub fn unlink(&mut self, one: MemberId, other: MemberId) -> bool {
        self.links.remove(one.min(other), one.max(other))
    }

    /// Notifies `watcher` once of the death of `watched`; immediately if `watched` is dead already. Watching twice has no further effect.
    /// The watcher may be an actor of another node, and so unknown to this core.
    ///
    /// # Errors
    /// If both are the same, `watched` is unknown, or `watcher` is dead.
    pub fn watch(&mut self, watcher: MemberId, watched: MemberId, effects: &mut Vec<Effect>) -> Result<(), Refusal> {
        if watcher == watched {
            return Err(Refusal::SameActor(watcher));
        }
        if self.graves.find(watcher).is_some() {
            return Err(Refusal::DeadActor(watcher));
        }
        match self.graves.find(watched) {
            Some(grave) => effects.push(Effect::Notify { watcher, watched, exit: grave.exit.clone() }),
            None => {
                self.ensure_alive(watched)?;
                self.watches.insert(watched, watcher);
            }
        }
        Ok(())
    }

    /// Ends a watch. Returns whether there was one.
    pub fn unwatch(&mut self, watcher: MemberId, watched: MemberId) -> bool {
        self.watches.remove(watched, watcher)
    }

    /// Ends all watches of a watcher, for example after the loss of its node.
    pub fn forget_watcher(&mut self, watcher: MemberId) {
        for watched in self.watches.firsts(watcher) {
            self.watches.remove(watched, watcher);
        }
    }

    /// `actor` has ended: by itself, because it was stopped, or because it could not start. A report about an actor that is down,
    /// dead or unknown is late, and has no effect.
    pub fn on_exit(&mut self, now: Duration, actor: MemberId, exit: Exit, effects: &mut Vec<Effect>) {
        let Some(member) = self.tree.members.get_mut(&actor) else { return };
        if member.phase == Phase::Starting {
            // The time spent in a failing constructor does not count as a life, so it does not reset the back-off.
            member.record.get_or_insert_default().streak.started(now);
        }
        match member.phase {
            Phase::Running | Phase::Starting => self.fail(now, actor, exit, FIRE_LINKS, effects),
            Phase::Stopping(fate) => self.stopped(now, actor, fate, exit, effects),
            Phase::Waiting(_) | Phase::Stopped => return,
        }
        self.arm(effects);
    }

    /// `actor` has completed a call since its last start, so its back-off is reset.
    pub fn on_served(&mut self, actor: MemberId) {
        if let Some(member) = self.tree.members.get_mut(&actor) {
            member.record.get_or_insert_default().streak.end();
        }
    }

    /// `actor` runs again.
    pub fn on_restarted(&mut self, actor: MemberId) {
        if let Some(member) = self.tree.members.get_mut(&actor)
            && member.phase == Phase::Starting
        {
            member.phase = Phase::Running;
            member.take_failure();
        }
    }

    /// Starts everything that is due at `now`.
    pub fn on_timer(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        self.armed = self.armed.filter(|at| *at > now);
        while let Some(&(at, timer)) = self.timers.first()
            && at <= now
        {
            self.timers.remove(&(at, timer));
            match timer {
                Timer::Actor(actor) => self.start(actor, at, effects),
                Timer::Round(supervisor) => self.settle(now, supervisor, effects),
            }
        }
        self.arm(effects);
    }

    /// Stops `actor` for ever, whatever its policy. Returns whether it was alive.
    pub fn kill(&mut self, actor: MemberId, effects: &mut Vec<Effect>) -> bool {
        match self.tree.members.get(&actor).map(|member| member.phase) {
            None => return false,
            Some(Phase::Waiting(_) | Phase::Stopped) => {
                self.bury(actor, Cause::Killed, Exit::Killed, FIRE_LINKS, effects);
            }
            Some(Phase::Stopping(Fate::Close(_))) => {}
            Some(_) => self.request_stop(actor, Fate::Kill, effects),
        }
        self.arm(effects);
        true
    }

    /// Stops `actor` because of `origin`, an actor of another process. `actor` then counts as failed. As an exception, `origin == actor`
    /// means that the actor's supervisor restarts the group, which is not a failure.
    pub fn stop_for(&mut self, actor: MemberId, origin: MemberId, effects: &mut Vec<Effect>) {
        if self.tree.members.get(&actor).is_some_and(|member| member.phase.is_up()) {
            self.request_stop(actor, Fate::Linked(origin), effects);
        }
    }

    /// A supervisor in another process restarts `actor`.
    pub fn start_again(&mut self, now: Duration, actor: MemberId, effects: &mut Vec<Effect>) {
        let Some(member) = self.tree.members.get(&actor) else { return };
        if member.spec.role == Role::Delegating && member.phase == Phase::Stopped {
            self.start(actor, now, effects);
        }
    }

    /// Stops `actor` for ever because it is no longer needed. Its links do not fire. Returns whether it was alive.
    pub fn end(&mut self, actor: MemberId, effects: &mut Vec<Effect>) -> bool {
        match self.tree.members.get(&actor).map(|member| member.phase) {
            None => return false,
            Some(Phase::Waiting(_) | Phase::Stopped) => self.bury_unneeded(actor, effects),
            Some(Phase::Stopping(Fate::Kill | Fate::Close(_))) => {}
            Some(_) => self.request_stop(actor, Fate::End, effects),
        }
        self.arm(effects);
        true
    }

    /// The state of `actor` cannot be built, and a restart would fail in the same way: the actor ends for ever. Returns whether the actor
    /// was alive.
    pub fn on_cannot_start(
        &mut self,
        now: Duration,
        actor: MemberId,
        reason: String,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let was_alive = self.end(actor, effects);
        if was_alive {
            self.on_exit(now, actor, Exit::Failed(reason), effects);
        }
        was_alive
    }

    /// Stops a supervisor for ever, with everything below it, the last started first. [`SupervisorId::ROOT`] stops everything.
    ///
    /// # Errors
    /// If the supervisor does not exist.
    pub fn stop_supervisor(&mut self, supervisor: SupervisorId, effects: &mut Vec<Effect>) -> Result<(), Refusal> {
        match self.ensure_open(supervisor) {
            Ok(()) => self.close(supervisor, Cause::SupervisorStopped, effects),
            Err(Refusal::Closing(_)) => {}
            Err(error) => return Err(error),
        }
        self.arm(effects);
        Ok(())
    }

    /// Checks every invariant of the core.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn sanity_check(&self) {
        self.tree.sanity_check();
        self.graves.sanity_check();
        self.links.sanity_check(|one, other| one < other && self.is_alive(one) && self.is_alive(other));
        self.watches.sanity_check(|watched, watcher| self.is_alive(watched) && self.graves.find(watcher).is_none());
        for (at, timer) in &self.timers {
            match timer {
                Timer::Actor(actor) => assert_eq!(self.tree.members[actor].phase, Phase::Waiting(*at)),
                Timer::Round(owner) => assert!(self.tree.branches[owner].round.is_some_and(|round| round.at == *at)),
            }
        }
        let waiting = self.tree.members.values().filter(|member| matches!(member.phase, Phase::Waiting(_))).count();
        let timed = self.timers.iter().filter(|(_, timer)| matches!(timer, Timer::Actor(_))).count();
        assert_eq!(waiting, timed, "every actor that waits has its timer");
        assert!(self.tree.members.keys().all(|actor| self.graves.find(*actor).is_none()));
        assert!(self.next_timer().is_none_or(|next| self.armed.is_some_and(|armed| armed <= next)));
    }

    fn ensure_open(&self, supervisor: SupervisorId) -> Result<(), Refusal> {
        match self.tree.branches.get(&supervisor).map(|branch| branch.life) {
            None => Err(Refusal::UnknownSupervisor(supervisor)),
            Some(Life::Open) => Ok(()),
            Some(Life::Closing | Life::Closed) => Err(Refusal::Closing(supervisor)),
        }
    }

    fn ensure_alive(&self, actor: MemberId) -> Result<(), Refusal> {
        if self.is_alive(actor) {
            Ok(())
        } else if self.graves.find(actor).is_some() {
            Err(Refusal::DeadActor(actor))
        } else {
            Err(Refusal::UnknownActor(actor))
        }
    }

    /// Requests a timer from the shell, unless a requested timer already fires in time for the next deadline.
    fn arm(&mut self, effects: &mut Vec<Effect>) {
        if let Some(at) = self.next_timer()
            && self.armed.is_none_or(|armed| at < armed)
        {
            self.armed = Some(at);
            effects.push(Effect::SetTimer { at });
        }
    }
}
