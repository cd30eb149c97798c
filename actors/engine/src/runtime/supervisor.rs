//! `NodeSupervisor`: the Actix actor around the [supervision core](actinic_actors_base::supervision).
//!
//! It carries out the effects of the core on the actors of this process: restarts with back-off, dead letters, and callbacks about
//! deaths and failures.
//!
//! On a cluster, the children of a supervisor run in other processes. The core has a *proxy* for each such child. Effects on a proxy go to
//! the actor manager as commands. The host of such a child reports each failure, and waits for the command.
//!
//! Invariant: no user code runs on the thread of the supervisor, neither callbacks nor the drop of a dead actor's state and
//! arguments. Each runs on a worker thread ([`Engine::call_back`]).

use std::{
    sync::{
        atomic::{AtomicU64, Ordering},
        Arc,
    },
    time::Duration,
};

use actinic_actors_base::{
    event_queue::{Doorbell, Due, EventQueue},
    options::{ActorOptions, RESTARTS_UNLIMITED},
    reply::{self, ReplySender},
    sorted::{SortedMap, SortedSet},
    supervision::{
        ActorSpec, DeadLetter, DeadLetterReason, DeadLetters, Effect, Exit, MemberId, Refusal, Role, SupervisionCore,
        SupervisionError, SupervisorId, SupervisorSpec,
    },
};
use actinic_actors_wire::{
    protocol::{ActorNotice, ExitReport, SupervisorCommand},
    state::rows::EventRow,
};
use actinic_gcs::{spec::ActorDeath, ActorId};
use actix::prelude::*;
use parking_lot::Mutex;

use crate::runtime::{
    actor::{
        user_actor::{Restart, Stop},
        AnyActor,
    },
    engine::Engine,
    task::TaskHead,
};

/// The number of dead letters that are kept.
const DEAD_LETTERS_MAX: usize = 1_024;

type OnDeath = Box<dyn FnOnce(Exit) + Send>;

/// What happened to a supervisor that exceeded its restart limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SupervisorFailure {
    /// The supervisor has passed the failure to its parent. The parent restarts the supervisor with all its actors, unless the parent
    /// exceeds its own limit.
    Escalated,
    /// The supervisor is directly below the root and is not restarted. All its actors end.
    Ended,
}

/// Called at each failure of a supervisor.
pub type OnFailure = Arc<dyn Fn(SupervisorFailure) + Send + Sync>;

enum SupervisorEvent {
    Added(ActorId, Option<SupervisorId>, Arc<ActorSpec>),
    Served(ActorId),
    /// A child was created in another process.
    AddedRemote(ActorId, Option<SupervisorId>, Arc<ActorSpec>),
    /// A child in another process is dead for good.
    RemoteDead(ActorId),
    Notice(ActorId, ActorNotice),
    Exited(ActorId, Exit),
    CannotStart(ActorId, String),
    Alive(ActorId),
    Kill(ActorId, String),
    End(ActorId, String),
    Watch(ActorId, OnDeath),
    Link(ActorId, ActorId),
    Unlink(ActorId, ActorId),
    AddSupervisor(SupervisorId, SupervisorSpec, Option<OnFailure>, ReplySender<Result<SupervisorId, SupervisionError>>),
    StopSupervisor(SupervisorId, ReplySender<Vec<ActorId>>),
    /// Reply once the events before this one have taken effect.
    Sync(ReplySender<()>),
    Supervised(ReplySender<Vec<(ActorId, Vec<String>)>>),
    StartOrder(ReplySender<Vec<ActorId>>),
}

/// The port to the `NodeSupervisor`.
#[derive(Default)]
pub struct SupervisorPort {
    events: EventQueue<SupervisorEvent>,
    letters: Mutex<Option<DeadLetters>>,
    restarts: AtomicU64,
}

/// The core's id for an actor of this process.
fn member_of(actor: ActorId) -> MemberId {
    MemberId(actor.0)
}

fn actor_of(member: MemberId) -> ActorId {
    ActorId(member.0)
}

/// The core's id for a child in another process. The id differs from [`member_of`], because this process can also host the child.
fn proxy_of(child: ActorId) -> MemberId {
    MemberId(!child.0)
}

fn child_of(proxy: MemberId) -> ActorId {
    ActorId(!proxy.0)
}

impl SupervisorPort {
    /// An actor was created. `is_hosted` tells whether a node manages it.
    pub fn added(&self, actor: ActorId, options: &ActorOptions, is_hosted: bool, due: Due) {
        let role = if !is_hosted {
            Role::Alone
        } else if options.supervisor.is_some() {
            Role::Delegating
        } else {
            Role::Reporting
        };
        let supervisor = if is_hosted { None } else { options.supervisor.map(SupervisorId) };
        let spec = options.restarts.spec(role);
        self.events.push_due(SupervisorEvent::Added(actor, supervisor, spec.into()), due);
    }

    /// A supervisor of this process has a new child, which is created in another process.
    pub fn added_remote(&self, actor: ActorId, options: &ActorOptions) {
        let supervisor = options.supervisor.map(SupervisorId);
        self.events.push(SupervisorEvent::AddedRemote(actor, supervisor, options.restarts.spec(Role::Alone).into()));
    }

    /// A child in another process is dead for good.
    pub fn remote_dead(&self, actor: ActorId) {
        self.events.push(SupervisorEvent::RemoteDead(actor));
    }

    /// An actor manager has sent a notice about a hosted actor, or about a child in another process.
    pub fn notice(&self, actor: ActorId, notice: ActorNotice) {
        self.events.push(SupervisorEvent::Notice(actor, notice));
    }

    /// An actor that is about to exit has completed a call.
    pub fn served(&self, actor: ActorId) {
        self.events.push(SupervisorEvent::Served(actor));
    }

    /// The state of an actor has ended.
    pub fn exited(&self, actor: ActorId, exit: Exit) {
        self.events.push(SupervisorEvent::Exited(actor, exit));
    }

    /// The state of an actor cannot be built, and a restart would fail in the same way: the actor ends, whatever its policy.
    pub fn cannot_start(&self, actor: ActorId, reason: String) {
        self.events.push(SupervisorEvent::CannotStart(actor, reason));
    }

    /// The state of an actor was built, at its start or after a restart.
    pub fn alive(&self, actor: ActorId, due: Due) {
        self.events.push_due(SupervisorEvent::Alive(actor), due);
    }

    /// Passes on the events that are [due soon](Due::Soon).
    pub(super) fn pass_on(&self) {
        self.events.flush();
    }

    /// An actor has answered all calls, and no handle to it is left.
    pub fn end_unheld(&self, actor: ActorId, reason: &str, due: Due) {
        self.events.push_due(SupervisorEvent::End(actor, reason.to_owned()), due);
    }

    /// Kill an actor for this reason.
    pub fn kill(&self, actor: ActorId, reason: &str) {
        self.events.push(SupervisorEvent::Kill(actor, reason.to_owned()));
    }

    /// Calls `on_death` once the actor is dead for ever. For an actor that is dead already, use [`AnyActor::exit`].
    pub fn watch(&self, actor: ActorId, on_death: OnDeath) {
        self.events.push(SupervisorEvent::Watch(actor, on_death));
    }

    /// Links two actors, or removes the link. If one of them fails, the other one ends, too.
    pub fn link(&self, one: ActorId, other: ActorId, linked: bool) {
        let event = if linked { SupervisorEvent::Link(one, other) } else { SupervisorEvent::Unlink(one, other) };
        self.events.push(event);
    }

    /// Adds a supervisor.
    ///
    /// # Errors
    /// If the parent is unknown or closing, or the tree is too deep.
    pub fn add_supervisor(
        &self,
        parent: SupervisorId,
        spec: SupervisorSpec,
        on_failure: Option<OnFailure>,
    ) -> Result<SupervisorId, SupervisionError> {
        let (reply, answer) = reply::channel();
        self.events.push(SupervisorEvent::AddSupervisor(parent, spec, on_failure, reply));
        // This cannot deadlock, since no user code runs on the supervisor's thread.
        answer.recv().unwrap_or(Err(SupervisionError::Closing(parent)))
    }

    /// Ends a supervisor, with all actors and supervisors below it. Returns the actors that may still run calls.
    #[must_use]
    pub fn stop_supervisor(&self, supervisor: SupervisorId) -> Vec<ActorId> {
        let (reply, answer) = reply::channel();
        self.events.push(SupervisorEvent::StopSupervisor(supervisor, reply));
        answer.recv().unwrap_or_default()
    }

    /// Each actor with a supervisor of this process, and the supervisors above it.
    pub(super) fn supervised(&self) -> Vec<(ActorId, Vec<String>)> {
        let (reply, answer) = reply::channel();
        self.events.push(SupervisorEvent::Supervised(reply));
        answer.recv().unwrap_or_default()
    }

    /// The actors of this process and the children of its supervisors, in the order of the supervision tree.
    #[must_use]
    pub fn start_order(&self) -> Vec<ActorId> {
        let (reply, answer) = reply::channel();
        self.events.push(SupervisorEvent::StartOrder(reply));
        answer.recv().unwrap_or_default()
    }

    /// Replies once all earlier events have taken effect.
    pub fn sync(&self, reply: ReplySender<()>) {
        self.events.push(SupervisorEvent::Sync(reply));
    }

    /// A call could not be delivered.
    pub fn dead_letter(&self, actor: ActorId, call: &TaskHead, reason: DeadLetterReason) {
        self.keep_dead_letter(DeadLetter {
            actor,
            message: call.function().to_string(),
            caller: call.parent.to_string(),
            reason,
        });
    }

    pub fn keep_dead_letter(&self, letter: DeadLetter) {
        let mut letters = self.letters.lock();
        let letters = letters.get_or_insert_with(|| DeadLetters::new(DEAD_LETTERS_MAX));
        letters.push(letter);
    }

    /// The latest dead letters, and the total number.
    #[must_use]
    pub fn dead_letters(&self) -> (Vec<DeadLetter>, u64) {
        match &*self.letters.lock() {
            Some(letters) => (letters.iter().cloned().collect(), letters.total()),
            None => (Vec::new(), 0),
        }
    }

    /// The number of restarts so far.
    #[must_use]
    pub fn restarts(&self) -> u64 {
        self.restarts.load(Ordering::Relaxed)
    }

    pub(crate) fn disconnect(&self) {
        self.events.disconnect();
        self.events.drop_all();
    }
}

pub struct NodeSupervisor {
    engine: Arc<Engine>,
    core: SupervisionCore,
    began: tokio::time::Instant,
    watchers: SortedMap<MemberId, OnDeath>,
    next_watcher: u128,
    on_failure: SortedMap<SupervisorId, OnFailure>,
    kill_reasons: SortedMap<ActorId, String>,
    /// How the last life has ended, for each actor that waits for its restart.
    last_exits: SortedMap<ActorId, Exit>,
    /// Hosted actors with the notice [`ActorNotice::EndsNormally`].
    normal_ends: SortedSet<ActorId>,
    proxies: SortedSet<MemberId>,
    /// The actor that is about to exit after a completed call.
    served: Option<ActorId>,
    effects: Vec<Effect>,
}

impl NodeSupervisor {
    /// Creates the supervisor for the actors of `engine`.
    #[must_use]
    pub fn new(engine: Arc<Engine>) -> Self {
        let core = SupervisionCore::new(SupervisorSpec::default(), engine.config.seed)
            .with_id_range(engine.supervisor_range());
        Self {
            engine,
            core,
            began: tokio::time::Instant::now(),
            watchers: SortedMap::new(),
            next_watcher: 0,
            on_failure: SortedMap::new(),
            kill_reasons: SortedMap::new(),
            last_exits: SortedMap::new(),
            normal_ends: SortedSet::new(),
            proxies: SortedSet::new(),
            served: None,
            effects: Vec::new(),
        }
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn on_event(&mut self, event: SupervisorEvent) {
        let now = self.now();
        let effects = &mut self.effects;
        match event {
            SupervisorEvent::Added(actor, supervisor, spec) => self.add(actor, supervisor, spec),
            SupervisorEvent::AddedRemote(actor, supervisor, spec) => self.add_proxy(actor, supervisor, spec),
            SupervisorEvent::RemoteDead(actor) => {
                self.proxies.remove(&proxy_of(actor));
                self.core.end(proxy_of(actor), effects);
                self.core.on_exit(now, proxy_of(actor), Exit::Normal, effects);
            }
            SupervisorEvent::Notice(actor, notice) => self.on_notice(actor, notice),
            SupervisorEvent::Served(actor) => {
                self.served = Some(actor);
                self.core.on_served(member_of(actor));
            }
            SupervisorEvent::Exited(actor, exit) => {
                self.core.on_exit(now, member_of(actor), exit.clone(), effects);
                if self.core.is_alive(member_of(actor)) {
                    self.last_exits.entry(actor).or_insert(exit);
                }
            }
            SupervisorEvent::CannotStart(actor, reason) => {
                if self.core.on_cannot_start(now, member_of(actor), reason, effects) {
                    let is_entity = self.engine.actors.get(actor).is_some_and(|cell| cell.companion().is_some());
                    let outlook = if is_entity { "the next call tries again" } else { "it does not start again" };
                    self.kill_reasons.entry(actor).or_insert_with(|| outlook.to_owned());
                }
            }
            SupervisorEvent::Alive(actor) => self.core.on_restarted(member_of(actor)),
            SupervisorEvent::Kill(actor, reason) => {
                self.kill_reasons.insert(actor, reason);
                if !self.core.kill(member_of(actor), effects) {
                    self.kill_reasons.remove(&actor);
                }
            }
            SupervisorEvent::End(actor, reason) => {
                self.kill_reasons.insert(actor, reason);
                if !self.core.end(member_of(actor), effects) {
                    self.kill_reasons.remove(&actor);
                }
            }
            SupervisorEvent::Watch(actor, on_death) => self.watch(actor, on_death),
            SupervisorEvent::Link(one, other) => self.link(member_of(one), member_of(other)),
            SupervisorEvent::Unlink(one, other) => {
                self.core.unlink(member_of(one), member_of(other));
            }
            SupervisorEvent::AddSupervisor(parent, spec, on_failure, reply) => {
                let added = self.add_supervisor(parent, spec, on_failure);
                let _ = reply.send(added);
            }
            SupervisorEvent::StopSupervisor(supervisor, reply) => {
                let stopped = self.stop(supervisor);
                let _ = reply.send(stopped);
            }
            SupervisorEvent::Sync(reply) => {
                let _ = reply.send(());
            }
            SupervisorEvent::StartOrder(reply) => {
                let actors = self.core.start_order().into_iter().map(|id| self.actor_or_child(id)).collect();
                let _ = reply.send(actors);
            }
            SupervisorEvent::Supervised(reply) => {
                let supervised = self.core.supervised().map(|(id, above)| (self.actor_or_child(id), above)).collect();
                let _ = reply.send(supervised);
            }
        }
    }

    fn add_supervisor(
        &mut self,
        parent: SupervisorId,
        spec: SupervisorSpec,
        on_failure: Option<OnFailure>,
    ) -> Result<SupervisorId, SupervisionError> {
        let added = self.core.add_supervisor(parent, spec);
        if let Some(on_failure) = on_failure {
            match added {
                Ok(supervisor) => {
                    self.on_failure.insert(supervisor, on_failure);
                }
                Err(_) => self.drop_on_worker(on_failure),
            }
        }
        added.map_err(SupervisionError::from)
    }

    /// The drop of a callback runs user code, too.
    fn drop_on_worker(&self, on_failure: OnFailure) {
        self.engine.call_back("on_failure", move |_| drop(on_failure));
    }

    fn actor_or_child(&self, member: MemberId) -> ActorId {
        if self.proxies.contains(&member) {
            child_of(member)
        } else {
            actor_of(member)
        }
    }

    fn link(&mut self, one: MemberId, other: MemberId) {
        match self.core.link(one, other) {
            Ok(()) => {}
            Err(Refusal::DeadActor(dead)) => {
                let survivor = if dead == one { other } else { one };
                self.core.link_to_dead(survivor, dead, &mut self.effects);
            }
            Err(refusal) => {
                tracing::warn!(error = %SupervisionError::from(refusal), "actors cannot be linked")
            }
        }
    }

    fn add(&mut self, actor: ActorId, supervisor: Option<SupervisorId>, spec: Arc<ActorSpec>) {
        // An actor of the cluster can return to a process in which it has ended.
        if self.engine.config.cluster.is_some() {
            let _ = self.core.remove(member_of(actor));
        }
        if let Err(error) = self.core.add_child(member_of(actor), supervisor, spec).map_err(SupervisionError::from) {
            tracing::error!(%error, "an actor cannot be supervised with these options and ends");
            // The actor is added below the root and ends there, so that its watchers get the cause.
            let _ = self.core.add_child(member_of(actor), None, Arc::default());
            self.on_event(SupervisorEvent::CannotStart(actor, error.to_string()));
        }
    }

    fn add_proxy(&mut self, actor: ActorId, supervisor: Option<SupervisorId>, spec: Arc<ActorSpec>) {
        let proxy = proxy_of(actor);
        match self.core.add_child(proxy, supervisor, spec).map_err(SupervisionError::from) {
            Ok(()) => {
                self.proxies.insert(proxy);
            }
            Err(error) => {
                tracing::error!(%error, "an actor cannot be supervised with these options and ends");
                let reason = error.to_string();
                self.command(proxy, SupervisorCommand::End { exit: Exit::Failed(reason.clone()), reason });
            }
        }
    }

    fn stop(&mut self, supervisor: SupervisorId) -> Vec<ActorId> {
        if let Err(error) = self.core.stop_supervisor(supervisor, &mut self.effects).map_err(SupervisionError::from) {
            tracing::warn!(%error, "a supervisor cannot be stopped");
        }
        let mut stopped = Vec::new();
        for effect in &self.effects {
            if let Effect::Stop { actor } = effect {
                stopped.push(self.actor_or_child(*actor));
            }
        }
        stopped
    }

    fn on_notice(&mut self, actor: ActorId, notice: ActorNotice) {
        let now = self.now();
        let effects = &mut self.effects;
        match notice {
            ActorNotice::Stop(origin) => self.core.stop_for(member_of(actor), member_of(origin), effects),
            ActorNotice::Restart => self.core.start_again(now, member_of(actor), effects),
            ActorNotice::Exited(ExitReport { exit, has_served, .. }) => {
                if has_served {
                    self.core.on_served(proxy_of(actor));
                }
                self.core.on_exit(now, proxy_of(actor), exit, effects);
            }
            ActorNotice::EndsNormally => {
                let is_here = self.engine.actors.get(actor).is_some();
                if is_here {
                    self.normal_ends.insert(actor);
                }
            }
            ActorNotice::Up => self.core.on_restarted(proxy_of(actor)),
            _ => {}
        }
    }

    fn command(&self, proxy: MemberId, command: SupervisorCommand) {
        if let Some(cluster) = &self.engine.config.cluster {
            cluster.supervise(child_of(proxy), command);
        }
    }

    fn watch(&mut self, actor: ActorId, on_death: OnDeath) {
        self.next_watcher += 1;
        let watcher = MemberId(self.next_watcher);
        self.watchers.insert(watcher, on_death);
        let watched = self.core.watch(watcher, member_of(actor), &mut self.effects);
        if watched.is_err() {
            self.notify(watcher, Exit::Failed("its exit is unknown: it ended long ago".to_owned()));
        }
    }

    fn notify(&mut self, watcher: MemberId, exit: Exit) {
        if let Some(on_death) = self.watchers.remove(&watcher) {
            self.engine.call_program("on_death", move |_| on_death(exit));
        }
    }

    fn tell_of_failure(&self, supervisor: SupervisorId, failure: SupervisorFailure) {
        if let Some(on_failure) = self.on_failure.get(&supervisor).cloned() {
            self.engine.call_program("on_failure", move |_| on_failure(failure));
        }
    }

    fn carry_out(&mut self, ctx: &mut Context<Self>) {
        while !self.effects.is_empty() {
            for effect in std::mem::take(&mut self.effects) {
                self.carry_out_one(effect, ctx);
            }
        }
    }

    fn restart(&mut self, actor: ActorId) {
        self.engine.supervisor.restarts.fetch_add(1, Ordering::Relaxed);
        let exit = self.last_exits.remove(&actor);
        match self.engine.managing_worker(actor) {
            Some(cluster) => cluster.hosted_restarting(actor),
            None => {
                // The state API does not list entities as actors.
                if self.engine.actors.get(actor).is_some_and(|cell| cell.companion().is_none()) {
                    let number = self.core.restarts(member_of(actor)).unwrap_or_default();
                    self.engine.observer.on_restart(EventRow::restart_after(actor, number, exit.as_ref()));
                }
                self.engine.gcs.actor_restarting(actor);
            }
        }
        match self.engine.actors.address(actor) {
            Some(address) => address.do_send(Restart),
            None => {
                let now = self.now();
                let gone = Exit::Failed("it has ended".to_owned());
                self.core.on_exit(now, member_of(actor), gone, &mut self.effects);
            }
        }
    }

    fn carry_out_one(&mut self, effect: Effect, ctx: &mut Context<Self>) {
        match effect {
            Effect::Stop { actor } if self.proxies.contains(&actor) => self.command(actor, SupervisorCommand::Stop),
            Effect::Restart { actor, .. } if self.proxies.contains(&actor) => {
                self.command(actor, SupervisorCommand::Restart);
            }
            Effect::Report { actor, exit, is_requested } => {
                let actor = actor_of(actor);
                let served = self.served.take();
                let has_served = served == Some(actor);
                if let Some(cluster) = self.engine.managing_worker(actor) {
                    cluster.hosted_exited(actor, ExitReport { exit, has_served, is_requested });
                }
            }
            Effect::Stop { actor } => {
                match self.engine.actors.address(actor_of(actor)) {
                    // The `UserActor` reports the exit.
                    Some(address) => address.do_send(Stop),
                    None => {
                        let now = self.now();
                        self.core.on_exit(now, actor, Exit::Killed, &mut self.effects);
                    }
                }
            }
            Effect::Restart { actor, .. } => self.restart(actor_of(actor)),
            Effect::Dead { actor: member, cause, exit } => {
                let actor = actor_of(member);
                self.last_exits.remove(&actor);
                let ends_normally = self.normal_ends.remove(&actor);
                let exit = if ends_normally { Exit::Normal } else { exit };
                let why_dead = self.kill_reasons.remove(&actor).unwrap_or_else(|| cause.to_string());
                let reason = match &exit {
                    Exit::Failed(failure) => format!("{failure}; {why_dead}"),
                    Exit::Normal | Exit::Killed => why_dead,
                };
                let was_proxy = self.proxies.remove(&member);
                if was_proxy {
                    self.command(member, SupervisorCommand::End { reason, exit });
                } else if let Some(cell) = self.engine.actors.get(actor) {
                    bury(&self.engine, cell, reason, exit);
                }
            }
            Effect::Notify { watcher, exit, .. } => self.notify(watcher, exit),
            Effect::SetTimer { at } => {
                let wait = at.saturating_sub(self.now());
                ctx.run_later(wait, |this, ctx| {
                    let now = this.now();
                    this.core.on_timer(now, &mut this.effects);
                    this.carry_out(ctx);
                });
            }
            Effect::Escalated { supervisor, parent } => {
                tracing::warn!(%supervisor, %parent, "a supervisor has exceeded its restart limit and fails its parent");
                self.tell_of_failure(supervisor, SupervisorFailure::Escalated);
            }
            Effect::SupervisorFailed { supervisor } => {
                tracing::error!(%supervisor, "a supervisor has exceeded its restart limit and ends with all its actors");
                self.tell_of_failure(supervisor, SupervisorFailure::Ended);
            }
            Effect::SupervisorGone { supervisor } => {
                if let Some(on_failure) = self.on_failure.remove(&supervisor) {
                    self.drop_on_worker(on_failure);
                }
            }
            Effect::LinkFailed { .. } => {}
        }
    }
}

/// Unregisters an actor that is dead for good, and lets a worker thread drop its state.
fn bury(engine: &Arc<Engine>, cell: Arc<dyn AnyActor>, reason: String, exit: Exit) {
    let options = cell.options();
    let namespace = options.namespace.as_deref().unwrap_or(&engine.config.namespace);
    let name = options.name.as_deref().map(|name| (namespace, name));
    let name_in_drop = name.map(|(namespace, name)| (namespace.to_owned(), name.to_owned()));
    engine.actors.on_dropping(name_in_drop.clone());
    if !matches!(exit, Exit::Failed(_)) {
        cell.set_cause_of_end(None);
    }
    // The control store is updated first: a caller that finds the name free in this process must find it free in the store, too.
    let hosted = match engine.managing_worker(cell.id()) {
        Some(cluster) => {
            cluster.hosted_ends(cell.id(), &reason, cell.cause_of_end()).map(|lease| (cluster.clone(), lease))
        }
        None => {
            match &exit {
                Exit::Normal => engine.gcs.actor_died(cell.id(), ActorDeath::Exited),
                Exit::Killed => engine.gcs.actor_died(cell.id(), ActorDeath::Killed),
                _ => engine.gcs.actor_dead(cell.id(), &reason),
            }
            None
        }
    };
    engine.actors.remove(cell.id(), name);
    cell.set_exit(exit.clone());
    if let Some((cluster, _)) = &hosted
        && exit == Exit::Killed
    {
        cluster.end_if_stuck(&cell);
    }
    // A callback drops the state and the arguments of waiting calls, since these drops run user code.
    engine.call_back("drop", move |engine| {
        // A call still counts as running for a moment after its answer. Its caller may already have killed the actor, to reuse the name.
        let has_answered = name_in_drop.is_some() && hosted.is_none() && !engine.has_unfinished_calls(cell.id());
        cell.clone().die(&reason);
        let engine = engine.clone();
        let id = cell.id();
        let side_work = engine.actors.port.begin_side_work();
        cell.after_drop(Box::new(move || drop(side_work)));
        let waits_for_drop = has_answered || (hosted.is_some() && exit == Exit::Normal);
        let report = Box::new(move || {
            engine.actors.on_dropped(name_in_drop);
            if let Some((cluster, lease)) = hosted {
                // The end is reported only now, when all calls are answered. If callers learned of the end earlier, they would report
                // their calls as lost. After this report, the worker can end.
                cluster.hosted_down(id, lease, &reason, exit);
            }
        });
        if waits_for_drop {
            cell.after_drop(report);
        } else {
            cell.when_gone(report);
        }
        cell.clear(false);
    });
}

/// The limit that the option `max_restarts` sets. `None` for [`RESTARTS_UNLIMITED`].
#[must_use]
pub fn restart_limit(max_restarts: i64) -> Option<u32> {
    if max_restarts == RESTARTS_UNLIMITED {
        None
    } else {
        Some(u32::try_from(max_restarts.max(0)).unwrap_or(u32::MAX))
    }
}

impl Actor for NodeSupervisor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.engine.supervisor.events.connect(ctx.address().recipient());
    }
}

impl Handler<Doorbell> for NodeSupervisor {
    type Result = ();

    fn handle(&mut self, _: Doorbell, ctx: &mut Context<Self>) {
        let engine = self.engine.clone();
        engine.supervisor.events.drain(|event| {
            self.on_event(event);
            self.carry_out(ctx);
        });
    }
}
