//! The core that decides which replica of a shard a client uses.
//!
//! ```text
//!              ┌────────────── the process ended, or is no longer the leader ───────────────┐
//!              ▼                                                                            │
//!           searching ── a replica answers the probe ───────────────────────────────────► leading
//!              ▲                                                                            │ silent
//!              │                                     another replica answers the probe      ▼
//!              └─ silent for much longer ───── leading, and searching among the other replicas
//! ```
//!
//! The *probe* is a read that only a leader confirmed by a majority can answer. Frames that arrive while there is no leader are
//! held. The link asks the client to repeat requests only once there is a leader.
//!
//! # When the link leaves a leader
//!
//! - If the leader's process ends, its connections are reset, and the link notices at once.
//! - A paused, isolated or slow leader is only silent, and the link cannot tell these cases apart. Any fixed timeout would be too long
//!   for some cases and too short for others. But the group elects another leader exactly when a majority misses the old leader. So
//!   after a short silence the link keeps its connection, and also probes the other replicas from time to time. The first replica to
//!   answer the probe takes over. If the silent leader sends anything before that, the search ends.
//!
//! So the link never leaves a slow leader that still leads. It leaves a lost leader as soon as there is a successor: a client waits for
//! the election timeout, not for another timeout of its own.
//!
//! Silence refers to the connection, not to a request. While requests are unanswered, the link sends pings. The server's end of the
//! connection answers pings without waiting for a disk, so a long fsync does not count as silence.
//!
//! A link *on demand* is dormant until its first request, and again after [`IDLE_MS`] without a request. So idle processes of a cluster
//! cost the leader nothing. A subscription ends this mode.
//!
//! Invariants:
//! - Unless the link is dormant, it has a leader or a search. It has both only while the leader is silent. So at most two connections
//!   are open. Each connection has the number of its attempt, and messages from earlier attempts are ignored.
//! - After a switch the client receives [`AnswerFrame::Reopened`] before anything from the new leader. Frames held until then are
//!   dropped, since the client sends them again.
//! - The number of held frames has a limit. Beyond the limit, all held frames are dropped and requested again.
//! - The next step happens at [`LinkCore::deadline`] at the latest, so no silence lasts forever.

mod addresses;
mod leader;
mod search;

use actinic_gcs::{
    shard::{RequestError, RequestId},
    Millis,
};

pub(super) use self::{leader::SILENCE_MS_MAX, search::CONNECT_MS_MAX};
use self::{
    leader::{Due, Leader},
    search::{Book, Search, PROBE},
};
use crate::gcs::client::messages::{AnswerFrame, Frame};

/// Limit of the frames that are held while there is no leader.
pub(super) const HELD_MAX: usize = 4_096;

/// The time without a request after which a link on demand closes its connection.
pub(super) const IDLE_MS: u64 = 5_000;

/// The state of a link on demand.
struct Demand {
    /// The start of the current idle period: the time of the last request, or the end of the previous idle period.
    used_at: Millis,
    /// The index of the last leader's address.
    place: usize,
}

/// A step for the link's actor. The actor must carry out the effects in the order in which they are returned.
#[derive(Debug)]
pub(super) enum LinkEffect {
    /// Open another connection, identified by the number of the attempt.
    Connect {
        attempt: u64,
        address: String,
    },
    /// Close a connection, open or being opened.
    Close {
        attempt: u64,
    },
    Send {
        attempt: u64,
        frames: Vec<Frame>,
    },
    /// Send a ping.
    Ping {
        attempt: u64,
    },
    /// Pass frames to the client.
    Deliver(Vec<AnswerFrame>),
    /// Report the address of the leader.
    Found(String),
    /// Report that no leader was found at any address.
    NoLeader,
}

pub(super) struct LinkCore {
    book: Book,
    leader: Option<Leader>,
    search: Option<Search>,
    held: Vec<Frame>,
    /// Whether the client must repeat all unanswered requests.
    stale: bool,
    demand: Option<Demand>,
}

impl LinkCore {
    /// `seed` determines the random part of the pauses. The first deadline has already passed.
    pub(super) fn new(addresses: Vec<String>, seed: u64) -> Self {
        let book = Book::new(addresses, seed);
        let search = Some(Search::first());
        Self { book, leader: None, search, held: Vec::new(), stale: false, demand: None }
    }

    /// Switches a new link to connect on demand.
    pub(super) fn on_demand(self) -> Self {
        Self { search: None, demand: Some(Demand { used_at: Millis(0), place: 0 }), ..self }
    }

    /// Adds further addresses of replicas.
    pub(super) fn on_addresses(&mut self, addresses: Vec<String>) {
        for address in addresses {
            self.learn_address(address);
        }
    }

    /// For a link on demand: notes the use, and starts a search if the link is dormant. A subscription ends the mode.
    fn on_use(&mut self, now: Millis, frames: &[Frame], effects: &mut Vec<LinkEffect>) {
        let Some(demand) = &mut self.demand else { return };
        demand.used_at = now;
        if self.leader.is_none() && self.search.is_none() {
            let search = self.search.insert(Search::from(demand.place));
            search.on_time(now, &mut self.book, effects);
        }
        let subscribes = frames.iter().any(|frame| matches!(frame, Frame::Subscribe { .. }));
        if subscribes {
            self.demand = None;
        }
    }

    fn sleep_if_idle(&mut self, now: Millis, effects: &mut Vec<LinkEffect>) {
        let Some(demand) = &mut self.demand else { return };
        if now.since(demand.used_at) < IDLE_MS {
            return;
        }
        // The next idle period starts now, whether or not the connection is closed below.
        demand.used_at = now;
        if let Some(leader) = self.leader.take_if(|leader| leader.has_answered_all()) {
            demand.place = leader.place;
            effects.push(LinkEffect::Close { attempt: leader.attempt });
            self.end_search(effects);
        }
    }

    /// The latest time for the next call of [`LinkCore::on_time`].
    pub(super) fn deadline(&self) -> Millis {
        let leader = self.leader.as_ref().map(Leader::deadline);
        let search = self.search.as_ref().map(Search::deadline);
        let idle = self.demand.as_ref().map(|demand| demand.used_at.after(IDLE_MS));
        [leader, search, idle].into_iter().flatten().min().expect("invariant: only a link on demand is dormant")
    }

    /// The client sends frames to the shard.
    pub(super) fn on_frames(&mut self, now: Millis, mut frames: Vec<Frame>, effects: &mut Vec<LinkEffect>) {
        self.on_use(now, &frames, effects);
        if let Some(leader) = &mut self.leader {
            leader.on_sent(now, &frames);
            effects.push(LinkEffect::Send { attempt: leader.attempt, frames });
            return;
        }
        if self.stale {
            // The frames are dropped, since the client will repeat them.
            return;
        }
        if self.held.len() + frames.len() > HELD_MAX {
            self.held.clear();
            self.stale = true;
            return;
        }
        self.held.append(&mut frames);
    }

    /// A request could not be sent and never will be. The client has received the error.
    pub(super) fn on_unsendable(&mut self, request: RequestId) {
        if let Some(leader) = &mut self.leader {
            leader.on_answered(request);
        }
    }

    /// A connection is open. The replica has sent these addresses of the shard's replicas.
    pub(super) fn on_connected(
        &mut self,
        now: Millis,
        attempt: u64,
        addresses: Vec<String>,
        effects: &mut Vec<LinkEffect>,
    ) {
        let Some(search) = &mut self.search else { return };
        let belongs_to_search = search.on_connected(now, attempt, effects);
        if belongs_to_search {
            self.on_addresses(addresses);
        }
    }

    /// A connection could not be opened, was refused, or has ended.
    pub(super) fn on_failed(&mut self, now: Millis, attempt: u64, effects: &mut Vec<LinkEffect>) {
        if self.leads(attempt) {
            self.lose(now, None, effects);
        } else if let Some(search) = &mut self.search
            && search.tries(attempt)
        {
            search.go_on(now, None, &mut self.book, effects);
        }
    }

    /// Frames have arrived. `frames` is empty if only a keepalive has arrived.
    pub(super) fn on_answers(
        &mut self,
        now: Millis,
        attempt: u64,
        frames: Vec<AnswerFrame>,
        effects: &mut Vec<LinkEffect>,
    ) {
        if !self.leads(attempt) && !self.search_tries(attempt) {
            return;
        }
        if let Some(leader) = &mut self.leader
            && leader.attempt == attempt
        {
            leader.on_received(now);
            self.end_search(effects);
        }
        let mut deliver = Vec::with_capacity(frames.len());
        let mut needs_other_replica = false;
        // The address of the leader, if this replica has named it.
        let mut tip = None;
        for frame in frames {
            if let AnswerFrame::Reply { request, .. } = &frame
                && let Some(leader) = &mut self.leader
            {
                leader.on_answered(*request);
            }
            match frame {
                // An overloaded shard is still the leader.
                AnswerFrame::Reply { request: PROBE, outcome: Ok(_) | Err(RequestError::Busy) } => {
                    self.lead(now, attempt, effects);
                }
                AnswerFrame::Reply { request: PROBE, .. } => needs_other_replica = true,
                AnswerFrame::Reply { outcome: Err(RequestError::NotLeader { .. }), .. } => needs_other_replica = true,
                // The client repeats the request later.
                AnswerFrame::Reply { outcome: Err(RequestError::Busy), .. } => {}
                AnswerFrame::Members(addresses) => self.on_addresses(addresses),
                AnswerFrame::NotLeader { leader } => {
                    needs_other_replica = true;
                    if leader.is_some() {
                        tip = leader;
                    }
                }
                // The reopening of a replica matters only if the replica is the leader.
                AnswerFrame::Reopened if !self.leads(attempt) => {}
                frame => deliver.push(frame),
            }
        }
        if !deliver.is_empty() {
            effects.push(LinkEffect::Deliver(deliver));
        }
        if needs_other_replica {
            let tip = tip.and_then(|address| self.learn_address(address));
            if self.leads(attempt) {
                self.lose(now, tip, effects);
            } else if let Some(search) = &mut self.search {
                search.go_on(now, tip, &mut self.book, effects);
            }
        }
    }

    /// Time has passed.
    pub(super) fn on_time(&mut self, now: Millis, effects: &mut Vec<LinkEffect>) {
        self.sleep_if_idle(now, effects);
        if let Some(search) = &mut self.search {
            search.on_time(now, &mut self.book, effects);
        }
        let Some(leader) = &mut self.leader else { return };
        let attempt = leader.attempt;
        let place = leader.place;
        match leader.on_time(now) {
            None => {}
            Some(Due::Ping) => effects.push(LinkEffect::Ping { attempt }),
            Some(Due::AskOthers) if self.book.addresses.len() > 1 => {
                let mut search = Search::beside(place);
                search.go_on(now, None, &mut self.book, effects);
                self.search = Some(search);
            }
            Some(Due::AskOthers) => {}
            Some(Due::Leave) => self.lose(now, None, effects),
        }
    }

    fn leads(&self, attempt: u64) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.attempt == attempt)
    }

    fn search_tries(&self, attempt: u64) -> bool {
        self.search.as_ref().is_some_and(|search| search.tries(attempt))
    }

    /// Makes the replica of this attempt the leader, once it has answered the probe.
    fn lead(&mut self, now: Millis, attempt: u64, effects: &mut Vec<LinkEffect>) {
        let Some(search) = self.search.take_if(|search| search.tries(attempt)) else { return };
        if let Some(silent) = self.leader.take() {
            effects.push(LinkEffect::Close { attempt: silent.attempt });
            self.stale = true;
        }
        let place = search.place();
        effects.push(LinkEffect::Found(self.book.addresses.address(place)));
        let mut leader = Leader::new(attempt, place, now);
        let frames = std::mem::take(&mut self.held);
        if self.stale {
            self.stale = false;
            effects.push(LinkEffect::Deliver(vec![AnswerFrame::Reopened]));
        } else if !frames.is_empty() {
            leader.on_sent(now, &frames);
            effects.push(LinkEffect::Send { attempt, frames });
        }
        self.leader = Some(leader);
    }

    /// Leaves the leader, and starts a search at the address with the index `tip`, or else at the next address.
    fn lose(&mut self, now: Millis, tip: Option<usize>, effects: &mut Vec<LinkEffect>) {
        let Some(leader) = self.leader.take() else { return };
        self.end_search(effects);
        effects.push(LinkEffect::Close { attempt: leader.attempt });
        self.stale = true;
        let mut search = Search::from(leader.place);
        search.go_on(now, tip, &mut self.book, effects);
        self.search = Some(search);
    }

    fn end_search(&mut self, effects: &mut Vec<LinkEffect>) {
        if let Some(mut search) = self.search.take() {
            search.hang_up(effects);
        }
    }

    /// Adds `address` if it is new, and returns its index. `None` if the address cannot be added.
    fn learn_address(&mut self, address: String) -> Option<usize> {
        let used = [self.leader.as_ref().map(|leader| leader.place), self.search.as_ref().map(Search::place)];
        let placed = self.book.addresses.find_or_insert(address, used)?;
        if placed.has_replaced
            && let Some(search) = &mut self.search
        {
            search.forget(placed.place);
        }
        Some(placed.place)
    }

    /// Checks the invariants.
    #[cfg(test)]
    pub(super) fn sanity_check(&self) {
        assert!(self.held.len() <= HELD_MAX, "the number of held frames is limited");
        assert!(self.held.is_empty() || !self.stale, "frames that the client repeats are not held");
        self.book.addresses.sanity_check();
        match (&self.leader, &self.search) {
            (None, None) => assert!(self.demand.is_some() && self.held.is_empty(), "only an idle link is dormant"),
            (Some(leader), search) => {
                assert!(self.held.is_empty() && !self.stale, "the leader has received all frames");
                assert!(search.is_none() || leader.is_silent(), "only a silent leader is replaced");
                if let Some(search) = search {
                    assert!(search.place() != leader.place || search.pauses());
                }
            }
            (None, Some(search)) => assert!(search.place() < self.book.addresses.len(), "the index is valid"),
        }
    }
}

#[cfg(test)]
mod tests;
