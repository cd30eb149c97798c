//! `RouteCore`: the requests of one process to one partition, and the host to which they go.
//!
//! Invariants:
//! - Requests are sent in the order of their numbers.
//! - After a request was rejected or lost, no other request is sent until all sent requests have an outcome. So a repetition never
//!   follows a later request that still runs.
//! - A direct call is sent only if the host has admitted all earlier requests, since it would overtake them.

use actinic_actors_base::sorted::{SortedMap, SortedSet};

use super::ledger::Floor;

/// How often a request is repeated after the loss of its host. The request itself may be the cause of the loss.
const LOSSES_MAX: u32 = 5;
/// The longest time for which a request waits for a host.
pub const WAIT_MS_MAX: u64 = 120_000;

/// A request counts as stuck once more than this many later ones were made.
const STUCK_AFTER: u64 = 1_024;

/// The outcome of an attempt, as far as it matters for the route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempted {
    Answered,
    Rejected,
    Lost,
}

/// A request that has ended without an answer.
#[derive(Debug, PartialEq, Eq)]
pub struct Abandoned<C> {
    pub call: C,
    pub may_have_run: bool,
}

struct Entry<C> {
    call: C,
    is_sent: bool,
    is_cancelled: bool,
    losses: u32,
    /// When it first had to wait for a host.
    waits_since_ms: Option<u64>,
}

impl<C> Entry<C> {
    fn abandoned(self) -> Abandoned<C> {
        Abandoned { call: self.call, may_have_run: self.losses > 0 || self.is_sent }
    }
}

/// `C` is a request, and `R` a host with its generation.
pub struct RouteCore<C, R> {
    route: Option<R>,
    is_open: bool,
    calls: SortedMap<u64, Entry<C>>,
    /// The numbers of the requests that are sent again after a loss. Only these need receipts.
    repeatable: SortedSet<u64>,
    sent: usize,
    /// The direct calls without an outcome. They are not in `calls`.
    direct: usize,
    /// The host of the route has admitted the requests with lower numbers.
    admitted_end: u64,
    next: u64,
}

impl<C, R> Default for RouteCore<C, R> {
    fn default() -> Self {
        Self {
            route: None,
            is_open: false,
            calls: SortedMap::new(),
            repeatable: SortedSet::new(),
            sent: 0,
            direct: 0,
            admitted_end: 0,
            next: 0,
        }
    }
}

impl<C: Clone, R: Clone> RouteCore<C, R> {
    pub fn len(&self) -> usize {
        self.calls.len() + self.direct
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The latest route. It stays the same while a direct call has no outcome.
    pub fn route(&self) -> Option<&R> {
        self.route.as_ref()
    }

    /// The number of a sent request.
    pub fn find_sent(&self, is_meant: impl Fn(&C) -> bool) -> Option<u64> {
        self.calls.iter().find(|(_, entry)| entry.is_sent && is_meant(&entry.call)).map(|(number, _)| *number)
    }

    /// The floor to send with a request.
    pub fn floor(&self, number: u64) -> Floor {
        let is_stuck = |open: u64| open + STUCK_AFTER < number;
        Floor::of(number, self.repeatable.iter().map(|&open| (open, is_stuck(open))))
    }

    fn remove(&mut self, number: u64) -> Option<Abandoned<C>> {
        self.repeatable.remove(&number);
        self.calls.remove(&number).map(Entry::abandoned)
    }

    /// Adds a request. Returns its number, and the route if it must be sent now.
    pub fn submit(&mut self, call: C, may_repeat: bool) -> (u64, Option<R>) {
        let number = self.next;
        let route = if self.is_open { self.route.clone() } else { None };
        let entry = Entry { call, is_sent: route.is_some(), is_cancelled: false, losses: 0, waits_since_ms: None };
        self.next += 1;
        if may_repeat {
            self.repeatable.insert(number);
        }
        if entry.is_sent {
            self.sent += 1;
        }
        self.calls.insert(number, entry);
        (number, route)
    }

    /// Adds a direct call if it can be sent now. Returns its number and the route.
    pub fn submit_direct(&mut self) -> Option<(u64, &R)> {
        let are_admitted = self.calls.last_key_value().is_none_or(|(last, _)| *last < self.admitted_end);
        if !self.is_open || !are_admitted {
            return None;
        }
        let route = self.route.as_ref()?;
        let number = self.next;
        self.direct += 1;
        self.next += 1;
        Some((number, route))
    }

    /// The host has answered a direct call.
    pub fn on_direct_answer(&mut self) {
        self.direct -= 1;
    }

    /// A direct call has no answer. It becomes the sent request `call`, and [`RouteCore::on_attempt`] must follow.
    pub fn on_direct_failure(&mut self, number: u64, call: C, is_cancelled: bool) {
        self.direct -= 1;
        self.sent += 1;
        self.calls.insert(number, Entry { call, is_sent: true, is_cancelled, losses: 0, waits_since_ms: None });
    }

    /// A request has taken effect, so its host has admitted the earlier ones.
    pub fn on_done(&mut self, number: u64) {
        self.admitted_end = self.admitted_end.max(number + 1);
    }

    /// An attempt has ended. Returns the request, unless it is sent again.
    pub fn on_attempt(&mut self, number: u64, attempted: Attempted) -> Option<Abandoned<C>> {
        let entry = self.calls.get_mut(&number)?;
        if !entry.is_sent {
            return None;
        }
        entry.is_sent = false;
        if attempted == Attempted::Lost {
            entry.losses += 1;
        }
        self.sent -= 1;
        let keeps_route = match attempted {
            Attempted::Answered => true,
            // A host rejects a cancelled request that it has parked, although it may keep the partition.
            Attempted::Rejected => entry.is_cancelled,
            Attempted::Lost => false,
        };
        if !keeps_route {
            self.is_open = false;
        }
        let is_repeated = match attempted {
            Attempted::Answered => false,
            Attempted::Rejected => !entry.is_cancelled,
            Attempted::Lost => !entry.is_cancelled && self.repeatable.contains(&number) && entry.losses <= LOSSES_MAX,
        };
        if is_repeated {
            None
        } else {
            self.remove(number)
        }
    }

    /// Whether requests wait for [`RouteCore::on_route`].
    pub fn needs_route(&self) -> bool {
        !self.is_open && self.sent + self.direct == 0 && !self.calls.is_empty()
    }

    /// Whether a request is not sent.
    pub fn has_waiting(&self) -> bool {
        self.calls.len() > self.sent
    }

    /// A host was found. Returns the requests to send, with their numbers.
    pub fn on_route(&mut self, route: R) -> Vec<(u64, C)> {
        if !self.needs_route() {
            return Vec::new();
        }
        self.route = Some(route);
        self.is_open = true;
        self.sent = self.calls.len();
        self.admitted_end = 0;
        for entry in self.calls.values_mut() {
            entry.is_sent = true;
        }
        self.calls.iter().map(|(number, entry)| (*number, entry.call.clone())).collect()
    }

    /// Returns the requests that have waited too long for a host.
    pub fn expire(&mut self, now_ms: u64) -> Vec<Abandoned<C>> {
        if self.is_open {
            return Vec::new();
        }
        let mut expired = Vec::new();
        for (number, entry) in self.calls.iter_mut().filter(|(_, entry)| !entry.is_sent) {
            let waits_since_ms = *entry.waits_since_ms.get_or_insert(now_ms);
            if now_ms - waits_since_ms > WAIT_MS_MAX {
                expired.push(*number);
            }
        }
        expired.iter().filter_map(|number| self.remove(*number)).collect()
    }

    /// Returns `Ok` with the request if it waits here, or else `Err` with the route to its host. The route is also returned for a request
    /// that has ended, since the host may still run the request's children.
    pub fn cancel(&mut self, number: u64) -> Option<Result<Abandoned<C>, R>> {
        let Some(entry) = self.calls.get_mut(&number) else { return self.route.clone().map(Err) };
        entry.is_cancelled = true;
        if entry.is_sent {
            self.route.clone().map(Err)
        } else {
            self.remove(number).map(Ok)
        }
    }

    /// Removes all requests and the route.
    pub fn close(&mut self) -> Vec<Abandoned<C>> {
        self.route = None;
        self.is_open = false;
        self.sent = 0;
        self.repeatable = SortedSet::new();
        std::mem::take(&mut self.calls).into_values().map(Entry::abandoned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_sent(calls: &[(char, bool)]) -> RouteCore<char, u8> {
        let mut core = RouteCore::default();
        for (call, may_repeat) in calls {
            assert_eq!(core.submit(*call, *may_repeat).1, None);
        }
        assert_eq!(core.on_route(1).len(), calls.len());
        core
    }

    #[test]
    fn rejected_requests_are_repeated_in_order_before_new_ones() {
        let mut core = with_sent(&[('a', true), ('b', true), ('c', true)]);
        assert_eq!(core.on_attempt(2, Attempted::Rejected), None);
        assert_eq!(core.submit('d', true), (3, None));
        assert_eq!(core.on_attempt(1, Attempted::Rejected), None);
        assert!(!core.needs_route());
        assert!(core.on_attempt(0, Attempted::Answered).is_some());
        assert_eq!((core.floor(3).limit(), core.on_route(2)), (1, vec![(1, 'b'), (2, 'c'), (3, 'd')]));
    }

    #[test]
    fn a_direct_call_overtakes_no_request() {
        let mut core = with_sent(&[('a', false), ('b', false)]);
        assert_eq!(core.submit_direct(), None);
        core.on_done(1);
        core.on_attempt(1, Attempted::Answered);
        assert_eq!(core.submit_direct(), Some((2, &1)), "`a` is admitted, although it has no answer");
        core.submit('d', false);
        assert_eq!(core.submit_direct(), None);
    }

    #[test]
    fn a_rejected_direct_call_is_repeated_after_the_running_ones() {
        let mut core = with_sent(&[('a', false)]);
        core.on_attempt(0, Attempted::Answered);
        assert!(core.submit_direct().is_some() && core.submit_direct().is_some());
        core.on_direct_failure(2, 'c', false);
        assert_eq!(core.on_attempt(2, Attempted::Rejected), None);
        assert_eq!(core.submit('d', false), (3, None));
        assert!(core.submit_direct().is_none() && !core.needs_route());
        core.on_direct_answer();
        assert_eq!(core.on_route(2), [(2, 'c'), (3, 'd')]);
        assert_eq!(core.submit_direct(), None);
    }

    #[test]
    fn a_lost_request_is_repeated_only_if_it_may_be() {
        let mut core = with_sent(&[('a', false), ('b', true)]);
        assert_eq!(core.on_attempt(0, Attempted::Lost), Some(Abandoned { call: 'a', may_have_run: true }));
        for _ in 0..LOSSES_MAX {
            assert_eq!(core.on_attempt(1, Attempted::Lost), None);
            assert_eq!(core.on_route(2), [(1, 'b')]);
        }
        assert!(core.on_attempt(1, Attempted::Lost).is_some());
    }

    #[test]
    fn a_request_without_a_host_expires_or_is_cancelled() {
        let mut core = RouteCore::<char, u8>::default();
        core.submit('a', true);
        core.submit('b', true);
        assert_eq!(core.cancel(1), Some(Ok(Abandoned { call: 'b', may_have_run: false })));
        assert!(core.expire(5).is_empty());
        assert_eq!(core.expire(6 + WAIT_MS_MAX), [Abandoned { call: 'a', may_have_run: false }]);
    }
}
