//! Tasks and calls of other processes that run here.
//!
//! Invariant: each task or call is answered once, unless its owner has stolen it back.

mod inbound;

use std::{num::NonZeroU64, sync::Arc, time::Instant};

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_engine::runtime::{
    engine::Engine,
    received::Importer,
    task::{Task, TaskState},
};
use actinic_actors_wire::protocol::{CallStamp, LeaseId, ProcessId, WorkerToNode};
use actinic_gcs::{ActorId, FunctionId, NodeId, TaskId};
use parking_lot::Mutex;

pub(super) use self::inbound::ExecutionKey;
use self::inbound::{Execution, InboundTasks};
use super::{
    blocked_detector::{all_wait, BlockedDetector, Checked, Look},
    task_replies::ReplyTo,
    task_submitter::core::{waiting::ADDITIONAL_MAX, DEPTH_MAX},
};

/// The maximum number of tasks that a check examines. The owner of a lease never sends more to its worker.
const EXAMINED_MAX: usize = DEPTH_MAX + ADDITIONAL_MAX;

/// What is known when the results of a received task are ready.
pub(super) struct Finished {
    /// Whether no other received task is unanswered.
    pub(super) is_last: bool,
    /// When the previous task ended. `None` if this task ran beside others.
    pub(super) before: Option<Instant>,
}

pub(super) struct TaskReceiver {
    /// The remote functions of this executable.
    functions: SortedMap<FunctionId, Importer>,
    inbound: Mutex<InboundTasks>,
    blocked_detector: Mutex<BlockedDetector>,
}

impl TaskReceiver {
    pub(super) fn new(functions: SortedMap<FunctionId, Importer>) -> Self {
        Self { functions, inbound: Mutex::default(), blocked_detector: Mutex::default() }
    }

    /// The decoder for tasks of this function.
    pub(super) fn importer(&self, function: FunctionId) -> Option<Importer> {
        self.functions.get(&function).copied()
    }

    /// A task or call is about to run. Returns its key for [`TaskReceiver::on_done`], and whether no other one is unanswered.
    pub(super) fn on_started(
        &self,
        task: &Arc<dyn Task>,
        owner: ProcessId,
        to: ReplyTo,
        sent_us: Option<NonZeroU64>,
    ) -> (ExecutionKey, bool) {
        let execution =
            Execution { id: task.head().id, to, owner, sent_us, task: Arc::downgrade(task), needs_answer: true };
        let mut inbound = self.inbound.lock();
        let key = inbound.insert(execution);
        let is_only = inbound.len() == 1;
        (key, is_only)
    }

    /// The results of a task are ready. Returns `None` if the task needs no answer.
    /// `now` is `None` for a call, and for a task that ran beside others.
    pub(super) fn on_done(&self, key: ExecutionKey, now: Option<Instant>) -> Option<Finished> {
        let mut inbound = self.inbound.lock();
        let needs_answer = inbound.remove(key);
        if !needs_answer {
            return None;
        }
        let mut before = None;
        if let Some(now) = now {
            before = inbound.last_done.replace(now);
        }
        Some(Finished { is_last: inbound.is_empty(), before })
    }

    /// The owner has stolen the task back: its results are not sent.
    pub(super) fn on_stolen(&self, task: TaskId, to: ReplyTo) {
        self.inbound.lock().take_one(task, to);
    }

    /// An unanswered task.
    pub(super) fn task(&self, task: TaskId, to: ReplyTo) -> Option<Arc<dyn Task>> {
        let mut inbound = self.inbound.lock();
        let execution = inbound.of(task).find(|execution| execution.to == to)?;
        execution.task.upgrade()
    }

    /// The stamp of an unanswered call.
    pub(super) fn stamp(&self, call: TaskId, actor: ActorId) -> Option<CallStamp> {
        let mut inbound = self.inbound.lock();
        let execution = inbound.of(call).find(|execution| execution.to == ReplyTo::Call(actor))?;
        Some(CallStamp { caller: execution.owner, sent_us: execution.sent_us?.get() })
    }

    /// All unanswered executions of a task.
    pub(super) fn executions(&self, task: TaskId) -> Vec<Arc<dyn Task>> {
        self.inbound.lock().of(task).filter_map(|execution| execution.task.upgrade()).collect()
    }

    /// The owners on a node that have unanswered tasks or calls here.
    pub(super) fn owners_on(&self, node: NodeId) -> Vec<ProcessId> {
        self.inbound.lock().unanswered().map(|execution| execution.owner).filter(|owner| owner.node == node).collect()
    }

    /// Takes the unanswered calls of an actor. Their results are not sent. Returns each with its caller.
    pub(super) fn take_calls(&self, actor: ActorId) -> Vec<(ProcessId, Arc<dyn Task>)> {
        self.take(|execution| execution.to == ReplyTo::Call(actor))
    }

    /// Takes the unanswered tasks of an owner. Their results are not sent.
    pub(super) fn take_tasks(&self, owner: ProcessId) -> Vec<Arc<dyn Task>> {
        let taken = self.take(|execution| execution.owner == owner && matches!(execution.to, ReplyTo::Task(_)));
        taken.into_iter().map(|(_, task)| task).collect()
    }

    /// The unanswered streaming tasks and calls of an owner.
    pub(super) fn streams_of(&self, owner: ProcessId) -> Vec<Arc<dyn Task>> {
        let inbound = self.inbound.lock();
        let executions = inbound.unanswered().filter(|execution| execution.owner == owner);
        let mut tasks: Vec<_> = executions.filter_map(|execution| execution.task.upgrade()).collect();
        drop(inbound);
        tasks.retain(|task| task.stream().is_some());
        tasks
    }

    pub(super) fn tasks_under(&self, lease: LeaseId) -> Vec<Arc<dyn Task>> {
        let inbound = self.inbound.lock();
        let executions = inbound.unanswered().filter(|execution| execution.to == ReplyTo::Task(lease));
        executions.filter_map(|execution| execution.task.upgrade()).collect()
    }

    fn take(&self, is_taken: impl Fn(&Execution) -> bool) -> Vec<(ProcessId, Arc<dyn Task>)> {
        let mut found = Vec::new();
        self.inbound.lock().take_all(|execution| {
            if !is_taken(execution) {
                return false;
            }
            let Some(task) = execution.task.upgrade() else { return false };
            found.push((execution.owner, task));
            true
        });
        found
    }

    /// A task of `owner`, or an actor, has arrived under this lease. `has_cpu` tells whether this worker may run tasks of its own under
    /// the lease. Returns `false` if the lease has expired.
    pub(super) fn serve(&self, lease: LeaseId, owner: Option<ProcessId>, has_cpu: bool) -> bool {
        self.blocked_detector.lock().serve(lease, owner, has_cpu)
    }

    /// The node checks whether a lease is in use. Returns the reply.
    pub(super) fn on_probe(&self, lease: LeaseId) -> Option<WorkerToNode> {
        let is_busy = self.inbound.lock().running().any(|execution| execution.to == ReplyTo::Task(lease));
        self.blocked_detector.lock().on_probe(lease, is_busy)
    }

    /// The owner keeps the lease. This counts as a probe of a lease in use, which resets the count of probes and has no reply.
    pub(super) fn on_lease_kept(&self, lease: LeaseId) {
        let is_used = true;
        self.blocked_detector.lock().on_probe(lease, is_used);
    }

    /// This worker may run no more tasks of its own under this lease.
    pub(super) fn on_yield(&self, lease: LeaseId) {
        self.blocked_detector.lock().on_yield(lease);
    }

    /// Whether this process hosts an actor, or whether its last lease was for an actor.
    pub(super) fn is_for_actor(&self) -> bool {
        self.blocked_detector.lock().is_for_actor()
    }

    /// Whether any received task is unfinished, and whether any received call is unfinished.
    pub(super) fn is_serving(&self) -> (bool, bool) {
        let mut has_task = false;
        let mut has_call = false;
        for execution in self.inbound.lock().running() {
            match execution.to {
                ReplyTo::Task(_) => has_task = true,
                ReplyTo::Call(_) => has_call = true,
            }
        }
        (has_task, has_call)
    }

    pub(super) fn has_cpu(&self) -> bool {
        self.blocked_detector.lock().has_cpu()
    }

    /// Whether all received tasks wait, and their lease has a CPU for other tasks.
    pub(super) fn has_free_cpu(&self, engine: &Engine) -> bool {
        all_wait(engine) && self.has_cpu() && !self.inbound.lock().is_empty()
    }

    /// A task blocks while its children wait for other workers. `to_node` is called under a lock, so that the node gets its messages
    /// in order.
    pub(super) fn on_blocked_for_children(&self, engine: &Engine, to_node: impl FnOnce(&WorkerToNode)) {
        let progress = engine.run_queue.progress();
        if all_wait(engine) && !self.inbound.lock().is_empty() {
            let mut detector = self.blocked_detector.lock();
            if let Some(message) = detector.on_blocked_for_children(progress) {
                to_node(&message);
            }
        }
    }

    /// Checks whether all tasks wait. `can_take_more` tells whether this worker has nothing else to run. `to_node` is called as in
    /// [`TaskReceiver::on_blocked_for_children`].
    pub(super) fn check_blocked(
        &self,
        actor_starts_or_ends: bool,
        can_take_more: bool,
        engine: &Engine,
        to_node: impl FnOnce(&WorkerToNode),
    ) -> Checked {
        // Read first: a task that starts meanwhile counts as progress at the next check.
        let progress = engine.run_queue.progress();
        let all_wait = all_wait(engine);
        let busy = actor_starts_or_ends || !self.inbound.lock().is_empty();
        let at_await = if busy && all_wait { self.count_at_await() } else { 0 };
        let lacks_argument = busy && all_wait && self.oldest_state() == Some(TaskState::Waiting);
        let mut detector = self.blocked_detector.lock();
        let checked = detector.check(&Look { busy, progress, all_wait, at_await, lacks_argument, can_take_more });
        if let Some(message) = &checked.for_node {
            to_node(message);
        }
        checked
    }

    /// The state of the oldest task without an answer.
    fn oldest_state(&self) -> Option<TaskState> {
        // Tasks are dropped without the lock, since the last reference drops their results, which runs user code.
        let oldest = self.inbound.lock().unanswered().next().and_then(|execution| execution.task.upgrade());
        oldest.map(|task| task.head().state())
    }

    /// The number of received tasks if all of them wait at an `await`. Zero if one does not, or if there are more than
    /// [`EXAMINED_MAX`]. Only the host of an actor can have that many.
    fn count_at_await(&self) -> u32 {
        // Usually the oldest task already shows that not all tasks wait.
        if self.oldest_state() != Some(TaskState::Suspended) {
            return 0;
        }
        let inbound = self.inbound.lock();
        if inbound.len() > EXAMINED_MAX {
            return 0;
        }
        let tasks: Vec<_> = inbound.unanswered().map(|execution| execution.task.upgrade()).collect();
        drop(inbound);
        for task in &tasks {
            let is_suspended = task.as_ref().is_some_and(|task| task.head().state() == TaskState::Suspended);
            if !is_suspended {
                return 0;
            }
        }
        tasks.len() as u32
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::{JobId, WorkerId};

    use super::*;
    use actinic_actors_base::error::TaskError;
    use actinic_actors_engine::runtime::task::{Object, TaskHead, TaskKind};

    const OWNER: ProcessId = ProcessId { node: NodeId(1), worker: WorkerId(1) };
    const ACTOR: ActorId = ActorId(1);
    const TASK: ReplyTo = ReplyTo::Task(LeaseId { node: NodeId(1), number: 1 });
    const CALL: ReplyTo = ReplyTo::Call(ACTOR);

    struct Job(TaskHead);

    impl Task for Job {
        fn head(&self) -> &TaskHead {
            &self.0
        }

        fn execute(self: Arc<Self>, _engine: &Arc<Engine>) {}

        fn fail(&self, _error: TaskError) {}

        fn each_dependency(&self, _visit: &mut dyn FnMut(Arc<dyn Object>)) {}

        fn help(self: Arc<Self>, _engine: &Arc<Engine>) -> bool {
            false
        }
    }

    /// Receives a task with this number.
    fn receive(receiver: &TaskReceiver, number: u64, to: ReplyTo) -> (Arc<dyn Task>, ExecutionKey) {
        let driver = TaskId::driver(JobId(1));
        let head = TaskHead::new(driver.child(number), driver, &"job", TaskKind::Function, None, None);
        let task: Arc<dyn Task> = Arc::new(Job(head));
        let (key, _) = receiver.on_started(&task, OWNER, to, None);
        (task, key)
    }

    #[test]
    fn a_task_is_found_before_and_after_the_first_lookup() {
        let receiver = TaskReceiver::new(SortedMap::new());
        let count = |task: &Arc<dyn Task>| receiver.executions(task.head().id).len();
        let (first, first_key) = receive(&receiver, 1, TASK);
        assert_eq!(count(&first), 1);
        let (second, _) = receive(&receiver, 2, TASK);
        let _again = receive(&receiver, 1, CALL);
        assert_eq!((count(&first), count(&second)), (2, 1));
        receiver.on_done(first_key, None);
        receiver.on_stolen(second.head().id, TASK);
        assert_eq!((count(&first), count(&second)), (1, 0));
    }

    #[test]
    fn taken_executions_run_until_they_end() {
        let receiver = TaskReceiver::new(SortedMap::new());
        let (_task, task_key) = receive(&receiver, 1, TASK);
        let (_call, call_key) = receive(&receiver, 2, CALL);
        let finish = |key| receiver.on_done(key, None);
        assert_eq!(receiver.take_calls(ACTOR).len(), 1);
        assert_eq!(receiver.take_calls(ACTOR).len(), 0);
        assert_eq!(receiver.take_tasks(ProcessId { worker: WorkerId(2), ..OWNER }).len(), 0);
        assert_eq!(receiver.is_serving(), (true, true));
        assert!(finish(call_key).is_none(), "its results are not sent");
        assert_eq!(receiver.is_serving(), (true, false));
        assert_eq!(receiver.take_tasks(OWNER).len(), 1);
        assert_eq!(receiver.is_serving(), (true, false));
        assert!(finish(task_key).is_none(), "its results are not sent");
        assert_eq!(receiver.is_serving(), (false, false));
    }
}
