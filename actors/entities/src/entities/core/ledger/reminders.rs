//! The reminders of a partition. Only the *near* ones are held in memory. The others are *far*, and only in the storage.
//!
//! A *sweep* reads the rows of all reminders, shortly before the first far reminder is due. So sweeps are at least an hour apart.
//! The shell, which does the I/O for the ledger, reads without the ledger's lock. A [`Read`] stands for such a read while it is open.
//!
//! Invariants:
//! - A changed reminder is *unsettled* until its row is written, and every open read has begun after that write. Meanwhile its row is
//!   ignored when read, and the reminder stays in memory even if it is far.
//! - No far reminder is due before `far_due`, except those that the running sweep has not reached.

use std::ops::Range;

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use bytes::Bytes;

use super::UnixMs;
use crate::entities::core::rows::{Change, REMINDER};

/// The time before the first far reminder at which a sweep begins.
const LEAD_MS: u64 = 300_000;
/// A reminder that is due within this time is near.
const NEAR_MS: u64 = 3_600_000 + LEAD_MS;
/// The pause of a sweep after a failed read.
const RETRY_MS: u64 = 5_000;

/// The due time and the period of a reminder. The period is zero if it fires once.
pub type Schedule = (UnixMs, u64);

/// Set in the period of a reminder that follows a calendar. The other bits are a hash of the schedule. The message holds the schedule.
pub const BY_CALENDAR: u64 = 1 << 63;

/// Reads the schedule in an encoded message, and returns its first date after the given time.
pub type Calendar = fn(&[u8], UnixMs) -> Option<UnixMs>;

pub(super) struct Reminder {
    pub(super) due: UnixMs,
    pub(super) period_ms: u64,
    pub(super) message: Bytes,
}

/// The schedule and the message in the value of a reminder's row. `None` if it is damaged.
pub fn split_row(value: &[u8]) -> Option<(Schedule, &[u8])> {
    let (due, value) = value.split_first_chunk()?;
    let (period, message) = value.split_first_chunk()?;
    Some(((u64::from_be_bytes(*due), u64::from_be_bytes(*period)), message))
}

/// The inverse of [`split_row`].
pub fn join_row((due, period_ms): Schedule, message: &[u8]) -> Vec<u8> {
    [&due.to_be_bytes()[..], &period_ms.to_be_bytes(), message].concat()
}

fn has_calendar_flag(millis: u64) -> bool {
    millis & BY_CALENDAR != 0
}

/// Limits a due time to one period from `now`. A later due time was set before the clock stepped back.
fn within_period((due, period_ms): Schedule, now: UnixMs) -> UnixMs {
    let has_fixed_period = period_ms != 0 && !has_calendar_flag(period_ms);
    if has_fixed_period {
        due.min(now.saturating_add(period_ms + 1))
    } else {
        due
    }
}

/// An open read of the storage. It holds the ticket of the last change that was written when the read began.
#[must_use]
pub struct Read(u64);

struct Sweep {
    /// The key at which it continues.
    next: Vec<u8>,
    not_before: UnixMs,
}

#[derive(Default)]
pub struct Reminders {
    pub calendar: Option<Calendar>,
    /// The reminders in memory, by the address of the entity and the name.
    held: SortedMap<Bytes, Reminder>,
    due: SortedSet<(UnixMs, Bytes)>,
    /// The earliest due time of a far reminder. `None` if no reminder is far.
    far_due: Option<UnixMs>,
    sweep: Option<Sweep>,
    /// The names of the unsettled reminders, each with the last ticket before its change.
    unsettled: SortedMap<Bytes, u64>,
    by_ticket: SortedSet<(u64, Bytes)>,
    /// The tickets of the last queued and of the last written change.
    queued: u64,
    stored: u64,
    /// The number of open reads for each ticket.
    reads: SortedMap<u64, usize>,
}

impl Reminders {
    /// Adds a stored row, unless memory has a later version. `None` if it is damaged.
    pub fn load(&mut self, key: &[u8], value: &[u8], now: UnixMs) -> Option<()> {
        let name = key.strip_prefix(REMINDER)?;
        let ((mut due, period_ms), message) = split_row(value)?;
        // A build without calendars adds the period, with its flag, to the due time. Then the date must be computed again.
        if has_calendar_flag(due)
            && let Some(date) = self.next_date(period_ms, message, now)
        {
            due = date;
        }
        let due = within_period((due, period_ms), now);
        if self.is_in_memory(name) {
            return Some(());
        }
        let is_far = self.note_if_far(due, now);
        if !is_far {
            let name = Bytes::copy_from_slice(name);
            let message = Bytes::copy_from_slice(message);
            self.hold(name, Reminder { due, period_ms, message });
        }
        Some(())
    }

    /// `None` unless the reminder follows a calendar that has a further date.
    pub(super) fn next_date(&self, period_ms: u64, message: &[u8], after: UnixMs) -> Option<UnixMs> {
        if !has_calendar_flag(period_ms) {
            return None;
        }
        let calendar = self.calendar?;
        calendar(message, after)
    }

    fn is_in_memory(&self, name: &[u8]) -> bool {
        self.held.contains_key(name) || self.unsettled.contains_key(name)
    }

    fn note_if_far(&mut self, due: UnixMs, now: UnixMs) -> bool {
        let is_far = due > now.saturating_add(NEAR_MS);
        if is_far {
            self.far_due = Some(self.far_due.map_or(due, |first| first.min(due)));
        }
        is_far
    }

    fn hold(&mut self, name: Bytes, reminder: Reminder) {
        self.release(&name);
        self.due.insert((reminder.due, name.clone()));
        self.held.insert(name, reminder);
    }

    fn release(&mut self, name: &[u8]) {
        if let Some((name, reminder)) = self.held.remove_entry(name) {
            self.due.remove(&(reminder.due, name));
        }
    }

    /// Whether only the storage can tell if this reminder exists.
    pub fn needs_read(&self, name: &[u8]) -> bool {
        (self.far_due.is_some() || self.sweep.is_some()) && !self.is_in_memory(name)
    }

    /// The schedule of a reminder. `earlier` is the schedule that was found during a [`Read`]. That read must still be open.
    pub fn schedule_of(&self, name: &[u8], earlier: Option<Schedule>) -> Option<Schedule> {
        if !self.is_in_memory(name) {
            return earlier;
        }
        self.held.get(name).map(|reminder| (reminder.due, reminder.period_ms))
    }

    pub(super) fn set(&mut self, name: Bytes, reminder: Reminder, changes: &mut Vec<Change>) {
        let value = join_row((reminder.due, reminder.period_ms), &reminder.message);
        changes.push(Change::Put([REMINDER, &name].concat(), value));
        self.unsettle(name.clone());
        self.hold(name, reminder);
    }

    pub(super) fn delete(&mut self, name: Bytes, changes: &mut Vec<Change>) {
        if self.held.contains_key(&name) || self.needs_read(&name) {
            changes.push(Change::delete([REMINDER, &name].concat()));
            self.release(&name);
            self.unsettle(name);
        }
    }

    /// Keeps a reminder that was just set from firing before its row is written.
    pub fn defer(&mut self, name: &Bytes) {
        if let Some(reminder) = self.held.get(name) {
            self.due.remove(&(reminder.due, name.clone()));
        }
    }

    pub(super) fn on_clock_back(&mut self, now: UnixMs) {
        for (name, reminder) in &mut self.held {
            let due = within_period((reminder.due, reminder.period_ms), now);
            if due == reminder.due {
                continue;
            }
            let was_scheduled = self.due.remove(&(reminder.due, name.clone()));
            if was_scheduled {
                self.due.insert((due, name.clone()));
            }
            reminder.due = due;
        }
    }

    fn unsettle(&mut self, name: Bytes) {
        if let Some(former) = self.unsettled.insert(name.clone(), self.queued) {
            self.by_ticket.remove(&(former, name.clone()));
        }
        self.by_ticket.insert((self.queued, name));
    }

    /// The changes so far are queued with this ticket. Tickets grow.
    pub fn on_queued(&mut self, ticket: u64) {
        self.queued = ticket;
    }

    /// The changes up to a ticket of [`Reminders::on_queued`] are written. Far reminders among them leave the memory.
    pub fn on_stored(&mut self, ticket: u64, now: UnixMs) {
        self.stored = self.stored.max(ticket);
        let oldest_read = self.reads.keys().next().copied();
        let settled = oldest_read.unwrap_or(self.stored);
        while self.by_ticket.first().is_some_and(|(before, _)| *before < settled) {
            let Some((_, name)) = self.by_ticket.pop_first() else { break };
            self.unsettled.remove(&name);
            let Some(due) = self.held.get(&name).map(|reminder| reminder.due) else { continue };
            let is_far = self.note_if_far(due, now);
            if is_far {
                self.release(&name);
            } else {
                self.due.insert((due, name));
            }
        }
    }

    pub fn begin_read(&mut self) -> Read {
        *self.reads.entry(self.stored).or_default() += 1;
        Read(self.stored)
    }

    pub fn end_read(&mut self, Read(ticket): Read, now: UnixMs) {
        self.reads.entry(ticket).and_modify(|open| *open -= 1);
        self.reads.retain(|_, open| *open > 0);
        // Nothing new is stored. The call settles the reminders that this read has kept unsettled.
        self.on_stored(self.stored, now);
    }

    /// The earliest due time in memory.
    pub fn first_due(&self) -> Option<UnixMs> {
        self.due.first().map(|(due, _)| *due)
    }

    /// The earliest reminder, if it is due.
    pub(super) fn first_if_due(&self, now: UnixMs) -> Option<(&Bytes, &Reminder)> {
        let (due, name) = self.due.first()?;
        if *due > now {
            return None;
        }
        self.held.get_key_value(name)
    }

    /// The time of the next [`Reminders::begin_page`].
    pub fn next_sweep(&self) -> Option<UnixMs> {
        match &self.sweep {
            Some(sweep) => Some(sweep.not_before),
            None => self.far_due.map(|due| due.saturating_sub(LEAD_MS)),
        }
    }

    /// If a sweep is due, returns a range of keys. The shell must [load](Reminders::load) the first rows of that range, and then call
    /// [`Reminders::end_page`].
    pub fn begin_page(&mut self, now: UnixMs) -> Option<(Read, Range<Vec<u8>>)> {
        let due = self.next_sweep()?;
        if due > now {
            return None;
        }
        if self.sweep.is_none() {
            self.far_due = None;
        }
        let sweep = self.sweep.get_or_insert_with(|| Sweep { next: REMINDER.to_vec(), not_before: now });
        // If the read fails, this pause delays the next attempt. Otherwise `end_page` resets it.
        sweep.not_before = now.saturating_add(RETRY_MS);
        let after_all_reminders = vec![REMINDER[0], REMINDER[1] + 1];
        let keys = sweep.next.clone()..after_all_reminders;
        Some((self.begin_read(), keys))
    }

    /// The rows before the key `next` are loaded. `None` means that all rows are loaded.
    pub fn end_page(&mut self, next: Option<Vec<u8>>, now: UnixMs) {
        self.sweep = next.map(|next| Sweep { next, not_before: now });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    type Rows = SortedMap<Vec<u8>, Vec<u8>>;

    const PAGE_ROWS: usize = 2;

    /// The smallest key that is greater than `key`.
    fn key_after(key: &[u8]) -> Vec<u8> {
        [key, &[0]].concat()
    }

    /// A read of a sweep.
    struct Page {
        read: Read,
        first_key: Vec<u8>,
        /// `None` until the read has reached the disk.
        rows: Option<Vec<(Vec<u8>, Vec<u8>)>>,
    }

    /// A core with a slow disk and slow reads, beside a model that holds each reminder.
    #[derive(Default)]
    struct World {
        core: Reminders,
        model: SortedMap<Bytes, Schedule>,
        disk: Rows,
        unwritten: Vec<Change>,
        ticket: u64,
        page: Option<Page>,
        lookups: Vec<(Read, Bytes, Option<Schedule>)>,
        sweeps: Vec<UnixMs>,
        now: UnixMs,
    }

    impl World {
        fn change(&mut self, name: Bytes, due: Option<UnixMs>) {
            match due {
                Some(due) => {
                    let reminder = Reminder { due, period_ms: 0, message: Bytes::new() };
                    self.core.set(name.clone(), reminder, &mut self.unwritten);
                    self.model.insert(name, (due, 0));
                }
                None => {
                    self.model.remove(&name);
                    self.core.delete(name, &mut self.unwritten);
                }
            }
            self.ticket += 1;
            self.core.on_queued(self.ticket);
        }

        fn write(&mut self) {
            for change in self.unwritten.drain(..) {
                match change {
                    Change::Put(key, value) => {
                        self.disk.insert(key, value);
                    }
                    Change::Delete(keys) => self.disk.retain(|key, _| !keys.contains(key)),
                }
            }
            self.core.on_stored(self.ticket, self.now);
        }

        /// Takes the next of the three steps of a page: begin, read up to two rows, end.
        fn sweep(&mut self, fails: bool) {
            self.page = match self.page.take() {
                None => {
                    let is_new = self.core.sweep.is_none();
                    let page = self.core.begin_page(self.now).map(|(read, keys)| Page {
                        read,
                        first_key: keys.start,
                        rows: None,
                    });
                    if is_new && page.is_some() {
                        self.sweeps.push(self.now);
                    }
                    page
                }
                Some(Page { read, first_key, rows: None }) => {
                    let rows = self.disk.range(first_key.clone()..).take(PAGE_ROWS);
                    let rows = rows.map(|(key, value)| (key.clone(), value.clone())).collect();
                    Some(Page { read, first_key, rows: Some(rows) })
                }
                Some(Page { read, rows: Some(rows), .. }) => {
                    if !fails {
                        for (key, value) in &rows {
                            self.core.load(key, value, self.now).unwrap();
                        }
                        let key_after_page = match rows.last() {
                            Some((last_key, _)) if rows.len() == PAGE_ROWS => Some(key_after(last_key)),
                            _ => None,
                        };
                        self.core.end_page(key_after_page, self.now);
                    }
                    self.core.end_read(read, self.now);
                    None
                }
            };
        }

        fn begin_lookup(&mut self, name: Bytes) {
            let earlier = if self.core.needs_read(&name) {
                let row = self.disk.get(&[REMINDER, &name].concat());
                row.map(|value| {
                    let (schedule, _) = split_row(value).unwrap();
                    schedule
                })
            } else {
                self.core.schedule_of(&name, None)
            };
            self.lookups.push((self.core.begin_read(), name, earlier));
        }

        fn end_lookup(&mut self, at: usize, seed: u64) {
            let (read, name, earlier) = self.lookups.swap_remove(at);
            assert_eq!(self.core.schedule_of(&name, earlier), self.model.get(&name).copied(), "seed {seed}");
            self.core.end_read(read, self.now);
        }

        fn fire(&mut self, seed: u64) {
            while let Some((name, reminder)) = self.core.first_if_due(self.now) {
                assert_eq!(self.model.get(name), Some(&(reminder.due, 0)), "seed {seed}");
                let name = name.clone();
                self.change(name, None);
            }
            let is_sweeping = self.core.sweep.is_some() || self.core.next_sweep().is_some_and(|at| at <= self.now);
            assert!(is_sweeping || self.model.values().all(|(due, _)| *due > self.now), "seed {seed}");
        }
    }

    #[test]
    fn reads_that_race_with_changes_agree_with_a_model() {
        for seed in 0..200 {
            let mut world = World::default();
            let mut random = fastrand::Rng::with_seed(seed);
            for _ in 0..1_000 {
                let name = Bytes::from(vec![random.u8(..8)]);
                match random.u8(..20) {
                    0..2 => world.change(name, Some(world.now + random.u64(..4 * HOUR_MS))),
                    2 => world.change(name, None),
                    3..5 => world.write(),
                    5 => world.begin_lookup(name),
                    6..8 if !world.lookups.is_empty() => world.end_lookup(random.usize(..world.lookups.len()), seed),
                    8..10 => world.now += random.u64(..HOUR_MS / 3),
                    10 => world.fire(seed),
                    _ => world.sweep(random.u8(..8) == 0),
                }
            }
            assert!(world.sweeps.len() > 1, "seed {seed}");
            assert!(world.sweeps.windows(2).all(|pair| pair[1] - pair[0] >= HOUR_MS), "seed {seed}");
        }
    }

    #[test]
    fn a_far_reminder_leaves_the_memory_and_returns_in_time() {
        let mut world = World::default();
        let due = 365 * 24 * HOUR_MS;
        for name in 0..9 {
            world.change(vec![name].into(), Some(due + u64::from(name) * HOUR_MS));
        }
        world.write();
        assert_eq!((world.core.held.len(), world.core.unsettled.len()), (0, 0));
        world.now = world.core.next_sweep().unwrap();
        assert_eq!(world.now, due - LEAD_MS);
        for _ in 0..15 {
            world.sweep(false);
        }
        assert_eq!((world.core.held.len(), world.core.first_due()), (2, Some(due)));
        assert_eq!(world.core.next_sweep(), Some(due + 2 * HOUR_MS - LEAD_MS));
    }
}
