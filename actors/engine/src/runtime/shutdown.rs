//! Ends the tasks of a runtime that is shut down.
//!
//! Running tasks get time to end, with everything that they need: the tasks that they have submitted or wait for, and their inputs.
//! No other task starts any more. An error says that a task has not run only if that is certain.

use std::{
    cmp::Reverse,
    sync::{atomic::Ordering, Arc},
    thread,
    time::{Duration, Instant},
};

use actinic_actors_base::{
    error::{TaskError, TaskErrorKind},
    sorted::{SortedMap, SortedSet},
};
use actinic_gcs::TaskId;

use crate::runtime::{
    context,
    engine::Engine,
    task::{Object, Task, TaskHead, TaskKind, TaskState},
    task_registry,
};

/// The first interval of the checks for unfinished tasks. It doubles each time.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_micros(100);
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(10);
/// Why a started task has no result.
pub(crate) const SHUT_DOWN: &str = "the runtime was shut down while it ran";

/// A task that has not ended.
struct Unfinished {
    id: TaskId,
    parent: TaskId,
    begun: bool,
    /// Whether the task can only continue if the program takes an item of its stream.
    is_paused: bool,
    /// The tasks that it waits for.
    needs: Vec<TaskId>,
}

/// The tasks that have not started, and that no started task needs.
fn needless(tasks: &[Unfinished]) -> SortedSet<TaskId> {
    let mut children: SortedMap<TaskId, Vec<&Unfinished>> = SortedMap::new();
    let mut by_id = SortedMap::new();
    for task in tasks {
        children.entry(task.parent).or_default().push(task);
        by_id.insert(task.id, task);
    }
    let mut needless: SortedSet<TaskId> = tasks.iter().filter(|task| !task.begun).map(|task| task.id).collect();
    let mut needed: Vec<&Unfinished> = tasks.iter().filter(|task| task.begun).collect();
    while let Some(task) = needed.pop() {
        let submitted = children.get(&task.id).into_iter().flatten().copied();
        let inputs = task.needs.iter().filter_map(|id| by_id.get(id).copied());
        for other in submitted.chain(inputs) {
            let was_needless = needless.remove(&other.id);
            if was_needless {
                needed.push(other);
            }
        }
    }
    needless
}

/// The running tasks that can end while this thread waits. This excludes paused tasks and the tasks `on_this_thread`.
fn running_of(tasks: &[Unfinished], on_this_thread: &SortedSet<TaskId>) -> SortedSet<TaskId> {
    let runs = |task: &&Unfinished| task.begun && !task.is_paused && !on_this_thread.contains(&task.id);
    tasks.iter().filter(runs).map(|task| task.id).collect()
}

pub(super) fn unfinished(engine: &Engine) -> Vec<Arc<dyn Task>> {
    let mut tasks = task_registry::snapshot(engine.tag);
    tasks.retain(|task| task.head().state() != TaskState::Done);
    tasks
}

fn view_of(engine: &Engine, task: &Arc<dyn Task>) -> Unfinished {
    let head = task.head();
    let begun = head.has_begun();
    let mut needs = Vec::new();
    if begun {
        let awaited: Vec<_> = engine.waits.lock().waits_for(head.id).collect();
        needs.extend(awaited.into_iter().filter_map(producer_id));
    } else if head.dependencies().is_some() {
        task.each_dependency(&mut |object| {
            if let Some(producer) = producer_id(object) {
                needs.push(producer);
            }
        });
    }
    Unfinished { id: head.id, parent: head.parent, begun, is_paused: task.is_paused(), needs }
}

fn producer_id(object: Arc<dyn Object>) -> Option<TaskId> {
    object.producer().map(|task| task.head().id)
}

fn is_unstarted_creation(head: &TaskHead) -> bool {
    !head.has_begun() && matches!(head.kind(), TaskKind::Creation(_))
}

/// Ends those of `tasks` that are `needless` and have not started, and gives them their errors.
fn fail_needless(engine: &Engine, tasks: &[Arc<dyn Task>], needless: &SortedSet<TaskId>) {
    // All needless tasks are ended before any of them gets its error. Such an error can fail the argument of a call, and the calls
    // behind that call could then start.
    let mut ended = Vec::new();
    let mut not_ended = Vec::new();
    for task in tasks.iter().filter(|task| needless.contains(&task.head().id)) {
        let has_ended = task.head().end_unstarted();
        if has_ended {
            ended.push(task);
        } else {
            not_ended.push(task);
        }
    }
    for task in ended {
        task.fail(not_run());
    }
    for task in not_ended {
        end_if_unstarted(&**task, Some(engine));
    }
}

/// Waits until the running tasks have ended, but not after `until`. Tasks that have not started and are not needed fail.
pub(crate) fn let_running_end(engine: &Engine, until: Instant) {
    // A task that calls this function cannot end meanwhile.
    let on_this_thread: SortedSet<TaskId> = context::frames().into_iter().map(|(id, _)| id).collect();
    let mut running_at_first: Option<SortedSet<TaskId>> = None;
    // Each check also fails the tasks that are needless by then. The wait is only for the tasks that run at the first check.
    wait_until(Some(until), || {
        let mut tasks = unfinished(engine);
        // Actors end later, with their remaining calls.
        tasks.retain(|task| !is_unstarted_creation(task.head()));
        sort_latest_first(&mut tasks);
        let mut views: Vec<Unfinished> = tasks.iter().map(|task| view_of(engine, task)).collect();
        fail_needless(engine, &tasks, &needless(&views));
        let is_first_check = running_at_first.is_none();
        if is_first_check {
            // The unsent calls have ended above, so no call can be sent after the withdrawal.
            if let Some(cluster) = &engine.config.cluster {
                cluster.clone().withdraw_calls();
            }
        }
        // A task that has started since its view was taken could not be ended. It gets the same time to end as the other running tasks.
        for (view, task) in views.iter_mut().zip(&tasks) {
            if task.head().has_begun() {
                view.begun = true;
            }
        }
        let running_now = running_of(&views, &on_this_thread);
        let running_at_first = running_at_first.get_or_insert_with(|| running_now.clone());
        running_now.is_disjoint(running_at_first)
    });
}

/// Sorts waiting calls into the order in which to end them, so that no call starts after an earlier call was dropped.
pub fn sort_latest_first(calls: &mut [Arc<dyn Task>]) {
    // The keys are cached, since a call can get its number during the sort.
    calls.sort_by_cached_key(|call| {
        let sequence = call.head().sequence.load(Ordering::Relaxed);
        // A call without a number has zero. The subtraction wraps zero to the maximum, so that such a call counts as the latest.
        Reverse(sequence.wrapping_sub(1))
    });
}

/// Ends a task that has not started. `engine` is its engine, if that is known.
pub fn end_if_unstarted(task: &dyn Task, engine: Option<&Engine>) {
    if task.head().end_unstarted() {
        task.fail(not_run());
    } else if task.head().state() == TaskState::Done {
        // The task may have been suspended when it was ended, so it may lack results. `fail` has no effect if it has them.
        task.fail(interrupted(task.head(), engine, SHUT_DOWN));
    }
}

/// Whether this is the creation of an actor that waits for its resources.
#[must_use]
pub fn lacks_resources(head: &TaskHead) -> bool {
    let is_queued = matches!(head.kind(), TaskKind::Creation(_)) && head.state() == TaskState::Queued;
    is_queued && head.options.is_some() && head.grant().is_none()
}

/// Waits until `holds` returns true. Returns false if that has not happened by the deadline.
pub fn wait_until(until: Option<Instant>, mut holds: impl FnMut() -> bool) -> bool {
    let mut interval = FIRST_CHECK_INTERVAL;
    while !holds() {
        let left = until.map(|until| until.saturating_duration_since(Instant::now()));
        match left {
            Some(left) if left.is_zero() => return false,
            Some(left) => thread::sleep(interval.min(left)),
            None => thread::sleep(interval),
        }
        interval = (interval * 2).min(CHECK_INTERVAL_MAX);
    }
    true
}

/// Ends a task because the runtime has ended.
pub fn end(task: &dyn Task, engine: &Engine, reason: &str, unstarted: &TaskError) {
    let head = task.head();
    // A task that is done either has its results or ended before it started. In the first case, `fail` ignores the error.
    let counts_as_unstarted = if head.state() == TaskState::Done { true } else { head.end_unstarted() };
    let error = if counts_as_unstarted { unstarted.clone() } else { interrupted(head, Some(engine), reason) };
    task.fail(error);
}

/// Ends the wait for an object because the runtime has ended. `engine` is the engine of the object's task, if that engine still exists.
///
/// # Errors
/// If the object is not ready. The error is `without_task` if no task computes the object.
pub(crate) fn end_wait(
    object: &Arc<dyn Object>,
    engine: Option<&Engine>,
    without_task: TaskError,
) -> Result<(), TaskError> {
    // The producer is read first, since an object that becomes ready can release its task.
    let producer = object.clone().producer();
    if object.is_ready() {
        return Ok(());
    }
    match producer {
        Some(task) if task.head().has_begun() => Err(interrupted(task.head(), engine, SHUT_DOWN)),
        Some(_) => Err(not_run()),
        None => Err(without_task),
    }
}

/// Adjusts the error of a task that has run. If the shutdown has caused the error, the error must not claim that a retry is safe.
#[must_use]
pub fn after_run(head: &TaskHead, engine: &Engine, error: TaskError) -> TaskError {
    match error.kind() {
        TaskErrorKind::NoRuntime { .. } if engine.is_down() => interrupted(head, Some(engine), SHUT_DOWN),
        _ => error,
    }
}

/// The error of a task that had not run before the shutdown.
pub(crate) fn not_run() -> TaskError {
    let hint = "it was shut down before the task had run".to_owned();
    TaskErrorKind::NoRuntime { hint }.into()
}

/// The error of a task that had started, and has no known result. `engine` is the task's engine, if that engine still exists.
pub(crate) fn interrupted(head: &TaskHead, engine: Option<&Engine>, reason: &str) -> TaskError {
    let name = head.name().to_owned();
    let reason = reason.to_owned();
    let kind = match head.kind() {
        TaskKind::Method(id) => {
            let actor = match engine.and_then(|engine| engine.actors.get(id)) {
                Some(actor) => actor.label().to_owned(),
                None => id.to_string(),
            };
            TaskErrorKind::ActorUnavailable { actor, method: name, reason }
        }
        _ => {
            let node = match engine {
                Some(engine) => engine.name.clone(),
                None => "(ended)".to_owned(),
            };
            TaskErrorKind::WorkerLost { task: name, node, reason }
        }
    };
    kind.into()
}

#[cfg(test)]
mod tests {
    use actinic_gcs::JobId;

    use super::*;

    const DRIVER: u64 = 0;

    fn id(number: u64) -> TaskId {
        TaskId::driver(JobId(1)).child(number)
    }

    fn queued(number: u64, parent: u64, needs: &[u64]) -> Unfinished {
        let needs = needs.iter().copied().map(id).collect();
        Unfinished { id: id(number), parent: id(parent), begun: false, is_paused: false, needs }
    }

    fn begun(number: u64, parent: u64, needs: &[u64]) -> Unfinished {
        Unfinished { begun: true, ..queued(number, parent, needs) }
    }

    fn needless_numbers(tasks: &[Unfinished]) -> Vec<u64> {
        let needless = needless(tasks);
        (1..10).filter(|number| needless.contains(&id(*number))).collect()
    }

    #[test]
    fn a_task_that_has_not_begun_and_is_not_needed_ends() {
        let tasks = [begun(1, DRIVER, &[]), queued(2, DRIVER, &[]), queued(3, 2, &[])];
        assert_eq!(needless_numbers(&tasks), [2, 3]);
    }

    #[test]
    fn a_running_task_keeps_the_tasks_that_it_waits_for_and_their_inputs() {
        let tasks = [
            begun(1, DRIVER, &[4]),
            queued(2, 1, &[3]),
            queued(3, DRIVER, &[]),
            queued(4, DRIVER, &[5]),
            queued(5, DRIVER, &[]),
            queued(6, DRIVER, &[1]),
        ];
        assert_eq!(needless_numbers(&tasks), [6]);
    }

    #[test]
    fn a_stream_that_waits_for_its_consumer_does_not_run() {
        let paused = Unfinished { is_paused: true, ..begun(1, DRIVER, &[]) };
        let tasks = [paused, begun(2, DRIVER, &[]), begun(3, DRIVER, &[]), queued(4, DRIVER, &[])];
        let on_this_thread = SortedSet::from([id(2)]);
        assert_eq!(running_of(&tasks, &on_this_thread), SortedSet::from([id(3)]));
    }
}
