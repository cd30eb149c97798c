//! The steps of a collective group. A core.
//!
//! Invariants:
//!
//! - A step completes when all ranks have arrived with the same operation. So no rank is more than one step ahead.
//! - The first failure ends the group. Each waiting rank gets it, and each later one.
//! - Each arrival is answered at most once.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use super::CollectiveError;

/// The receivers of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Target {
    Rank(usize),
    Others,
}

/// The parts for one rank, in the order of their senders.
pub(super) type Received<P> = Result<Vec<P>, CollectiveError>;

/// One rank in a step. `W` takes its answer.
pub(super) struct Arrival<P, W> {
    pub(super) operation: String,
    pub(super) parts: Vec<(Target, P)>,
    pub(super) waiter: W,
}

pub(super) struct GroupCore<P, W> {
    joined: Vec<bool>,
    arrived: BTreeMap<usize, Arrival<P, W>>,
    failure: Option<CollectiveError>,
}

impl<P: Clone, W> GroupCore<P, W> {
    pub(super) fn new(size: usize) -> Self {
        Self { joined: vec![false; size], arrived: BTreeMap::new(), failure: None }
    }

    pub(super) fn on_join(&mut self, rank: usize) -> Vec<(W, Received<P>)> {
        let size = self.joined.len();
        match self.joined.get_mut(rank).map(|joined| std::mem::replace(joined, true)) {
            Some(false) => Vec::new(),
            Some(true) => self.on_failure(CollectiveError::JoinedTwice(rank)),
            None => self.on_failure(CollectiveError::NoSuchRank { rank, size }),
        }
    }

    pub(super) fn on_arrival(&mut self, rank: usize, arrival: Arrival<P, W>) -> Vec<(W, Received<P>)> {
        let other = self.arrived.first_key_value().filter(|(_, first)| first.operation != arrival.operation);
        let mismatch = other.map(|(other, first)| CollectiveError::Mismatch {
            first: (*other, first.operation.clone()),
            second: (rank, arrival.operation.clone()),
        });
        let repeated = self.arrived.contains_key(&rank).then_some(CollectiveError::JoinedTwice(rank));
        if let Some(failure) = self.failure.clone().or(repeated).or(mismatch) {
            let mut answers = self.on_failure(failure.clone());
            answers.push((arrival.waiter, Err(failure)));
            return answers;
        }
        self.arrived.insert(rank, arrival);
        if self.arrived.len() < self.joined.len() {
            return Vec::new();
        }
        self.complete()
    }

    fn complete(&mut self) -> Vec<(W, Received<P>)> {
        let mut received = vec![Vec::new(); self.joined.len()];
        let mut waiters = Vec::new();
        for (sender, arrival) in std::mem::take(&mut self.arrived) {
            for (target, part) in arrival.parts {
                match target {
                    Target::Rank(rank) => received[rank].push(part),
                    Target::Others => {
                        let others = received.iter_mut().enumerate().filter(|(rank, _)| *rank != sender);
                        others.for_each(|(_, parts)| parts.push(part.clone()));
                    }
                }
            }
            waiters.push(arrival.waiter);
        }
        waiters.into_iter().zip(received.into_iter().map(Ok)).collect()
    }

    /// A rank has waited for the whole timeout. If its step has completed meanwhile, nothing fails.
    pub(super) fn on_timeout(&mut self, rank: usize, timeout: Duration) -> Vec<(W, Received<P>)> {
        let Some(operation) = self.arrived.get(&rank).map(|arrival| arrival.operation.clone()) else {
            return Vec::new();
        };
        let missing = (0..self.joined.len()).filter(|rank| !self.arrived.contains_key(rank)).collect();
        self.on_failure(CollectiveError::TimedOut { operation, missing, timeout })
    }

    pub(super) fn on_failure(&mut self, failure: CollectiveError) -> Vec<(W, Received<P>)> {
        let failure = self.failure.get_or_insert(failure);
        let waiting = std::mem::take(&mut self.arrived).into_values();
        waiting.map(|arrival| (arrival.waiter, Err(failure.clone()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrive(core: &mut GroupCore<u8, usize>, rank: usize, parts: &[(Target, u8)]) -> Vec<(usize, Received<u8>)> {
        core.on_arrival(rank, Arrival { operation: "barrier".to_owned(), parts: parts.to_vec(), waiter: rank })
    }

    #[test]
    fn parts_arrive_in_the_order_of_their_senders() {
        let core = &mut GroupCore::new(3);
        assert_eq!(arrive(core, 2, &[(Target::Others, 20)]), []);
        assert_eq!(arrive(core, 0, &[(Target::Rank(1), 1)]), []);
        assert_eq!(arrive(core, 1, &[]), [(0, Ok(vec![20])), (1, Ok(vec![1, 20])), (2, Ok(vec![]))]);
    }

    #[test]
    fn a_timeout_after_the_step_fails_nothing() {
        let core = &mut GroupCore::new(2);
        arrive(core, 0, &[]);
        arrive(core, 1, &[]);
        assert_eq!(arrive(core, 1, &[]), []);
        assert_eq!(core.on_timeout(0, Duration::ZERO), []);
        assert!(arrive(core, 0, &[]).iter().all(|(_, received)| received.is_ok()));
    }

    #[test]
    fn the_first_failure_answers_all_later_steps() {
        let core = &mut GroupCore::new(2);
        arrive(core, 0, &[]);
        core.on_join(1);
        assert_eq!(core.on_join(1), [(0, Err(CollectiveError::JoinedTwice(1)))]);
        core.on_join(7);
        assert_eq!(arrive(core, 1, &[]), [(1, Err(CollectiveError::JoinedTwice(1)))]);
    }
}
