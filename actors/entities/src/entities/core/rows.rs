//! The keys of a partition's rows, and the changes to those rows. A change of these formats needs a new version in the crate `actinic`.
//!
//! | key | value |
//! |---|---|
//! | `0` address offset | a message of a durable topic |
//! | `1` address `0` | version, snapshot |
//! | `1` address position | version, name of the method, arguments: an event after the snapshot |
//! | `2 1` sender number | floor, answer: a receipt |
//! | `2 2` number | partition, message: an entry of the outbox |
//! | `2 2` address name number | the same, for the tick of a reminder |
//! | `2 3` address name | due time, period, message: a reminder |
//! | `3`, in partition 0 | the version of these formats in decimal digits; missing in version 1 |
//! | `4` number | the failures of an entry of the outbox |
//! | `5` day id | hash of the arguments, answer: an idempotent call |
//! | `5` day id hash | nothing: the hash of the HTTP request of that call, or of its arguments in any order |
//! | `5` day mark | the id of an answer that concerns an entity |
//! | `6`, in partition 0 | the classes of the builds that have used the store |
//! | `7` sender number | the unfinished trials of a message |
//! | `8` epoch number | a part of the states that a move carries to the next epoch |
//! | `9` | epoch, hash: the SQL tables that this epoch keeps current |
//!
//! An address is the length and the name of the class, then the length and the encoded key. Numbers are big-endian.
//!
//! # Messages
//!
//! A message or reminder that was sent within a trace has the optional field `trace`. `idempotent` adds `key`, and `remind_if_absent`
//! adds `if_absent`. The failures of messages and the answers of idempotent calls are rows that begin with `0x04` and `0x05`. The row
//! `0x06` describes the classes of the last builds, and rows with `0x07` count the crashes during a message. An answer begins with a
//! hash of its arguments. If the answer is a failure and a request has acted on it, the answer begins with eight bytes `0xff` instead.
//!
//! `remind_on` adds the field `schedule`, and a web request adds `request`. The row `0x09` names the SQL tables that are current.
//!
//! # PostgreSQL
//!
//! The rows of partition -1 are the leases of running processes.

use std::ops::Range;

pub const LOG: &[u8] = &[0];
pub const STATE: &[u8] = &[1];
pub const RECEIPT: &[u8] = &[2, 1];
pub const OUTBOX: &[u8] = &[2, 2];
pub const REMINDER: &[u8] = &[2, 3];
pub const FORMAT_MARK: &[u8] = &[3];
pub const FAILURES: &[u8] = &[4];
pub const ANSWER: &[u8] = &[5];
pub const SCHEMA: &[u8] = &[6];
pub const TRIAL: &[u8] = &[7];
pub const CARRIED: &[u8] = &[8];
pub const TABLES_MARK: &[u8] = &[9];

/// The keys of receipts, outbox, reminders and failures, with [`FORMAT_MARK`] among them.
pub fn ledger() -> Range<Vec<u8>> {
    vec![2]..vec![5]
}

/// The key of a row that belongs to `owner` and has a number.
pub fn numbered(table: &[u8], owner: &[u8], number: u64) -> Vec<u8> {
    [table, owner, &number.to_be_bytes()].concat()
}

/// The keys of the rows of `owner` with these numbers.
pub fn range(table: &[u8], owner: &[u8], numbers: Range<u64>) -> Range<Vec<u8>> {
    numbered(table, owner, numbers.start)..numbered(table, owner, numbers.end)
}

/// The keys that begin with `prefix`. At least one byte of `prefix` must be below 255.
pub fn starting_with(prefix: &[u8]) -> Range<Vec<u8>> {
    let last_below_max = prefix.iter().rposition(|byte| *byte < u8::MAX);
    let len = last_below_max.map_or(0, |last| last + 1);
    let mut end = prefix[..len].to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    prefix.to_vec()..end
}

/// Set in the first byte of an event's version if the row ends with a check.
const HAS_CHECK: u8 = 0x80;

/// The version, the method and the arguments in the row of an event.
pub fn split_event(event: &[u8]) -> Option<(u32, &[u8], &[u8])> {
    let check_len = if check_of(event).is_some() { size_of::<u64>() } else { 0 };
    let (version, rest) = event[..event.len() - check_len].split_first_chunk()?;
    let (len, rest) = rest.split_first()?;
    let (method, arguments) = rest.split_at_checked((*len).into())?;
    Some((u32::from_be_bytes(*version) & !u32::from_be_bytes([HAS_CHECK, 0, 0, 0]), method, arguments))
}

/// The number by which a replay is compared with the first run, if the event has one.
pub fn check_of(event: &[u8]) -> Option<u64> {
    let (_, check) = event.split_last_chunk()?;
    (event[0] & HAS_CHECK != 0).then(|| u64::from_be_bytes(*check))
}

pub fn remove_check(event: &mut Vec<u8>) {
    if check_of(event).is_some() {
        event[0] &= !HAS_CHECK;
        event.truncate(event.len() - size_of::<u64>());
    }
}

pub fn add_check(event: &mut Vec<u8>, check: u64) {
    event[0] |= HAS_CHECK;
    event.extend(check.to_be_bytes());
}

/// A key without the number at its end.
pub fn owner_of(key: &[u8]) -> &[u8] {
    key.split_last_chunk::<8>().map_or(key, |(owner, _)| owner)
}

/// The number at the end of a key.
pub fn number_of(key: &[u8]) -> Option<u64> {
    key.last_chunk().copied().map(u64::from_be_bytes)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Put(Vec<u8>, Vec<u8>),
    Delete(Range<Vec<u8>>),
}

impl Change {
    pub fn delete(key: Vec<u8>) -> Self {
        let end = [&key[..], &[0]].concat();
        Self::Delete(key..end)
    }

    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Put(key, value) => key.len() + value.len(),
            Self::Delete(keys) => keys.start.len() + keys.end.len(),
        }
    }
}
