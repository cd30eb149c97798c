//! Messages of other processes that arrive through the nodes.
//!
//! The thread that reads them must not run user code ([`user_code`](super::user_code)), so worker threads handle them.
//!
//! Invariants:
//!
//! - The messages of a process are handled in order. Its end is handled next, and then the later statuses of the actors that it hosted.
//! - A call is no longer in flight once its answer has arrived. So a later status of the actor cannot fail or repeat the call.

use std::{collections::VecDeque, sync::Arc};

use actinic_actors_base::{
    panics,
    sorted::{Entry, SortedMap},
};
use actinic_actors_wire::{
    net::connection::SendError,
    protocol::{ProcessId, WireOutcome, WorkerToWorker},
};
use parking_lot::Mutex;

use super::{
    actor_client::PendingCall,
    poller::handling::{handle, RelayedHandler, Source},
    serialize::not_sent,
    task_submitter::sending::TaskResults,
    user_code::RunsUserCode,
    CoreWorker,
};

pub(super) enum Relayed {
    Message(WorkerToWorker),
    /// The answer to a call, if the call was in flight.
    Answer(Option<PendingCall>, Vec<WireOutcome>),
    /// The process has ended, for this reason. All its messages are handled first, including those from direct connections.
    End(String),
    /// Stands for the next actor status that was held back until the end of the actor's host. It is queued after that end.
    HeldStatus,
}

/// The messages that are not handled yet. A process has an entry while a thread handles its messages or is about to start.
#[derive(Default)]
pub(super) struct RelayedMessages(Mutex<SortedMap<ProcessId, VecDeque<Relayed>>>);

impl RelayedMessages {
    /// Returns whether a thread must start to handle the messages of `from`.
    fn push(&self, from: ProcessId, message: Relayed) -> bool {
        match self.0.lock().entry(from) {
            Entry::Vacant(entry) => {
                entry.insert(VecDeque::from([message]));
                true
            }
            Entry::Occupied(mut entry) => {
                entry.get_mut().push_back(message);
                false
            }
        }
    }

    /// Takes the next message of a process. If there is none, this removes the entry of the process, and the calling thread must stop.
    fn next(&self, from: ProcessId) -> Option<Relayed> {
        let mut queues = self.0.lock();
        let next = queues.get_mut(&from)?.pop_front();
        if next.is_none() {
            queues.remove(&from);
        }
        next
    }
}

impl CoreWorker {
    /// The nodes have relayed a message of a process.
    pub(super) fn on_relayed_message(self: &Arc<Self>, from: ProcessId, message: WorkerToWorker) {
        match message {
            WorkerToWorker::Answer { actor, task, outcomes } => {
                let call = self.actors.on_answer(actor, task);
                self.on_relayed(from, Relayed::Answer(call, outcomes));
            }
            // Handled at once: like a status of the actor, this message only ends a call.
            WorkerToWorker::ActorDied { .. } => self.on_message(from, message),
            _ => self.on_relayed(from, Relayed::Message(message)),
        }
    }

    /// A node had no room for a message to another process. The task or call in the message fails, as it would on a direct connection.
    pub(super) fn on_not_relayed(self: &Arc<Self>, to: ProcessId, message: WorkerToWorker) {
        self.run_user_code(move |core| {
            core.values.take_back(to, &message.values());
            let task = match message {
                WorkerToWorker::Run(lease, run) => {
                    let (task, effects) = core.submitter.on_not_sent(lease, run.id);
                    core.submitter.carry_out(effects);
                    task
                }
                WorkerToWorker::Call(actor, run, _) => core.actors.on_answer(actor, run.id).map(PendingCall::into_task),
                _ => None,
            };
            if let Some(task) = task {
                let error = not_sent(task.head().name(), SendError::Full);
                task.on_unanswered(error);
            }
        });
    }

    /// The node reports that a process has ended, or that its node was lost. Its last messages may still be unread.
    pub(super) fn on_end_reported(self: &Arc<Self>, process: ProcessId, reason: String, is_node_lost: bool) {
        if let Some(reason) = self.peers.on_end_reported(process, reason, is_node_lost) {
            self.on_relayed(process, Relayed::End(reason));
        }
    }

    /// Handles the next actor status that was held until the end of `host`.
    fn handle_held_status(self: &Arc<Self>, host: ProcessId) {
        let next = self.peers.ends().next_status(host);
        if let Some((actor, status)) = next {
            self.on_relayed(host, Relayed::HeldStatus);
            panics::contain("user code after a change of an actor", || self.actors.apply_actor_status(actor, status));
        }
    }

    /// Queues what has arrived from a process, or its end.
    pub(super) fn on_relayed(self: &Arc<Self>, from: ProcessId, message: Relayed) {
        let must_start = self.relayed.push(from, message);
        if must_start {
            self.handle_relayed(from);
        }
    }

    /// Handles the messages of a process, on a worker thread.
    pub(super) fn handle_relayed(self: &Arc<Self>, from: ProcessId) {
        self.on_worker_thread(move |core| {
            while let Some(next) = core.relayed.next(from) {
                let source = Source::Nodes(core.clone(), from);
                // A handler that waits passes the remaining messages on to another thread.
                let is_passed_on = handle(source, || core.apply_relayed(from, next)).is_none();
                if is_passed_on {
                    return;
                }
            }
        });
    }

    fn apply_relayed(self: &Arc<Self>, from: ProcessId, relayed: Relayed) {
        match relayed {
            Relayed::Message(message) => self.on_message(from, message),
            Relayed::Answer(call, outcomes) => {
                let results = TaskResults { ran_us: 0, from, task: call.map(PendingCall::into_task), outcomes };
                panics::contain("a value that came with a result", || self.submitter.store_results(results));
            }
            Relayed::End(reason) => {
                // Queued first, so that another thread handles the held statuses if user code waits for an actor of the ended process.
                self.on_relayed(from, Relayed::HeldStatus);
                panics::contain("user code after the end of a process", || self.process_died(from, &reason));
            }
            Relayed::HeldStatus => self.handle_held_status(from),
        }
    }
}

impl RelayedHandler for CoreWorker {
    fn pass_on(self: Arc<Self>, from: ProcessId) {
        self.handle_relayed(from);
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::{NodeId, WorkerId};

    use super::*;

    #[test]
    fn relayed_messages_of_a_process_have_one_reader_and_keep_their_order() {
        let process = |worker| ProcessId { node: NodeId(1), worker: WorkerId(worker) };
        let end = |reason: &str| Relayed::End(reason.to_owned());
        let relayed = RelayedMessages::default();
        let next = |worker| match relayed.next(process(worker)) {
            Some(Relayed::End(reason)) => Some(reason),
            _ => None,
        };
        assert!(relayed.push(process(1), end("a")));
        assert!(!relayed.push(process(1), end("b")));
        assert!(relayed.push(process(2), end("c")));
        assert_eq!(next(1).as_deref(), Some("a"));
        assert_eq!(next(1).as_deref(), Some("b"));
        assert!(!relayed.push(process(1), end("d")), "the thread looks again");
        assert_eq!(next(1).as_deref(), Some("d"));
        assert_eq!(next(1), None);
        assert!(relayed.push(process(1), end("e")));
    }
}
