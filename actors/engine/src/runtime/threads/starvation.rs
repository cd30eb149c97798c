//! Fails a wait if all worker threads wait for tasks, and no thread is left to run these tasks.

use std::sync::Arc;

use actinic_actors_base::{
    error::TaskErrorKind,
    sorted::{SortedMap, SortedSet},
};

use crate::runtime::{
    engine::Engine,
    task::{Object, TaskKind, TaskState},
    wait::{Wait, WaitKind},
};

/// Fails one wait, unless some wait can end without a further thread. The monitor calls this function when the maximum number of threads
/// is reached, and no work has started for a while.
pub(super) fn end_a_wait(engine: &Engine) {
    if engine.config.cluster.is_some() {
        return;
    }
    let mut blocked = SortedSet::new();
    let mut waits = SortedMap::new();
    for (task, wait) in engine.waits.lock().all().filter(|(_, wait)| wait.kind != WaitKind::Await) {
        blocked.insert(task);
        waits.entry(Arc::as_ptr(wait).addr()).or_insert_with(|| wait.clone());
    }
    let worker_waits: Vec<&Arc<Wait>> = waits.values().filter(|wait| wait.blocks_worker).collect();
    let has_unblocked_worker = worker_waits.len() < engine.threads.alive();
    if has_unblocked_worker || waits.values().any(|wait| wait.kind == WaitKind::Next) {
        return;
    }
    let mut open: Vec<Arc<dyn Object>> = waits.values().flat_map(|wait| wait.objects.clone()).collect();
    let mut seen = SortedSet::new();
    while let Some(object) = open.pop() {
        if object.is_ready() {
            continue;
        }
        let is_new = seen.insert(object.id());
        if !is_new {
            continue;
        }
        let Some(task) = object.producer() else { return };
        match task.head().state() {
            TaskState::Queued if task.head().kind() == TaskKind::Function => {}
            TaskState::Waiting => task.each_dependency(&mut |argument| open.push(argument)),
            _ if blocked.contains(&task.head().id) => {}
            _ => return,
        }
    }
    let starved = worker_waits.into_iter().find(|wait| wait.objects.iter().any(has_unstarted_producer));
    if let Some(wait) = starved {
        let what = "all worker threads wait for tasks that have no thread; raise `worker_threads_max`, or use `get` without a \
                    timeout, which runs the task itself";
        wait.fail(TaskErrorKind::LimitExceeded { what: what.to_owned(), limit: engine.config.pool.threads_max }.into());
    }
}

fn has_unstarted_producer(object: &Arc<dyn Object>) -> bool {
    let Some(task) = object.clone().producer() else { return false };
    matches!(task.head().state(), TaskState::Queued | TaskState::Waiting)
}
