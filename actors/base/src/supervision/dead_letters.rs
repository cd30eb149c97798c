//! Dead letters: messages that could not be delivered.
//!
//! A bounded ring keeps the latest letters, and a counter counts all of them.

use std::collections::VecDeque;

use actinic_gcs::ActorId;
use serde::{Deserialize, Serialize};

/// Why a message was not delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DeadLetterReason {
    /// The actor was dead.
    ActorDead,
    /// The mailbox was full. With the overflow policy `DropOldest`, the dead letter is the oldest message and not the new one.
    MailboxFull,
    /// The runtime never gives this reason. The variant exists only for programs that refer to it.
    DroppedAtRestart,
    /// The runtime never gives this reason. The variant exists only for programs that refer to it.
    DroppedAtShutdown,
    /// The runtime never gives this reason. The variant exists only for programs that refer to it.
    DroppedByCaller,
    /// The runtime never gives this reason. The variant exists only for programs that refer to it.
    Expired,
}

/// A message that was not delivered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    /// The recipient.
    pub actor: ActorId,
    /// The called method, or the type of the message.
    pub message: String,
    /// The id of the calling task. Empty if there was none.
    pub caller: String,
    /// Why the message was not delivered.
    pub reason: DeadLetterReason,
}

/// The latest dead letters, and a count of all dead letters.
///
/// ```
/// # use actinic_gcs::ActorId;
/// # use actinic_actors_base::supervision::{DeadLetter, DeadLetterReason, DeadLetters};
/// let mut letters = DeadLetters::new(2);
/// for n in 0..3 {
///     let message = format!("call {n}");
///     letters.push(DeadLetter { actor: ActorId(7), message, caller: String::new(), reason: DeadLetterReason::ActorDead });
/// }
/// assert_eq!(letters.iter().map(|letter| letter.message.as_str()).collect::<Vec<_>>(), ["call 1", "call 2"]);
/// assert_eq!(letters.total(), 3);
/// ```
#[derive(Clone, Debug)]
pub struct DeadLetters {
    ring: VecDeque<DeadLetter>,
    capacity: usize,
    total: u64,
}

impl DeadLetters {
    /// The maximum length of the message's name and the caller's id. The rest is cut off.
    pub const TEXT_BYTES_MAX: usize = 256;

    /// Keeps the latest `capacity` letters. With a capacity of 0, letters are only counted.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { ring: VecDeque::new(), capacity, total: 0 }
    }

    /// Adds `letter`. Returns the oldest letter if it was removed to make room. With a capacity of 0, returns `letter` itself.
    pub fn push(&mut self, mut letter: DeadLetter) -> Option<DeadLetter> {
        self.total = self.total.saturating_add(1);
        cut(&mut letter.message);
        cut(&mut letter.caller);
        if self.capacity == 0 {
            return Some(letter);
        }
        let oldest = if self.ring.len() == self.capacity { self.ring.pop_front() } else { None };
        self.ring.push_back(letter);
        oldest
    }

    /// The kept letters, the oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &DeadLetter> + ExactSizeIterator {
        self.ring.iter()
    }

    /// The number of all letters.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.total
    }
}

fn cut(text: &mut String) {
    if text.len() > DeadLetters::TEXT_BYTES_MAX {
        let end = text.floor_char_boundary(DeadLetters::TEXT_BYTES_MAX);
        text.truncate(end);
        text.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn letter(message: &str) -> DeadLetter {
        let message = message.to_owned();
        let caller = "caller".to_owned();
        DeadLetter { actor: ActorId(1), message, caller, reason: DeadLetterReason::ActorDead }
    }

    #[test]
    fn the_oldest_letter_is_dropped_and_the_counts_stay() {
        let mut letters = DeadLetters::new(2);
        assert_eq!(letters.push(letter("a")), None);
        assert_eq!(letters.push(letter("b")), None);
        assert_eq!(letters.push(letter("c")), Some(letter("a")));
        assert_eq!(letters.iter().map(|kept| kept.message.as_str()).collect::<Vec<_>>(), ["b", "c"]);
        assert_eq!(letters.total(), 3);
    }

    #[test]
    fn a_long_text_is_cut_at_a_character() {
        let mut letters = DeadLetters::new(1);
        letters.push(letter(&"é".repeat(1_000)));
        let kept = &letters.iter().next().expect("one letter was pushed").message;
        assert_eq!(kept.len(), DeadLetters::TEXT_BYTES_MAX);
        letters.push(letter(&format!("a{}", "é".repeat(1_000))));
        let kept = &letters.iter().next().expect("one letter was pushed").message;
        assert_eq!(kept.len(), DeadLetters::TEXT_BYTES_MAX - 1);
    }
}
