//! `Order`: the messages of an outbox that later ones must not overtake.
//!
//! A shutdown, a restart or a failed activation can drop a message while later ones are under way. So each message names the earlier
//! messages that must begin before it, and the receiver refuses the message until they have begun.
//!
//! Invariants:
//! - If the methods of two messages cannot overlap, the later message names the earlier one, directly or through others.
//! - The first attempts of `n` messages name at most `3 n` messages.

use actinic_actors_base::sorted::SortedSet;

/// The way in which an entity starts a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// A change of a reminder. It does not wait in the mailbox.
    #[default]
    Ledger,
    /// A method on `&mut self`.
    Exclusive,
    /// A method on `&self`. Messages in lanes with the same number begin in their order.
    Serial(u32),
    /// A method on `&self` that can begin on several threads at once.
    Parallel,
}

impl Lane {
    pub(super) fn is_shared(self) -> bool {
        matches!(self, Self::Serial(_) | Self::Parallel)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Addressee {
    pub entity: u128,
    pub lane: Lane,
}

#[derive(Default)]
pub(super) struct Order {
    by_lane: SortedSet<(Addressee, u64)>,
    /// The messages to methods on `&self`, by their entity.
    readers: SortedSet<(u128, u64)>,
}

impl Order {
    pub(super) fn insert(&mut self, to: Addressee, number: u64) {
        self.by_lane.insert((to, number));
        if to.lane.is_shared() {
            self.readers.insert((to.entity, number));
        }
    }

    pub(super) fn remove(&mut self, to: Addressee, number: u64) {
        self.by_lane.remove(&(to, number));
        self.readers.remove(&(to.entity, number));
    }

    /// The numbers of the messages that must begin before this one.
    pub(super) fn previous(&self, to: Addressee, number: u64) -> Vec<u64> {
        let barrier_lane = if to.lane == Lane::Ledger { Lane::Ledger } else { Lane::Exclusive };
        let barrier = self.last_before(Addressee { lane: barrier_lane, ..to }, number);
        let mut previous = Vec::new();
        if let Some(barrier) = barrier {
            previous.push(barrier);
        }
        match to.lane {
            Lane::Serial(_) => {
                if let Some(last) = self.last_before(to, number) {
                    previous.push(last);
                }
            }
            // A message outside of the order is no barrier, so it names no readers. Otherwise many such messages would name the same ones.
            Lane::Exclusive if !self.readers.is_empty() && self.by_lane.contains(&(to, number)) => {
                let start = barrier.unwrap_or(0);
                let readers = self.readers.range((to.entity, start)..(to.entity, number));
                previous.extend(readers.map(|(_, reader)| *reader));
            }
            _ => {}
        }
        previous
    }

    fn last_before(&self, to: Addressee, number: u64) -> Option<u64> {
        self.by_lane.range((to, 0)..(to, number)).next_back().map(|(_, number)| *number)
    }
}
