//! Finds the need for further workers that the pipelines hide.
//!
//! In a graph, few tasks are ready at a time. All fit into the pipeline of one worker, so no queue forms, although a second worker
//! could halve the time. So the owner adds up the work that it has sent behind other tasks. When that reaches [`SPREAD_US`] for each
//! lease, it requests up to twice as many. A single burst never reaches that sum, since a pipeline is shorter.

use super::SPREAD_US;

/// Counts from the last change of the leases of a class.
#[derive(Default)]
pub(super) struct Overlap {
    /// The expected duration of the tasks that were sent behind others. Each task for an idle worker wears it down.
    behind_us: u64,
    /// The most tasks that were ready together.
    width: u64,
}

impl Overlap {
    /// If fewer than one of so many tasks wait, a further worker gains too little.
    const RARE: u64 = 8;

    /// The last queued task was sent, and `open` ones are unfinished.
    pub(super) fn on_sent(&mut self, share_us: u64, is_behind: bool, open: u64, leases: u32) {
        if is_behind {
            self.behind_us = (self.behind_us + share_us).min(2 * SPREAD_US * u64::from(leases));
            self.width = self.width.max(open);
        } else {
            self.behind_us = self.behind_us.saturating_sub(share_us.div_ceil(Self::RARE));
        }
    }

    /// The leases that would be used. Zero if there is no evidence yet.
    pub(super) fn workers(&self, leases: u32) -> u64 {
        let leases = u64::from(leases);
        match self.behind_us >= SPREAD_US * leases {
            true => self.width.min(2 * leases),
            false => 0,
        }
    }
}
