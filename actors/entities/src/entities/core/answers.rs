//! The keys and the expiry of the stored answers of idempotent calls.
//!
//! An answer is stored under its day. So one range deletion removes the old answers, and no answer is held in memory. The id of an answer
//! is a hash, so a *mark* beside the answer tells which entity it concerns. A mark has the form of an id, and begins with the *owner*: a
//! hash of the entity's address.

use std::ops::Range;

use actinic_actors_base::sorted::OrderBy;

use super::{
    ledger::UnixMs,
    rows::{self, Change, ANSWER},
};

pub const DAY_MS: u64 = 86_400_000;
/// The day under which lasting answers are stored. They stay until a run requests their deletion.
pub const LAST_DAY: u64 = u64::MAX;

fn start_of(day: u64) -> Vec<u8> {
    rows::numbered(ANSWER, &[], day)
}

/// The key of an answer or a mark.
#[must_use]
pub fn key(day: u64, id: u128) -> Vec<u8> {
    [&start_of(day)[..], &id.to_be_bytes()].concat()
}

/// The day and the id in a key.
#[must_use]
pub fn split_key(key: &[u8]) -> Option<(u64, u128)> {
    let key = key.strip_prefix(ANSWER)?;
    let (day, rest) = key.split_first_chunk()?;
    let id = rest.first_chunk()?;
    Some((u64::from_be_bytes(*day), u128::from_be_bytes(*id)))
}

#[must_use]
pub fn mark(owner: u64, id: u128) -> u128 {
    let low_bits_of_id = id as u64;
    (u128::from(owner) << 64) | u128::from(low_bits_of_id)
}

/// The keys of the marks of an owner on a day.
#[must_use]
pub fn marks(day: u64, owner: u64) -> Range<Vec<u8>> {
    let prefix = rows::numbered(&start_of(day), &[], owner);
    rows::starting_with(&prefix)
}

/// The keys that expire.
#[must_use]
pub fn expiring() -> Range<Vec<u8>> {
    start_of(0)..start_of(LAST_DAY)
}

/// The first and the last day on which a partition may have answers. An answer stays until the end of the day after its own.
#[derive(Clone, Copy, Default)]
pub struct AnswerDays(Option<(u64, u64)>);

impl AnswerDays {
    /// The partition has been loaded. `key` is its first stored key in the range [`expiring`].
    pub fn on_loaded(&mut self, key: &[u8], now: UnixMs) {
        self.on_written(key);
        // Only the first key is known, so each later day up to tomorrow may have answers.
        self.add(now / DAY_MS + 1);
    }

    /// A row of any kind has been queued.
    pub fn on_written(&mut self, key: &[u8]) {
        if let Some((day, _)) = split_key(key)
            && day != LAST_DAY
        {
            self.add(day);
        }
    }

    fn add(&mut self, day: u64) {
        let (first, last) = self.0.unwrap_or((day, day));
        self.0 = Some((first.min(day), last.max(day)));
    }

    /// The days that can hold a valid answer, the latest first. They include days after today, since the clock can step back.
    #[must_use]
    pub fn to_read(self, now: UnixMs) -> Vec<u64> {
        let Some((first, last)) = self.0 else { return Vec::new() };
        let today = now / DAY_MS;
        let yesterday = today.saturating_sub(1);
        let valid = first.max(yesterday)..=last;
        let mut days = vec![last, last.saturating_sub(1), today + 1, today, yesterday];
        days.retain(|day| valid.contains(day));
        days.order_by(|one, other| other.cmp(one));
        days.dedup();
        days
    }

    /// The time of the next [`AnswerDays::expire`].
    #[must_use]
    pub fn next_expiry(self) -> Option<UnixMs> {
        self.0.map(|(first, _)| first.saturating_add(2).saturating_mul(DAY_MS))
    }

    /// Deletes the answers before yesterday.
    pub fn expire(&mut self, now: UnixMs) -> Option<Change> {
        let expiry = self.next_expiry()?;
        if expiry > now {
            return None;
        }
        let yesterday = now / DAY_MS - 1;
        self.0 = match self.0 {
            Some((_, last)) if last >= yesterday => Some((yesterday, last)),
            _ => None,
        };
        Some(Change::Delete(start_of(0)..start_of(yesterday)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_stays_until_the_end_of_the_next_day() {
        let mut days = AnswerDays::default();
        days.on_written(&key(7, 1));
        assert_eq!(days.to_read(9 * DAY_MS - 1), [7]);
        assert_eq!(days.expire(9 * DAY_MS - 1), None);
        let Some(Change::Delete(keys)) = days.expire(9 * DAY_MS) else { panic!("it has not expired") };
        assert!(keys.contains(&key(7, u128::MAX)) && !keys.contains(&key(8, 0)));
        assert_eq!(days.next_expiry(), None);
    }

    #[test]
    fn an_answer_is_read_after_the_clock_has_stepped_back() {
        let mut days = AnswerDays::default();
        days.on_written(&key(8, 1));
        assert_eq!(days.to_read(8 * DAY_MS - 1), [8]);
        assert_eq!(days.to_read(DAY_MS), [8]);
        let mut loaded = AnswerDays::default();
        loaded.on_loaded(&key(7, 1), 8 * DAY_MS - 1);
        assert_eq!(loaded.to_read(8 * DAY_MS - 1), [8, 7]);
    }
}
