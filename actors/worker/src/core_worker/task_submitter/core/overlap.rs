//! Detects a need for more workers that the pipelines of the leases hide.
//!
//! In a graph, few tasks are ready at a time. All fit into the pipeline of one worker, so no queue forms, although a second worker
//! could halve the time. So the owner adds up the work that it has sent behind other tasks. When the sum reaches [`SPREAD_US`] for each
//! lease, the owner requests up to twice as many leases. A single burst never reaches that sum, since a pipeline is shorter.
//!
//! Tasks of a few milliseconds wait at the owner instead, too briefly for another lease. They count as well, even if new tasks keep
//! the queue from ever becoming empty.
//!
//! The request lasts until the leases change, even while no task is unfinished between two rows of a graph. That matters because other
//! nodes are asked only for a demand that stays unmet without a break.

use super::SPREAD_US;

/// Measurements since the last change of the leases of a class.
#[derive(Default)]
pub(super) struct Overlap {
    /// The expected duration of the tasks that were sent behind others. Each task that goes to an idle worker reduces the sum.
    behind_us: u64,
    /// The largest number of tasks that were ready together.
    width: u64,
    /// As `width`, but counted only while no lease has room for the current queue.
    queued_width: u64,
    /// The mean duration of the unfinished tasks when the last one was sent.
    pub(super) mean_us: u64,
}

impl Overlap {
    /// If fewer than one in `RARE` tasks waits, a further worker gains too little.
    const RARE: u64 = 8;

    /// The longest mean duration of tasks for which a queue is brief. A queue of longer tasks lasts until some node can grant a lease.
    const BRIEF_US_MAX: u64 = 4 * SPREAD_US;

    /// Records that no lease has room for the first queued task. `open` is the number of unfinished tasks.
    pub(super) fn on_full(&mut self, open: u64, mean_us: Option<u64>) {
        if mean_us.is_some_and(|mean_us| mean_us <= Self::BRIEF_US_MAX) {
            self.queued_width = self.queued_width.max(open);
        }
    }

    /// Records that a task of a brief queue, or the last task of any queue, was sent. `share_us` is its expected duration, and `open` is
    /// the number of unfinished tasks.
    pub(super) fn on_sent(&mut self, share_us: u64, is_behind: bool, open: u64, leases: u32) {
        let queued_width = std::mem::take(&mut self.queued_width);
        if is_behind || queued_width > u64::from(leases) {
            let behind_us_max = 2 * SPREAD_US * u64::from(leases);
            self.behind_us = (self.behind_us + share_us).min(behind_us_max);
            self.width = self.width.max(open).max(queued_width);
        } else {
            self.behind_us = self.behind_us.saturating_sub(share_us.div_ceil(Self::RARE));
        }
    }

    /// The number of leases that the class could use. Zero if there is no evidence yet.
    pub(super) fn workers(&self, leases: u32) -> u64 {
        let leases = u64::from(leases);
        if self.behind_us >= SPREAD_US * leases {
            self.width.min(2 * leases)
        } else {
            0
        }
    }
}
