//! Decides how often an owner needs a tick.
//!
//! An owner without leases has nothing to decide until it gets a lease or another task. It may wait for hours, and each task that waits
//! for its children can be such an owner. So the ticks become rare once nothing changes.

use super::{QueuedTask, TaskSubmitterCore};

/// Ticks without a change after which an owner without leases is at rest.
const QUIET_TICKS_MIN: u32 = 8;

/// The state of an owner. The states that need the most frequent ticks come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// Tasks are queued.
    Queueing,
    /// Tasks are at workers.
    Working,
    /// All leases are idle.
    Holding,
    /// Tasks wait for a first lease. A grant or a submission must cause a tick.
    AtRest,
}

#[derive(Default)]
pub struct TickPace {
    /// The number of queued tasks at the last tick.
    queued: usize,
    quiet_ticks: u32,
}

impl TickPace {
    /// Records the end of a tick of `core`, and returns the owner's activity. Returns `None` if no further tick is needed.
    pub fn on_tick<T: QueuedTask + Clone>(&mut self, core: &TaskSubmitterCore<T>) -> Option<Activity> {
        let is_quiet = self.queued == core.queued && core.has_queued() && !core.holds_any();
        self.queued = core.queued;
        self.quiet_ticks = if is_quiet { self.quiet_ticks.saturating_add(1) } else { 0 };
        if self.quiet_ticks >= QUIET_TICKS_MIN {
            Some(Activity::AtRest)
        } else if core.has_queued() {
            Some(Activity::Queueing)
        } else if core.has_under_way() {
            Some(Activity::Working)
        } else if core.holds_any() {
            Some(Activity::Holding)
        } else {
            None
        }
    }
}
