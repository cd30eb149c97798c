//! Keeps relayed tasks and calls in order across the end of a session. This module only decides; the router sends the messages.
//!
//! A message to a node without a session is dropped, and its sender gets a notice of the loss. If the next session begins before the
//! sender has read this notice, a later call could overtake the dropped call. So the sender's tasks and calls to that node are dropped
//! until it confirms the notice. After that, the sender starts again with its oldest unanswered call.

use actinic_actors_base::sorted::SortedSet;
use actinic_gcs::{NodeId, WorkerId};

/// The notices of lost nodes that the processes of one node have not confirmed.
#[derive(Debug, Default)]
pub struct UnconfirmedLosses(SortedSet<(WorkerId, NodeId)>);

impl UnconfirmedLosses {
    /// A process gets a notice that `node` is lost.
    pub fn on_notice(&mut self, process: WorkerId, node: NodeId) {
        self.0.insert((process, node));
    }

    /// The process has handled a notice.
    pub fn on_confirmed(&mut self, process: WorkerId, node: NodeId) {
        self.0.remove(&(process, node));
    }

    pub fn on_process_ended(&mut self, process: WorkerId) {
        self.0.retain(|(other, _)| *other != process);
    }

    /// Whether the tasks and calls of `process` to `node` must be dropped, with another notice.
    #[must_use]
    pub fn blocks(&self, process: WorkerId, node: NodeId) -> bool {
        self.0.contains(&(process, node))
    }
}
