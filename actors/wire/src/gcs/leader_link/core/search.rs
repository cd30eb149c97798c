//! The search for the leader of a shard.
//!
//! ```text
//!            ┌── refused, reset, silent, not the leader: the next address at once ─┐
//!            ▼                                                                     │
//! Waiting ─► Connecting ─► Probing ────────────────────────────────────────────────┤
//!    ▲                        └─► the probe is answered: found                     │
//!    └────────── every address was tried: a pause, longer with every round ────────┘
//! ```
//!
//! A search has at most one connection. Each round ends with a pause, and the pauses grow. A *tip* is the index of the address that a
//! replica has named as the leader's.

use actinic_actors_base::sorted::SortedSet;
use actinic_gcs::{
    shard::{Request, RequestId},
    tables::{EventRead, PageRequest, Read},
    Millis,
};

use super::{addresses::KnownAddresses, LinkEffect};
use crate::gcs::client::messages::Frame;

/// Time limit for a connection attempt with its handshake, in milliseconds.
pub(crate) const CONNECT_MS_MAX: u64 = 500;
/// Time limit for a probe.
pub(super) const PROBE_MS_MAX: u64 = 1_000;
/// The length of the first pauses, which cover an election after the end of a process.
pub(super) const PAUSE_MS_MIN: u64 = 5;
/// The number of pauses of `PAUSE_MS_MIN`.
const SHORT_PAUSES: u32 = 8;
/// The length of the next pauses, which cover an election after a timeout. A search beside a silent leader starts with these pauses.
pub(super) const PAUSE_MS_USUAL: u64 = 20;
/// The number of pauses of `PAUSE_MS_USUAL`. Together they take three times the usual election timeout. After that the pauses double.
const USUAL_PAUSES: u32 = 40;
/// Limit of the doublings of a pause, so that the shift cannot overflow.
const DOUBLINGS_MAX: u32 = 16;
/// The longest pause.
pub(super) const PAUSE_MS_MAX: u64 = 500;
/// The request id of the probe. No client reaches this number.
pub(super) const PROBE: RequestId = RequestId(u64::MAX);

/// The data that all searches of a link share.
pub(super) struct Book {
    pub(super) addresses: KnownAddresses,
    attempts: u64,
    seed: u64,
}

impl Book {
    pub(super) fn new(addresses: Vec<String>, seed: u64) -> Self {
        Self { addresses: KnownAddresses::new(addresses), attempts: 0, seed }
    }

    /// A random time between half and all of this round's pause, so that clients do not connect at the same time.
    fn pause(&mut self, rounds: u32) -> u64 {
        let full = if rounds < SHORT_PAUSES {
            PAUSE_MS_MIN
        } else {
            let doublings = rounds.saturating_sub(SHORT_PAUSES + USUAL_PAUSES).min(DOUBLINGS_MAX);
            (PAUSE_MS_USUAL << doublings).min(PAUSE_MS_MAX)
        };
        // Knuth's multiplier and increment for 64 bits (TAOCP volume 2, section 3.3.4).
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let random = self.seed >> 33;
        let jitter = random % (full / 2 + 1);
        full - jitter
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Waiting { until: Millis, next_place: usize },
    Connecting { until: Millis },
    Probing { until: Millis },
}

pub(super) struct Search {
    state: State,
    /// The index of the current or latest address.
    at: usize,
    attempt: u64,
    /// The addresses that this round has tried.
    tried: SortedSet<usize>,
    /// The number of tips that this round has followed.
    tips: usize,
    rounds: u32,
    /// The index of a silent leader that may still lead. That leader is not probed, and tips that name it are ignored.
    beside: Option<usize>,
}

impl Search {
    /// A search that starts with the first address.
    pub(super) fn first() -> Self {
        Self::from(0)
    }

    /// A search that has not started yet. `on_time` starts it at the address with this index; [`Search::go_on`] starts it at a tip or at
    /// the next address.
    pub(super) fn from(at: usize) -> Self {
        let state = State::Waiting { until: Millis(0), next_place: at };
        let tried = SortedSet::new();
        Self { state, at, attempt: 0, tried, tips: 0, rounds: 0, beside: None }
    }

    /// A search among the other replicas while the silent leader is kept. There must be another address.
    pub(super) fn beside(leader: usize) -> Self {
        Self { beside: Some(leader), rounds: SHORT_PAUSES, ..Self::from(leader) }
    }

    pub(super) fn deadline(&self) -> Millis {
        match self.state {
            State::Waiting { until, .. } | State::Connecting { until } | State::Probing { until } => until,
        }
    }

    /// The index of the current or latest address.
    pub(super) fn place(&self) -> usize {
        self.at
    }

    /// Whether this attempt is in progress.
    pub(super) fn tries(&self, attempt: u64) -> bool {
        attempt == self.attempt && !self.pauses()
    }

    pub(super) fn pauses(&self) -> bool {
        matches!(self.state, State::Waiting { .. })
    }

    /// The address at this index was replaced, so the index counts as untried.
    pub(super) fn forget(&mut self, place: usize) {
        self.tried.remove(&place);
    }

    pub(super) fn on_time(&mut self, now: Millis, book: &mut Book, effects: &mut Vec<LinkEffect>) {
        if now < self.deadline() {
            return;
        }
        match self.state {
            State::Waiting { next_place, .. } => {
                self.tried.clear();
                self.tips = 0;
                self.connect(now, next_place, book, effects);
            }
            State::Connecting { .. } | State::Probing { .. } => self.go_on(now, None, book, effects),
        }
    }

    /// A connection is open. Returns whether it belongs to this search.
    pub(super) fn on_connected(&mut self, now: Millis, attempt: u64, effects: &mut Vec<LinkEffect>) -> bool {
        if attempt != self.attempt || !matches!(self.state, State::Connecting { .. }) {
            return false;
        }
        self.state = State::Probing { until: Millis(now.0 + PROBE_MS_MAX) };
        let read: Read = EventRead::List(PageRequest { after: None, limit: 1 }).into();
        let frames = vec![Frame::Request { request: PROBE, what: Request::Read(read).into() }];
        effects.push(LinkEffect::Send { attempt, frames });
        true
    }

    /// Continues with `tip`, or the next address that was not tried, or a pause.
    pub(super) fn go_on(&mut self, now: Millis, tip: Option<usize>, book: &mut Book, effects: &mut Vec<LinkEffect>) {
        self.hang_up(effects);
        let address_count = book.addresses.len();
        let tip = tip.filter(|tip| *tip != self.at && Some(*tip) != self.beside);
        if let Some(tip) = tip
            && self.tips < address_count
        {
            self.tips += 1;
            self.connect(now, tip, book, effects);
            return;
        }
        let at = self.at;
        let beside = self.beside;
        let places = (1..=address_count).map(|step| (at + step) % address_count);
        let mut others = places.filter(|place| Some(*place) != beside);
        if let Some(next) = others.clone().find(|place| !self.tried.contains(place)) {
            self.connect(now, next, book, effects);
            return;
        }
        let until = Millis(now.0 + book.pause(self.rounds));
        self.rounds += 1;
        let next_place = match tip {
            Some(tip) => tip,
            None => others.next().unwrap_or(at),
        };
        self.state = State::Waiting { until, next_place };
        if beside.is_none() {
            effects.push(LinkEffect::NoLeader);
        }
    }

    fn connect(&mut self, now: Millis, place: usize, book: &mut Book, effects: &mut Vec<LinkEffect>) {
        self.at = place;
        self.tried.insert(place);
        book.attempts += 1;
        self.attempt = book.attempts;
        self.state = State::Connecting { until: Millis(now.0 + CONNECT_MS_MAX) };
        effects.push(LinkEffect::Connect { attempt: self.attempt, address: book.addresses.address(place) });
    }

    /// Ends the current attempt, if there is one.
    pub(super) fn hang_up(&mut self, effects: &mut Vec<LinkEffect>) {
        if !self.pauses() {
            effects.push(LinkEffect::Close { attempt: self.attempt });
            self.state = State::Waiting { until: Millis(0), next_place: self.at };
        }
    }
}
