//! The operations of one rank.

use std::{fmt, ops::Range};

use super::{
    core::Target,
    exchange::{Elements, Part},
    round::Round,
    segment,
    window::Windows,
    Algorithm, CollectiveError, Group, ReduceOp,
};
use crate::{
    data::{Bytes, Element, Tensor},
    error::TaskError,
    object_ref::ObjectRef,
    util::presence::Presence,
    Runtime,
};

/// Parts up to this size travel within the messages of a step.
const INLINE_BYTES_MAX: usize = 32 << 10;
/// Without windows, a reduction handles this much of each segment at a time. So its use of the object store has a bound.
const STORED_PIECE_BYTES: usize = 16 << 20;
/// The size of a slot of a window. The slots of a few ranks stay in the processor's cache.
const WINDOW_SLOT_BYTES: usize = 4 << 20;

pub(super) type Outcome<T> = Result<T, CollectiveError>;

/// One rank of a [`Group`]. Dropping it ends the group.
///
/// Operations block, and release the CPU of the calling task while they wait.
pub struct Communicator {
    group: Group,
    rank: usize,
    /// Chosen in the first large reduction.
    algorithm: Option<Algorithm>,
    windows: Option<Windows>,
    failure: Option<CollectiveError>,
    _presence: Presence,
}

impl fmt::Debug for Communicator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Communicator(rank {} of {})", self.rank, self.group.size)
    }
}

impl Communicator {
    pub(super) fn new(group: Group, rank: usize) -> Self {
        let presence = Presence::new();
        group.exchange.join(rank, presence.object());
        let failure = (rank >= group.size).then_some(CollectiveError::NoSuchRank { rank, size: group.size });
        Self { group, rank, algorithm: None, windows: None, failure, _presence: presence }
    }

    /// This rank.
    #[must_use]
    pub fn rank(&self) -> usize {
        self.rank
    }

    /// The number of ranks.
    #[must_use]
    pub fn size(&self) -> usize {
        self.group.size
    }

    /// Waits until all ranks have called it.
    ///
    /// # Errors
    /// [`CollectiveError`].
    pub fn barrier(&mut self) -> Outcome<()> {
        self.run(|this| this.step::<u8>("barrier", Vec::new()).map(drop))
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
            let parts = if this.rank == root { vec![(Target::Others, this.whole(tensor)?)] } else { Vec::new() };
            let received = this.step(&format!("broadcast of {} from rank {root}", T::DTYPE), parts)?;
            received.into_iter().for_each(|of_root| *tensor = of_root);
            Ok(())
        })
    }

    /// Returns the tensors of all ranks, in their order. The shapes may differ. Large results are views of the object store.
    ///
    /// # Errors
    /// [`CollectiveError`].
    pub fn all_gather<T: Element>(&mut self, tensor: &Tensor<T>) -> Outcome<Vec<Tensor<T>>> {
        self.run(|this| this.gather(&format!("all_gather of {}", T::DTYPE), tensor))
    }

    /// Combines the tensors of all ranks element by element, and replaces `tensor` by the result. All have the same shape.
    ///
    /// # Errors
    /// [`CollectiveError`].
    pub fn allreduce<T: Element>(&mut self, tensor: &mut Tensor<T>, op: ReduceOp) -> Outcome<()> {
        let operation = format!("allreduce({op:?}) of {}{:?}", T::DTYPE, tensor.shape());
        self.run(|this| {
            if tensor.size_bytes().saturating_mul(this.size() - 1) <= INLINE_BYTES_MAX {
                return this.reduce_in_one_step(&operation, tensor, op);
            }
            this.reduce(&operation, tensor, op, true)
        })
    }

    /// As [`Self::allreduce`], but returns only this rank's [`segment`] of the result, with one axis.
    ///
    /// # Errors
    /// [`CollectiveError`].
    pub fn reduce_scatter<T: Element>(&mut self, mut tensor: Tensor<T>, op: ReduceOp) -> Outcome<Tensor<T>> {
        let operation = format!("reduce_scatter({op:?}) of {}{:?}", T::DTYPE, tensor.shape());
        self.run(|this| this.reduce(&operation, &mut tensor, op, false))?;
        Ok(tensor.as_slice()[segment(tensor.len(), self.size(), self.rank)].to_vec().into())
    }

    /// Runs an operation. Its failure is reported to the other ranks, and remembered.
    fn run<R>(&mut self, operation: impl FnOnce(&mut Self) -> Outcome<R>) -> Outcome<R> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        // Stays if the operation panics between two steps.
        self.failure = Some(self.lost("an operation has panicked"));
        let outcome = operation(self);
        self.failure = outcome.as_ref().err().cloned();
        if let Some(failure) = &self.failure {
            self.group.exchange.fail(failure.clone());
        }
        outcome
    }

    /// In the first large reduction, the ranks try to map each other's windows. If all can, they are on one host.
    fn choose_algorithm(&mut self, operation: &str) -> Outcome<Algorithm> {
        if let Some(algorithm) = self.algorithm {
            return Ok(algorithm);
        }
        let operation = &self
            .group
            .algorithm
            .map_or(operation.to_owned(), |chosen| format!("{operation}, with the algorithm {chosen:?}"));
        let created = Windows::create(self.window_piece_bytes() * (self.size() - 1).max(1));
        let mut windows = created.ok().filter(|_| self.group.algorithm != Some(Algorithm::Ring));
        let own = [&[shared_memory_id()?], &windows.as_ref().map(Windows::address).unwrap_or_default()[..]].concat();
        let (all, mut is_one_host) = (self.gather(operation, &Tensor::from(own.clone()))?, true);
        for other in &all {
            let [memory, process, descriptor, token] = *other.as_slice() else { continue };
            is_one_host &= memory == own[0];
            windows = windows
                .and_then(|mut own| (is_one_host && own.open([process, descriptor, token]).is_ok()).then_some(own));
        }
        let mapped = self.gather(operation, &Tensor::from(vec![u8::from(windows.is_some())]))?;
        self.windows = windows.filter(|_| mapped.iter().all(|has_all| has_all.item() == Some(1)));
        let usual = if is_one_host { Algorithm::Direct } else { Algorithm::Ring };
        Ok(*self.algorithm.insert(self.group.algorithm.unwrap_or(usual)))
    }

    /// A slot has one piece for each other rank.
    fn window_piece_bytes(&self) -> usize {
        (WINDOW_SLOT_BYTES / (self.size() - 1).max(1)).next_multiple_of(64 << 10)
    }

    fn gather<T: Element>(&self, operation: &str, tensor: &Tensor<T>) -> Outcome<Vec<Tensor<T>>> {
        let mut all = self.step(operation, vec![(Target::Others, self.whole(tensor)?)])?;
        all.insert(self.rank, tensor.clone());
        Ok(all)
    }

    /// For small tensors: each rank reduces all segments.
    fn reduce_in_one_step<T: Element>(&self, operation: &str, tensor: &mut Tensor<T>, op: ReduceOp) -> Outcome<()> {
        let (all, size) = (self.gather(operation, tensor)?, self.size());
        for owner in 0..size {
            let range = segment(tensor.len(), size, owner);
            let of = |rank: usize| &all[rank % size].as_slice()[range.clone()];
            let result = &mut tensor.make_mut()[range.clone()];
            result.copy_from_slice(of(owner));
            op.fold(&(owner + 1..owner + size).map(of).collect::<Vec<_>>(), result);
        }
        Ok(())
    }

    /// Reduces this rank's segment, piece by piece. With `is_shared`, all ranks get the results.
    fn reduce<T: Element>(
        &mut self,
        operation: &str,
        tensor: &mut Tensor<T>,
        op: ReduceOp,
        is_shared: bool,
    ) -> Outcome<()> {
        let algorithm = self.choose_algorithm(operation)?;
        let piece_bytes = if self.windows.is_some() { self.window_piece_bytes() } else { STORED_PIECE_BYTES };
        let (len, size, piece) = (tensor.len(), self.size(), piece_bytes / size_of::<T>());
        for offset in (0..segment(len, size, 0).len().max(1)).step_by(piece) {
            let cut = |all: Range<usize>| (all.start + offset).min(all.end)..(all.start + offset + piece).min(all.end);
            let pieces: Vec<_> = (0..size).map(|rank| cut(segment(len, size, rank))).collect();
            let mut round = Round { communicator: self, operation, tensor, pieces };
            match algorithm {
                Algorithm::Direct => round.direct(op, is_shared)?,
                Algorithm::Ring => round.ring(op, is_shared)?,
            }
        }
        Ok(())
    }

    /// Sends ranges of a tensor in one step. The caller drops the results before its next step, since they may view windows.
    pub(super) fn send_ranges<T: Element>(
        &mut self,
        operation: &str,
        tensor: &Tensor<T>,
        ranges: impl Iterator<Item = (Target, Range<usize>)>,
    ) -> Outcome<Vec<Tensor<T>>> {
        let mut parts = Vec::new();
        for (target, range) in ranges {
            let bytes = tensor.to_bytes().slice(range.start * size_of::<T>()..range.end * size_of::<T>());
            let elements = match &mut self.windows {
                Some(windows) => Elements::InWindow { rank: self.rank, place: windows.write(&bytes) },
                None => self.copy(bytes)?,
            };
            parts.push((target, Part { shape: vec![range.len()], elements }));
        }
        self.windows.iter_mut().for_each(Windows::advance);
        self.step(operation, parts)
    }

    /// Sends parts, waits for all ranks, and returns the parts for this rank in the order of their senders.
    fn step<T: Element>(&self, operation: &str, parts: Vec<(Target, Part)>) -> Outcome<Vec<Tensor<T>>> {
        let Group { exchange, timeout, .. } = &self.group;
        let answer = exchange.step(self.rank, operation, parts);
        let received = match answer.get_timeout(*timeout) {
            Err(error) if error.is_timeout() => {
                exchange.time_out(self.rank, *timeout);
                answer.get_timeout((*timeout).max(std::time::Duration::from_secs(10)))?
            }
            received => received?,
        };
        let parts = received.0?;
        let stored: Vec<ObjectRef<Bytes>> = parts.iter().filter_map(Part::object).collect();
        let mut stored = crate::get(&stored).map_err(|error| self.unreadable(operation, &error))?.into_iter();
        let tensors = parts.into_iter().map(|part| {
            let bytes = match part.elements {
                Elements::Inline(bytes) => bytes,
                Elements::Stored(_) => stored.next().unwrap_or_default(),
                Elements::InWindow { rank, place } => {
                    self.windows.as_ref().map(|windows| windows.view(rank, place).into()).unwrap_or_default()
                }
            };
            Tensor::from_bytes(part.shape, bytes.into()).map_err(|error| self.lost(error))
        });
        tensors.collect()
    }

    /// A part cannot be read, mostly because its sender was lost. A further step returns the group's failure, which names that rank.
    fn unreadable(&self, operation: &str, error: &TaskError) -> CollectiveError {
        let failure = self.lost(format_args!("it cannot read a part: {error}"));
        self.group.exchange.fail(failure.clone());
        let answer = self.group.exchange.step(self.rank, operation, Vec::<(Target, Part)>::new());
        answer.get_timeout(self.group.timeout).ok().and_then(|answer| answer.0.err()).unwrap_or(failure)
    }

    fn whole<T: Element>(&self, tensor: &Tensor<T>) -> Outcome<Part> {
        Ok(Part { shape: tensor.shape().to_vec(), elements: self.copy(tensor.to_bytes())? })
    }

    /// Copies elements. The result keeps no reference to the tensor, since the next write would then copy all of it.
    fn copy(&self, bytes: bytes::Bytes) -> Outcome<Elements> {
        if bytes.len() <= INLINE_BYTES_MAX {
            return Ok(Elements::Inline(Bytes::copy_from_slice(&bytes)));
        }
        // A value below the limit of the object store is kept as it is.
        let is_kept = bytes.len() <= actinic_actors::runtime::engine::INLINE_BYTES_MAX;
        let bytes = if is_kept { Bytes::copy_from_slice(&bytes) } else { bytes.into() };
        Ok(Elements::Stored(crate::put(bytes).map_err(|error| self.lost(error))?))
    }

    fn lost(&self, reason: impl fmt::Display) -> CollectiveError {
        CollectiveError::RankLost { rank: self.rank, reason: reason.to_string() }
    }
}

impl Part {
    fn object(&self) -> Option<ObjectRef<Bytes>> {
        match &self.elements {
            Elements::Inline(_) | Elements::InWindow { .. } => None,
            Elements::Stored(object) => Some(object.clone()),
        }
    }
}

/// A number that is equal in processes that share the memory of their object stores.
fn shared_memory_id() -> Result<u64, TaskError> {
    let runtime = Runtime::current()?;
    let (node, nodes) = (runtime.node_id(), runtime.list_nodes().unwrap_or_default());
    Ok(nodes.iter().find(|info| info.spec.id == node).and_then(|info| info.spec.shared_memory).unwrap_or(node.0 as u64))
}
