//! Requests to the owners of objects: to check whether an object is ready, to explain why it is not, to cancel its task, or to get a
//! reference to an actor.
//!
//! A request ends after its [`time_limit`], or earlier if its receiver or this process's node ends.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_engine::runtime::{blocking, slot::Latch};
use actinic_actors_wire::{
    net::session::DELAY_MS_MAX,
    protocol::{ProcessId, Query, QueryResult, WorkerToWorker},
};
use parking_lot::Mutex;

use super::{
    node_link::NodeLink, peer_connections::PeerConnections, reference_counter::ReferenceEffect, serialize::Values,
};

/// How long to wait for the answer to a query. Running tasks do not delay the answer, since the connection's reading thread sends it.
pub(super) fn time_limit(query: Query) -> Duration {
    match query {
        Query::Ready | Query::Explain(_) | Query::Work(..) | Query::Waits(_) | Query::HasEnded(_) => {
            Duration::from_secs(2)
        }
        Query::LastCalls(time_left) => time_left + time_limit(Query::Ready),
        // Without the answer, the caller would get a wrong result.
        Query::Cancel(_) | Query::CancelAs(..) | Query::HoldActor { .. } | Query::FindActor(_) => {
            Duration::from_millis(DELAY_MS_MAX)
        }
    }
}

/// The error of a request that its receiver has not answered.
#[derive(Clone, Copy, Debug)]
pub struct NoAnswer;

/// The open requests.
pub struct Queries {
    link: Arc<NodeLink>,
    peers: Arc<PeerConnections>,
    values: Arc<Values>,
    state: Mutex<OpenQueries>,
}

#[derive(Default)]
struct OpenQueries {
    next_number: u64,
    open: SortedMap<u64, Open>,
}

struct Open {
    to: ProcessId,
    asker: Arc<Latch>,
    result: Option<QueryResult>,
}

impl Queries {
    pub(super) fn new(values: Arc<Values>) -> Self {
        Self { link: values.link.clone(), peers: values.peers.clone(), values, state: Mutex::default() }
    }

    /// Registers requests, and returns the number of the first one. Each answer counts towards the latch.
    fn open(&self, queries: &[(ProcessId, Query)], asker: &Arc<Latch>) -> u64 {
        let mut state = self.state.lock();
        let first = state.next_number;
        state.next_number += queries.len() as u64;
        for (number, (to, _)) in (first..).zip(queries) {
            state.open.insert(number, Open { to: *to, asker: asker.clone(), result: None });
        }
        first
    }

    /// Ends `count` requests, starting with the number `first`, and returns their answers.
    fn close(&self, first: u64, count: usize) -> Vec<Option<QueryResult>> {
        let mut state = self.state.lock();
        let mut answers = Vec::with_capacity(count);
        for number in (first..).take(count) {
            let open = state.open.remove(&number);
            answers.push(open.and_then(|open| open.result));
        }
        answers
    }

    /// Stores an answer. Returns it instead if no thread waits for it any more.
    fn on_answer(&self, number: u64, result: QueryResult) -> Option<QueryResult> {
        let mut state = self.state.lock();
        let Some(open) = state.open.get_mut(&number) else { return Some(result) };
        if open.result.is_some() {
            return Some(result);
        }
        open.result = Some(result);
        open.asker.notify();
        None
    }

    /// Ends requests that can no longer be answered. `is_lost` gets the number and the receiver of a request.
    pub(super) fn on_lost(&self, is_lost: impl Fn(u64, ProcessId) -> bool) {
        let mut state = self.state.lock();
        state.open.retain(|number, open| {
            let is_given_up = open.result.is_none() && is_lost(*number, open.to);
            if is_given_up {
                open.asker.notify();
            }
            !is_given_up
        });
    }

    fn give_up(&self, number: u64) {
        self.on_lost(|other, _| other == number);
    }
}

impl Queries {
    /// Sends requests to other processes at the same time and waits for the answers. An answer is `None` if it does not arrive in
    /// time. The thread returns its CPU permit while it waits.
    pub fn query(&self, queries: &[(ProcessId, Query)]) -> Vec<Option<QueryResult>> {
        let Some(engine) = self.link.engine() else { return vec![None; queries.len()] };
        let asker = Latch::after(queries.len());
        let first = self.open(queries, &asker);
        for (number, (to, query)) in (first..).zip(queries) {
            if self.link.is_gone() {
                self.give_up(number);
                continue;
            }
            let message = WorkerToWorker::Query { number, query: *query };
            let at_once = true;
            if self.peers.send_soon(*to, &message, at_once).is_err() {
                self.give_up(number);
            }
        }
        if let Some(limit) = queries.iter().map(|(_, query)| time_limit(*query)).max() {
            blocking::sleep_on(&engine, &asker, Some(Instant::now() + limit));
        }
        self.close(first, queries.len())
    }

    /// As [`Queries::query`], for one request.
    pub(super) fn query_one(&self, to: ProcessId, query: Query) -> Option<QueryResult> {
        self.query(&[(to, query)]).pop().flatten()
    }

    /// The processes that `process` names in its report on this process's job. `None` if it does not answer.
    pub(super) fn known_to(&self, process: ProcessId) -> Option<Vec<ProcessId>> {
        let job = self.link.engine()?.config.job;
        let Some(QueryResult::Work(report)) = self.query_one(process, Query::Work(job, None)) else { return None };
        Some(report.known)
    }

    /// Sends one request to each of these actor managers, and waits for their answers. `send` gets the index and the number of a
    /// request. The loss of a node counts as the answer `None`.
    pub(super) fn await_managers(
        &self,
        managers: &[ProcessId],
        send: impl Fn(usize, u64),
    ) -> Result<Vec<Option<QueryResult>>, NoAnswer> {
        let engine = self.link.engine().ok_or(NoAnswer)?;
        if self.link.is_gone() {
            return Err(NoAnswer);
        }
        let asker = Latch::after(managers.len());
        let until = Instant::now() + Duration::from_millis(DELAY_MS_MAX);
        // `open` reads only the receivers, so `Query::Ready` is a placeholder that is never sent.
        let queries: Vec<_> = managers.iter().map(|manager| (*manager, Query::Ready)).collect();
        let first = self.open(&queries, &asker);
        for index in 0..managers.len() {
            send(index, first + index as u64);
        }
        blocking::sleep_on(&engine, &asker, Some(until));
        let answers = self.close(first, managers.len());
        if Instant::now() < until {
            Ok(answers)
        } else {
            Err(NoAnswer)
        }
    }

    pub(super) fn query_answered(&self, from: ProcessId, number: u64, result: QueryResult) {
        if let Some(QueryResult::HeldActor(Some(object))) = self.on_answer(number, result) {
            // The answer came too late, so this process releases the reference that the answer carries.
            self.values.carry_out_refs(vec![ReferenceEffect::Release { to: from, object, count: 1 }]);
        }
    }
}
