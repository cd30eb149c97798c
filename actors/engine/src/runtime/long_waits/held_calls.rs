//! Finds calls that wait in a mailbox for a running call of their actor, which may in turn be waiting for them.

use std::sync::Arc;

use actinic_actors_base::{
    report,
    sorted::{SortedMap, SortedSet},
};
use actinic_gcs::{ActorId, TaskId};

use super::{LongWait, LongWaiter, LOOK_EVERY};
use crate::runtime::{
    engine::Engine,
    task::{Task, TaskKind, TaskState},
    task_registry,
};

/// The number of tasks that are searched for the call that an argument needs.
const PRODUCERS_MAX: usize = 16;

/// Returns the calls that are held up. Warns of those that the look before has found, too.
pub(super) fn check(engine: &Engine, before: &SortedSet<TaskId>, long: &mut Vec<LongWait>) -> SortedSet<TaskId> {
    let mut held: SortedMap<ActorId, (Arc<dyn Task>, String)> = SortedMap::new();
    let mut examined = SortedSet::new();
    let mut tasks = task_registry::listed(engine.tag);
    tasks.retain(|task| !report::is_built_in(task.head().function()));
    for task in &tasks {
        let TaskKind::Method(actor) = task.head().kind() else { continue };
        let found = match task.head().state() {
            TaskState::Suspended if examined.insert(actor) => behind_async_call(&**task),
            TaskState::Waiting if !held.contains_key(&actor) => behind_missing_argument(engine, task, actor),
            _ => None,
        };
        held.extend(found.map(|found| (actor, found)));
    }
    for (call, why) in held.values().filter(|(call, _)| before.contains(&call.head().id)) {
        let text = format!("a call has waited for over {LOOK_EVERY:?}: {why}");
        report::warn_once_for(why, || text.clone());
        long.push(LongWait { waiter: LongWaiter::HeldCall(call.head().id), text });
    }
    held.values().map(|(call, _)| call.head().id).collect()
}

/// A call that the actor of `running` cannot start before an `async` call has returned, and the reason.
fn behind_async_call(running: &dyn Task) -> Option<(Arc<dyn Task>, String)> {
    let actor = running.local_actor()?;
    if let Some(blocked) = actor.blocked_write() {
        return Some((blocked.write.clone(), blocked.to_string()));
    }
    let (read, write) = actor.into_cell().find_blocked_read()?;
    let why = format!(
        "`{}` starts only after the `async` call `{}` has returned, which takes `&mut self`; \
         a loop that must allow other calls takes `&self`, or does one round in each call of a timer",
        read.head().name(),
        write.head().name()
    );
    Some((read, why))
}

/// `call` itself, if its argument needs a running call of the same actor.
fn behind_missing_argument(engine: &Engine, call: &Arc<dyn Task>, actor: ActorId) -> Option<(Arc<dyn Task>, String)> {
    let mut searched = vec![call.clone()];
    for _ in 0..PRODUCERS_MAX {
        let task = searched.pop()?;
        let head = task.head();
        if head.kind() == TaskKind::Method(actor) && head.has_begun() {
            let why = format!(
                "`{}` needs the result of `{}`, and delays the later calls of its caller. If that method waits for one of them, \
                 make that call first, or pass the reference in a `Vec`",
                call.head().name(),
                head.name()
            );
            return Some((call.clone(), why));
        }
        let mut needed: Vec<_> = engine.waits.lock().waits_for(head.id).collect();
        task.each_dependency(&mut |object| needed.push(object));
        searched.extend(needed.into_iter().filter(|object| !object.is_ready()).filter_map(|object| object.producer()));
    }
    None
}
