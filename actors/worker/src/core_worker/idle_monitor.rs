//! Detects that all tasks of a worker are blocked, so that its node can lend their CPUs to other workers.
//!
//! A task that blocks returns its CPU permit to the run queue, and so does an async task between polls. So all tasks wait if all
//! permits are free, no task is queued, and no task has started between two checks. Tasks that wait at an `await` may continue for a
//! moment between the checks. Tasks with accelerators and actors with CPUs use no permits; the threads that run them are counted instead.
//!
//! Regular checks cost less than a message at each blocking call, but they delay a loan by up to 10 ms. Checks are made only while the
//! worker has tasks. A task that blocks while its children wait for a worker lends its CPU at once, since the children may need it.
//!
//! Each further worker costs a process, so a worker tries two things before it lends its CPU:
//!
//! - The worker runs ordinary tasks that it has submitted itself and that no other worker has ([`IdleMonitor::help`]).
//! - If all tasks wait at an `await`, the worker tells their owner, which can send more tasks
//!   ([`waiting`](super::task_submitter::core::waiting)).
//!
//! Each change is reported once, and only for the latest lease.
//!
//! A worker is *retired* if its actor has ended, or if the owner of its task was lost. A retired worker keeps its resources, except CPUs,
//! until its user code has ended: a killed model still fills the memory of its GPU. It hands its objects over to the processes
//! that have references to them, so that it can exit.

use std::{
    sync::{atomic::Ordering, Arc},
    time::Duration,
};

use actinic_actors_engine::runtime::{
    cancel,
    engine::Engine,
    task::{Grant, TaskState},
    task_registry,
};
use actinic_actors_wire::protocol::{LeaseId, WorkerToNode, WorkerToWorker};

use super::{
    actor_client::ActorClient,
    actors::Departure,
    node_link::NodeLink,
    peer_connections::PeerConnections,
    placement_groups::PlacementGroups,
    serialize::Values,
    task_runner::TaskRunner,
    task_submitter::{TaskSubmitter, REST_TICK, WORK_TICK},
};

/// A retired worker exits after this many exit requests from the node (one each second), even if a task or method still runs.
const RUNS_ON_MAX: u32 = 10;

/// The facts that decide whether a retired worker may exit.
#[derive(Clone, Copy, Debug, Default)]
struct RetiredProcess {
    /// Whether other processes need something that the worker owns or has lent.
    is_owner: bool,
    /// Whether the worker has unsent messages for processes that read slowly. These processes must still get their results.
    has_unsent: bool,
    /// Whether tasks that the worker has submitted are queued, or are at other workers.
    uses_workers: bool,
    /// Whether the worker has hosted an actor that has ended rather than moved. The actor's timers and unsent calls end with the actor.
    is_for_actor: bool,
    /// Whether the worker's actor has ended normally, and has made calls that have no answer.
    has_due_calls: bool,
    /// Whether the worker has timers for actors of other processes, or unanswered calls.
    uses_actors: bool,
    /// Whether a received task has not ended.
    runs_task: bool,
    /// Whether a received call has not ended.
    runs_call: bool,
    /// Whether the state of the worker's actor is not dropped yet.
    has_state: bool,
    /// How often the node has asked before whether the worker may exit.
    questions: u32,
}

impl RetiredProcess {
    /// Whether other workers may have this worker's GPUs. User code that never ends keeps the GPUs only for a limited time.
    fn has_vacated(&self, builds_or_drops_state: bool) -> bool {
        let runs_user_code = self.runs_task || self.runs_call || self.has_state || builds_or_drops_state;
        // This limit is one question later than that of `may_exit`, so a worker that exits at its limit does not vacate first.
        !runs_user_code || self.questions > RUNS_ON_MAX
    }

    fn may_exit(&self) -> bool {
        let is_overdue = self.questions >= RUNS_ON_MAX;
        // In a worker for tasks, timers and calls count as a use: earlier tasks may have started them, and the owners of those tasks live.
        let tasks_use_actors = self.uses_actors && !self.is_for_actor;
        let is_used = self.uses_workers || self.has_due_calls || tasks_use_actors;
        // The hook `stopping` and the `Drop` of a killed actor get a limited time.
        let is_dropping = self.has_state && !self.runs_call && !is_overdue;
        let is_needed = self.is_owner || self.has_unsent || is_used || is_dropping;
        if !is_needed {
            return true;
        }
        // A killed actor can keep running in a method that never ends, so its worker exits after a limit, even if it owns objects. A
        // worker for tasks stays while it owns objects, since these objects may belong to other tasks.
        let runs_on = self.runs_call || (self.runs_task && !self.is_owner);
        runs_on && is_overdue
    }
}

/// Decides whether this worker lends its CPU, and whether it may exit.
pub struct IdleMonitor {
    pub(super) link: Arc<NodeLink>,
    pub(super) peers: Arc<PeerConnections>,
    pub(super) values: Arc<Values>,
    pub(super) groups: Arc<PlacementGroups>,
    pub(super) submitter: Arc<TaskSubmitter>,
    pub(super) actors: Arc<ActorClient>,
    pub(super) runner: Arc<TaskRunner>,
}

impl IdleMonitor {
    /// If all received tasks wait, starts a task that this worker has submitted itself. Returns whether a task was started.
    ///
    /// The started task runs under the worker's lease and takes no CPU permit. So if a received task continues meanwhile, it does not
    /// wait for the started task.
    pub(super) fn help(&self, engine: &Arc<Engine>) -> bool {
        if !self.submitter.has_queued_plain() || !self.runner.receiver.has_free_cpu(engine) {
            return false;
        }
        let Some(task) = self.submitter.help() else { return false };
        task.head().set_grant(Grant::beside_others());
        let is_queued_again = task.head().put_back();
        if is_queued_again {
            engine.enqueue(task, None);
        } else {
            engine.call_back("the end of a task", move |_| task.fail(task.head().cancelled_error()));
        }
        true
    }

    /// Whether this worker hosts actors. Its lease then has no CPU for tasks.
    #[must_use]
    pub fn hosts_actors(&self) -> bool {
        self.runner.receiver.is_for_actor()
    }

    /// Whether the latest lease of this worker is for tasks, and has a CPU that no other job claims.
    #[must_use]
    pub fn has_cpu(&self) -> bool {
        self.runner.receiver.has_cpu()
    }

    /// A thread is about to sleep until an object is ready.
    pub(super) fn lend_cpu_to_children(&self) {
        if self.link.is_driver || !self.submitter.needs_other_workers() {
            return;
        }
        if let Some(engine) = self.link.engine() {
            self.runner.receiver.on_blocked_for_children(&engine, |change| self.link.send(change));
        }
    }

    /// Whether other processes need something that this process owns or has lent.
    pub(super) fn is_owner(&self) -> bool {
        self.values.references.is_needed() || !self.groups.is_empty() || self.actors.keeps_any_for_move()
    }

    /// Whether this process must not exit although it is idle: it owns or has lent objects that other processes can reach, it owns
    /// a placement group, it has timers, or it waits for tasks that it has submitted.
    pub(super) fn is_needed(&self) -> bool {
        if self.is_owner() || self.actors.has_timers() || self.actors.has_any_calls() {
            return true;
        }
        let Some(engine) = self.link.engine() else { return false };
        let tasks = task_registry::snapshot(engine.tag);
        tasks.iter().any(|task| task.head().state() != TaskState::Done)
    }

    /// Whether this process may exit. `retired` means that its actor has ended, or that the owner of its task was lost. Then received
    /// tasks and calls do not prevent the exit, but those that the process has submitted itself still do.
    pub(super) fn may_exit(&self, retired: bool) -> bool {
        if !retired {
            return !self.peers.poller().has_unsent() && !self.is_needed();
        }
        let questions = self.runner.hosted.on_exit_asked();
        let process = self.retired_process(questions);
        if process.is_owner {
            self.values.hand_over_if_cheap();
        }
        let has_vacated = self.report_if_vacated(&process);
        if !has_vacated {
            // The next question comes only after a second, so the regular checks continue until then.
            self.submitter.wake();
        }
        process.may_exit()
    }

    fn retired_process(&self, questions: u32) -> RetiredProcess {
        let (runs_task, runs_call) = self.runner.receiver.is_serving();
        let departure = self.runner.hosted.departure();
        RetiredProcess {
            has_due_calls: departure == Some(Departure::Ended) && self.actors.has_any_calls(),
            is_owner: self.is_owner(),
            has_unsent: self.peers.poller().has_unsent(),
            uses_workers: self.submitter.uses_workers(),
            is_for_actor: self.runner.receiver.is_for_actor() && departure != Some(Departure::Moved),
            uses_actors: self.actors.has_timers() || self.actors.has_any_calls(),
            runs_task,
            runs_call,
            has_state: self.runner.hosted.has_any_state(),
            questions,
        }
    }

    /// Sends `Vacated` to the node if the user code of this retired worker has ended. Returns whether the message was sent.
    fn report_if_vacated(&self, process: &RetiredProcess) -> bool {
        // An actor's state passes from `hosted` to the engine's side work, so the two are checked in that order.
        let builds_or_drops_state = !self.runner.hosted.is_empty()
            || self.link.engine().is_some_and(|engine| engine.actors.port.has_side_work());
        let has_vacated = process.has_vacated(builds_or_drops_state);
        if has_vacated {
            self.runner.hosted.on_vacated();
            self.link.send(&WorkerToNode::Vacated);
        }
        has_vacated
    }

    /// Checks whether all received tasks and actors wait, and tells the node and their owner about a change. Returns the time
    /// until the next check, if there is one.
    pub(super) fn check_blocked(&self, engine: &Arc<Engine>) -> Option<Duration> {
        // Starts a task that has become ready while all threads slept.
        self.help(engine);
        let can_take_more = !self.submitter.has_queued_plain();
        let starts_or_ends =
            self.runner.hosted.is_starting_any() || engine.actors.drops_with_cpus.load(Ordering::SeqCst) > 0;
        let checked =
            self.runner.receiver.check_blocked(starts_or_ends, can_take_more, engine, |change| self.link.send(change));
        if checked.is_idle {
            let effects = self.submitter.on_parents_ended();
            self.submitter.carry_out(effects);
        }
        if let Some((owner, lease)) = checked.long_loan {
            let _ = self.peers.send(owner, &WorkerToWorker::LongLoan(lease));
        }
        if let Some((owner, lease, count)) = checked.for_owner {
            // An error is ignored: without this message, the owner only sends fewer tasks.
            let _ = self.peers.send(owner, &WorkerToWorker::WaitingTasks { lease, count });
        }
        let mut is_vacating = false;
        if let Some(questions) = self.runner.hosted.questions_while_vacating() {
            let process = self.retired_process(questions);
            let has_vacated = self.report_if_vacated(&process);
            is_vacating = !has_vacated;
        }
        if !checked.runs && !is_vacating {
            return None;
        }
        Some(if checked.is_at_rest { REST_TICK } else { WORK_TICK })
    }

    /// The tasks of a lease must end. The worker is not given up if objects or children of earlier tasks would be lost with it.
    pub(super) fn revoked(&self, lease: LeaseId) {
        let tasks = self.runner.receiver.tasks_under(lease);
        let must_stay = self.is_owner()
            || self.link.engine().is_some_and(|engine| task_registry::has_work_beside(engine.tag, &tasks));
        if must_stay {
            for task in &tasks {
                let _ = cancel::cancel(task);
            }
        } else if !tasks.is_empty() {
            self.link.send(&WorkerToNode::Expendable(lease));
        }
    }
}

#[cfg(test)]
mod tests;
