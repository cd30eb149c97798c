//! The steps of a collective group, as a state machine without I/O.
//!
//! Invariants:
//!
//! - A step completes when all ranks have arrived with the same operation. So no rank is more than one step ahead.
//! - A rank that exchanges its data without the group's actor arrives here only to sleep. Such an arrival is kept until the step has
//!   completed, or until the rank arrives at a later step.
//! - The first failure ends the group. After a rank has left cleanly, the others can still finish the steps that this rank has completed.
//! - Each arrival is answered at most once.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{error::TaskError, sorted::SortedMap};

/// Why a collective operation failed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum CollectiveError {
    /// A rank has dropped its communicator, was lost, or could not read or write its data.
    #[error("rank {rank} has left the collective group: {reason}; create a new group to continue")]
    RankLost {
        /// The rank.
        rank: usize,
        /// How the rank has left.
        reason: String,
    },
    /// Some ranks did not call the operation in time.
    #[error("the ranks {missing:?} did not reach {operation} within {timeout:?}; see `Group::timeout`")]
    TimedOut {
        /// The operation.
        operation: String,
        /// The late ranks.
        missing: Vec<usize>,
        /// The timeout of the group.
        timeout: Duration,
    },
    /// Two ranks have called different operations, or passed different types or shapes.
    #[error("rank {} calls {}, but rank {} calls {}; all ranks must make the same calls", .first.0, .first.1, .second.0, .second.1)]
    Mismatch {
        /// A rank and its call.
        first: (usize, String),
        /// Another rank and its call.
        second: (usize, String),
    },
    /// A rank or a root is not below the size of the group.
    #[error("there is no rank {rank} in a collective group of size {size}")]
    NoSuchRank {
        /// The given rank.
        rank: usize,
        /// The size of the group.
        size: usize,
    },
    /// A rank has joined twice, for example after a restart of its actor.
    #[error("rank {0} has joined the collective group twice; create a new group after a restart")]
    JoinedTwice(usize),
    /// The group was aborted, its actor cannot be reached, or the calling task was cancelled.
    #[error("the collective group is not available: {0}")]
    Unavailable(String),
}

crate::debug_as_sentence!(CollectiveError);

impl From<TaskError> for CollectiveError {
    fn from(error: TaskError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// The receivers of a part, which is a piece of the data that a rank sends in a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    Rank(usize),
    Others,
}

/// The parts for one rank, in the order of their senders.
pub type Received<P> = Result<Vec<P>, CollectiveError>;

/// The arrival of one rank at a step. `W` is the waiter that receives the answer.
pub struct Arrival<P, W> {
    pub step: u64,
    pub operation: String,
    /// `None` if the rank only sleeps here.
    pub parts: Option<Vec<(Target, P)>>,
    pub waiter: W,
}

pub struct GroupCore<P, W> {
    joined: Vec<bool>,
    arrived: SortedMap<usize, Arrival<P, W>>,
    /// The latest step that a rank has reported as complete.
    completed: u64,
    /// The failures in the order of their reports, each with the last step that can still complete.
    failures: Vec<(u64, CollectiveError)>,
}

impl<P: Clone, W> GroupCore<P, W> {
    pub fn new(size: usize) -> Self {
        Self { joined: vec![false; size], arrived: SortedMap::new(), completed: 0, failures: Vec::new() }
    }

    pub fn on_join(&mut self, rank: usize) -> Vec<(W, Received<P>)> {
        let size = self.joined.len();
        let Some(has_joined) = self.joined.get_mut(rank) else {
            return self.on_failure(CollectiveError::NoSuchRank { rank, size });
        };
        if *has_joined {
            return self.on_failure(CollectiveError::JoinedTwice(rank));
        }
        *has_joined = true;
        Vec::new()
    }

    pub fn on_arrival(&mut self, rank: usize, arrival: Arrival<P, W>) -> Vec<(W, Received<P>)> {
        let step = arrival.step;
        let latest_step = self.arrived.get(&rank).map(|latest| latest.step);
        let mut answers = if latest_step == Some(step) {
            self.on_failure(CollectiveError::JoinedTwice(rank))
        } else if let Some(mismatch) = self.mismatch_of(rank, &arrival) {
            self.on_failure(mismatch)
        } else {
            Vec::new()
        };
        if let Some(failure) = self.failure_at(step) {
            answers.push((arrival.waiter, Err(failure)));
            return answers;
        }
        let is_late = step <= self.completed || latest_step.is_some_and(|latest| latest > step);
        // A late arrival is outdated itself. Any other arrival replaces the rank's previous one, which is then outdated.
        let outdated = if is_late { Some(arrival) } else { self.arrived.insert(rank, arrival) };
        if let Some(outdated) = outdated {
            answers.push((outdated.waiter, Ok(Vec::new())));
        }
        let have_all_arrived = self.arrived.len() == self.joined.len();
        if have_all_arrived && self.arrived.values().all(|arrival| arrival.parts.is_some()) {
            answers.extend(self.complete());
        }
        answers
    }

    /// The error if another rank has arrived at the same step with another operation.
    fn mismatch_of(&self, rank: usize, arrival: &Arrival<P, W>) -> Option<CollectiveError> {
        let (other_rank, other) = self.arrived.iter().find(|(_, other)| other.step == arrival.step)?;
        if other.operation == arrival.operation {
            return None;
        }
        Some(CollectiveError::Mismatch {
            first: (*other_rank, other.operation.clone()),
            second: (rank, arrival.operation.clone()),
        })
    }

    /// Records that `step` has completed without the group's actor.
    pub fn on_completed(&mut self, step: u64) -> Vec<(W, Received<P>)> {
        self.completed = self.completed.max(step);
        self.answer(|_, arrived_at| if arrived_at <= step { Some(Ok(Vec::new())) } else { None })
    }

    /// Passes the step of each arrival to `answer_at`. If that returns an answer, the arrival is answered and removed.
    fn answer(&mut self, answer_at: impl Fn(&Self, u64) -> Option<Received<P>>) -> Vec<(W, Received<P>)> {
        let mut answers = Vec::new();
        for (rank, arrival) in std::mem::take(&mut self.arrived) {
            match answer_at(self, arrival.step) {
                Some(answer) => answers.push((arrival.waiter, answer)),
                None => {
                    self.arrived.insert(rank, arrival);
                }
            }
        }
        answers
    }

    fn complete(&mut self) -> Vec<(W, Received<P>)> {
        let mut received = vec![Vec::new(); self.joined.len()];
        let mut waiters = Vec::new();
        for (sender, arrival) in std::mem::take(&mut self.arrived) {
            for (target, part) in arrival.parts.unwrap_or_default() {
                match target {
                    Target::Rank(rank) => received[rank].push(part),
                    Target::Others => {
                        let others = received.iter_mut().enumerate().filter(|(rank, _)| *rank != sender);
                        for (_, parts) in others {
                            parts.push(part.clone());
                        }
                    }
                }
            }
            waiters.push(arrival.waiter);
        }
        waiters.into_iter().zip(received.into_iter().map(Ok)).collect()
    }

    /// Fails the group because `rank` has waited for the whole timeout. Nothing fails if the step of `rank` has completed meanwhile.
    pub fn on_timeout(&mut self, rank: usize, timeout: Duration) -> Vec<(W, Received<P>)> {
        let Some(Arrival { step, operation, .. }) = self.arrived.get(&rank) else { return Vec::new() };
        let others = (0..self.joined.len()).filter(|other| *other != rank);
        let mut missing = Vec::new();
        for other in others.clone() {
            let is_behind = self.arrived.get(&other).is_none_or(|arrival| arrival.step < *step);
            if is_behind {
                missing.push(other);
            }
        }
        if missing.is_empty() {
            // All ranks have begun the step, and any of them may have stalled since, so all others count as missing.
            missing.extend(others);
        }
        self.on_failure(CollectiveError::TimedOut { operation: operation.clone(), missing, timeout })
    }

    /// Fails all steps. Steps count from 1.
    pub fn on_failure(&mut self, failure: CollectiveError) -> Vec<(W, Received<P>)> {
        self.on_failure_after(0, failure)
    }

    /// Fails all steps after the step `spared`.
    pub fn on_failure_after(&mut self, spared: u64, failure: CollectiveError) -> Vec<(W, Received<P>)> {
        if self.failure_at(spared + 1).is_none() {
            self.failures.push((spared, failure));
        }
        self.answer(|core, step| core.failure_at(step).map(Err))
    }

    pub fn failure_at(&self, step: u64) -> Option<CollectiveError> {
        self.failures.iter().find(|(spared, _)| *spared < step).map(|(_, failure)| failure.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrive(core: &mut GroupCore<u8, usize>, rank: usize, parts: &[(Target, u8)]) -> Vec<(usize, Received<u8>)> {
        core.on_arrival(
            rank,
            Arrival { step: 1, operation: "barrier".to_owned(), parts: Some(parts.to_vec()), waiter: rank },
        )
    }

    fn sleep(core: &mut GroupCore<u8, usize>, rank: usize, step: u64) -> Vec<(usize, Received<u8>)> {
        core.on_arrival(rank, Arrival { step, operation: "barrier".to_owned(), parts: None, waiter: rank })
    }

    #[test]
    fn a_rank_wakes_also_if_its_step_has_completed_before() {
        let core = &mut GroupCore::new(3);
        assert_eq!(sleep(core, 0, 5), []);
        assert_eq!(core.on_completed(5), [(0, Ok(vec![]))]);
        assert_eq!(sleep(core, 1, 5), [(1, Ok(vec![]))]);
        assert_eq!(sleep(core, 1, 6), []);
    }

    #[test]
    fn a_rank_that_leaves_fails_only_later_steps() {
        let core = &mut GroupCore::new(3);
        let rank_lost = CollectiveError::RankLost { rank: 2, reason: String::new() };
        sleep(core, 0, 5);
        sleep(core, 1, 6);
        assert_eq!(core.on_failure_after(5, rank_lost.clone()), [(1, Err(rank_lost))]);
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

    #[test]
    fn the_error_that_can_be_encoded_has_its_stored_name() {
        assert_eq!(crate::type_names::type_name::<CollectiveError>(), "actinic::collective::CollectiveError");
    }
}
