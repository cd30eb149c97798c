//! `Slowness`: keeps a slow storage from occupying the CPUs of a host, and detects a storage that makes no progress.

use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    time::{Duration, Instant},
};

use actinic_actors::runtime::blocking;
use parking_lot::Mutex;

use super::Host;
use crate::entity::pace;

/// After a read that exceeds this time, the next reads lend their CPUs. For shorter reads, another thread would cost more than it saves.
const READ_MAX: Duration = Duration::from_millis(20);
/// The maximum number of reads that lend their CPU at once. Each of them occupies a thread.
const LENDERS_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Slowness {
    is_slow: AtomicBool,
    /// The number of running reads, whether they lend their CPU or not.
    reads: AtomicUsize,
    /// The start of the first attempt to write since the last successful commit.
    pub(super) writes_since: Mutex<Option<Instant>>,
}

impl Host {
    /// Runs a storage read on behalf of a call. `read` must not panic.
    pub(crate) fn read<T>(&self, read: impl FnOnce() -> T) -> T {
        let Slowness { is_slow, reads, .. } = &self.slowness;
        let timed = || {
            let began = pace::instant();
            let result = read();
            let elapsed = pace::instant() - began;
            is_slow.store(elapsed > READ_MAX, Relaxed);
            result
        };
        // A simulated read can run other turns, and cannot lend a CPU.
        let is_real = pace::simulator().is_none();
        let other_reads = reads.fetch_add(1, Relaxed);
        let lends = other_reads < LENDERS_MAX && is_slow.load(Relaxed) && is_real;
        let result =
            if lends && let Some(engine) = self.engine() { blocking::blocked(&engine, timed) } else { timed() };
        reads.fetch_sub(1, Relaxed);
        result
    }

    /// Why the entities of this host have made no progress for longer than `time`. `None` if they are not stalled.
    #[cfg(feature = "web")]
    pub(crate) fn standstill(&self, time: Duration) -> Option<&'static str> {
        if let Some((_, lease)) = &self.routed
            && !lease.is_valid(time)
        {
            return Some("this host has no lease");
        }
        let writes_since = *self.slowness.writes_since.lock();
        let since = writes_since?;
        let has_work = !self.journal.is_idle() || self.needs_open();
        if has_work && pace::instant() - since > time {
            return Some("it completes no write");
        }
        None
    }
}
