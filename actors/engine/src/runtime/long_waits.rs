//! Reports waits that may never end, although they form no deadlock.
//!
//! An actor keeps its resources until a program ends it, a cluster can get another node, and a timeout can end an `await`. So the
//! runtime fails none of these waits. It looks at its process at intervals, and warns if two looks in a row find the same:
//!
//! - a task or a called actor that lacks resources, while no task of this process computes with any of these resources;
//! - a call behind an `async` call of its actor, which may be waiting for that call;
//! - a stopped actor that still has the same calls;
//! - a task that waits for the end of an actor, although its caller may keep the handle that the task has dropped.
//!
//! While such a wait lasts, the state API lists the job as stuck.

mod held_calls;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors_base::{
    report,
    sorted::{SortedMap, SortedSet},
};
use actinic_gcs::{resources::CPU, ActorId, Quantity, ResourceSet, TaskId};

use super::{
    engine::Engine,
    explain::explain_task,
    shutdown::lacks_resources,
    task::{Task, TaskHead, TaskKind, TaskState},
    task_registry,
};

const LOOK_EVERY: Duration = Duration::from_secs(10);
/// The maximum pause between two looks.
const PAUSE_MAX: Duration = LOOK_EVERY.saturating_mul(6);
/// A look visits each task, so the pause after a look is this many times as long as the look itself, within the bounds above.
const PAUSE_FACTOR: u32 = 1_000;

/// What a look has found.
#[derive(Default)]
struct Waits {
    /// The tasks that lack resources: for each function, the task with the least id.
    starved: SortedMap<&'static str, TaskId>,
    /// The stopped actors, each with the number of its waiting calls and the ids of its running calls.
    stopped: SortedMap<ActorId, (usize, Vec<TaskId>)>,
    /// The stopped actors that a look has warned of.
    warned: SortedSet<ActorId>,
    /// The tasks that wait for the end of a remote actor to which this process has no handle.
    watchers: SortedSet<TaskId>,
    held_calls: SortedSet<TaskId>,
}

/// A wait that two looks in a row have found.
pub(super) struct LongWait {
    waiter: LongWaiter,
    text: String,
}

#[derive(Clone, Copy)]
enum LongWaiter {
    Starved(TaskId),
    Stopped(ActorId),
    Watcher(TaskId),
    HeldCall(TaskId),
}

/// The long waits that have not ended since the latest look, as texts for users. `tasks` are the living tasks of the engine.
pub(super) fn lasting(engine: &Engine, tasks: &[Arc<dyn Task>]) -> Vec<String> {
    let found: Vec<_> = engine.observer.long_waits.lock().iter().map(|wait| (wait.waiter, wait.text.clone())).collect();
    let task_with = |id: TaskId| tasks.iter().find(|task| task.head().id == id);
    let lasts = |waiter: LongWaiter| match waiter {
        LongWaiter::Starved(id) => task_with(id).is_some_and(|task| lacking(engine, &**task).is_some()),
        LongWaiter::HeldCall(id) => {
            task_with(id).is_some_and(|call| matches!(call.head().state(), TaskState::Waiting | TaskState::Queued))
        }
        LongWaiter::Stopped(actor) => engine.actors.get(actor).is_some(),
        LongWaiter::Watcher(id) => task_with(id).is_some_and(|task| task.head().state() != TaskState::Done),
    };
    found.into_iter().filter(|(waiter, _)| lasts(*waiter)).map(|(_, text)| text).collect()
}

/// Looks at this engine until it ends.
pub(super) fn watch(engine: &Arc<Engine>) {
    schedule_look(engine, LOOK_EVERY, Waits::default());
}

fn schedule_look(engine: &Arc<Engine>, pause: Duration, before: Waits) {
    engine.call_back_after(pause, "the look for long waits", move |engine| {
        let began = Instant::now();
        let mut long = Vec::new();
        let mut warned = before.warned.clone();
        let found = Waits {
            starved: check_starved(engine, &before, &mut long),
            stopped: check_stopped(engine, &before, &mut warned, &mut long),
            watchers: check_watchers(engine, &before, &mut long),
            held_calls: held_calls::check(engine, &before.held_calls, &mut long),
            warned,
        };
        *engine.observer.long_waits.lock() = long;
        let next_pause = (began.elapsed() * PAUSE_FACTOR).clamp(LOOK_EVERY, PAUSE_MAX);
        schedule_look(engine, next_pause, found);
    });
}

fn demand_of(head: &TaskHead) -> ResourceSet {
    match &head.options {
        Some(options) => options.resources(),
        None => ResourceSet::new().with(CPU, 1.0),
    }
}

/// The resources that a queued task waits for. For a call or a constructor, these are the resources of its actor.
pub(super) fn lacking(engine: &Engine, task: &dyn Task) -> Option<ResourceSet> {
    let head = task.head();
    if head.state() != TaskState::Queued || head.is_inflight() {
        return None;
    }
    match head.kind() {
        TaskKind::Function if head.grant().is_some() => None,
        TaskKind::Function => Some(demand_of(head)),
        TaskKind::Creation(actor) => {
            if !lacks_resources(head) {
                return None;
            }
            let actor = engine.actors.get(actor)?;
            let (waiting_calls, _) = actor.load();
            if waiting_calls > 0 {
                Some(demand_of(head))
            } else {
                None
            }
        }
        TaskKind::Method(actor) => engine.config.cluster.as_ref()?.unmet_demand(actor),
    }
}

/// The resources that a task computes with, and will return by itself.
fn in_use(engine: &Engine, task: &dyn Task) -> Option<ResourceSet> {
    let head = task.head();
    let runs = head.kind() == TaskKind::Function && head.has_begun() && !task.is_paused();
    if !runs {
        return None;
    }
    let is_waiting = engine.waits.lock().of(head.id).next().is_some();
    if is_waiting {
        return None;
    }
    let mut used = demand_of(head);
    if head.state() == TaskState::Suspended {
        used.set(CPU, Quantity::default());
    }
    Some(used)
}

/// Finds the tasks that lack resources. Warns of those that the look `before` has found, too.
fn check_starved(engine: &Arc<Engine>, before: &Waits, long: &mut Vec<LongWait>) -> SortedMap<&'static str, TaskId> {
    let mut tasks = task_registry::listed(engine.tag);
    tasks.retain(|task| task.head().state() != TaskState::Done);
    let mut used = ResourceSet::new();
    for resources in tasks.iter().filter_map(|task| in_use(engine, &**task)) {
        used.add(&resources);
    }
    let mut starved = SortedMap::new();
    for task in &tasks {
        let Some(demand) = lacking(engine, &**task) else { continue };
        let is_starved = !demand.is_empty() && demand.iter().all(|(name, _)| used.of(name).is_zero());
        if !is_starved {
            continue;
        }
        let id = task.head().id;
        let function = *task.head().function();
        let least = starved.entry(function).or_insert(id);
        *least = id.min(*least);
        // Libraries report the waits of their own tasks and actors. Both names are checked, since a chunk of a map has the name of
        // the mapped function.
        let is_of_library = report::is_built_in(function) && report::is_built_in(task.head().name());
        let was_starved = before.starved.get(function) == Some(&id);
        if was_starved && !is_of_library {
            let why = explain_task(engine, task, 0);
            let text = format!(
                "a wait for resources has lasted over {LOOK_EVERY:?}: {why}. A task keeps its GPUs while it waits, and an \
                 actor keeps all its resources until it ends. End one of the holders, or request less"
            );
            report::warn_once_for(&format!("the resources of {function}"), || text.clone());
            long.push(LongWait { waiter: LongWaiter::Starved(id), text });
        }
    }
    starved
}

/// Finds the stopped actors. Warns once of each that has the same calls as at the look `before`.
fn check_stopped(
    engine: &Engine,
    before: &Waits,
    warned: &mut SortedSet<ActorId>,
    long: &mut Vec<LongWait>,
) -> SortedMap<ActorId, (usize, Vec<TaskId>)> {
    let newly_stopped = std::mem::take(&mut *engine.actors.stopped.lock());
    let mut stopped = SortedMap::new();
    for actor in before.stopped.keys().chain(&newly_stopped).filter_map(|id| engine.actors.get(*id)) {
        let (waiting_calls, _) = actor.load();
        let calls = (waiting_calls, actor.running_calls());
        let is_unchanged = before.stopped.get(&actor.id()) == Some(&calls);
        stopped.insert(actor.id(), calls);
        if !is_unchanged {
            continue;
        }
        let text = format!(
            "{} has not ended {LOOK_EVERY:?} after `stop`, which waits for its start and for the calls that it has accepted. \
             If one of them waits for a later call or a timer, use `kill`",
            actor.label()
        );
        if warned.insert(actor.id()) {
            report::warn(&text);
        }
        long.push(LongWait { waiter: LongWaiter::Stopped(actor.id()), text });
    }
    warned.retain(|actor| stopped.contains_key(actor));
    stopped
}

/// Finds the tasks that wait for the end of an actor without a handle to it. Warns of those that the look `before` has found, too.
fn check_watchers(engine: &Engine, before: &Waits, long: &mut Vec<LongWait>) -> SortedSet<TaskId> {
    let Some(services) = engine.actors.port.services.get() else { return SortedSet::new() };
    let watches = services.unheld_watches();
    let Some(cluster) = &engine.config.cluster else { return SortedSet::new() };
    if watches.is_empty() {
        return SortedSet::new();
    }
    let mut waiting = SortedSet::new();
    for (task, wait) in engine.waits.lock().all() {
        if wait.objects.iter().any(|object| watches.contains(&object.id())) {
            waiting.insert(task);
        }
    }
    for id in waiting.iter().filter(|id| before.watchers.contains(id)) {
        let Some(task) = cluster.received(*id) else { continue };
        let function = *task.head().function();
        let name = task.head().name();
        if !report::is_built_in(function) {
            let text = format!(
                "`{name}` has waited over {LOOK_EVERY:?} for the end of an actor after it has dropped the handle. The caller of a \
                 task keeps the handles in its arguments for a retry, so end the actor with `stop` or `kill`"
            );
            report::warn_once_for(&format!("the watch of {function}"), || text.clone());
            long.push(LongWait { waiter: LongWaiter::Watcher(*id), text });
        }
    }
    waiting
}
