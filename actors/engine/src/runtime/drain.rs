//! Carries out the phases of a drain, on the thread that has requested it. The [`core`] decides.
//!
//! # Timers
//!
//! Reminders that fall due during a drain normally fire after the next start. A drain slows timers, so that their chains leave pauses
//! in which it can end.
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
    let after = |ended| port.drain.lock().after(ended, timeout.saturating_sub(began.elapsed()));
    let mut ended = None;
    while let Some((phase, time)) = after(ended) {
        let is_in_time = match phase {
            DrainPhase::Tasks | DrainPhase::LastTasks => let_all_end(engine, deadline_after(time)),
            _ => port.services.get().is_none_or(|services| services.drain(phase, deadline_after(time))),
        };
        if !is_in_time {
            port.services.get().inspect(|services| services.on_drain_timeout());
            return false;
        }
        ended = Some(phase);
    }
    true
}

/// Waits until all tasks have ended, also those of other processes of the job, but not after `until`. Returns whether they have.
pub fn let_all_end(engine: &Engine, until: Option<Instant>) -> bool {
    let own: SortedSet<TaskId> = context::frames().into_iter().map(|(id, _)| id).collect();
    let began = Instant::now();
    let look = |lull: &mut Lull| {
        let tasks = tasks_left(engine, &own);
        let has_side_work = || engine.actors.port.has_side_work() && !callback::is_running();
        let has_other_work =
            tasks != TasksLeft::Some && own.is_empty() && (engine.actors.has_ending() || has_side_work());
        // Also while this process is busy: its calls may wait until the workers have learned of the drain.
        let cluster = engine.config.cluster.clone();
        let submitted =
            cluster.map_or_else(|| Some(engine.stats().tasks_submitted), |cluster| cluster.work_elsewhere());
        lull.on_look(began.elapsed(), tasks, submitted.filter(|_| !has_other_work))
    };
    let mut lull = Lull::default();
    wait_until(until, || look(&mut lull) || (lull.has_begun() && look(&mut lull)))
}

fn tasks_left(engine: &Engine, own: &SortedSet<TaskId>) -> TasksLeft {
    let mut tasks = unfinished(engine);
    tasks.retain(|task| !own.contains(&task.head().id));
    match tasks.iter().all(|task| lacks_resources(task.head())) {
        true if tasks.is_empty() => TasksLeft::None,
        true => TasksLeft::OnlyActorsWithoutResources,
        false => TasksLeft::Some,
    }
}
