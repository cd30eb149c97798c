//! The clock of a replica, and the timer for persisting its tables.

use crate::Millis;

/// Time without a new entry after which the tables are persisted. Once they are, a replica that opens has no entries to apply again, and
/// deleted rows leave the disk.
const QUIET_MS: u64 = 2_000;

/// The time of the shell, and the time of the next entry.
pub(super) struct Clock {
    now: Millis,
    /// The minimum time of the next entry, so that times never decrease.
    floor: Millis,
}

impl Clock {
    /// A clock for a log in which the latest entry has the time `latest`.
    pub(super) fn after(latest: Millis) -> Self {
        Self { now: Millis(0), floor: latest }
    }

    pub(super) fn now(&self) -> Millis {
        self.now
    }

    /// The clock of the shell is at `now`.
    pub(super) fn on_time(&mut self, now: Millis) {
        self.now = self.now.max(now);
    }

    /// The log has an entry with this time.
    pub(super) fn on_entry(&mut self, time: Millis) {
        self.floor = self.floor.max(time);
    }

    /// Returns the time of the next entry. No later entry gets an earlier time.
    pub(super) fn next_entry(&mut self) -> Millis {
        self.on_entry(self.now);
        self.floor
    }
}

/// Decides when to persist the tables.
pub(super) struct QuietTimer {
    /// The last applied entry.
    applied: u64,
    /// The time at which `applied` last changed.
    since: Millis,
    /// The entry at which the tables were last persisted.
    persisted: u64,
}

impl QuietTimer {
    /// A timer for tables that are persisted up to the entry `persisted`.
    pub(super) fn at(persisted: u64) -> Self {
        Self { applied: persisted, since: Millis(0), persisted }
    }

    /// Whether to persist the tables now. If so, the timer counts them as persisted. `applied` is the last applied entry.
    pub(super) fn is_due(&mut self, now: Millis, applied: u64) -> bool {
        if self.applied != applied {
            self.applied = applied;
            self.since = now;
            return false;
        }
        let is_due = self.persisted != applied && now.since(self.since) >= QUIET_MS;
        if is_due {
            self.persisted = applied;
        }
        is_due
    }
}
