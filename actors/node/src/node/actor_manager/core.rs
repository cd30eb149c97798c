//! The core of the [`ActorManager`](super::ActorManager): places actors, and decides what happens after the loss of a worker, node
//! or owner.
//!
//! # Rules
//!
//! - An actor is placed as soon as the arguments of its constructor exist. An actor without resource demands goes to the node with
//!   the fewest actors. Any other actor goes to a node that grants a lease for its demand.
//! - Each actor has its own lease for life.
//! - After the loss of its worker, an actor is restarted with back-off, from its last checkpoint if there is one. Restarts inside
//!   the worker count towards the same limit.
//! - An actor ends with its owner unless it is detached. The control store has a record of each detached actor, from which
//!   another node can take it over.
//! - Every change of an actor's status goes to all processes that watch it.
//!
//! # Invariants
//!
//! - An actor runs under one lease only. Before a move, it can have a second one. Leases without an actor are returned.
//! - Messages from a former host of an actor are ignored.
//! - A dead actor stays dead. Its death is remembered for the last [`DEAD_MAX`] actors.

mod detached;
mod journal;
mod loss;
mod moves;
mod parking;
mod phases;
mod requests;
mod saved;
mod targets;
mod ties;
mod upgrade;

use std::time::Duration;

use actinic_actors_base::{
    error::KnownCause,
    options::{RunSettings, SchedulingStrategy},
    recent::Recent,
    sorted::{SortedMap, SortedSet},
    supervision::{
        life::{ActorPhase, LifeEvent},
        Exit, RestartCounter, Role,
    },
};
use actinic_actors_wire::protocol::{
    workload::Workload, ActorNotice, ActorRequest, ActorStatus, ClassId, ClassSpec, DeadProcesses, Demand, Endpoints,
    ExecutableHash, HostActor, JobCode, LeaseId, LinkedActor, NewActor, ProcessId, WireArg,
};
use actinic_gcs::{
    spec::{ActorDeath, ActorLocation, Lifetime},
    tables::{ActorStep, RecordChange},
    ActorId, Millis, NodeId,
};

pub use self::journal::{LoadedActor, Root};
use self::{
    moves::Move, parking::Parking, phases::Phases, saved::SavedState, targets::Targets, ties::Ties, upgrade::Outdated,
};

/// The maximum number of actors with the same requirements that wait for a lease at the same time. Further actors are queued.
pub const PLACING_MAX: usize = 1_024;
/// An unmet demand is repeated at this interval.
pub const RETELL_MS: u64 = 1_000;
/// Number of dead actors that are remembered.
pub const DEAD_MAX: usize = 4_096;
/// A request for an unknown actor is answered after this time.
pub const UNKNOWN_MS_MAX: u64 = actinic_actors_wire::net::session::DELAY_MS_MAX;

/// After the loss of its host's node, a detached actor waits at least this long for its restart. If that node is still alive, it ends
/// the old actor within this time.
pub const ORPHANED_MS_MAX: u64 = 1_000;

/// Effects for the shell.
#[derive(Debug, PartialEq)]
pub enum ActorManagerEffect {
    /// Send a demand to the local scheduler.
    Demand(Box<JobCode>, Demand),
    Return(LeaseId),
    /// Keep the executable of a detached actor on this node until its [`Release`](Self::Release).
    Keep(Box<JobCode>),
    /// A detached actor with this executable has ended.
    Release(ExecutableHash),
    /// Start an actor in a worker.
    Host(ProcessId, Box<HostActor>),
    /// End an actor in its worker.
    End {
        host: ProcessId,
        actor: ActorId,
        reason: String,
        /// Whether pending calls run before the actor ends.
        drain: bool,
    },
    /// Tell the host of an actor that a checkpoint is saved.
    Saved {
        host: ProcessId,
        actor: ActorId,
        calls: u64,
    },
    /// Send the status of an actor to a process.
    Tell(ProcessId, ActorId, ActorStatus),
    Notify(ProcessId, ActorId, ActorNotice),
    /// Send a request to the manager of a linked actor.
    ToManager(LinkedActor, Box<ActorRequest>),
    /// Tell the node of a lease why its actor does not move.
    Stays(LeaseId, String),
    /// Write a new actor to the control store.
    Register(Box<NewActor>),
    /// Write a change of an actor's state to the control store.
    Step(ActorId, u32, ActorStep),
    /// Tell the creator of an actor why it cannot be placed.
    Warn(ProcessId, ActorId, String),
    /// Delete a dead actor from the control store.
    Forget(ActorId),
    /// Apply these writes to the record of a detached actor in their order, then call [`ActorManagerCore::on_saved`].
    Save(ActorId, Vec<RecordChange>),
    /// Notify the other nodes that the list of detached actors has changed.
    Announce,
    /// Notify the host of a detached actor that this node manages it now.
    TakeOver {
        host: ProcessId,
        actor: ActorId,
        lease: LeaseId,
    },
}

/// A lease with its worker.
struct Grant {
    lease: LeaseId,
    host: ProcessId,
    endpoints: Endpoints,
    gpus: Vec<u32>,
}

struct HostLease {
    lease: LeaseId,
    host: ProcessId,
    endpoints: Endpoints,
    /// Whether callers have the address of the host.
    up: bool,
    /// Whether the host has built the actor's state at least once.
    is_built: bool,
    /// The round of a move, while callers must pause.
    moving: Option<u32>,
}

enum HostingPhase {
    /// Waits for the arguments of its constructor.
    Declared,
    /// Waits for its turn to be placed. The number is its position in the queue.
    Queued(u64),
    /// Waits for a lease of this class; the demand was last sent at `sent_at`.
    Placing { class: ClassId, sent_at: Millis, on: Option<NodeId> },
    /// Has a lease and a host.
    Held(HostLease),
    /// Will be placed again at this time.
    BackOff(Millis),
    /// Waits for a [new build](upgrade).
    AwaitsBuild,
    /// Has a saved state, and [waits for the move of its parent](parking).
    Parked,
}

struct Record {
    new: NewActor,
    /// Actors with the same requirements wait in the same queue.
    requirements: ClassSpec,
    code: JobCode,
    outdated: Option<Box<Outdated>>,
    args: Vec<WireArg>,
    phase: HostingPhase,
    declared_by: ProcessId,
    incarnation: u32,
    life: ActorPhase,
    restarts: RestartCounter,
    saved: SavedState,
    watchers: SortedSet<ProcessId>,
    /// Whether the actor must end after its pending calls.
    drain: bool,
    /// Whether the actor has ended in its host, which answers all calls.
    ended_in_host: bool,
    /// The cause that the host has given for that end.
    cause_of_end: Option<KnownCause>,
    obstacle: Option<Obstacle>,
    ties: Ties,
}

/// The last reported reason why an actor has not started.
enum Obstacle {
    /// No node could take the actor. Its creator was notified.
    Unschedulable,
    /// The constructor has failed in the present or an earlier host.
    Constructor(String),
}

impl Record {
    fn host(&self) -> Option<ProcessId> {
        match &self.phase {
            HostingPhase::Held(held) => Some(held.host),
            _ => None,
        }
    }

    /// The host and its lease, once the host has built the actor's state.
    fn built_host(&self) -> Option<(ProcessId, LeaseId)> {
        match &self.phase {
            HostingPhase::Held(held) if held.is_built => Some((held.host, held.lease)),
            _ => None,
        }
    }

    /// Whether the actor has crashed, and has not restarted yet.
    fn is_down(&self) -> bool {
        self.life == ActorPhase::Crashed
    }
}

pub struct ActorManagerCore {
    me: NodeId,
    actors: SortedMap<ActorId, Record>,
    /// The actors that each process owns, watches or hosts.
    of_process: SortedSet<(ProcessId, ActorId)>,
    phases: Phases,
    placing: SortedMap<ClassId, ActorId>,
    dead: Recent<ActorId, Death, DEAD_MAX>,
    /// Processes that have ended.
    gone: DeadProcesses,
    /// For each actor that is not declared yet: the time of the first watch request, and the processes that watch it.
    unknown: SortedMap<ActorId, (Millis, SortedSet<ProcessId>)>,
    /// The latest actors that were killed while this node did not manage them. A takeover may be under way.
    killed_early: Recent<ActorId, String, DEAD_MAX>,
    /// Requests for links that have arrived before their actor.
    early_links: Recent<ActorId, Vec<(LinkedActor, bool)>, DEAD_MAX>,
    /// [New builds](upgrade) that have arrived before the takeover of their actor.
    early_builds: Recent<ActorId, JobCode, DEAD_MAX>,
    lost_nodes: Recent<NodeId, (), DEAD_MAX>,
    moves: SortedMap<ActorId, Move>,
    parkings: SortedMap<ActorId, Parking>,
    /// Whether this node may end at any moment.
    is_leaving: bool,
    targets: Targets,
    /// The counter that numbers scheduling classes and the rounds of moves.
    next_class: u32,
    revision: u64,
}

/// The end of an actor, as its callers learn of it.
#[derive(Clone, Debug)]
struct Death {
    reason: String,
    exit: Exit,
    cause: Option<KnownCause>,
}

impl Death {
    /// For `host_answers`, see [`ActorStatus::Dead`].
    fn status(&self, host_answers: bool) -> ActorStatus {
        let Self { reason, exit, cause } = self.clone();
        ActorStatus::Dead { reason, exit, cause, host_answers }
    }
}

impl ActorManagerCore {
    #[must_use]
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            actors: SortedMap::new(),
            of_process: SortedSet::new(),
            phases: Phases::new(me),
            placing: SortedMap::new(),
            dead: Recent::default(),
            gone: DeadProcesses::default(),
            unknown: SortedMap::new(),
            killed_early: Recent::default(),
            early_links: Recent::default(),
            early_builds: Recent::default(),
            lost_nodes: Recent::default(),
            moves: SortedMap::new(),
            parkings: SortedMap::new(),
            is_leaving: false,
            targets: Targets::default(),
            next_class: 0,
            revision: 0,
        }
    }

    // --- events: creators and callers ----------------------------------------------------------------------------------

    /// A process declares an actor. It is placed after [`ActorManagerCore::on_construct`].
    pub fn on_declare(&mut self, from: ProcessId, new: NewActor, code: JobCode, effects: &mut Vec<ActorManagerEffect>) {
        let actor = new.spec.id;
        if self.actors.contains_key(&actor) {
            return;
        }
        if let Some(death) = self.dead.get(&actor) {
            effects.push(ActorManagerEffect::Tell(from, actor, death.status(false)));
            return;
        }
        effects.push(ActorManagerEffect::Register(Box::new(new.clone())));
        let is_orphaned = new.spec.lifetime != Lifetime::Detached && self.gone.contains(&new.owner);
        let mut record = self.new_record(from, new, code, effects);
        record.watchers.insert(from);
        self.of_process.insert((from, actor));
        self.actors.insert(actor, record);
        if is_orphaned {
            self.on_end(actor, "its owner has ended", false, effects);
        }
        self.apply_early_requests(actor, effects);
    }

    /// Applies the requests to link or to kill an actor that have arrived before its declaration.
    fn apply_early_requests(&mut self, actor: ActorId, effects: &mut Vec<ActorManagerEffect>) {
        self.link_early(actor, effects);
        if let Some(reason) = self.killed_early.get(&actor).cloned() {
            self.killed_early.remove(&actor);
            self.on_end(actor, &reason, false, effects);
        }
    }

    /// Builds the record of an actor that is about to be inserted. The processes that have waited for the actor become its watchers.
    fn new_record(
        &mut self,
        declared_by: ProcessId,
        new: NewActor,
        code: JobCode,
        effects: &mut Vec<ActorManagerEffect>,
    ) -> Record {
        let actor = new.spec.id;
        let is_detached = new.spec.lifetime == Lifetime::Detached;
        let (_, mut watchers) = self.unknown.remove(&actor).unwrap_or_default();
        watchers.retain(|watcher| !self.gone.contains(watcher) && !self.lost_nodes.contains(&watcher.node));
        self.of_process.extend(watchers.iter().map(|watcher| (*watcher, actor)));
        self.of_process.insert((new.owner, actor));
        let mut saved = SavedState::default();
        if is_detached {
            effects.push(ActorManagerEffect::Keep(Box::new(code.clone())));
            saved.journal = Some(Box::default());
        }
        Record {
            requirements: requirements_of(&new),
            restarts: RestartCounter::of_actor(new.options.restarts.spec(Role::Alone), actor.0),
            new,
            code,
            outdated: None,
            args: Vec::new(),
            phase: HostingPhase::Declared,
            declared_by,
            incarnation: 0,
            life: ActorPhase::Pending,
            saved,
            watchers,
            drain: false,
            ended_in_host: false,
            cause_of_end: None,
            obstacle: None,
            ties: Ties::default(),
        }
    }

    /// The arguments of the constructor exist. Call [`ActorManagerCore::place`] after a batch of events.
    pub fn on_construct(&mut self, actor: ActorId, args: Vec<WireArg>, effects: &mut Vec<ActorManagerEffect>) {
        let Some(record) = self.actors.get_mut(&actor) else { return };
        if !matches!(record.phase, HostingPhase::Declared) {
            return;
        }
        record.args = args;
        let phase = self.phases.last_turn();
        self.phases.turn(actor, record, phase);
        effects.push(ActorManagerEffect::Step(actor, 0, ActorStep::PendingCreation));
        record.save(|unsaved| unsaved.is_news = true, effects);
    }

    /// A process requests the status of an actor, now and after each change.
    pub fn on_watch(&mut self, now: Millis, actor: ActorId, from: ProcessId, effects: &mut Vec<ActorManagerEffect>) {
        // A takeover can delay a watch request until the watcher has ended. Each move of the actor would wait for that dead watcher.
        if self.gone.contains(&from) {
            return;
        }
        if let Some(death) = self.dead.get(&actor) {
            effects.push(ActorManagerEffect::Tell(from, actor, death.status(false)));
            return;
        }
        match self.actors.get_mut(&actor) {
            Some(record) => {
                record.watchers.insert(from);
                self.of_process.insert((from, actor));
                effects.push(ActorManagerEffect::Tell(from, actor, place_of(record)));
            }
            // The declaration of the actor may arrive later.
            None => {
                let (_, waiting) = self.unknown.entry(actor).or_insert_with(|| (now, SortedSet::new()));
                waiting.insert(from);
            }
        }
    }

    /// The constructor of an actor will never succeed.
    pub fn on_cannot_start(&mut self, actor: ActorId, reason: &str, effects: &mut Vec<ActorManagerEffect>) {
        let message = reason.to_owned();
        self.bury(actor, reason, Exit::Failed(message.clone()), ActorDeath::CreationFailed { message }, effects);
    }

    /// An actor must end, after its pending calls if `drain` is set.
    pub fn on_end(&mut self, actor: ActorId, reason: &str, drain: bool, effects: &mut Vec<ActorManagerEffect>) {
        let Some(record) = self.actors.get_mut(&actor) else {
            if !drain && !self.dead.contains(&actor) {
                self.killed_early.insert(actor, reason.to_owned());
            }
            return;
        };
        let is_unschedulable = matches!(record.obstacle, Some(Obstacle::Unschedulable));
        if drain && record.ties.is_moving && !is_unschedulable {
            // The actor's next host runs `stopping`.
            record.drain = true;
            return;
        }
        let has_lost_host = record.host().is_none() && record.incarnation > 0 && !record.ties.is_moving;
        if drain && record.ties.is_stopping && has_lost_host {
            let message = "it was stopped after the loss of its worker".to_owned();
            let death = ActorDeath::RestartsSpent { message: message.clone() };
            self.bury(actor, &message, Exit::Failed(message.clone()), death, effects);
            return;
        }
        let HostingPhase::Held(held) = &record.phase else {
            // The actor has not started, and calls to it fail.
            let (exit, death) =
                if drain { (Exit::Normal, ActorDeath::OutOfScope) } else { (Exit::Killed, ActorDeath::Killed) };
            self.bury(actor, reason, exit, death, effects);
            return;
        };
        let host = held.host;
        if drain {
            record.drain = true;
        } else if held.up {
            // The host answers the calls that it has received: some may be complete, and the others never run.
            record.ended_in_host = true;
        }
        effects.push(ActorManagerEffect::End { host, actor, reason: reason.to_owned(), drain });
        if !drain {
            self.bury(actor, reason, Exit::Killed, ActorDeath::Killed, effects);
        }
    }

    /// An actor was told to stop. The request itself travels to its host behind the earlier calls.
    pub fn on_stopping(&mut self, actor: ActorId) {
        if let Some(record) = self.actors.get_mut(&actor) {
            record.ties.is_stopping = true;
        }
    }

    // --- events: hosts -------------------------------------------------------------------------------------------------

    /// A lease was granted. Call [`ActorManagerCore::place`] after a batch of events.
    pub fn on_granted(
        &mut self,
        class: ClassId,
        lease: LeaseId,
        host: ProcessId,
        endpoints: Endpoints,
        gpus: Vec<u32>,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        let grant = Grant { lease, host, endpoints, gpus };
        let Some(actor) = self.placing.remove(&class) else {
            self.on_target_granted(class, grant, effects);
            return;
        };
        if let Some(record) = self.actors.get(&actor) {
            self.revision += 1;
            effects.push(unwanted(record, class, self.revision));
        }
        self.start_in_host(actor, grant, effects);
    }

    fn start_in_host(&mut self, actor: ActorId, grant: Grant, effects: &mut Vec<ActorManagerEffect>) {
        let Grant { lease, host, endpoints, gpus } = grant;
        let managing_node = self.me;
        let Some(record) = self.actors.get_mut(&actor) else {
            effects.push(ActorManagerEffect::Return(lease));
            return;
        };
        if !record.requirements.demand.is_empty() && record.watchers.contains(&record.declared_by) {
            effects.push(ActorManagerEffect::Notify(record.declared_by, actor, ActorNotice::Granted(gpus.clone())));
        }
        self.of_process.insert((host, actor));
        let held = HostLease { lease, host, endpoints, up: false, is_built: false, moving: None };
        self.phases.turn(actor, record, HostingPhase::Held(held));
        let hosted = HostActor {
            new: record.new.clone(),
            managing_node,
            args: record.args.clone(),
            lease,
            restarts_left: record.restarts.left(),
            incarnation: record.incarnation,
            gpus,
            checkpoint: record.saved.checkpoint.clone(),
            log: record.saved.log.clone(),
            answers: record.saved.answers.clone(),
        };
        effects.push(ActorManagerEffect::Host(host, Box::new(hosted)));
        let has_moved = std::mem::take(&mut record.ties.is_moving);
        if has_moved && record.drain {
            let reason = "no handle to it was left".to_owned();
            effects.push(ActorManagerEffect::End { host, actor, reason, drain: true });
        }
        // Together these events lead to `Creating`: `Placed` from `Pending`, and `Restart` from `Alive` or `Crashed`.
        record.life.apply(LifeEvent::Placed);
        record.life.apply(LifeEvent::Restart);
        if let Some(origin) = record.ties.stopped_by.take() {
            effects.push(ActorManagerEffect::Notify(host, actor, ActorNotice::Stop(origin)));
        }
        if matches!(record.obstacle, Some(Obstacle::Unschedulable)) {
            record.obstacle = None;
            // This status replaces the creator's warning while the constructor runs.
            effects.push(ActorManagerEffect::Tell(record.declared_by, actor, place_of(record)));
        }
    }

    /// No node can ever grant the lease.
    pub fn on_infeasible(&mut self, class: ClassId, reason: &str, effects: &mut Vec<ActorManagerEffect>) {
        let Some(actor) = self.placing.get(&class).copied() else { return };
        let death = ActorDeath::CreationFailed { message: reason.to_owned() };
        self.bury(actor, reason, Exit::Failed(reason.to_owned()), death, effects);
    }

    /// The record of an actor, if the actor runs under this lease.
    fn held(&mut self, actor: ActorId, lease: LeaseId) -> Option<&mut Record> {
        let record = self.actors.get_mut(&actor)?;
        match &record.phase {
            HostingPhase::Held(held) if held.lease == lease => Some(record),
            _ => None,
        }
    }

    /// The host has built the actor's state.
    pub fn on_up(&mut self, actor: ActorId, lease: LeaseId, effects: &mut Vec<ActorManagerEffect>) {
        let Some(record) = self.held(actor, lease) else { return };
        let incarnation = record.incarnation;
        record.obstacle = None;
        let HostingPhase::Held(held) = &mut record.phase else { return };
        let is_news = record.life.apply(LifeEvent::Built);
        // A host repeats its report after another node has taken over the actor.
        if !is_news {
            return;
        }
        let is_first_build = !held.is_built;
        held.is_built = true;
        if record.saved.journal.is_none() {
            held.up = true;
        }
        let location = ActorLocation { node: held.host.node, worker: held.host.worker };
        effects.push(ActorManagerEffect::Step(actor, incarnation, ActorStep::Alive(location)));
        record.notify_supervisor(ActorNotice::Up, effects);
        record.forget_moved_state(effects);
        // The host gets these requests before the callers get its address.
        self.apply_postponed(actor, effects);
        let Some(record) = self.actors.get_mut(&actor) else { return };
        if is_first_build {
            let has_new_build = record.outdated.take().is_some();
            let note = |unsaved: &mut journal::Unsaved| {
                unsaved.up = Some(lease);
                unsaved.is_news |= has_new_build;
            };
            let waits_for_save = record.save(note, effects);
            if !waits_for_save {
                notify_all_watchers(actor, record, effects);
            }
        }
    }

    /// The constructor has failed in the host, and may run again. Callers of an actor that has been up do not notice.
    pub fn on_constructor_failed(
        &mut self,
        actor: ActorId,
        lease: LeaseId,
        reason: String,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        let Some(record) = self.held(actor, lease) else { return };
        record.obstacle = Some(Obstacle::Constructor(reason.clone()));
        match &record.phase {
            // The request to stop waits for the actor's address, which may never exist. So the manager ends the actor here.
            HostingPhase::Held(held) if !held.up && record.ties.is_stopping => {
                effects.push(ActorManagerEffect::End { host: held.host, actor, reason: reason.clone(), drain: false });
                self.on_cannot_start(actor, &reason, effects);
            }
            HostingPhase::Held(held) if !held.up => notify_all_watchers(actor, record, effects),
            _ => {}
        }
    }

    /// The host is building the actor's state again. Callers do not notice.
    pub fn on_restarting(
        &mut self,
        now: Millis,
        actor: ActorId,
        lease: LeaseId,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        let Some(record) = self.held(actor, lease) else { return };
        effects.push(ActorManagerEffect::Step(actor, record.incarnation, ActorStep::Restarting));
        record.incarnation += 1;
        record.restarts.on_restart(Duration::from_millis(now.0));
        record.life.apply(LifeEvent::Restart);
    }

    /// The actor has ended for good in its host.
    pub fn on_down(
        &mut self,
        actor: ActorId,
        lease: LeaseId,
        (reason, cause): (&str, Option<KnownCause>),
        exit: Exit,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        let Some(record) = self.held(actor, lease) else { return };
        record.ended_in_host = true;
        record.cause_of_end = cause;
        let (reason, exit) = match record.ties.verdict.as_deref() {
            Some(verdict) => verdict.clone(),
            None => (reason.to_owned(), exit),
        };
        let death = match &exit {
            Exit::Normal if record.drain => ActorDeath::OutOfScope,
            Exit::Normal => ActorDeath::Exited,
            Exit::Killed => ActorDeath::Killed,
            Exit::Failed(message) => ActorDeath::RestartsSpent { message: message.clone() },
        };
        self.bury(actor, &reason, exit, death, effects);
    }

    // --- decisions -----------------------------------------------------------------------------------------------------

    /// Places queued actors. Call it once after a batch of events.
    pub fn place(&mut self, now: Millis, effects: &mut Vec<ActorManagerEffect>) {
        for actor in self.phases.next_to_place() {
            if self.await_build(actor, effects) {
                continue;
            }
            self.next_class = self.next_class.wrapping_add(1);
            let class = ClassId(self.next_class);
            self.placing.insert(class, actor);
            self.demand(now, actor, class, effects);
        }
    }

    fn demand(&mut self, now: Millis, actor: ActorId, class: ClassId, effects: &mut Vec<ActorManagerEffect>) {
        let Some(record) = self.actors.get_mut(&actor) else { return };
        let on = if is_light(record) { self.phases.emptiest() } else { None };
        self.phases.turn(actor, record, HostingPhase::Placing { class, sent_at: now, on });
        self.revision += 1;
        let demand = demand_of(record, class, on, 1, self.revision);
        effects.push(ActorManagerEffect::Demand(Box::new(record.code.clone()), demand));
    }

    /// No node can serve the demand of an actor at present.
    pub fn on_unschedulable(&mut self, class: ClassId, reason: String, effects: &mut Vec<ActorManagerEffect>) {
        let Some(&actor) = self.placing.get(&class) else { return };
        let Some(record) = self.actors.get_mut(&actor) else { return };
        record.obstacle = Some(Obstacle::Unschedulable);
        effects.push(ActorManagerEffect::Warn(record.declared_by, actor, reason));
        self.apply_postponed(actor, effects);
    }

    /// A tick: places actors after their back-off, repeats demands, and answers requests for unknown actors.
    pub fn on_time(&mut self, now: Millis, effects: &mut Vec<ActorManagerEffect>) {
        for actor in self.phases.over(now) {
            let Some(record) = self.actors.get_mut(&actor) else { continue };
            let phase = self.phases.last_turn();
            self.phases.turn(actor, record, phase);
        }
        let mut overdue = Vec::new();
        for (class, actor) in &self.placing {
            if let Some(record) = self.actors.get(actor)
                && let HostingPhase::Placing { sent_at, .. } = record.phase
                && now.0 >= sent_at.0 + RETELL_MS
            {
                overdue.push((*class, *actor));
            }
        }
        for (class, actor) in overdue {
            self.demand(now, actor, class, effects);
        }
        let mut never_declared = Vec::new();
        for (actor, (since, _)) in &self.unknown {
            if now.0 >= since.0 + UNKNOWN_MS_MAX {
                never_declared.push(*actor);
            }
        }
        for actor in never_declared {
            let Some((_, waiting)) = self.unknown.remove(&actor) else { continue };
            let reason = "its exit is unknown: it ended long ago, or was never created".to_owned();
            let death = Death { exit: Exit::Failed(reason.clone()), reason, cause: Some(KnownCause::ForgottenExit) };
            for watcher in waiting {
                effects.push(ActorManagerEffect::Tell(watcher, actor, death.status(false)));
            }
            // The actor's creator may have ended after it registered the name.
            effects.push(ActorManagerEffect::Step(actor, 0, ActorStep::Dead(ActorDeath::OwnerDied)));
            self.remember_dead(actor, death, effects);
        }
        self.check_targets(now, effects);
        self.check_moves(now, effects);
        self.answer_parkings(effects);
        self.place(now, effects);
    }

    // --- getters -------------------------------------------------------------------------------------------------------

    /// Number of managed actors that are not dead.
    #[must_use]
    pub fn len(&self) -> usize {
        self.actors.len()
    }

    /// Whether there are no managed actors.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.actors.is_empty()
    }

    /// Whether [`ActorManagerCore::on_time`] has anything to do.
    #[must_use]
    pub fn waits_for_time(&self) -> bool {
        let has_reservations = !self.targets.is_empty();
        let has_parkings = self.parkings.values().any(Parking::is_unanswered);
        let has_moves = !self.moves.is_empty() || !self.targets.arrivals.is_empty() || has_reservations || has_parkings;
        !self.placing.is_empty() || !self.unknown.is_empty() || self.phases.has_back_offs() || has_moves
    }

    /// Asserts every invariant.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn sanity_check(&self) {
        for (class, actor) in &self.placing {
            let phase = &self.actors[actor].phase;
            assert!(
                matches!(phase, HostingPhase::Placing { class: demanded, .. } if demanded == class),
                "a demand belongs to an actor"
            );
        }
        let placing =
            self.actors.values().filter(|record| matches!(record.phase, HostingPhase::Placing { .. })).count();
        self.phases.sanity_check(self.actors.iter().map(|(actor, record)| (*actor, record)));
        assert_eq!(placing, self.placing.len(), "an actor that waits for a lease has a demand");
        assert!(self.actors.keys().all(|actor| !self.dead.contains(actor)), "a dead actor stays dead");
        assert!(
            self.of_process.iter().all(|(_, actor)| self.actors.contains_key(actor)),
            "an ended actor is forgotten"
        );
        for (actor, record) in &self.actors {
            let is_listed = |process: ProcessId| self.of_process.contains(&(process, *actor));
            let are_watchers_listed = record.watchers.iter().copied().all(is_listed);
            assert!(are_watchers_listed && record.host().is_none_or(is_listed), "`of_process` lists all actors");
        }
    }
}

/// Whether any node can take the actor: it has no resource demands and no constraints.
fn is_light(record: &Record) -> bool {
    let ClassSpec { demand, strategy, labels, .. } = &record.requirements;
    let is_anywhere = matches!(strategy, SchedulingStrategy::Default | SchedulingStrategy::Spread);
    is_anywhere && demand.is_empty() && RunSettings::conditions(labels).is_empty()
}

/// What a node must have for an actor. The bundles of a placement group are not distinguished.
fn requirements_of(new: &NewActor) -> ClassSpec {
    let strategy = match new.options.strategy.clone() {
        SchedulingStrategy::PlacementGroup { group, .. } => SchedulingStrategy::PlacementGroup { group, bundle: None },
        strategy => strategy,
    };
    let demand = new.spec.resources.clone();
    let labels = new.options.labels.clone();
    ClassSpec { demand, strategy, labels, ..ClassSpec::default() }
}

fn class_of(record: &Record, on: Option<NodeId>) -> ClassSpec {
    let strategy = match on {
        Some(node) => SchedulingStrategy::NodeAffinity { node, soft: true },
        None => record.new.options.strategy.clone(),
    };
    let demand = record.new.spec.resources.clone();
    let labels = record.new.options.labels.clone();
    let retriable = record.new.options.restarts.max.is_none_or(|max| max > 0);
    ClassSpec { demand, strategy, labels, near: None, retriable }
}

fn demand_of(record: &Record, class: ClassId, on: Option<NodeId>, want: u32, revision: u64) -> Demand {
    Demand { class, spec: class_of(record, on), want, elsewhere: 0, work: Workload::default(), revision }
}

/// The effect that withdraws the demand of an actor that needs no lease any more.
fn unwanted(record: &Record, class: ClassId, revision: u64) -> ActorManagerEffect {
    let on = match &record.phase {
        HostingPhase::Placing { on, .. } => *on,
        _ => None,
    };
    let demand = demand_of(record, class, on, 0, revision);
    ActorManagerEffect::Demand(Box::new(record.code.clone()), demand)
}

fn notify_all_watchers(actor: ActorId, record: &Record, effects: &mut Vec<ActorManagerEffect>) {
    let place = place_of(record);
    effects.extend(record.watchers.iter().map(|watcher| ActorManagerEffect::Tell(*watcher, actor, place.clone())));
}

fn place_of(record: &Record) -> ActorStatus {
    if let Some(reason) = record.missing_build() {
        return ActorStatus::Unavailable { reason };
    }
    match &record.phase {
        HostingPhase::Held(held) => {
            if let Some(round) = held.moving {
                ActorStatus::Moving { managing_node: record.new.owner.node, round }
            } else if held.up {
                ActorStatus::Alive { process: held.host, endpoints: held.endpoints.clone() }
            } else if let Some(Obstacle::Constructor(reason)) = &record.obstacle {
                ActorStatus::Unavailable { reason: reason.clone() }
            } else {
                ActorStatus::Pending
            }
        }
        HostingPhase::BackOff(_) => ActorStatus::Unavailable { reason: "it is being restarted".to_owned() },
        _ => ActorStatus::Pending,
    }
}

#[cfg(test)]
mod tests;
