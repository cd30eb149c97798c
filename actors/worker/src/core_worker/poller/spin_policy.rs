//! Decides how long the leader, the thread that reads the connections, polls before it blocks. This is a state machine without I/O.
//!
//! Blocking and waking up cost many times as much as an empty task, especially on virtual machines. But polling uses a processor. So
//! the leader polls only while messages usually arrive soon. The rule comes from halt polling in Linux's KVM
//! (`virt/kvm/kvm_main.c`, Documentation/virt/kvm/halt-polling.rst): the polling time starts at `GROW_START` and doubles up to
//! [`POLL_MAX`] while waits are shorter than that limit. The first longer wait resets the polling time to zero.

use std::time::Duration;

/// Upper limit of the polling time.
pub const POLL_MAX: Duration = Duration::from_micros(200);
/// The first polling time.
const GROW_START: Duration = Duration::from_micros(10);
/// A yield that takes longer has given a whole time slice to a computing thread.
const YIELD_MAX: Duration = Duration::from_millis(1);
/// The number of waits that block at once after a yield longer than `YIELD_MAX`.
const BLOCKING_WAITS: u32 = 256;

#[derive(Debug, Default)]
pub struct SpinPolicy {
    poll_time: Duration,
    blocking_waits: u32,
}

impl SpinPolicy {
    /// How long to poll before blocking.
    #[must_use]
    pub fn polls(&self) -> Duration {
        self.poll_time
    }

    /// Suspends polling after a slow yield: on a busy machine, a yielding thread waits for a time slice, but a woken thread runs at once.
    pub fn on_yielded(&mut self, took: Duration) {
        if took > YIELD_MAX {
            self.blocking_waits = BLOCKING_WAITS;
        }
    }

    /// Adapts the polling time to a wait that has ended.
    pub fn on_waited(&mut self, waited: Duration, has_message: bool) {
        self.blocking_waits = self.blocking_waits.saturating_sub(1);
        if !has_message || waited > POLL_MAX || self.blocking_waits > 0 {
            self.poll_time = Duration::ZERO;
        } else if waited > self.poll_time {
            self.poll_time = (self.poll_time * 2).clamp(GROW_START, POLL_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: Duration = Duration::from_micros(90);

    #[test]
    fn the_spin_time_follows_the_time_of_fast_replies() {
        let mut spin_policy = SpinPolicy::default();
        for _ in 0..20 {
            spin_policy.on_waited(SOON, true);
        }
        assert!((SOON..2 * SOON).contains(&spin_policy.polls()), "{:?}", spin_policy.polls());
    }

    #[test]
    fn a_long_wait_stops_spinning_and_long_waits_never_start_it() {
        let mut spin_policy = SpinPolicy::default();
        spin_policy.on_waited(SOON, true);
        assert!(!spin_policy.polls().is_zero());
        for _ in 0..20 {
            spin_policy.on_waited(POLL_MAX + SOON, true);
            assert!(spin_policy.polls().is_zero());
        }
    }

    #[test]
    fn no_spinning_without_received_messages() {
        let mut spin_policy = SpinPolicy::default();
        spin_policy.on_waited(SOON, true);
        spin_policy.on_waited(SOON, false);
        assert!(spin_policy.polls().is_zero());
    }

    #[test]
    fn a_lost_time_slice_pauses_spinning() {
        let mut spin_policy = SpinPolicy::default();
        spin_policy.on_yielded(2 * YIELD_MAX);
        for _ in 0..BLOCKING_WAITS {
            assert!(spin_policy.polls().is_zero());
            spin_policy.on_waited(SOON, true);
        }
        assert!(!spin_policy.polls().is_zero());
    }

    #[test]
    fn the_spin_time_is_bounded() {
        let mut spin_policy = SpinPolicy::default();
        for _ in 0..20 {
            spin_policy.on_waited(POLL_MAX, true);
        }
        assert_eq!(spin_policy.polls(), POLL_MAX);
    }
}
