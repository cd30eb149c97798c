//! Carries out the phases of a drain, on the thread that has requested it. The [`core`] decides.
//!
//! # Timers
//!
//! Reminders that fall due during a drain normally fire after the next start. A drain slows timers, so that chains of timers leave pauses
//! in which the drain can end.
//!
//! | timer | during a drain |
//! |---|---|
//! | single, set by a timer, `on_child_death` or a stored message | fires a second late; on time while the process has an unanswered `Reply` |
//! | repeating | stops; with an unanswered `Reply`, after up to ten ticks |
//! | reminder | fires only while an entity of its partition keeps a `Reply` |
//! | timers and sockets of an idle plain Actix actor | pause after half a second: for one second, then two, then four. Messages and results still wake the actor |
//!
//! A message to an unavailable entity gets six further attempts. It then stays in the storage, and the drain still succeeds.

pub mod core;

use std::time::{Duration, Instant};

use actinic_actors_base::sorted::SortedSet;
use actinic_gcs::TaskId;

use self::core::{DrainPhase, Lull, TasksLeft};
use super::{
    blocking::deadline_after,
    callback, context,
    engine::Engine,
    shutdown::{lacks_resources, unfinished, wait_until},
};

/// Returns whether all phases have ended within `timeout`.
pub(super) fn run(engine: &Engine, timeout: Duration) -> bool {
    let port = &engine.actors.port;
    let began = Instant::now();
    let mut ended_phase = None;
    loop {
        let next = port.drain.lock().after(ended_phase, timeout.saturating_sub(began.elapsed()));
        let Some((phase, time_limit)) = next else { return true };
        let is_in_time = match phase {
            DrainPhase::Tasks | DrainPhase::LastTasks => let_all_end(engine, deadline_after(time_limit)),
            _ => match port.services.get() {
                Some(services) => services.drain(phase, deadline_after(time_limit)),
                None => true,
            },
        };
        if !is_in_time {
            if let Some(services) = port.services.get() {
                services.on_drain_timeout();
            }
            return false;
        }
        ended_phase = Some(phase);
    }
}

/// Waits until all tasks of the job have ended, in all its processes, but not after `until`. Returns whether all have ended.
pub fn let_all_end(engine: &Engine, until: Option<Instant>) -> bool {
    let own_tasks: SortedSet<TaskId> = context::frames().into_iter().map(|(id, _)| id).collect();
    let began = Instant::now();
    let mut lull = Lull::default();
    wait_until(until, || {
        if look(engine, &own_tasks, began, &mut lull) {
            return true;
        }
        // If this look has found no work, a second look confirms it at once.
        if lull.has_begun() {
            look(engine, &own_tasks, began, &mut lull)
        } else {
            false
        }
    })
}

/// Looks for work besides the `own_tasks` of this thread, and records the result in `lull`. Returns whether all work has ended.
fn look(engine: &Engine, own_tasks: &SortedSet<TaskId>, began: Instant, lull: &mut Lull) -> bool {
    let tasks = tasks_left(engine, own_tasks);
    // With `TasksLeft::Some`, the search for other work is skipped: `on_look` then counts the process as busy anyway.
    let has_other_work = tasks != TasksLeft::Some && own_tasks.is_empty() && has_work_besides_tasks(engine);
    // The other processes are asked even while this process is busy: its calls may wait until the workers have learned of the drain.
    let submitted = match engine.config.cluster.clone() {
        Some(cluster) => cluster.work_elsewhere(),
        None => Some(engine.stats().tasks_submitted),
    };
    let submitted_if_idle = if has_other_work { None } else { submitted };
    lull.on_look(began.elapsed(), tasks, submitted_if_idle)
}

fn has_work_besides_tasks(engine: &Engine) -> bool {
    engine.actors.has_ending() || (engine.actors.port.has_side_work() && !callback::is_running())
}

fn tasks_left(engine: &Engine, own_tasks: &SortedSet<TaskId>) -> TasksLeft {
    let mut tasks = unfinished(engine);
    tasks.retain(|task| !own_tasks.contains(&task.head().id));
    if tasks.is_empty() {
        TasksLeft::None
    } else if tasks.iter().all(|task| lacks_resources(task.head())) {
        TasksLeft::OnlyActorsWithoutResources
    } else {
        TasksLeft::Some
    }
}
