//! The waiting requests, in lanes. Only requests of one lane can share a call.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{CANARY_POOL, MAIN_POOL};

/// A postponed request is stored under the bitwise complement of its number, which is at least this value. So the youngest postponed
/// request comes first.
const POSTPONED: u64 = 1 << 63;

/// Selections of lanes for [`Queue::head_from`].
pub(super) const ALL_LANES: [bool; 2] = [true, true];
pub(super) const MAIN_LANES: [bool; 2] = [true, false];
pub(super) const CANARY_LANES: [bool; 2] = [false, true];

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
    /// The size limit of the request's next batch, if an earlier batch has failed.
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
    /// The requests of each lane, by their numbers. No lane is empty.
    lanes: BTreeMap<Lane, BTreeMap<u64, Queued<T>>>,
    /// The lanes by the number of their oldest request: one map for the main lanes, and one for the canary's lanes.
    heads: [BTreeMap<u64, Lane>; 2],
    len: usize,
    last_number: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { lanes: BTreeMap::new(), heads: Default::default(), len: 0, last_number: 0 }
    }
}

impl<T> Queue<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn ticket(&mut self, lane: Lane) -> Ticket {
        self.last_number += 1;
        Ticket { number: self.last_number, lane }
    }

    /// Applies `edit` to the requests of a lane, and corrects `len` and `heads`.
    fn change<R>(&mut self, lane: &Lane, edit: impl FnOnce(&mut BTreeMap<u64, Queued<T>>) -> R) -> R {
        let requests = self.lanes.entry(lane.clone()).or_default();
        let former_len = requests.len();
        let former_head = requests.keys().next().copied();
        let result = edit(requests);
        self.len = self.len + requests.len() - former_len;
        let head = requests.keys().next().copied();
        if head != former_head {
            let pool = if lane.is_canary { CANARY_POOL } else { MAIN_POOL };
            let heads = &mut self.heads[pool];
            if let Some(number) = former_head {
                heads.remove(&number);
            }
            if let Some(number) = head {
                heads.insert(number, lane.clone());
            }
        }
        if head.is_none() {
            self.lanes.remove(lane);
        }
        result
    }

    pub(super) fn insert(&mut self, ticket: &Ticket, request: Queued<T>) {
        self.change(&ticket.lane, |requests| requests.insert(ticket.number, request));
    }

    pub(super) fn remove(&mut self, ticket: &Ticket) -> Option<T> {
        let queued = self.change(&ticket.lane, |requests| {
            if let Some(queued) = requests.remove(&ticket.number) {
                return Some(queued);
            }
            let postponed_number = !ticket.number;
            requests.remove(&postponed_number)
        })?;
        Some(queued.request)
    }

    /// Moves the requests that were queued before the time `before` behind all others.
    pub(super) fn postpone(&mut self, before: Duration) {
        while let Some(head) = self.head_from(0, ALL_LANES) {
            let is_late = head.ticket.number < POSTPONED && head.since < before;
            if !is_late {
                break;
            }
            self.change(&head.ticket.lane, |requests| {
                if let Some((number, request)) = requests.pop_first() {
                    requests.insert(!number, request);
                }
            });
        }
    }

    /// Returns the postponed requests to their places.
    pub(super) fn restore_order(&mut self) {
        let lanes: Vec<_> = self.lanes.keys().cloned().collect();
        for lane in lanes {
            self.change(&lane, |requests| {
                let postponed = requests.split_off(&POSTPONED);
                for (number, request) in postponed {
                    requests.insert(!number, request);
                }
            });
        }
    }

    /// The oldest head with a number of at least `number`. The two flags of `selection` select the main lanes and the canary's lanes.
    pub(super) fn head_from(&self, number: u64, selection: [bool; 2]) -> Option<Head> {
        let selected = self.heads.iter().zip(selection).filter(|(_, is_selected)| *is_selected);
        let oldest_of_pools = selected.filter_map(|(heads, _)| heads.range(number..).next());
        let (_, lane) = oldest_of_pools.min()?;
        self.head_of(lane)
    }

    pub(super) fn head_of(&self, lane: &Lane) -> Option<Head> {
        let requests = self.lanes.get(lane)?;
        let (number, first) = requests.first_key_value()?;
        let ticket = Ticket { number: *number, lane: lane.clone() };
        Some(Head { ticket, since: first.since, part: first.part, len: requests.len() })
    }

    /// Removes the requests for one call.
    pub(super) fn take(&mut self, lane: &Lane, batch_max: usize) -> Vec<T> {
        self.change(lane, |requests| {
            let Some(first) = requests.values().next() else { return Vec::new() };
            let part = first.part;
            let size_max = match part {
                Some(part) => batch_max.min(part),
                None => batch_max,
            };
            let mut batch = Vec::new();
            while batch.len() < size_max
                && let Some(next) = requests.first_entry()
                && next.get().part == part
            {
                let queued = next.remove();
                batch.push(queued.request);
            }
            batch
        })
    }

    pub(super) fn take_all(&mut self) -> Vec<T> {
        self.len = 0;
        self.heads = Default::default();
        let lanes = std::mem::take(&mut self.lanes).into_values();
        lanes.flat_map(BTreeMap::into_values).map(|queued| queued.request).collect()
    }
}
