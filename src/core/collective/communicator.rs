//! The operations of one rank.

use std::{fmt, ops::Range};

use super::{
    core::Target,
    member::{Member, Operation},
    piece_of,
    relay::{Round, INLINE_BYTES_MAX, STORED_PIECE_BYTES},
    ring::Ring,
    route::Route,
    segment, window, Algorithm, CollectiveError, Group, ReduceOp,
};
use crate::data::{Element, Tensor};

pub(super) type Outcome<T> = Result<T, CollectiveError>;

/// Lets one rank exchange tensors with the other ranks of its [`Group`]. Dropping the communicator ends the group.
///
/// Operations block, and release the CPU of the calling task while they wait.
pub struct Communicator {
    member: Member,
    route: Option<Route>,
    failure: Option<CollectiveError>,
}

impl fmt::Debug for Communicator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Communicator(rank {} of {})", self.rank(), self.member.group.size)
    }
}

impl Communicator {
    pub(super) fn new(group: Group, rank: usize) -> Self {
        let failure =
            if rank < group.size { None } else { Some(CollectiveError::NoSuchRank { rank, size: group.size }) };
        Self { member: Member::join(group, rank), route: None, failure }
    }

    /// The number of this rank, from 0.
    #[must_use]
    pub fn rank(&self) -> usize {
        self.member.rank
    }

    /// The number of ranks.
    #[must_use]
    pub fn size(&self) -> usize {
        self.member.group.size
    }

    /// Waits until all ranks have called `barrier`.
    ///
    /// # Errors
    /// [`CollectiveError`].
    pub fn barrier(&mut self) -> Outcome<()> {
        self.run(|this| {
            // A barrier is a reduction of no values.
            let operation = Operation::new("barrier".to_owned());
            this.reduce_in_one_step::<u8>(&operation, &mut [], ReduceOp::Max)
        })
    }

    /// Replaces `tensor` by the tensor of the rank `root`, which may have another shape. A large result is a view of the object store.
    ///
    /// # Errors
    /// [`CollectiveError`].
    pub fn broadcast<T: Element>(&mut self, tensor: &mut Tensor<T>, root: usize) -> Outcome<()> {
        self.run(|this| {
            if root >= this.size() {
                return Err(CollectiveError::NoSuchRank { rank: root, size: this.size() });
            }
            let parts = if this.rank() == root {
                let whole = this.member.whole(tensor)?;
                vec![(Target::Others, whole)]
            } else {
                Vec::new()
            };
            let mut received = this.member.relay(&format!("broadcast of {} from rank {root}", T::DTYPE), parts)?;
            // The root receives no tensor; every other rank receives one.
            if let Some(root_tensor) = received.pop() {
                *tensor = root_tensor;
            }
            Ok(())
        })
    }

    /// Returns the tensors of all ranks, in rank order. The shapes may differ. Large results are views of the object store.
    ///
    /// # Errors
    /// [`CollectiveError`].
    pub fn all_gather<T: Element>(&mut self, tensor: &Tensor<T>) -> Outcome<Vec<Tensor<T>>> {
        self.run(|this| this.member.gather(&format!("all_gather of {}", T::DTYPE), tensor))
    }

    /// Combines the tensors of all ranks element by element, and replaces `tensor` by the result. All tensors must have the same shape.
    ///
    /// # Errors
    /// [`CollectiveError`].
    pub fn allreduce<T: Element>(&mut self, tensor: &mut Tensor<T>, op: ReduceOp) -> Outcome<()> {
        let operation = Operation::new(format!("allreduce({op:?}) of {}{:?}", T::DTYPE, tensor.shape()));
        self.run(|this| {
            let receivers = (this.size() - 1).max(1);
            let sent_bytes = tensor.size_bytes().saturating_mul(receivers);
            if sent_bytes <= INLINE_BYTES_MAX {
                return this.reduce_in_one_step(&operation, tensor.make_mut(), op);
            }
            let is_shared = true;
            this.reduce(&operation, tensor, op, is_shared)
        })
    }

    /// As [`Self::allreduce`], but returns only this rank's [`segment`] of the result, with one axis.
    ///
    /// # Errors
    /// [`CollectiveError`].
    pub fn reduce_scatter<T: Element>(&mut self, mut tensor: Tensor<T>, op: ReduceOp) -> Outcome<Tensor<T>> {
        let operation = Operation::new(format!("reduce_scatter({op:?}) of {}{:?}", T::DTYPE, tensor.shape()));
        let is_shared = false;
        self.run(|this| this.reduce(&operation, &mut tensor, op, is_shared))?;
        let own_segment = segment(tensor.len(), self.size(), self.rank());
        Ok(tensor.as_slice()[own_segment].to_vec().into())
    }

    /// Runs an operation. Its failure is reported to the other ranks, and remembered.
    fn run<R>(&mut self, operation: impl FnOnce(&mut Self) -> Outcome<R>) -> Outcome<R> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        // This failure stays if the operation panics between two steps.
        self.failure = Some(self.member.lost("an operation has panicked"));
        let outcome = operation(self);
        self.failure = outcome.as_ref().err().cloned();
        match &self.failure {
            Some(CollectiveError::Unavailable(why)) => {
                self.member.group.exchange.fail(self.member.lost(why));
            }
            Some(failure) => {
                self.member.group.exchange.fail(failure.clone());
            }
            None => self.member.on_completed(),
        }
        outcome
    }

    /// The route and the member, borrowed together. The first call chooses the route, in steps that all ranks take.
    fn route_and_member(&mut self, operation: &Operation) -> Outcome<(&mut Route, &mut Member)> {
        let route = match self.route.take() {
            Some(route) => route,
            None => Route::choose(&mut self.member, &operation.text)?,
        };
        Ok((self.route.insert(route), &mut self.member))
    }

    /// Reduces a small tensor: each rank gets the values of all ranks, and reduces all segments itself.
    fn reduce_in_one_step<T: Element>(&mut self, operation: &Operation, values: &mut [T], op: ReduceOp) -> Outcome<()> {
        let len = values.len();
        match self.route_and_member(operation)? {
            (Route::Window(window), member) => {
                window.write(0, values);
                window.step(member, operation)?;
                let by_rank = (0..member.group.size).map(|rank| window.read(rank, 0, len)).collect();
                op.fold_segments(by_rank, values);
            }
            (Route::Streams(neighbours), member) => {
                let by_rank = Ring { neighbours, member, operation }.share(values)?;
                op.fold_segments(by_rank.iter().map(Vec::as_slice).collect(), values);
            }
            (Route::Relayed(_), member) => {
                let by_rank = member.gather(&operation.text, &Tensor::from(values.to_vec()))?;
                op.fold_segments(by_rank.iter().map(Tensor::as_slice).collect(), values);
            }
        }
        Ok(())
    }

    /// Reduces this rank's segment, piece by piece. With `is_shared`, all ranks get the results.
    fn reduce<T: Element>(
        &mut self,
        operation: &Operation,
        tensor: &mut Tensor<T>,
        op: ReduceOp,
        is_shared: bool,
    ) -> Outcome<()> {
        let size = self.size();
        let len = tensor.len();
        match self.route_and_member(operation)? {
            (Route::Window(window), member) => {
                let piece_len = window::piece_bytes(size) / size_of::<T>();
                for pieces in rounds(len, size, piece_len) {
                    window.reduce((member, operation), tensor.make_mut(), &pieces, op, is_shared)?;
                }
                Ok(())
            }
            (Route::Streams(neighbours), member) => {
                Ring { neighbours, member, operation }.reduce(tensor.make_mut(), op, is_shared)
            }
            (Route::Relayed(algorithm), member) => {
                let piece_len = STORED_PIECE_BYTES / size_of::<T>();
                for pieces in rounds(len, size, piece_len) {
                    let mut round = Round { member, operation: &operation.text, tensor, pieces };
                    match algorithm {
                        Algorithm::Direct => round.direct(op, is_shared)?,
                        Algorithm::Ring => round.ring(op, is_shared)?,
                    }
                }
                Ok(())
            }
        }
    }
}

/// The rounds of a reduction of `len` elements among `size` ranks. A round has one piece of each rank's segment.
fn rounds(len: usize, size: usize, piece_len: usize) -> impl Iterator<Item = Vec<Range<usize>>> {
    let longest_segment = segment(len, size, 0);
    let count = longest_segment.len().div_ceil(piece_len).max(1);
    (0..count).map(move |round| {
        let segments = (0..size).map(|rank| segment(len, size, rank));
        segments.map(|segment| piece_of(segment, round, piece_len)).collect()
    })
}
