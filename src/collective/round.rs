//! The two algorithms of a reduction, for one piece of each segment.

use std::ops::Range;

use super::{communicator::Outcome, core::Target, Communicator, ReduceOp};
use crate::data::{Element, Tensor};

pub(super) struct Round<'a, T: Element> {
    pub(super) communicator: &'a mut Communicator,
    pub(super) operation: &'a str,
    pub(super) tensor: &'a mut Tensor<T>,
    /// The elements of each rank's piece.
    pub(super) pieces: Vec<Range<usize>>,
}

impl<T: Element> Round<'_, T> {
    /// Sends each of these pieces to its target, in one step. The results must be dropped before the next step.
    fn send(&mut self, pieces: impl IntoIterator<Item = (Target, usize)>) -> Outcome<Vec<Tensor<T>>> {
        let ranges = pieces.into_iter().map(|(target, piece)| (target, self.pieces[piece].clone()));
        self.communicator.send_ranges(self.operation, self.tensor, ranges)
    }

    fn piece(&mut self, rank: usize) -> &mut [T] {
        &mut self.tensor.make_mut()[self.pieces[rank].clone()]
    }

    pub(super) fn direct(&mut self, op: ReduceOp, is_shared: bool) -> Outcome<()> {
        let (rank, size) = (self.communicator.rank(), self.pieces.len());
        let others = (0..size).filter(|other| *other != rank);
        let mut received = self.send(others.clone().map(|other| (Target::Rank(other), other)))?;
        received.rotate_left(rank);
        op.fold(&received.iter().map(Tensor::as_slice).collect::<Vec<_>>(), self.piece(rank));
        drop(received);
        if is_shared {
            for (other, result) in others.zip(self.send([(Target::Others, rank)])?) {
                self.piece(other).copy_from_slice(result.as_slice());
            }
        }
        Ok(())
    }

    /// In step `k`, rank `r` sends piece `r - 1 - k` to rank `r + 1`. After `n - 1` steps it has the result of piece `r`, which
    /// then goes around the ring.
    pub(super) fn ring(&mut self, op: ReduceOp, is_shared: bool) -> Outcome<()> {
        let (rank, size) = (self.communicator.rank(), self.pieces.len());
        let behind = |steps: usize| (rank + 2 * size - steps) % size;
        for step in 0..(size - 1) * if is_shared { 2 } else { 1 } {
            for received in self.send([(Target::Rank((rank + 1) % size), behind(step + 1))])? {
                let piece = self.piece(behind(step + 2));
                if step < size - 1 {
                    op.fold(&[received.as_slice()], piece);
                } else {
                    piece.copy_from_slice(received.as_slice());
                }
            }
        }
        Ok(())
    }
}
