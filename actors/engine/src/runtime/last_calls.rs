//! A program that returns completes the work that it has submitted, within a time limit, and reports what is left.
//!
//! On a cluster, the driver then gives the rest of that time to each busy worker of its job.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors_base::{
    options::Lifetime,
    report,
    sorted::{SortedMap, SortedSet},
};
use actinic_actors_wire::protocol::{LeftWork, TaskCount};
use actinic_gcs::{ActorId, TaskId};

use super::{
    context,
    engine::Engine,
    shutdown::wait_until,
    task::{Task, TaskKind, TaskState},
    task_registry,
};

/// How long a returning program waits for its work.
pub const LAST_CALLS_WAIT: Duration = Duration::from_secs(10);

/// Completes the accepted work, and reports the work that is left, when the program drops its runtime.
pub fn on_return(engine: &Arc<Engine>) {
    if !is_of_program(engine) {
        return;
    }
    let until = Instant::now() + LAST_CALLS_WAIT;
    // A program that panics waits only for the calls that outlast it.
    let is_panicking = std::thread::panicking();
    let own_tasks: SortedSet<TaskId> = context::frames().into_iter().map(|(id, _)| id).collect();
    let is_awaited =
        |task: &dyn Task| !is_panicking && is_accepted_work(task, engine) && !own_tasks.contains(&task.head().id);
    let mut left = complete(engine, until, is_awaited, |_| true);
    if let Some(cluster) = &engine.config.cluster {
        for worker in cluster.left_in_workers(until.saturating_duration_since(Instant::now())) {
            left.lasting.add(worker.lasting);
            left.other.add(worker.other);
        }
    }
    report_lost(engine, &left.lasting);
    let TaskCount { count, example } = left.other;
    if count > 0 && !is_panicking {
        let message = format!(
            "the program has waited for {LAST_CALLS_WAIT:?}, and abandons {count} of its tasks and calls, such as `{example}`"
        );
        fail(engine, message, "wait for their results, cancel them, or call `drain` or `shutdown`");
    }
}

/// Reports the calls that are lost when the program calls `shutdown`, which waits for no call.
pub fn on_shutdown(engine: &Arc<Engine>) {
    if is_of_program(engine) {
        report_lost(engine, &count(&lasting_calls(engine)));
    }
}

/// Completes the work of a worker when its driver returns, and blocks for at most `time_left`.
pub fn on_driver_return(engine: &Arc<Engine>, time_left: Duration) -> LeftWork {
    let until = Instant::now() + time_left.min(LAST_CALLS_WAIT);
    // The driver reports the tasks that it has sent here.
    let program = TaskId::driver(engine.config.job);
    complete(engine, until, |task| is_accepted_work(task, engine), |task| task.head().parent != program)
}

fn is_of_program(engine: &Engine) -> bool {
    let is_worker = engine.config.cluster.as_ref().is_some_and(|cluster| !cluster.is_driver());
    !engine.is_down() && !engine.threads.are_simulated && !is_worker
}

fn is_open(task: &dyn Task) -> bool {
    let head = task.head();
    head.state() != TaskState::Done && !head.is_cancelled() && !head.is_withdrawn()
}

/// The open calls of this process to actors and entities that outlive the job.
fn lasting_calls(engine: &Engine) -> Vec<Arc<dyn Task>> {
    let cluster = engine.config.cluster.as_ref();
    let mut outlives_job: SortedMap<ActorId, bool> = SortedMap::new();
    let mut calls = task_registry::snapshot(engine.tag);
    calls.retain(|call| {
        let TaskKind::Method(actor) = call.head().kind() else { return false };
        // Long polls and streams are left out: they serve only their reader, and may never end.
        let must_deliver = is_open(&**call) && !call.has_reply() && call.stream().is_none();
        if !must_deliver {
            return false;
        }
        let is_detached = call.local_actor().is_some_and(|local| local.options().lifetime == Lifetime::Detached);
        if is_detached || call.is_durable_call() {
            return true;
        }
        let Some(cluster) = cluster else { return false };
        *outlives_job.entry(actor).or_insert_with(|| cluster.outlives_job(actor))
    });
    calls
}

/// Waits for the lasting calls and for the awaited tasks, also for those that begin meanwhile, but not after `until`. Returns what is left.
fn complete(
    engine: &Arc<Engine>,
    until: Instant,
    is_awaited: impl Fn(&dyn Task) -> bool,
    is_reported: impl Fn(&dyn Task) -> bool,
) -> LeftWork {
    let cluster = engine.config.cluster.as_ref();
    let mut lasting = lasting_calls(engine);
    let mut other: Vec<Arc<dyn Task>> = Vec::new();
    engine.rouse();
    wait_until(Some(until), || {
        if let Some(cluster) = cluster {
            cluster.flush();
        }
        lasting.retain(|call| is_open(&**call));
        other.retain(|task| is_awaited(&**task));
        if other.is_empty() {
            other = task_registry::snapshot(engine.tag);
            other.retain(|task| is_awaited(&**task));
        }
        (lasting.is_empty() && other.is_empty()) || cluster.is_some_and(|cluster| cluster.has_lost_node())
    });
    if !other.is_empty() {
        let undelivered: SortedSet<TaskId> = lasting.iter().map(|call| call.head().id).collect();
        other = task_registry::snapshot(engine.tag);
        other.retain(|task| is_awaited(&**task) && is_reported(&**task) && !undelivered.contains(&task.head().id));
    }
    LeftWork { lasting: count(&lasting), other: count(&other) }
}

/// Whether the program expects the effect of `task`. Long polls and streams serve only their reader.
fn is_accepted_work(task: &dyn Task, engine: &Engine) -> bool {
    let head = task.head();
    let is_expected = match head.kind() {
        TaskKind::Function => true,
        TaskKind::Method(_) if head.is_essential() || task.has_reply() => false,
        // Many actors never stop calling each other. Such a call only has to start, since a shutdown gives running calls some time.
        TaskKind::Method(_) => head.parent == TaskId::driver(engine.config.job) || !head.has_begun(),
        TaskKind::Creation(_) => false,
    };
    is_expected && is_open(task) && task.stream().is_none() && !report::is_built_in(head.function())
}

fn count(tasks: &[Arc<dyn Task>]) -> TaskCount {
    let example = tasks.first().map(|task| task.head().name().to_owned()).unwrap_or_default();
    TaskCount { count: tasks.len() as u64, example }
}

fn report_lost(engine: &Engine, TaskCount { count, example }: &TaskCount) {
    if *count == 0 {
        return;
    }
    let message =
        format!("the program ends before {count} of its calls, such as `{example}`, which may have had no effect");
    fail(engine, message, "wait for their results, or call `drain`");
}

/// Warns, and fails the job.
fn fail(engine: &Engine, message: String, advice: &str) {
    report::warn(&format!("{message}; {advice}"));
    if let Some(cluster) = &engine.config.cluster {
        cluster.fail_job(message);
    }
}
