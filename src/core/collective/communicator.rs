//! The operations of one rank.

use std::fmt;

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

/// Lets one rank exchange tensors with the others of its [`Group`]. Dropping it ends the group.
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
        let failure = (rank >= group.size).then_some(CollectiveError::NoSuchRank { rank, size: group.size });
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

    /// Waits until all ranks have called it.
    ///
    /// # Errors
    /// [`CollectiveError`].
    pub fn barrier(&mut self) -> Outcome<()> {
        self.run(|this| this.reduce_in_one_step::<u8>(&Operation::new("barrier".to_owned()), &mut [], ReduceOp::Max))
    }

    /// Replaces `tensor` by that of the rank `root`, which may have another shape. A large result is a view of the object store.
    ///
    /// # Errors
    /// [`CollectiveError`].
    pub fn broadcast<T: Element>(&mut self, tensor: &mut Tensor<T>, root: usize) -> Outcome<()> {
        self.run(|this| {
            if root >= this.size() {
                return Err(CollectiveError::NoSuchRank { rank: root, size: this.size() });
            }
            let parts =
                if this.rank() == root { vec![(Target::Others, this.member.whole(tensor)?)] } else { Vec::new() };
            let received = this.member.relay(&format!("broadcast of {} from rank {root}", T::DTYPE), parts)?;
            for of_root in received {
                *tensor = of_root;
            }
            Ok(())
        })
    }

    /// Returns the tensors of all ranks, in their order. The shapes may differ. Large results are views of the object store.
    ///
    /// # Errors
    /// [`CollectiveError`].
    pub fn all_gather<T: Element>(&mut self, tensor: &Tensor<T>) -> Outcome<Vec<Tensor<T>>> {
        self.run(|this| this.member.gather(&format!("all_gather of {}", T::DTYPE), tensor))
    }

    /// Combines the tensors of all ranks element by element, and replaces `tensor` by the result. All have the same shape.
    ///
    /// # Errors
    /// [`CollectiveError`].
    pub fn allreduce<T: Element>(&mut self, tensor: &mut Tensor<T>, op: ReduceOp) -> Outcome<()> {
        let operation = Operation::new(format!("allreduce({op:?}) of {}{:?}", T::DTYPE, tensor.shape()));
        self.run(|this| {
            if tensor.size_bytes().saturating_mul((this.size() - 1).max(1)) <= INLINE_BYTES_MAX {
                return this.reduce_in_one_step(&operation, tensor.make_mut(), op);
            }
            this.reduce(&operation, tensor, op, true)
        })
    }

    /// As [`Self::allreduce`], but returns only this rank's [`segment`] of the result, with one axis.
    ///
    /// # Errors
    /// [`CollectiveError`].
    pub fn reduce_scatter<T: Element>(&mut self, mut tensor: Tensor<T>, op: ReduceOp) -> Outcome<Tensor<T>> {
        let operation = Operation::new(format!("reduce_scatter({op:?}) of {}{:?}", T::DTYPE, tensor.shape()));
        self.run(|this| this.reduce(&operation, &mut tensor, op, false))?;
        Ok(tensor.as_slice()[segment(tensor.len(), self.size(), self.rank())].to_vec().into())
    }

    /// Runs an operation. Its failure is reported to the other ranks, and remembered.
    fn run<R>(&mut self, operation: impl FnOnce(&mut Self) -> Outcome<R>) -> Outcome<R> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        // Stays if the operation panics between two steps.
        self.failure = Some(self.member.lost("an operation has panicked"));
        let outcome = operation(self);
        self.failure = outcome.as_ref().err().cloned();
        match &self.failure {
            Some(CollectiveError::Unavailable(why)) => drop(self.member.group.exchange.fail(self.member.lost(why))),
            Some(failure) => drop(self.member.group.exchange.fail(failure.clone())),
            None => self.member.on_completed(),
        }
        outcome
    }

    fn with_route(&mut self, operation: &Operation) -> Outcome<(&mut Route, &mut Member)> {
        let route = self.route.take().map_or_else(|| Route::choose(&mut self.member, &operation.text), Ok)?;
        Ok((self.route.insert(route), &mut self.member))
    }

    /// For small tensors: each rank gets all values, and reduces all segments.
    fn reduce_in_one_step<T: Element>(&mut self, operation: &Operation, values: &mut [T], op: ReduceOp) -> Outcome<()> {
        let len = values.len();
        match self.with_route(operation)? {
            (Route::Window(window), member) => {
                window.write(0, values);
                window.step(member, operation)?;
                op.fold_segments((0..member.group.size).map(|rank| window.read(rank, 0, len)).collect(), values);
            }
            (Route::Streams(neighbours), member) => {
                let all = Ring { neighbours, member, operation }.share(values)?;
                op.fold_segments(all.iter().map(Vec::as_slice).collect(), values);
            }
            (Route::Relayed(_), member) => {
                let all = member.gather(&operation.text, &Tensor::from(values.to_vec()))?;
                op.fold_segments(all.iter().map(Tensor::as_slice).collect(), values);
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
        let rounds = |piece_bytes: usize| {
            let piece_len = piece_bytes / size_of::<T>();
            let pieces = move |round| {
                (0..size).map(|rank| piece_of(segment(len, size, rank), round, piece_len)).collect::<Vec<_>>()
            };
            (0..segment(len, size, 0).len().div_ceil(piece_len).max(1)).map(pieces)
        };
        match self.with_route(operation)? {
            (Route::Window(window), member) => rounds(window::piece_bytes(size))
                .try_for_each(|pieces| window.reduce((member, operation), tensor.make_mut(), &pieces, op, is_shared)),
            (Route::Streams(neighbours), member) => {
                Ring { neighbours, member, operation }.reduce(tensor.make_mut(), op, is_shared)
            }
            (Route::Relayed(algorithm), member) => rounds(STORED_PIECE_BYTES).try_for_each(|pieces| {
                let mut round = Round { member, operation: &operation.text, tensor, pieces };
                match algorithm {
                    Algorithm::Direct => round.direct(op, is_shared),
                    Algorithm::Ring => round.ring(op, is_shared),
                }
            }),
        }
    }
}
