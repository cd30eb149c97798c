//! A program that returns delivers its calls to the actors and entities that outlive it, and reports the work that it drops.
//!
//! On a cluster, the driver requests the same from each busy worker of its job. The driver and the workers wait concurrently.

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
    engine::Engine,
    shutdown::wait_until,
    task::{Task, TaskKind, TaskState},
    task_registry,
};

/// How long a returning program waits for its calls to the actors and entities that outlive it.
pub const LAST_CALLS_WAIT: Duration = Duration::from_secs(10);

/// Delivers the last calls, and reports the work that is left, when the program drops its runtime.
pub fn on_return(engine: &Arc<Engine>) {
    if !is_of_program(engine) {
        return;
    }
    let until = Instant::now() + LAST_CALLS_WAIT;
    let calls = lasting_calls(engine);
    let left_in_workers = match &engine.config.cluster {
        Some(cluster) => cluster.left_in_workers(),
        None => Vec::new(),
    };
    let mut left = deliver(engine, calls, until);
    for worker in left_in_workers {
        left.lasting.add(worker.lasting);
        left.unstarted.add(worker.unstarted);
    }
    report_lost(engine, &left.lasting);
    let TaskCount { count, example } = left.unstarted;
    if count > 0 && !std::thread::panicking() {
        report::warn(&format!(
            "the program ends before {count} of its tasks and calls have started, such as `{example}`; \
             wait for their results, cancel them, or call `drain`"
        ));
    }
}

/// Reports the calls that are lost when the program calls `shutdown`, which waits for no call.
pub fn on_shutdown(engine: &Arc<Engine>) {
    if is_of_program(engine) {
        report_lost(engine, &count(&lasting_calls(engine)));
    }
}

/// Delivers the last calls of a worker when its driver returns. Blocks meanwhile.
pub fn on_driver_return(engine: &Arc<Engine>) -> LeftWork {
    let until = Instant::now() + LAST_CALLS_WAIT;
    deliver(engine, lasting_calls(engine), until)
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

/// Waits for `calls`, but not after `until`. Returns the counts of the calls that are still open and of other unstarted work.
fn deliver(engine: &Arc<Engine>, mut calls: Vec<Arc<dyn Task>>, until: Instant) -> LeftWork {
    let cluster = engine.config.cluster.as_ref();
    engine.rouse();
    if let Some(cluster) = cluster {
        cluster.flush();
    }
    // Each check removes the calls that are no longer open. After the wait, `calls` holds only the undelivered ones.
    wait_until(Some(until), || {
        calls.retain(|call| is_open(&**call));
        calls.is_empty() || cluster.is_some_and(|cluster| cluster.has_lost_node())
    });
    let undelivered: SortedSet<TaskId> = calls.iter().map(|call| call.head().id).collect();
    let mut unstarted = task_registry::snapshot(engine.tag);
    let program = TaskId::driver(engine.config.job);
    unstarted.retain(|task| is_dropped_work(&**task, program) && !undelivered.contains(&task.head().id));
    LeftWork { lasting: count(&calls), unstarted: count(&unstarted) }
}

/// Whether `task` has not started although the program expects its effect. Calls from actors and from timers do not count, since many
/// programs never stop making them.
fn is_dropped_work(task: &dyn Task, program: TaskId) -> bool {
    let head = task.head();
    let is_expected = match head.kind() {
        TaskKind::Function => true,
        TaskKind::Method(_) => head.parent == program && !head.is_essential() && !task.has_reply(),
        TaskKind::Creation(_) => false,
    };
    is_expected && !head.has_begun() && is_open(task) && !report::is_built_in(head.function())
}

fn count(tasks: &[Arc<dyn Task>]) -> TaskCount {
    let example = tasks.first().map(|task| task.head().name().to_owned()).unwrap_or_default();
    TaskCount { count: tasks.len() as u64, example }
}

/// Warns of calls without an answer, and fails the job.
fn report_lost(engine: &Engine, TaskCount { count, example }: &TaskCount) {
    if *count == 0 {
        return;
    }
    let message =
        format!("the program ends before {count} of its calls, such as `{example}`, which may have had no effect");
    report::warn(&format!("{message}; wait for their results, or call `drain`"));
    if let Some(cluster) = &engine.config.cluster {
        cluster.fail_job(message);
    }
}
