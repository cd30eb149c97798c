//! Processes that call actors, and the check of their histories.

use std::{cell::Cell, rc::Rc};

use actinic_actors::{
    core_worker::actor_client::core::{ActorCallCore, ActorCallEffect, CallLimits, QueuedCall},
    options::{ActorOptions, OverflowPolicy, RestartOptions, SchedulingStrategy},
    protocol::{ActorRequest, ActorStatus, ExecutableHash, JobCode, NewActor, NodeToWorker, ProcessId},
    sorted::{SortedMap, SortedSet},
    supervision::Exit,
};
use actinic_gcs::{
    resources::CPU,
    spec::{ActorLocation, ActorSpec, Lifetime, Limit},
    ActorId, FunctionId, JobId, NodeId, ResourceSet, TaskId, WorkerId,
};

use super::{
    network::Message,
    planned::{CHILD, GROUP, PARENT},
    Bug, Pressure, World, DRIVER, HEAD,
};

/// Several times the number of answers that are saved with small bounds.
const BURST_MAX: u64 = 60;

/// It ends with the driver. The other actors are detached.
const OWNED: ActorId = ActorId(1);

pub(super) fn actors(is_planned: bool) -> Vec<ActorId> {
    let mut actors = vec![OWNED, PARENT];
    actors.extend(is_planned.then_some(CHILD));
    actors
}

fn owner_of(actor: ActorId) -> ProcessId {
    if actor == OWNED {
        DRIVER
    } else {
        ProcessId::manager(HEAD)
    }
}

/// The job of the workers of an owner's actors.
pub(super) fn code_of(owner: ProcessId) -> JobCode {
    let job = JobId(1 + u32::from(owner.is_manager()));
    let exe = ExecutableHash([0; 32]);
    JobCode {
        job,
        exe,
        exe_bytes: 0,
        namespace: String::new(),
        driver: owner,
        cwd: String::new(),
        env: Vec::new(),
        functions: 0,
        share: Default::default(),
    }
}

/// An actor without checkpoints does not restart.
fn new_actor(id: ActorId, checkpoint_every: Option<u32>, strategy: SchedulingStrategy) -> NewActor {
    let owner = owner_of(id);
    let spec = ActorSpec {
        id,
        class: FunctionId(1),
        class_name: "simulated::List".into(),
        creation_task: TaskId(id.0),
        name: None,
        namespace: "default".into(),
        lifetime: if owner.is_manager() { Lifetime::Detached } else { Lifetime::Job(JobId(1)) },
        max_restarts: Limit::Unlimited,
        max_task_retries: Limit::Unlimited,
        max_concurrency: 1,
        max_pending_calls: Limit::Unlimited,
        overflow: OverflowPolicy::Fail,
        checkpoint_every,
        resources: ResourceSet::new().with(CPU, 1.0),
        owner: Some(ActorLocation { node: owner.node, worker: owner.worker }),
    };
    let restarts = RestartOptions { max: checkpoint_every.is_none().then_some(0), ..RestartOptions::default() };
    let options = ActorOptions { restarts, strategy, ..ActorOptions::default() };
    NewActor { spec, owner, parent: TaskId(0), options, is_movable: true }
}

/// A call with the number of its earlier attempts. Ids grow in the order of a caller's calls.
#[derive(Clone)]
struct Call(TaskId, Rc<Cell<u32>>);

impl QueuedCall for Call {
    fn id(&self) -> TaskId {
        self.0
    }

    fn caller(&self) -> TaskId {
        TaskId(0)
    }

    fn ready(&self) {}

    fn lacks_arguments(&self) -> bool {
        false
    }

    fn is_over(&self) -> bool {
        false
    }

    fn claim(&self) -> bool {
        true
    }

    fn is_exclusive(&self) -> bool {
        true
    }

    fn was_lost(&self) -> bool {
        self.1.get() > 0
    }

    fn try_again(&self, _has_started: bool) -> bool {
        self.1.set(self.1.get() + 1);
        true
    }
}

/// The calls of one process to one actor.
struct Handle {
    core: ActorCallCore<Call>,
    /// The answered calls with their positions.
    answers: Vec<(TaskId, u64)>,
    /// Whether the actor may count as dead here, since the session with its only managing node has ended.
    may_fail: bool,
    failed: u64,
}

pub(super) struct Caller {
    me: ProcessId,
    handles: SortedMap<ActorId, Handle>,
    made: u64,
}

impl Caller {
    pub(super) fn is_done(&self) -> bool {
        self.handles.values().all(|handle| handle.core.load() == (0, 0))
    }

    pub(super) fn describe(&self) -> String {
        let of = |(actor, handle): (&ActorId, &Handle)| (actor.0, handle.core.load(), handle.core.place().clone());
        format!("{} waits: {:?}", self.me, self.handles.iter().map(of).collect::<Vec<_>>())
    }
}

impl World {
    pub(super) fn create_actors(&mut self, nodes: &[NodeId]) {
        let is_planned = self.planned.is_some();
        for actor in self.actors.clone() {
            let every = (!is_planned).then_some([1, 3, 20][self.rng.below(3) as usize]);
            let node = self.pick(nodes).unwrap_or(HEAD);
            let strategy = if is_planned && actor == PARENT {
                SchedulingStrategy::PlacementGroup { group: GROUP, bundle: Some(0) }
            } else {
                SchedulingStrategy::NodeAffinity { node, soft: true }
            };
            self.request(DRIVER, actor, ActorRequest::Declare(Box::new(new_actor(actor, every, strategy))));
            self.request(DRIVER, actor, ActorRequest::Construct { actor, args: Vec::new() });
        }
        // A driver keeps its node from being drained.
        let nodes = if is_planned { &[DRIVER.node] } else { nodes };
        let others = (1..=2).map(|number| ProcessId {
            node: self.pick(nodes).unwrap_or(HEAD),
            worker: WorkerId(DRIVER.worker.0 + number),
        });
        for me in others.chain([DRIVER]).collect::<Vec<_>>() {
            let limits = CallLimits { waiting: usize::MAX, running: 1, overflow: OverflowPolicy::Fail };
            let handle =
                || Handle { core: ActorCallCore::new(limits), answers: Vec::new(), may_fail: false, failed: 0 };
            let handles = self.actors.iter().map(|actor| (*actor, handle())).collect();
            self.callers.insert(me, Caller { me, handles, made: 0 });
            for actor in self.actors.clone() {
                self.request(me, actor, ActorRequest::Watch(actor));
            }
        }
    }

    pub(super) fn request(&mut self, from: ProcessId, actor: ActorId, request: ActorRequest) {
        self.send(from, ProcessId::manager(from.node), Message::Route { owner: owner_of(actor), actor, request });
    }

    fn call(&mut self, me: ProcessId, actor: ActorId) {
        let Some(caller) = self.callers.get_mut(&me) else { return };
        caller.made += 1;
        let call = Call(TaskId(u128::from(me.worker.0) << 64 | u128::from(caller.made)), Rc::default());
        self.decide(me, actor, |core, effects| core.on_call(call, true, effects));
    }

    fn calls_in_tick(&mut self) -> u64 {
        if self.now >= self.calls_until || !self.rng.one_in(6) {
            return 0;
        }
        let is_burst = self.pressure != Pressure::None && self.rng.one_in(8);
        1 + self.rng.below(if is_burst { BURST_MAX } else { 3 })
    }

    /// The answers of these calls show the last hosts.
    pub(super) fn make_last_calls(&mut self) {
        for actor in self.actors.clone() {
            self.call(DRIVER, actor);
        }
    }

    pub(super) fn end_actors(&mut self) {
        for actor in self.actors.clone() {
            self.request(DRIVER, actor, ActorRequest::End { actor, reason: "it was killed".to_owned(), drain: false });
        }
    }

    pub(super) fn at_caller(&mut self, me: ProcessId, message: Message) {
        if me == DRIVER && self.planned.is_none() {
            self.at_owner(&message);
        }
        match message {
            Message::Tick => {
                for actor in self.actors.clone() {
                    self.decide(me, actor, ActorCallCore::on_room);
                    for _ in 0..self.calls_in_tick() {
                        self.call(me, actor);
                    }
                }
            }
            Message::Answer { actor, call, position } => {
                let Some(handle) = self.callers.get_mut(&me).and_then(|caller| caller.handles.get_mut(&actor)) else {
                    return;
                };
                if handle.core.on_answer(call).is_some() {
                    handle.answers.extend(position.map(|position| (call, position)));
                }
                self.decide(me, actor, |core, effects| {
                    if core.is_next_alone() {
                        core.send_alone(effects);
                    }
                });
            }
            Message::FromNode(NodeToWorker::Actor { actor, place }) => {
                self.decide(me, actor, |core, effects| core.on_place(place, effects));
            }
            Message::FromNode(NodeToWorker::NodeDied { node, reason }) => {
                for actor in self.actors.clone() {
                    self.on_node_died(me, actor, node, &reason);
                }
                if let Some(own) = self.nodes.get_mut(&me.node) {
                    own.losses.on_confirmed(me.worker, node);
                }
            }
            _ => {}
        }
    }

    /// As `CoreWorker::processes_of_node_died`.
    fn on_node_died(&mut self, me: ProcessId, actor: ActorId, node: NodeId, reason: &str) {
        let owner = owner_of(actor);
        let reason = reason.to_owned();
        let Some(handle) = self.callers.get_mut(&me).and_then(|caller| caller.handles.get_mut(&actor)) else { return };
        let (place, is_uncertain) = match handle.core.place() {
            _ if owner.node == node && !owner.is_manager() => {
                handle.may_fail = true;
                (Some(ActorStatus::Dead { reason, exit: Exit::Killed, cause: None, host_answers: false }), false)
            }
            ActorStatus::Alive { process, .. } if process.node == node => {
                (Some(ActorStatus::Unavailable { reason }), true)
            }
            ActorStatus::Alive { .. } | ActorStatus::Dead { .. } => (None, false),
            _ => (None, true),
        };
        if let Some(place) = place {
            self.decide(me, actor, |core, effects| core.on_place(place, effects));
        }
        if (is_uncertain || owner.is_manager()) && !self.has_bug(Bug::WatchNotRenewed) {
            self.request(me, actor, ActorRequest::Watch(actor));
        }
    }

    fn decide(
        &mut self,
        me: ProcessId,
        actor: ActorId,
        event: impl FnOnce(&mut ActorCallCore<Call>, &mut Vec<ActorCallEffect<Call>>),
    ) {
        let Some(handle) = self.callers.get_mut(&me).and_then(|caller| caller.handles.get_mut(&actor)) else { return };
        let mut effects = Vec::new();
        event(&mut handle.core, &mut effects);
        let is_failure = |effect: &&ActorCallEffect<Call>| {
            matches!(effect, ActorCallEffect::Dead(..) | ActorCallEffect::Unavailable(..))
        };
        handle.failed += effects.iter().filter(is_failure).count() as u64;
        if let Some((node, round)) = handle.core.take_pause() {
            let owner = ProcessId { node, worker: WorkerId(1) };
            let request = ActorRequest::Paused { actor, round };
            self.send(me, ProcessId::manager(me.node), Message::Route { owner, actor, request });
        }
        for effect in effects {
            let ActorCallEffect::Send { process, call, .. } = effect else { continue };
            let Some(own) = self.nodes.get_mut(&me.node) else { return };
            if own.connected.contains(&process.node) && !own.losses.blocks(me.worker, process.node) {
                self.send(me, process, Message::Call { call: call.0, is_retry: call.was_lost() });
            } else {
                // The router returns this notice for a message that it cannot relay.
                own.losses.on_notice(me.worker, process.node);
                let notice = NodeToWorker::NodeDied { node: process.node, reason: "it is not connected".to_owned() };
                self.remind(me.node, 50, Message::ForProcess(me, notice));
            }
        }
    }

    pub(super) fn check_histories(&mut self) -> Result<(), String> {
        for actor in self.actors.clone() {
            let all = || self.callers.values().chain(&self.lost_callers).map(|caller| &caller.handles[&actor]);
            let calls: u64 = all().map(|handle| handle.answers.len() as u64).sum();
            let state = match self.callers[&DRIVER].handles[&actor].core.place() {
                ActorStatus::Alive { process, .. } => self.state_at(*process).ok_or("the last host has no state")?,
                // Its managing node was lost before it had a record.
                ActorStatus::Dead { .. } if owner_of(actor).is_manager() && calls == 0 => continue,
                other => return Err(format!("actor {} is {other:?}", actor.0)),
            };
            if all().any(|handle| handle.failed > 0 && !handle.may_fail) {
                return Err(format!("calls of actor {} have failed", actor.0));
            }
            if let Some((_, position)) =
                all().flat_map(|handle| &handle.answers).find(|(call, at)| state.get(*at as usize) != Some(call))
            {
                return Err(format!("actor {} has lost the call that it answered with position {position}", actor.0));
            }
            let callers: SortedSet<u128> = state.iter().map(|call| call.0 >> 64).collect();
            let is_ordered = |caller: &u128| {
                state.iter().filter(|call| call.0 >> 64 == *caller).is_sorted_by(|one, next| one < next)
            };
            if !callers.iter().all(is_ordered) {
                return Err(format!("actor {} has run a call twice, or out of order", actor.0));
            }
            self.counts.calls += calls;
        }
        Ok(())
    }
}
