//! Decides which thread of a process polls its connections to other processes.
//!
//! One thread is the *leader* and polls. The *followers* wait for a message and take over in turn (the leader/followers pattern:
//! Schmidt et al., "Leader/Followers", PLoP 2000). Time is counted in ticks of the monitor.
//!
//! Rules:
//! - A thread that waits in `get` becomes the leader if there is none. So it receives its result itself, without a wake-up of
//!   another thread.
//! - An idle worker thread becomes the leader, but not in the first ticks after a `get`: the thread that called `get` will probably call
//!   it again soon.
//! - After [`VACANT_TICKS`] without a leader, the monitor wakes or adds a worker thread to lead.
//!
//! Invariants: there is at most one leader. While there is no leader, the ticks continue and there are no followers.

use std::collections::VecDeque;

/// The number of ticks without a leader after which a worker thread must lead.
pub const VACANT_TICKS: u32 = 5;

/// The id of a follower.
pub type Follower = u64;

/// The state at a tick.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PollerState {
    /// There is a leader, or no connection.
    #[default]
    Led,
    /// There is no leader. The last leader has left since the previous tick, and is probably processing its message.
    Busy,
    /// There is no leader. The monitor does not act yet, since a thread that has just worked will probably return.
    Vacant,
    /// An idle thread must be woken, or a new one started.
    NeedsLeader,
}

#[derive(Debug, Default)]
pub struct LeaderCore {
    connections: usize,
    led: bool,
    followers: VecDeque<Follower>,
    vacant_ticks: u32,
    /// Whether the leader left since the last tick.
    left: bool,
    /// The number of ticks since a thread last waited for a message.
    idle_ticks: u32,
    /// The number of waits so far. A follower takes the number of its wait as its id.
    waits: u64,
}

impl LeaderCore {
    /// A connection was opened.
    pub fn on_opened(&mut self) {
        self.connections += 1;
    }

    /// A connection was closed.
    pub fn on_closed(&mut self) {
        self.connections = self.connections.saturating_sub(1);
    }

    /// A thread is idle. Returns whether it becomes the leader.
    pub fn on_idle(&mut self) -> bool {
        let has_never_waited = self.waits == 0;
        let expects_no_wait = self.idle_ticks >= VACANT_TICKS || has_never_waited;
        let may_lead = self.connections > 0 && !self.led && expects_no_wait;
        if may_lead {
            self.lead();
        }
        may_lead
    }

    /// A thread waits for a message. It becomes the leader, or a follower.
    ///
    /// # Errors
    /// The id of the follower, if there is already a leader.
    pub fn on_wait(&mut self) -> Result<(), Follower> {
        self.idle_ticks = 0;
        self.waits += 1;
        if !self.led {
            self.lead();
            return Ok(());
        }
        self.followers.push_back(self.waits);
        Err(self.waits)
    }

    /// The leader stops. Returns the follower that leads from now on and must be woken.
    pub fn on_leave(&mut self) -> Option<Follower> {
        let next = self.followers.pop_front();
        self.led = next.is_some();
        self.left = next.is_none();
        next
    }

    /// A follower no longer waits. Returns `true` if it became the leader meanwhile, and must call [`LeaderCore::on_leave`].
    pub fn on_follower_left(&mut self, follower: Follower) -> bool {
        self.idle_ticks = 0;
        let before = self.followers.len();
        self.followers.retain(|other| *other != follower);
        let was_queued = self.followers.len() < before;
        !was_queued
    }

    /// A tick of the monitor.
    pub fn on_tick(&mut self) -> PollerState {
        if !self.followers.is_empty() {
            self.idle_ticks = 0;
        }
        self.idle_ticks = self.idle_ticks.saturating_add(1);
        let left = std::mem::take(&mut self.left);
        if self.led || self.connections == 0 {
            self.vacant_ticks = 0;
            return PollerState::Led;
        }
        self.vacant_ticks += 1;
        if self.vacant_ticks >= VACANT_TICKS {
            self.vacant_ticks = 0;
            self.idle_ticks = self.idle_ticks.max(VACANT_TICKS);
            PollerState::NeedsLeader
        } else if left {
            PollerState::Busy
        } else {
            PollerState::Vacant
        }
    }

    /// Whether there is a leader.
    #[must_use]
    pub fn is_led(&self) -> bool {
        self.led
    }

    fn lead(&mut self) {
        self.led = true;
        self.vacant_ticks = 0;
    }

    /// Checks the invariants.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn sanity_check(&self) {
        assert!(self.led || self.followers.is_empty(), "there are no followers without a leader");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_a_connection() -> LeaderCore {
        let mut core = LeaderCore::default();
        core.on_opened();
        core
    }

    #[test]
    fn an_idle_thread_leads_if_no_thread_ever_waits() {
        let mut core = with_a_connection();
        assert!(core.on_idle());
        assert!(!core.on_idle(), "one at a time");
        assert_eq!(core.on_leave(), None);
        assert!(core.on_idle());
    }

    #[test]
    fn an_idle_thread_leaves_the_lead_to_a_frequent_waiter() {
        let mut core = with_a_connection();
        assert_eq!(core.on_wait(), Ok(()));
        core.on_leave();
        assert!(!core.on_idle());
        assert_eq!(core.on_wait(), Ok(()), "it is still free");
    }

    #[test]
    fn the_lead_passes_to_the_longest_follower() {
        let mut core = with_a_connection();
        assert!(core.on_idle());
        let first = core.on_wait().expect_err("an idle thread leads");
        let second = core.on_wait().expect_err("an idle thread leads");
        assert_eq!(core.on_leave(), Some(first));
        assert!(core.on_follower_left(first), "a promoted follower must leave");
        assert_eq!(core.on_leave(), Some(second));
        core.sanity_check();
    }

    #[test]
    fn a_vacant_lead_is_detected_and_taken_by_the_appointed_thread() {
        let mut core = with_a_connection();
        assert_eq!(core.on_wait(), Ok(()));
        core.on_leave();
        assert_eq!(core.on_tick(), PollerState::Busy);
        // The tick above was the first one without a leader.
        for _ in 2..VACANT_TICKS {
            assert_eq!(core.on_tick(), PollerState::Vacant);
        }
        assert_eq!(core.on_tick(), PollerState::NeedsLeader);
        assert!(core.on_idle());
        assert_eq!(core.on_tick(), PollerState::Led);
    }

    #[test]
    fn without_connections_no_thread_leads() {
        let mut core = LeaderCore::default();
        assert!(!core.on_idle());
        assert_eq!(core.on_tick(), PollerState::Led);
    }

    #[test]
    fn no_thread_follows_without_a_leader() {
        let mut random = 7_u64;
        let mut core = with_a_connection();
        let mut has_leader = false;
        let mut followers = Vec::new();
        for _ in 0..10_000 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            match (random >> 33) % 5 {
                0 => has_leader |= core.on_idle(),
                1 => match core.on_wait() {
                    Ok(()) => has_leader = true,
                    Err(follower) => followers.push(follower),
                },
                2 if has_leader => match core.on_leave() {
                    Some(next) => followers.retain(|follower| *follower != next),
                    None => has_leader = false,
                },
                3 if !followers.is_empty() => {
                    let index = (random >> 40) as usize % followers.len();
                    let gone = followers.swap_remove(index);
                    assert!(!core.on_follower_left(gone), "it was not promoted");
                }
                _ => {
                    core.on_tick();
                }
            }
            assert_eq!(core.is_led(), has_leader);
            core.sanity_check();
        }
    }
}
