//! The waiting requests, in lanes. Only requests of one lane can share a call.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// A postponed request has the complement of its number, so this value or more. The youngest of them comes first.
const POSTPONED: u64 = 1 << 63;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lane {
    pub(crate) is_canary: bool,
    pub(crate) model: Option<Arc<str>>,
}

/// The place of a request. A smaller number is older.
#[derive(Clone, Debug)]
pub(crate) struct Ticket {
    pub(super) number: u64,
    pub(super) lane: Lane,
}

pub(crate) struct Queued<T> {
    pub(crate) request: T,
    pub(crate) since: Duration,
    /// The size of its next batch, if an earlier one has failed.
    pub(crate) part: Option<usize>,
}

/// The oldest request of a lane.
pub(super) struct Head {
    pub(super) ticket: Ticket,
    pub(super) since: Duration,
    pub(super) part: Option<usize>,
    /// The number of requests in the lane.
    pub(super) len: usize,
}

pub(super) struct Queue<T> {
    /// No lane is empty.
    lanes: BTreeMap<Lane, BTreeMap<u64, Queued<T>>>,
    /// The lanes by the number of their oldest request: the main ones, and those of the canary.
    heads: [BTreeMap<u64, Lane>; 2],
    len: usize,
    next: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { lanes: BTreeMap::new(), heads: Default::default(), len: 0, next: 0 }
    }
}

impl<T> Queue<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn ticket(&mut self, lane: Lane) -> Ticket {
        self.next += 1;
        Ticket { number: self.next, lane }
    }

    fn change<R>(&mut self, lane: &Lane, change: impl FnOnce(&mut BTreeMap<u64, Queued<T>>) -> R) -> R {
        let requests = self.lanes.entry(lane.clone()).or_default();
        let len = requests.len();
        let head = requests.keys().next().copied();
        let result = change(requests);
        self.len = self.len + requests.len() - len;
        let next = requests.keys().next().copied();
        if next != head {
            let heads = &mut self.heads[usize::from(lane.is_canary)];
            head.and_then(|head| heads.remove(&head));
            heads.extend(next.map(|next| (next, lane.clone())));
        }
        if next.is_none() {
            self.lanes.remove(lane);
        }
        result
    }

    pub(super) fn insert(&mut self, ticket: &Ticket, request: Queued<T>) {
        self.change(&ticket.lane, |requests| requests.insert(ticket.number, request));
    }

    pub(super) fn remove(&mut self, ticket: &Ticket) -> Option<T> {
        self.change(&ticket.lane, |requests| {
            requests.remove(&ticket.number).or_else(|| requests.remove(&!ticket.number))
        })
        .map(|queued| queued.request)
    }

    /// Moves the requests from before this time behind all others.
    pub(super) fn postpone(&mut self, before: Duration) {
        let is_late = |head: &Head| head.ticket.number < POSTPONED && head.since < before;
        while let Some(Head { ticket, .. }) = self.head_from(0, [true; 2]).filter(is_late) {
            self.change(&ticket.lane, |requests| {
                let first = requests.pop_first();
                requests.extend(first.map(|(number, request)| (!number, request)));
            });
        }
    }

    /// Returns the postponed requests to their places.
    pub(super) fn restore_order(&mut self) {
        for lane in self.lanes.keys().cloned().collect::<Vec<_>>() {
            self.change(&lane, |requests| {
                let postponed = requests.split_off(&POSTPONED);
                requests.extend(postponed.into_iter().map(|(number, request)| (!number, request)));
            });
        }
    }

    /// The oldest head with this number or a greater one. `is_meant` selects the main lanes, and those of the canary.
    pub(super) fn head_from(&self, number: u64, is_meant: [bool; 2]) -> Option<Head> {
        let meant = self.heads.iter().zip(is_meant).filter(|(_, is_meant)| *is_meant);
        self.head_of(meant.filter_map(|(heads, _)| heads.range(number..).next()).min()?.1)
    }

    pub(super) fn head_of(&self, lane: &Lane) -> Option<Head> {
        let requests = self.lanes.get(lane)?;
        let (number, &Queued { since, part, .. }) = requests.first_key_value()?;
        Some(Head { ticket: Ticket { number: *number, lane: lane.clone() }, since, part, len: requests.len() })
    }

    /// Removes the requests for one call.
    pub(super) fn take(&mut self, lane: &Lane, most: usize) -> Vec<T> {
        self.change(lane, |requests| {
            let part = requests.values().next().and_then(|first| first.part);
            let together =
                requests.values().take(most.min(part.unwrap_or(most))).take_while(|queued| queued.part == part).count();
            (0..together).filter_map(|_| requests.pop_first()).map(|(_, queued)| queued.request).collect()
        })
    }

    pub(super) fn take_all(&mut self) -> Vec<T> {
        (self.len, self.heads) = Default::default();
        let lanes = std::mem::take(&mut self.lanes).into_values();
        lanes.flat_map(BTreeMap::into_values).map(|queued| queued.request).collect()
    }
}
