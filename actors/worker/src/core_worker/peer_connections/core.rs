//! Decides when the end of another process is handled. This is a state machine without I/O.
//!
//! The node's report of the end of a process and the last messages of that process arrive over different connections. If the report
//! were handled first, a finished task would run again, and an answered call would fail. So the end of a process waits until its
//! connections are read to their end. New statuses of the actors that it hosted wait too, since they also end calls.
//!
//! Invariants:
//!
//! - The end of a process is handled after all messages that had arrived from it.
//! - The statuses of an actor are handled in order. So all held statuses of an actor wait for the end of the same process.

use std::collections::VecDeque;

use actinic_actors_base::sorted::{Entry, SortedMap};
use actinic_actors_wire::protocol::{ActorStatus, ProcessId};
use actinic_gcs::ActorId;

/// What to do about the end of a process.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::core_worker) enum ProcessEnd<L> {
    /// Handle it now, with this reason.
    Now(String),
    /// Close these connections, once all data of the process has arrived. [`ProcessEndsCore::on_closed`] then returns the reason.
    AfterClosing(Vec<L>),
}

/// A process that has ended, until its end is handled.
#[derive(Debug)]
struct Ending<L> {
    reason: String,
    open: Vec<L>,
    /// Later statuses of the actors that the process hosted.
    statuses: VecDeque<(ActorId, ActorStatus)>,
    /// Whether a thread is handling the first of `statuses`.
    is_first_in_use: bool,
}

/// The open connections and the ended processes. `L` is a handle to a connection.
#[derive(Debug)]
pub(in crate::core_worker) struct ProcessEndsCore<L> {
    open: SortedMap<ProcessId, Vec<L>>,
    ending: SortedMap<ProcessId, Ending<L>>,
    /// For each actor with held statuses: the process that must end first, and the number of statuses. This index avoids a search,
    /// since a lost node can have thousands of actors.
    held: SortedMap<ActorId, (ProcessId, usize)>,
}

impl<L> Default for ProcessEndsCore<L> {
    fn default() -> Self {
        Self { open: SortedMap::new(), ending: SortedMap::new(), held: SortedMap::new() }
    }
}

impl<L: Clone> ProcessEndsCore<L> {
    /// A connection to a process was opened.
    pub(in crate::core_worker) fn on_opened(&mut self, process: ProcessId, connection: L) {
        self.open.entry(process).or_default().push(connection);
    }

    /// The node reports that a process has ended, or that its node was lost. A process of a lost node can survive and connect again, so
    /// its end does not wait for connections that open later.
    pub(in crate::core_worker) fn on_ended(&mut self, process: ProcessId, reason: String) -> ProcessEnd<L> {
        let open = self.open.remove(&process).unwrap_or_default();
        let ending = self.ending.entry(process).or_insert_with(|| Ending {
            reason: String::new(),
            open: Vec::new(),
            statuses: VecDeque::new(),
            is_first_in_use: false,
        });
        ending.open.extend(open.iter().cloned());
        if ending.open.is_empty() {
            return ProcessEnd::Now(reason);
        }
        ending.reason = reason;
        ProcessEnd::AfterClosing(ending.open.clone())
    }

    /// A connection is read to its end. Returns the reason if the end of the process must be handled now.
    pub(in crate::core_worker) fn on_closed(
        &mut self,
        process: ProcessId,
        is_this_connection: impl Fn(&L) -> bool,
    ) -> Option<String> {
        if let Some(open) = self.open.get_mut(&process) {
            open.retain(|connection| !is_this_connection(connection));
            if open.is_empty() {
                self.open.remove(&process);
            }
        }
        let ending = self.ending.get_mut(&process)?;
        if ending.open.is_empty() {
            return None;
        }
        ending.open.retain(|connection| !is_this_connection(connection));
        if !ending.open.is_empty() {
            return None;
        }
        Some(std::mem::take(&mut ending.reason))
    }

    /// An actor that last ran in the process `host` has a new status. Returns the status, unless it must wait for the end of a process.
    pub(in crate::core_worker) fn on_status(
        &mut self,
        actor: ActorId,
        host: Option<ProcessId>,
        status: ActorStatus,
    ) -> Option<ActorStatus> {
        let awaited_process = self.held.get(&actor).map(|(process, _)| *process);
        let Some(process) = awaited_process.or(host) else { return Some(status) };
        let Some(ending) = self.ending.get_mut(&process) else { return Some(status) };
        ending.statuses.push_back((actor, status));
        let (_, count) = self.held.entry(actor).or_insert((process, 0));
        *count += 1;
        None
    }

    /// Call this after the end of the process is handled, and again after each returned status is handled. Returns the next held status.
    pub(in crate::core_worker) fn next_status(&mut self, process: ProcessId) -> Option<(ActorId, ActorStatus)> {
        let ending = self.ending.get_mut(&process)?;
        // If the previous call has returned the first status, the caller has handled it by now.
        let was_first_in_use = std::mem::take(&mut ending.is_first_in_use);
        if was_first_in_use && let Some((actor, _)) = ending.statuses.pop_front() {
            release(&mut self.held, actor);
        }
        if !ending.open.is_empty() {
            // The process has connected again, and has ended again.
            return None;
        }
        let next = ending.statuses.front().cloned();
        ending.is_first_in_use = next.is_some();
        if next.is_none() {
            self.ending.remove(&process);
        }
        next
    }
}

/// Counts one held status of the actor as handled.
fn release(held: &mut SortedMap<ActorId, (ProcessId, usize)>, actor: ActorId) {
    let Entry::Occupied(mut entry) = held.entry(actor) else { return };
    let (_, count) = entry.get_mut();
    *count -= 1;
    if *count == 0 {
        entry.remove();
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::{NodeId, WorkerId};

    use super::*;

    const OTHER: ProcessId = ProcessId { node: NodeId(2), worker: WorkerId(7) };
    const ACTOR: ActorId = ActorId(1);

    fn closed(core: &mut ProcessEndsCore<char>, connection: char) -> Option<String> {
        core.on_closed(OTHER, |other| *other == connection)
    }

    fn ended(core: &mut ProcessEndsCore<char>) -> ProcessEnd<char> {
        core.on_ended(OTHER, "signal 6".to_owned())
    }

    fn unavailable(reason: &str) -> ActorStatus {
        ActorStatus::Unavailable { reason: reason.to_owned() }
    }

    // Guarantee on a cluster: Results, answers and values that a process has sent before its end arrive. So a task that is done does
    // not run again.
    // Also tested by `messages_that_have_arrived_are_read_after_a_shutdown`,
    // `statuses_of_an_actor_follow_the_end_of_its_host_in_order`, `the_end_of_a_worker_is_reported_once_after_its_messages`,
    // `the_last_frames_of_an_ended_process_arrive`.
    #[test]
    fn the_end_of_a_process_waits_for_its_connections() {
        let mut core = ProcessEndsCore::default();
        core.on_opened(OTHER, 'a');
        core.on_opened(OTHER, 'b');
        core.on_opened(OTHER, 'c');
        assert_eq!(closed(&mut core, 'c'), None, "the process lives");
        assert_eq!(ended(&mut core), ProcessEnd::AfterClosing(vec!['a', 'b']));
        assert_eq!(closed(&mut core, 'a'), None);
        core.on_opened(OTHER, 'd');
        assert_eq!(closed(&mut core, 'b'), Some("signal 6".to_owned()), "a later connection does not count");
        assert_eq!(core.next_status(OTHER), None);
        assert_eq!(closed(&mut core, 'd'), None);
    }

    #[test]
    fn the_end_of_a_process_without_connection_is_handled_at_once() {
        let mut core = ProcessEndsCore::default();
        core.on_opened(OTHER, 'a');
        assert_eq!(closed(&mut core, 'a'), None);
        assert_eq!(ended(&mut core), ProcessEnd::Now("signal 6".to_owned()));
        assert_eq!(core.next_status(OTHER), None);
        assert!(core.open.is_empty() && core.ending.is_empty());
    }

    #[test]
    fn statuses_of_an_actor_follow_the_end_of_its_host_in_order() {
        let mut core = ProcessEndsCore::default();
        let host = Some(OTHER);
        core.on_opened(OTHER, 'a');
        assert_eq!(core.on_status(ACTOR, host, unavailable("0")), Some(unavailable("0")), "its host lives");
        let _ = ended(&mut core);
        assert_eq!(core.on_status(ACTOR, host, unavailable("1")), None);
        assert_eq!(core.on_status(ActorId(2), None, unavailable("2")), Some(unavailable("2")), "it is elsewhere");
        assert!(closed(&mut core, 'a').is_some());
        assert_eq!(core.next_status(OTHER), Some((ACTOR, unavailable("1"))));
        assert_eq!(core.on_status(ACTOR, None, unavailable("3")), None, "the earlier one is not handled yet");
        assert_eq!(core.next_status(OTHER), Some((ACTOR, unavailable("3"))));
        assert_eq!(core.next_status(OTHER), None);
        assert_eq!(core.on_status(ACTOR, host, unavailable("4")), Some(unavailable("4")));
    }

    #[test]
    fn statuses_of_an_actor_wait_for_one_process() {
        let mut core = ProcessEndsCore::default();
        let next = ProcessId { node: NodeId(2), worker: WorkerId(8) };
        for (process, connection) in [(OTHER, 'a'), (next, 'b')] {
            core.on_opened(process, connection);
            let _ = core.on_ended(process, "its node was lost".to_owned());
            assert!(core.on_closed(process, |other| *other == connection).is_some());
        }
        assert_eq!(core.on_status(ACTOR, Some(OTHER), unavailable("1")), None);
        assert_eq!(core.on_status(ACTOR, Some(next), unavailable("2")), None);
        assert_eq!(core.next_status(next), None, "both wait for the end of the first process");
        assert_eq!(core.next_status(OTHER), Some((ACTOR, unavailable("1"))));
        assert_eq!(core.next_status(OTHER), Some((ACTOR, unavailable("2"))));
        assert_eq!(core.held[&ACTOR], (OTHER, 1), "the second one is in use");
        assert_eq!(core.next_status(OTHER), None);
        assert!(core.ending.is_empty() && core.held.is_empty());
    }
}
