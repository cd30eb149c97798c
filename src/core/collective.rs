//! Combines and exchanges tensors among actors or tasks, such as the gradients of a training.
//!
//! The operations are allreduce, reduce-scatter, all-gather, broadcast and barrier.
//!
//! A [`Group`] has a fixed number of *ranks*. Each rank joins it and gets a [`Communicator`]. All ranks then call the same
//! operations in the same order, as in MPI.
//!
//! ```
//! use actinic::{collective::{CollectiveError, Communicator, Group, ReduceOp}, prelude::*};
//!
//! #[remote]
//! struct Learner {
//!     communicator: Communicator,
//! }
//!
//! #[remote]
//! impl Learner {
//!     fn new(group: Group, rank: usize) -> Self {
//!         Self { communicator: group.join(rank) }
//!     }
//!
//!     fn sum(&mut self, mut gradient: Tensor<f32>) -> Result<Tensor<f32>, CollectiveError> {
//!         self.communicator.allreduce(&mut gradient, ReduceOp::Sum)?;
//!         Ok(gradient)
//!     }
//! }
//!
//! let rt = Runtime::init()?;
//! let group = Group::new(3);
//! let learners: Vec<_> = (0..3).map(|rank| Learner::remote(group.clone(), rank)).collect();
//! let sums: Vec<_> = learners.iter().map(|learner| learner.sum(Tensor::ones([1_000]))).collect();
//! assert!(rt.get(&sums)?.iter().all(|sum| *sum == Tensor::full([1_000], 3.0)));
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! # Data and algorithms
//!
//! Barriers and reductions move their data directly. On one host, the ranks read each other's parts in shared memory, which takes about
//! 512 KiB for each rank. Between hosts, each rank streams to the next one, with the cluster's encryption. A waiting rank polls for up to
//! 2 ms, and then sleeps.
//!
//! Broadcasts and gathers take one step through the group's actor; parts over 32 KiB go through the object store. Reductions take that
//! route, too, if the ranks cannot connect to each other: behind a firewall, or if one rank is a driver on another host.
//!
//! A reduction divides the tensor into one [`segment`] for each rank; see [`Algorithm`]. The elements of segment `s` are combined in
//! the order of the ranks `s + 1`, `s + 2`, …, `s`. So the result has the same bits on all ranks, with all algorithms, embedded and
//! on a cluster.
//!
//! # Failures
//!
//! An operation fails if a rank or its connection is lost, or if a rank drops its communicator, is late or calls a different operation. It
//! fails on all ranks that have not completed it. All later operations fail, too, and a tensor that was being reduced has unspecified
//! values. To continue, create a new group. A group also ends with the process that created it.

mod communicator;
mod exchange;
mod member;
mod reduce;
mod relay;
mod ring;
mod route;
mod window;

use std::{ops::Range, time::Duration};

use actinic_actors::collective as core;
pub use actinic_actors::collective::CollectiveError;
use serde::{Deserialize, Serialize};

use self::exchange::{Exchange, ExchangeHandle};
pub use self::{communicator::Communicator, reduce::ReduceOp};
use crate::{options::SchedulingStrategy, Runtime};

/// How a reduction moves data. Both algorithms move `2 (n - 1) / n` of the tensor to each of `n` ranks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Algorithm {
    /// Two steps: each rank reads its segment from all other ranks, and then reads their results. The default if all ranks share memory.
    Direct,
    /// Each rank reads only from the rank before it: `2 (n - 1)` steps (Patarasuk and Yuan, *Bandwidth optimal all-reduce
    /// algorithms for clusters of workstations*, 2009). The default between hosts.
    Ring,
}

/// A fixed number of tasks or actors, the *ranks*, that exchange tensors.
///
/// Pass a clone to each rank, which calls [`Group::join`]. The [module's page](crate::collective) has an example.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Group {
    exchange: ExchangeHandle,
    size: usize,
    timeout: Duration,
    algorithm: Option<Algorithm>,
}

impl Group {
    /// Creates a group with the ranks `0..size`, on the runtime of this thread.
    #[must_use]
    pub fn new(size: usize) -> Self {
        // The group ends with this process anyway. Its actor runs on this node, so that the loss of another node cannot end the group.
        let strategy = match Runtime::current() {
            Ok(runtime) => SchedulingStrategy::NodeAffinity { node: runtime.node_id(), soft: true },
            Err(_) => SchedulingStrategy::default(),
        };
        let concurrency = size.saturating_mul(4).saturating_add(16);
        let exchange = Exchange::options().scheduling_strategy(strategy).max_concurrency(concurrency).remote(size);
        Self { exchange, size, timeout: Duration::from_secs(300), algorithm: None }
    }

    /// How long a rank waits for the others in one step. The default is five minutes. The loss of a rank that has joined is detected
    /// without this timeout.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Overrides the choice of the algorithm.
    #[must_use]
    pub fn algorithm(self, algorithm: Algorithm) -> Self {
        Self { algorithm: Some(algorithm), ..self }
    }

    /// The number of ranks.
    #[must_use]
    pub fn size(&self) -> usize {
        self.size
    }

    /// Ends the waits of all ranks with an error that has this reason. Call it if a task or actor has ended before it could join, since the
    /// others would wait for it until the timeout.
    pub fn abort(&self, reason: impl Into<String>) {
        self.exchange.fail(CollectiveError::Unavailable(reason.into()));
    }

    /// Joins as `rank`, without waiting for the others. If the rank is invalid or taken, operations return that error.
    #[must_use]
    pub fn join(&self, rank: usize) -> Communicator {
        Communicator::new(self.clone(), rank)
    }
}

/// The elements of a tensor of `len` elements that belong to `rank` among `size` ranks. The lengths differ by at most one, and the
/// longer segments come first.
///
/// # Panics
/// If `size` is zero.
#[must_use]
pub fn segment(len: usize, size: usize, rank: usize) -> Range<usize> {
    let short_len = len / size;
    let longer_segments = len % size;
    let start = |rank: usize| rank * short_len + rank.min(longer_segments);
    start(rank)..start(rank + 1)
}

/// The range of piece `number` of `segment`, for pieces of `piece_len` elements. A piece beyond the end of the segment is empty.
fn piece_of(segment: Range<usize>, number: usize, piece_len: usize) -> Range<usize> {
    let start = |number: usize| (segment.start + number * piece_len).min(segment.end);
    start(number)..start(number + 1)
}
