//! Decides from the checks of the [idle monitor](super::idle_monitor) whether all tasks of a worker are blocked.

use actinic_actors_engine::runtime::engine::Engine;
use actinic_actors_wire::protocol::{LeaseId, ProcessId, WorkerToNode};

/// The number of consecutive checks that must find all tasks blocked before the node is notified.
const LOOKS: u32 = 2;
/// Replaces `LOOKS` if the oldest task waits for a large argument. These checks take about 250 ms, and a transfer usually ends sooner.
pub(super) const LOOKS_FOR_ARGUMENT: u32 = 8;
/// After this many checks that find all tasks blocked, a worker that makes no progress is checked less often.
const LOOKS_UNTIL_SLOW: u32 = 4;

/// The findings of one check.
#[derive(Clone, Copy, Debug)]
pub(super) struct Look {
    /// Whether a received task is unanswered, or an actor starts or ends.
    pub(super) busy: bool,
    /// The number of tasks and turns that have started so far.
    pub(super) progress: u64,
    /// Whether no thread runs a task, and none is queued.
    pub(super) all_wait: bool,
    /// The number of received tasks if all of them wait at an `await`, otherwise zero.
    pub(super) at_await: u32,
    /// Whether the oldest received task has not started, because an argument is not on this node yet.
    pub(super) lacks_argument: bool,
    /// Whether this worker has no tasks of its own that it could run meanwhile.
    pub(super) can_take_more: bool,
}

/// The decisions that follow from a check.
#[derive(Debug)]
pub(super) struct Checked {
    /// Whether the checks must go on.
    pub(super) runs: bool,
    /// Whether the next check can wait. Otherwise dozens of blocked workers would use a core for their checks.
    pub(super) is_at_rest: bool,
    /// Whether this worker runs tasks and not an actor, and has had no task since the last check.
    pub(super) is_idle: bool,
    /// A change that the node must know.
    pub(super) for_node: Option<WorkerToNode>,
    /// A change that the owner of the tasks must know: their lease, and the number of tasks that wait at an `await`.
    pub(super) for_owner: Option<(ProcessId, LeaseId, u32)>,
    /// The owner and the lease, if the lease has lent its CPUs for a long time. Set only once for each loan.
    pub(super) long_loan: Option<(ProcessId, LeaseId)>,
}

#[derive(Default)]
pub(super) struct BlockedDetector {
    /// The lease of the task or actor that has arrived last.
    serving: Option<LeaseId>,
    /// The owner of the lease's tasks. `None` for an actor.
    owner: Option<ProcessId>,
    /// Whether the lease is for tasks, and has at least a fraction of a CPU.
    has_cpu: bool,
    /// The latest lease with resources that another job claims.
    yielding: Option<LeaseId>,
    /// The last probed lease, and the number of consecutive probes with no task and no message from the owner in between.
    probed: Option<(LeaseId, u32)>,
    expired: Option<LeaseId>,
    progress: u64,
    /// The number of consecutive checks that have found all tasks blocked.
    blocked_looks: u32,
    /// The lease that is reported to the node as blocked.
    notified: Option<LeaseId>,
    /// The number of waiting tasks that was last reported to the owner.
    reported: u32,
}

impl BlockedDetector {
    /// A task of `owner` or an actor has arrived under this lease. Returns `false` if the lease has expired.
    pub(super) fn serve(&mut self, lease: LeaseId, owner: Option<ProcessId>, has_cpu: bool) -> bool {
        if self.expired == Some(lease) {
            return false;
        }
        self.serving = Some(lease);
        self.owner = owner;
        self.has_cpu = has_cpu;
        self.probed = None;
        true
    }

    /// Returns the reply to a probe. `is_used` tells whether a task of the lease runs, or its owner has answered.
    pub(super) fn on_probe(&mut self, lease: LeaseId, is_used: bool) -> Option<WorkerToNode> {
        if is_used {
            self.probed = None;
            return None;
        }
        let probes = match self.probed {
            Some((probed, earlier_probes)) if probed == lease => earlier_probes + 1,
            _ => 1,
        };
        self.probed = Some((lease, probes));
        match probes {
            1 => None,
            2 => Some(WorkerToNode::Quiet(lease)),
            _ => {
                self.expired = Some(lease);
                self.yielding = Some(lease);
                Some(WorkerToNode::Expired(lease))
            }
        }
    }

    pub(super) fn on_yield(&mut self, lease: LeaseId) {
        self.yielding = Some(lease);
    }

    /// Whether the worker may run its own tasks under the latest lease.
    pub(super) fn has_cpu(&self) -> bool {
        self.has_cpu && self.yielding != self.serving
    }

    /// Whether the latest lease is for an actor.
    pub(super) fn is_for_actor(&self) -> bool {
        self.serving.is_some() && self.owner.is_none()
    }

    /// All tasks are blocked until other workers have run the child tasks that they wait for. Returns a change that the node must know.
    pub(super) fn on_blocked_for_children(&mut self, progress: u64) -> Option<WorkerToNode> {
        let serving = self.serving?;
        self.progress = progress;
        self.blocked_looks = LOOKS;
        if self.notified == Some(serving) {
            return None;
        }
        self.notified = Some(serving);
        Some(WorkerToNode::Blocked(serving))
    }

    pub(super) fn check(&mut self, look: &Look) -> Checked {
        let progressed = self.progress != look.progress;
        self.progress = look.progress;
        // The checks continue between consecutive tasks: starting them again for each task would wake a thread each time.
        let runs = look.busy || progressed;
        let mut checked = Checked {
            runs,
            is_at_rest: false,
            is_idle: !runs && self.owner.is_some(),
            for_node: None,
            for_owner: None,
            long_loan: None,
        };
        let Some(serving) = self.serving else { return checked };
        // After progress, the worker does not count as blocked: a task may have ended, and the next task may follow. Tasks at an
        // `await` are the exception, since they may have run for only a moment since the last check.
        let progress_counts = progressed && look.at_await == 0;
        let is_blocked = look.busy && look.all_wait && !progress_counts;
        self.blocked_looks = if is_blocked { self.blocked_looks.saturating_add(1) } else { 0 };
        checked.is_at_rest = self.blocked_looks >= LOOKS_UNTIL_SLOW && !progressed;
        if self.notified.is_some_and(|notified| notified != serving) {
            // The lease has ended, and with it the loan of its CPUs.
            self.notified = None;
        }
        let looks_min = if look.lacks_argument { LOOKS_FOR_ARGUMENT } else { LOOKS };
        if self.notified.is_none() && self.blocked_looks >= looks_min {
            self.notified = Some(serving);
            checked.for_node = Some(WorkerToNode::Blocked(serving));
        } else if self.notified.is_some() && self.blocked_looks == 0 {
            self.notified = None;
            checked.for_node = Some(WorkerToNode::Unblocked(serving));
        }
        let is_loan_now_long = self.blocked_looks == looks_min.max(LOOKS_UNTIL_SLOW);
        if self.has_cpu
            && is_loan_now_long
            && let Some(owner) = self.owner
            && let Some(lease) = self.notified
        {
            checked.long_loan = Some((owner, lease));
        }
        let waiting = if look.can_take_more { look.at_await } else { 0 };
        let last_reported = std::mem::replace(&mut self.reported, waiting);
        // The owner sends more tasks after each report. So an unchanged number is reported again once some tasks have run.
        if waiting != last_reported || (waiting > 0 && progressed) {
            checked.for_owner = self.owner.map(|owner| (owner, serving, waiting));
        }
        checked
    }
}

/// Whether no thread runs a task, and none is queued.
///
/// A thread that a task has started lends one extra permit while the thread waits. The extra permit makes up for the task, which
/// counts as running while it waits for the thread.
pub(super) fn all_wait(engine: &Engine) -> bool {
    let run_queue = &engine.run_queue;
    let cpus = i64::try_from(engine.cpus_whole()).unwrap_or(i64::MAX);
    let free_permits = run_queue.free_permits();
    let running_elsewhere = engine.scheduler.running_elsewhere().max(0);
    let are_all_permits_free = free_permits >= cpus.saturating_add(running_elsewhere);
    are_all_permits_free && !run_queue.has_tasks() && !run_queue.has_turns()
}
