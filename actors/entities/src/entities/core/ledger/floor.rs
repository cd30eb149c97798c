//! `Floor`: the numbers of one sender that are *closed*, because the sender has their outcomes. Their receipts are no longer needed.
//!
//! All numbers below a limit are closed, except for a few. So a message that keeps failing, or a call that waits for an hour, does not
//! keep the receipts of all later ones.

use serde::{Deserialize, Serialize};

/// The maximum number of open numbers below the limit.
const EXCEPTIONS_MAX: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Floor {
    limit: u64,
    exceptions: Vec<u64>,
}

impl Floor {
    /// The floor for the message `number`. `open` has the open numbers in order, each with whether it may stay open for long.
    pub fn of(number: u64, open: impl Iterator<Item = (u64, bool)>) -> Self {
        let mut exceptions = Vec::new();
        for (earlier, is_stuck) in open.take_while(|(earlier, _)| *earlier < number) {
            if !is_stuck || exceptions.len() == EXCEPTIONS_MAX {
                return Self { limit: earlier, exceptions };
            }
            exceptions.push(earlier);
        }
        Self { limit: number, exceptions }
    }

    pub fn limit(&self) -> u64 {
        self.limit
    }

    pub fn is_closed(&self, number: u64) -> bool {
        number < self.limit && !self.exceptions.contains(&number)
    }

    /// Closes the numbers that `other` has closed. A number never opens again, even if a sender lists it as open after a crash.
    pub fn merge(&mut self, other: &Self) {
        let (higher, lower) = if other.limit > self.limit { (other, &*self) } else { (&*self, other) };
        let exceptions = higher.exceptions.iter().copied().filter(|number| !lower.is_closed(*number)).collect();
        *self = Self { limit: higher.limit, exceptions };
    }

    /// The stored form of the floor: the number of exceptions in one byte, the limit, and the exceptions.
    pub fn to_bytes(&self) -> Vec<u8> {
        let numbers = std::iter::once(&self.limit).chain(&self.exceptions).flat_map(|number| number.to_be_bytes());
        std::iter::once(self.exceptions.len() as u8).chain(numbers).collect()
    }

    /// Reads the stored form. Also returns the bytes after it.
    pub fn from_bytes(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (count, bytes) = bytes.split_first()?;
        let number_count = 1 + usize::from(*count); // The limit and the exceptions.
        let (numbers, rest) = bytes.split_at_checked(size_of::<u64>() * number_count)?;
        let (numbers, _) = numbers.as_chunks();
        let (limit, exceptions) = numbers.split_first()?;
        let limit = u64::from_be_bytes(*limit);
        let exceptions = exceptions.iter().copied().map(u64::from_be_bytes).collect();
        Some((Self { limit, exceptions }, rest))
    }
}
