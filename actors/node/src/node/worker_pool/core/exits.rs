//! Ended workers with unread messages.
//!
//! A process can end before the node has read its last messages, such as results. The end is reported after these messages, so that
//! an owner does not run a finished task again.
//!
//! Invariant: each end is reported once.

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::WorkerId;

/// The workers with an end that is not reported yet, each with the reason for the end.
#[derive(Debug, Default)]
pub struct Exits(SortedMap<WorkerId, String>);

impl Exits {
    /// A worker process has ended. Returns the reason if the end can be reported now. A connected worker may have unread messages, so
    /// the report of its end waits for `on_closed`.
    #[must_use]
    pub fn on_exit(&mut self, worker: WorkerId, reason: String, is_connected: bool) -> Option<String> {
        if !is_connected {
            return Some(reason);
        }
        self.0.insert(worker, reason);
        None
    }

    /// The connection to a worker was read to its end, or stayed open for too long after the worker ended. Returns the reason if the
    /// worker's end must be reported now.
    #[must_use]
    pub fn on_closed(&mut self, worker: WorkerId) -> Option<String> {
        self.0.remove(&worker)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORKER: WorkerId = WorkerId(1);

    #[test]
    fn the_end_of_a_worker_is_reported_once_after_its_messages() {
        let mut exits = Exits::default();
        let reason = || "signal 6".to_owned();
        assert_eq!(exits.on_exit(WORKER, reason(), true), None);
        assert_eq!(exits.on_closed(WORKER), Some(reason()));
        assert_eq!(exits.on_closed(WORKER), None);
        // The connection is closed first.
        assert_eq!(exits.on_closed(WORKER), None);
        assert_eq!(exits.on_exit(WORKER, reason(), false), Some(reason()));
        assert_eq!(exits.on_closed(WORKER), None);
    }
}
