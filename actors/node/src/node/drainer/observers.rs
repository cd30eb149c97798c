//! Tools that wait for the completion of a drain. They need a confirmation, since the end of a drained node looks like a crash.
//!
//! Invariant: a confirmation is written before [`DrainObservers::on_completed`] returns, so the node can end right afterwards.

use std::{
    io::{ErrorKind, Read, Write},
    os::unix::net::UnixStream,
};

use actinic_actors_base::recent::Recent;
use actinic_gcs::NodeId;

/// The largest number of waiting tools, and also the largest number of remembered drains.
const DRAINS_MAX: usize = 1_024;

#[derive(Default)]
pub(in crate::node) struct DrainObservers {
    completed: Recent<NodeId, (), DRAINS_MAX>,
    waiting: Vec<(NodeId, UnixStream)>,
}

impl DrainObservers {
    /// Writes one byte to `stream` when `node` has completed its drain. The stream must not block.
    pub(in crate::node) fn add(&mut self, node: NodeId, stream: UnixStream) {
        self.waiting.retain(|(_, stream)| is_open(stream));
        if self.completed.contains(&node) {
            confirm(stream);
        } else if self.waiting.len() < DRAINS_MAX {
            self.waiting.push((node, stream));
        }
    }

    pub(super) fn on_completed(&mut self, node: NodeId) {
        self.completed.insert(node, ());
        for (_, stream) in self.waiting.extract_if(.., |(awaited, _)| *awaited == node) {
            confirm(stream);
        }
    }
}

/// Whether the tool still waits at the other end.
fn is_open(mut stream: &UnixStream) -> bool {
    stream.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

fn confirm(mut stream: UnixStream) {
    // The tool may have ended.
    let _ = stream.write_all(&[1]);
}
