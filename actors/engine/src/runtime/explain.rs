//! Explains why an object has no value yet.

use std::sync::Arc;

use crate::runtime::{
    actor::{mailbox::ActorPhase, AnyActor},
    engine::Engine,
    task::{Object, RunMark, Task, TaskKind, TaskState},
    wait_chain,
};

/// The maximum number of data edges to follow.
const CHAIN_MAX: usize = 64;

/// Explains why `object` has no value yet.
#[must_use]
pub fn explain(engine: &Arc<Engine>, object: &Arc<dyn Object>) -> String {
    if let Some(error) = object.error() {
        return format!("it is ready, with an error: {error}");
    }
    if let Some(remote) = object.remote()
        && is_elsewhere(engine, &remote)
    {
        let bytes = remote.size_bytes();
        let place = remote.locator().stored.node.short();
        return format!(
            "it is ready on node {place}; a read from another machine waits for {bytes} free bytes in the local store, \
             and for a new run if all copies are lost"
        );
    }
    if object.is_ready() {
        return "it is ready".to_owned();
    }
    let Some(task) = object.clone().producer() else { return without_task(object) };
    let chain = wait_chain::describe(engine, object);
    match runner_of(engine, &*task) {
        Some(runner) if !chain.is_empty() => format!("in worker {runner}, {}", chain.join(" -> ")),
        _ if chain.len() > 1 => {
            format!("{}; the chain of waits: {}", explain_task(engine, &task, 0), chain.join(" -> "))
        }
        _ => explain_task(engine, &task, 0),
    }
}

fn runner_of(engine: &Engine, task: &dyn Task) -> Option<actinic_actors_wire::protocol::ProcessId> {
    engine.config.cluster.as_ref()?.runner_of(task)
}

fn is_elsewhere(engine: &Engine, object: &super::RemoteObject) -> bool {
    engine.config.cluster.as_ref().is_some_and(|cluster| !object.places().contains(&cluster.me().node))
}

pub(super) fn explain_task(engine: &Arc<Engine>, task: &Arc<dyn Task>, depth: usize) -> String {
    let name = task.head().name();
    match situation(engine, task, depth) {
        Some(situation) => format!("`{name}` {situation}"),
        None => format!("`{name}` runs"),
    }
}

/// What a task does or waits for, as the words that follow its name in a message. `None` if the task runs here and waits for nothing.
pub(super) fn situation(engine: &Arc<Engine>, task: &Arc<dyn Task>, depth: usize) -> Option<String> {
    let head = task.head();
    let situation = match head.state() {
        TaskState::Done => "has just ended".to_owned(),
        TaskState::Running if head.run_mark() == RunMark::Elsewhere || runner_of(engine, &**task).is_some() => {
            "was sent to another process, and waits or runs there".to_owned()
        }
        TaskState::Running | TaskState::Notified => {
            // A separate statement, so that the lock is released before the object is examined and dropped.
            let waits_for = engine.waits.lock().waits_for(head.id).next();
            let object = waits_for?;
            format!("runs, and waits in a get for {}", describe_object(&object))
        }
        TaskState::Suspended => "has started and waits at an await".to_owned(),
        TaskState::Waiting => {
            let mut missing = Vec::new();
            task.each_dependency(&mut |object| {
                if !object.is_ready() {
                    missing.push(object);
                }
            });
            let Some(first) = missing.first() else {
                return Some("is about to be queued, or waits for the recovery of a lost argument".to_owned());
            };
            let why = match first.clone().producer() {
                Some(producer) if depth < CHAIN_MAX => explain_task(engine, &producer, depth + 1),
                _ => without_task(first),
            };
            let more = missing.len() - 1;
            let others = if more > 0 { format!(" and {more} more") } else { String::new() };
            format!("waits for its argument {}{others}: {why}", describe_object(first))
        }
        TaskState::Queued => explain_queued(engine, task, depth),
    };
    Some(situation)
}

fn explain_queued(engine: &Arc<Engine>, task: &Arc<dyn Task>, depth: usize) -> String {
    let head = task.head();
    let is_here = match head.kind() {
        TaskKind::Method(actor) => engine.actors.get(actor).is_some(),
        _ => head.is_kept_here(),
    };
    // If the task runs in another process, its owner has the reason why it has not started.
    if !is_here
        && let Some(cluster) = &engine.config.cluster
        && let Some(why) = cluster.explain(&**task)
    {
        return format!("has its arguments; {why}");
    }
    match head.kind() {
        TaskKind::Method(actor) => match engine.actors.get(actor) {
            Some(actor) => format!("waits in the mailbox of {}", describe_actor(engine, actor, depth)),
            None => "waits for an actor that has ended".to_owned(),
        },
        _ => match engine.scheduler.explain(head.id) {
            Some(why) => format!("has its arguments; {why}"),
            None => format!(
                "has its arguments and waits for a CPU: {} of {} are free, {} tasks are queued",
                engine.run_queue.free_permits().max(0),
                engine.cpus_whole(),
                engine.run_queue.queued()
            ),
        },
    }
}

/// Describes an actor, and why it has not started.
fn describe_actor(engine: &Arc<Engine>, actor: Arc<dyn AnyActor>, depth: usize) -> String {
    let (waiting, running) = actor.load();
    let phase = actor.phase();
    let mut text = format!("{} ({phase:?}; {running} calls run, {waiting} wait)", actor.label());
    if let Some(blocked) = actor.blocked_write() {
        text = format!("{text}; {blocked}");
    }
    if let Some(failure) = actor.constructor_failure() {
        text = format!("{text}; {failure}");
    }
    if phase == ActorPhase::Creating && actor.is_restarted() {
        return format!("{text}; its restart waits until the running calls have ended");
    }
    if matches!(phase, ActorPhase::Pending | ActorPhase::Creating) && depth < CHAIN_MAX {
        text = format!("{text}; its constructor: {}", explain_task(engine, &actor.creation(), depth + 1));
    }
    text
}

fn without_task(object: &Arc<dyn Object>) -> String {
    match object.borrowed() {
        Some(borrowed) => format!("a task of process {} computes it", borrowed.wire().owner),
        None => {
            "no task computes it: it will be ready when a placement group is reserved or an actor has ended".to_owned()
        }
    }
}

fn describe_object(object: &Arc<dyn Object>) -> String {
    match object.clone().producer() {
        Some(task) => format!("{} of `{}`", object.id(), task.head().name()),
        None => object.id().to_string(),
    }
}
