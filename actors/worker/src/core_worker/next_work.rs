//! Work that a thread does next, after the user code that it runs now.
//!
//! User code runs when a value is encoded or dropped, and it may wait for that work: an argument can read the very result that its
//! thread is about to store. So the work is in a list of the thread meanwhile. When the thread is about to wait, [`hand_over`] gives
//! it to other threads.

use std::{cell::RefCell, sync::Arc};

use actinic_gcs::TaskId;

use super::{
    actor_client::RemoteActor,
    poller::{connection::PeerConnection, ReadyConnections},
    task_submitter::TaskSubmitter,
    user_code::RunsUserCode,
};
use crate::{
    panics,
    protocol::{ProcessId, WireOutcome},
    runtime::task::Task,
};

pub(super) enum NextWork {
    /// Read these connections.
    Read(ReadyConnections),
    /// Store the results of a task.
    Store(Arc<TaskSubmitter>, TaskResults),
    /// Send further calls to an actor. Those of this caller must wait until its current call is sent.
    Send(Arc<RemoteActor>, Option<TaskId>),
}

/// The results of a task or call that has run in the process `from`.
pub(super) struct TaskResults {
    /// The duration of a task. Zero for a call.
    pub(super) ran_us: u64,
    pub(super) from: ProcessId,
    /// `None` if it is no longer awaited.
    pub(super) task: Option<Arc<dyn Task>>,
    pub(super) outcomes: Vec<WireOutcome>,
}

impl NextWork {
    /// Lets other threads do it.
    fn hand_over(self) {
        match self {
            Self::Read(connections) => connections.into_iter().for_each(PeerConnection::serve_elsewhere),
            Self::Store(submitter, results) => {
                submitter.on_worker_thread(move |submitter| submitter.store_results(results))
            }
            Self::Send(actor, caller) => actor.leave_to_others(caller),
        }
    }
}

thread_local! {
    /// The work after each piece of user code on the stack, the outermost first. `None`: other threads do it.
    static NEXT: RefCell<Vec<Option<NextWork>>> = const { RefCell::new(Vec::new()) };
}

/// Runs `now`, and returns `next`. Returns nothing if other threads do it, because this one has waited. A panic is logged.
pub(super) fn run_before(next: NextWork, now: impl FnOnce()) -> Option<NextWork> {
    let mut next = Some(next);
    // A thread that is ending has no list.
    let is_listed = NEXT.try_with(|all| all.borrow_mut().push(next.take())).is_ok();
    panics::contain("user code of an argument or result", now);
    if is_listed {
        next = NEXT.try_with(|all| all.borrow_mut().pop()).ok().flatten().flatten();
    }
    next
}

/// This thread is about to wait: other threads do its next work.
pub(super) fn hand_over() {
    let take = |all: &RefCell<Vec<Option<NextWork>>>| -> Vec<NextWork> {
        all.borrow_mut().iter_mut().filter_map(Option::take).collect()
    };
    let all = NEXT.try_with(take).unwrap_or_default();
    all.into_iter().for_each(NextWork::hand_over);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn work() -> NextWork {
        NextWork::Read(ReadyConnections::new())
    }

    #[test]
    fn a_thread_keeps_its_next_work_unless_it_waits() {
        assert!(run_before(work(), || ()).is_some());
        assert!(run_before(work(), hand_over).is_none());
        assert!(run_before(work(), || ()).is_some(), "the list is empty again");
    }

    #[test]
    fn a_wait_hands_over_the_work_of_all_outer_levels() {
        let mut kept = Vec::new();
        let outer = run_before(work(), || {
            kept.push(run_before(work(), || ()).is_some());
            kept.push(run_before(work(), hand_over).is_some());
            kept.push(run_before(work(), || ()).is_some());
        });
        assert_eq!(kept, [true, false, true], "the last work is new");
        assert!(outer.is_none());
    }

    #[test]
    fn the_next_work_is_done_after_a_panic() {
        assert!(run_before(work(), || panic!("in user code")).is_some());
        NEXT.with_borrow(|all| assert!(all.is_empty()));
    }
}
