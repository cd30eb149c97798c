//! Steps through the group's actor. Large parts go through the object store.

use std::ops::Range;

use super::{
    communicator::Outcome,
    core::Target,
    exchange::{Elements, Part},
    member::Member,
    ReduceOp,
};
use crate::{
    data::{Bytes, Element, Tensor},
    object_ref::ObjectRef,
};

/// Parts up to this size travel within the messages of a step.
pub(super) const INLINE_BYTES_MAX: usize = 32 << 10;
/// A reduction handles this many bytes of each segment at a time, which bounds its use of the object store.
pub(super) const STORED_PIECE_BYTES: usize = 16 << 20;

impl Member {
    /// Sends parts, waits for all ranks, and returns the parts for this rank in the order of their senders.
    pub(super) fn relay<T: Element>(&mut self, operation: &str, parts: Vec<(Target, Part)>) -> Outcome<Vec<Tensor<T>>> {
        let parts = self.exchange(operation, parts)?;
        let objects: Vec<ObjectRef<Bytes>> = parts.iter().filter_map(Part::object).collect();
        let unreadable = |error| self.on_broken(self.rank, format_args!("it cannot read a part: {error}"));
        let mut stored = crate::get(&objects).map_err(unreadable)?.into_iter();
        let tensors = parts.into_iter().map(|part| {
            let bytes = match part.elements {
                Elements::Inline(bytes) => bytes,
                // `stored` has one value for each stored part, in the same order.
                Elements::Stored(_) => stored.next().unwrap_or_default(),
            };
            Tensor::from_bytes(part.shape, bytes.into()).map_err(|error| self.lost(error))
        });
        tensors.collect()
    }

    pub(super) fn gather<T: Element>(&mut self, operation: &str, tensor: &Tensor<T>) -> Outcome<Vec<Tensor<T>>> {
        let part = self.whole(tensor)?;
        let mut by_rank = self.relay(operation, vec![(Target::Others, part)])?;
        by_rank.insert(self.rank, tensor.clone());
        Ok(by_rank)
    }

    /// Copies the whole tensor into one part.
    pub(super) fn whole<T: Element>(&self, tensor: &Tensor<T>) -> Outcome<Part> {
        let shape = tensor.shape().to_vec();
        let elements = self.copy(tensor.to_bytes())?;
        Ok(Part { shape, elements })
    }

    /// Copies elements. The result keeps no reference to the tensor, since the next write would otherwise copy the whole tensor.
    fn copy(&self, bytes: bytes::Bytes) -> Outcome<Elements> {
        if bytes.len() <= INLINE_BYTES_MAX {
            return Ok(Elements::Inline(Bytes::copy_from_slice(&bytes)));
        }
        // `put` does not copy a value that is too small for the object store, so such a value is copied here.
        let is_kept = bytes.len() <= actinic_actors::runtime::engine::INLINE_BYTES_MAX;
        let bytes = if is_kept { Bytes::copy_from_slice(&bytes) } else { bytes.into() };
        let object = crate::put(bytes).map_err(|error| self.lost(error))?;
        Ok(Elements::Stored(object))
    }
}

impl Part {
    fn object(&self) -> Option<ObjectRef<Bytes>> {
        match &self.elements {
            Elements::Inline(_) => None,
            Elements::Stored(object) => Some(object.clone()),
        }
    }
}

/// A reduction of one piece of each segment.
pub(super) struct Round<'a, T: Element> {
    pub(super) member: &'a mut Member,
    pub(super) operation: &'a str,
    pub(super) tensor: &'a mut Tensor<T>,
    /// The elements of each rank's piece.
    pub(super) pieces: Vec<Range<usize>>,
}

impl<T: Element> Round<'_, T> {
    /// Sends each of these pieces to its target, in one step.
    fn send(&mut self, pieces: impl IntoIterator<Item = (Target, usize)>) -> Outcome<Vec<Tensor<T>>> {
        let mut parts = Vec::new();
        for (target, piece) in pieces {
            let range = &self.pieces[piece];
            let start = range.start * size_of::<T>();
            let end = range.end * size_of::<T>();
            let bytes = self.tensor.to_bytes().slice(start..end);
            let elements = self.member.copy(bytes)?;
            parts.push((target, Part { shape: vec![range.len()], elements }));
        }
        self.member.relay(self.operation, parts)
    }

    fn piece(&mut self, rank: usize) -> &mut [T] {
        &mut self.tensor.make_mut()[self.pieces[rank].clone()]
    }

    pub(super) fn direct(&mut self, op: ReduceOp, is_shared: bool) -> Outcome<()> {
        let rank = self.member.rank;
        let size = self.pieces.len();
        let others = (0..size).filter(|other| *other != rank);
        let mut received = self.send(others.clone().map(|other| (Target::Rank(other), other)))?;
        // The pieces are combined in the order of their senders, beginning with the rank after this one.
        received.rotate_left(rank);
        let slices: Vec<_> = received.iter().map(Tensor::as_slice).collect();
        op.fold(&slices, self.piece(rank));
        if is_shared {
            let results = self.send([(Target::Others, rank)])?;
            for (other, result) in others.zip(results) {
                self.piece(other).copy_from_slice(result.as_slice());
            }
        }
        Ok(())
    }

    /// In step `k`, rank `r` sends piece `r - 1 - k` to rank `r + 1`. After `n - 1` steps it has the result of piece `r`, which
    /// then goes around the ring.
    pub(super) fn ring(&mut self, op: ReduceOp, is_shared: bool) -> Outcome<()> {
        let rank = self.member.rank;
        let size = self.pieces.len();
        let behind = |steps: usize| (rank + 2 * size - steps) % size;
        let laps = if is_shared { 2 } else { 1 };
        let next_rank = (rank + 1) % size;
        for step in 0..(size - 1) * laps {
            let arrivals = self.send([(Target::Rank(next_rank), behind(step + 1))])?;
            // Exactly one piece arrives, from the previous rank.
            for received in arrivals {
                let piece = self.piece(behind(step + 2));
                let is_first_lap = step < size - 1;
                if is_first_lap {
                    op.fold(&[received.as_slice()], piece);
                } else {
                    piece.copy_from_slice(received.as_slice());
                }
            }
        }
        Ok(())
    }
}
