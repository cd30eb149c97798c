//! What a loop gets from the trainer: its rank, its data, the collective operations, reports and checkpoints.

use std::{collections::BTreeMap, ops::Range};

use actinic::{
    collective::{segment, CollectiveError, Communicator, ReduceOp},
    data::Element,
    library::codec::in_key_order,
    Bytes, Tensor,
};
use fastrand::Rng;
use serde::{de::DeserializeOwned, Serialize};

use super::{
    check_cancel,
    checkpoint::{encode, invalid},
    inbox::{request, InboxHandle, Message, Save, Stage, Unwritten},
    manifest::{Encoding, Kind},
    part::{Digest, CHUNK_BYTES, SMALL_BYTES_MAX},
    rank::{Activity, Attempt, Seat},
    restorer::Restorer,
    saver::Saver,
    Report, TrainError,
};

/// Gives a training loop its rank, its share of the data, checkpoints, and operations together with the other ranks.
///
/// All ranks must make the same collective calls, such as [`Worker::allreduce`], in the same order.
///
/// If the group breaks, each operation returns an error. Pass it on with `?`; the trainer finds the cause.
#[derive(Debug)]
pub struct Worker {
    communicator: Communicator,
    inbox: InboxHandle,
    saver: Saver,
    pub(crate) restorer: Option<Restorer>,
    failure: Option<CollectiveError>,
    activity: Activity,
    /// The step of the last `save`, and the number of earlier ones with that step.
    last_save: Option<(u64, u64)>,
    #[cfg_attr(not(feature = "python"), expect(dead_code, reason = "only a loop in Python reads it"))]
    pub(crate) attempt: Attempt,
}

/// The share of one rank in one step.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Batch {
    /// The indices of the samples. If the step has no sample for this rank, the batch has one sample of another rank, and the weight 0.
    pub samples: Vec<usize>,
    /// The batch's fraction of the step's samples. Multiply the batch's mean gradient by it; the sum over the ranks is the step's mean.
    pub weight: f32,
}

fn to_map(metrics: &[(&str, f64)]) -> BTreeMap<String, f64> {
    metrics.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect()
}

impl Worker {
    pub(super) fn new(seat: Seat, activity: Activity) -> Self {
        Self {
            communicator: seat.group.join(seat.rank),
            saver: Saver::new(seat.inbox.clone(), seat.rank),
            restorer: seat.start.map(|start| Restorer::new(start, seat.inbox.clone())),
            inbox: seat.inbox,
            failure: None,
            last_save: None,
            activity,
            attempt: seat.attempt,
        }
    }

    /// Leaves the group, and finishes the part that is being written. Returns the error of a failed collective operation, if there was one.
    pub(super) fn leave(self) -> Option<CollectiveError> {
        let Self { communicator, mut saver, activity, failure, .. } = self;
        drop(communicator);
        // This fails only if the group has ended.
        let _ = activity.operation(|| saver.wait_for(Stage::Written));
        failure
    }

    /// Finishes the part that is being written, before its source ends.
    #[cfg(feature = "python")]
    pub(crate) fn finish_writing(&mut self) {
        let _ = self.activity.operation(|| self.saver.wait_for(Stage::Written));
    }

    #[cfg(feature = "arrow")]
    pub(crate) fn activity(&self) -> Activity {
        self.activity.clone()
    }

    /// The number of this rank. The first rank is 0.
    #[must_use]
    pub fn rank(&self) -> usize {
        self.communicator.rank()
    }

    /// The number of ranks in the present group.
    #[must_use]
    pub fn size(&self) -> usize {
        self.communicator.size()
    }

    /// This rank's part of `len` items, such as files or samples to evaluate. Each item belongs to one rank, and the lengths of the parts
    /// differ by at most one.
    #[must_use]
    pub fn shard(&self, len: usize) -> Range<usize> {
        segment(len, self.size(), self.rank())
    }

    /// Iterates over this rank's batches of one epoch.
    ///
    /// It shuffles `len` samples by `seed`, and cuts them into steps of `batch` samples *for all ranks together*. The last step has the
    /// remaining samples.
    ///
    /// All ranks get the same number of steps. The samples of a step do not depend on the size of the group, so a new group can
    /// `skip` the steps before its checkpoint.
    ///
    /// # Examples
    ///
    /// ```
    /// use actinic::prelude::*;
    /// use actinic_train::{Failure, TrainLoop, Trainer, Worker};
    ///
    /// /// Returns the number of samples that rank 0 gets in each step.
    /// #[derive(Clone, serde::Serialize, serde::Deserialize)]
    /// struct BatchSizes;
    ///
    /// impl TrainLoop for BatchSizes {
    ///     type Output = Vec<usize>;
    ///
    ///     fn run(&self, worker: &mut Worker) -> Result<Vec<usize>, Failure> {
    ///         let batches = worker.batches(10, 4, 0);
    ///         Ok(batches.map(|batch| batch.samples.len()).collect())
    ///     }
    /// }
    /// actinic_train::register!(BatchSizes);
    ///
    /// let _rt = Runtime::init()?;
    /// let finished = Trainer::new(2).run(&BatchSizes)?;
    /// assert_eq!(finished.output, Some(vec![2, 2, 1])); // its half of steps with 4, 4 and 2 samples
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Panics
    /// If `batch` is zero.
    pub fn batches(
        &self,
        len: usize,
        batch: usize,
        seed: u64,
    ) -> impl ExactSizeIterator<Item = Batch> + 'static + use<> {
        assert!(batch > 0, "a batch needs at least one sample");
        let rank = self.rank();
        let size = self.size();
        let mut order: Vec<usize> = (0..len).collect();
        Rng::with_seed(seed).shuffle(&mut order);
        (0..len).step_by(batch).map(move |start| {
            let end = start.saturating_add(batch).min(len);
            let step = &order[start..end];
            let own = &step[segment(step.len(), size, rank)];
            let samples = if own.is_empty() { &step[..1] } else { own };
            Batch { samples: samples.to_vec(), weight: own.len() as f32 / step.len() as f32 }
        })
    }

    /// Combines the tensors of all ranks element by element, such as their gradients. The result has the same bits on all ranks.
    ///
    /// # Examples
    ///
    /// ```
    /// use actinic::{collective::ReduceOp, prelude::*};
    /// use actinic_train::{Failure, TrainLoop, Trainer, Worker};
    ///
    /// #[derive(Clone, serde::Serialize, serde::Deserialize)]
    /// struct SumGradients;
    ///
    /// impl TrainLoop for SumGradients {
    ///     type Output = Vec<f32>;
    ///
    ///     fn run(&self, worker: &mut Worker) -> Result<Vec<f32>, Failure> {
    ///         let mut gradient = Tensor::from(vec![1.0, 10.0 * worker.rank() as f32]);
    ///         worker.allreduce(&mut gradient, ReduceOp::Sum)?;
    ///         Ok(gradient.into_vec())
    ///     }
    /// }
    /// actinic_train::register!(SumGradients);
    ///
    /// let _rt = Runtime::init()?;
    /// let finished = Trainer::new(3).run(&SumGradients)?;
    /// assert_eq!(finished.output, Some(vec![3.0, 30.0]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// If the group is broken.
    pub fn allreduce<T: Element>(&mut self, tensor: &mut Tensor<T>, op: ReduceOp) -> Result<(), TrainError> {
        self.collective(|communicator| communicator.allreduce(tensor, op))
    }

    /// The sum of one number of each rank, such as its weighted loss.
    ///
    /// # Errors
    /// If the group is broken.
    pub fn sum(&mut self, value: f64) -> Result<f64, TrainError> {
        let mut tensor = Tensor::from(vec![value]);
        self.allreduce(&mut tensor, ReduceOp::Sum)?;
        Ok(tensor.as_slice()[0])
    }

    /// Replaces `tensor` with the tensor of the rank `root`.
    ///
    /// # Errors
    /// If the group is broken, or has no such rank.
    pub fn broadcast<T: Element>(&mut self, tensor: &mut Tensor<T>, root: usize) -> Result<(), TrainError> {
        self.collective(|communicator| communicator.broadcast(tensor, root))
    }

    /// The tensors of all ranks, in the order of the ranks.
    ///
    /// # Errors
    /// If the group is broken.
    pub fn all_gather<T: Element>(&mut self, tensor: &Tensor<T>) -> Result<Vec<Tensor<T>>, TrainError> {
        self.collective(|communicator| communicator.all_gather(tensor))
    }

    /// Waits until all ranks have called this method.
    ///
    /// # Errors
    /// If the group is broken.
    pub fn barrier(&mut self) -> Result<(), TrainError> {
        self.collective(Communicator::barrier)
    }

    /// Returns this rank's state in the checkpoint from which this group starts. `None` if there is no such checkpoint.
    ///
    /// After [`Worker::save`], each rank gets the state of rank 0. After [`Worker::save_per_rank`], each rank gets what it has saved.
    ///
    /// [`Trainer::folder`](crate::Trainer::folder) has an example.
    ///
    /// # Errors
    /// If the state has another type than `T`, or if a group of another size has saved it per rank. Use [`Worker::restore_rank`] then.
    pub fn restore<T: DeserializeOwned>(&self) -> Result<Option<T>, TrainError> {
        let Some(restorer) = &self.restorer else { return Ok(None) };
        if !restorer.manifest().kind.per_rank {
            return self.restore_rank(0).map(Some);
        }
        if self.saved_ranks() != self.size() {
            return Err(invalid(format!(
                "it has a state for each of {} ranks, and the group has {}; divide these states with `Worker::restore_rank`",
                self.saved_ranks(),
                self.size()
            )));
        }
        self.restore_rank(self.rank()).map(Some)
    }

    /// The number of ranks that have a state in the checkpoint from which this group starts. It is 0 without a checkpoint, and 1 after
    /// [`Worker::save`].
    #[must_use]
    pub fn saved_ranks(&self) -> usize {
        self.restorer.as_ref().map_or(0, |restorer| restorer.manifest().parts.len())
    }

    /// Returns the state that `rank` has saved in the checkpoint from which this group starts. [`Worker::save_per_rank`] has an example.
    ///
    /// # Errors
    /// If `rank` is not below [`Worker::saved_ranks`], or the state has another type than `T`.
    pub fn restore_rank<T: DeserializeOwned>(&self, rank: usize) -> Result<T, TrainError> {
        let restorer = self.restorer.as_ref().ok_or_else(|| invalid("the group has started without one"))?;
        self.activity.operation(|| restorer.state_of(rank))
    }

    /// Sends metrics to the caller of the trainer, and waits for its callback. Only rank 0 sends, so other ranks may omit the call.
    ///
    /// While a checkpoint is being written, the call does not wait, and the callback gets the report after that checkpoint.
    ///
    /// # Errors
    /// If the group is broken, or the run has ended.
    pub fn report(&mut self, step: u64, metrics: &[(&str, f64)]) -> Result<(), TrainError> {
        self.check()?;
        self.activity.operation(|| {
            if self.rank() == 0 {
                let report = Report { step, metrics: to_map(metrics), checkpoint: None, workers: self.size() };
                request(|| self.inbox.deliver(Message::Report(report)))?;
            }
            Ok(())
        })
    }

    /// Saves rank 0's `state` as the state of all ranks, and [reports](Worker::report) the metrics. Other ranks may omit the call. If one
    /// passes another state, the run fails, since it would restore a state that it has not saved: use [`Worker::save_per_rank`].
    ///
    /// The state must have all that the loop needs to continue: the position, the model and the optimiser. Keep large arrays in [`Tensor`]s
    /// or [`Weights`](crate::Weights); each tensor can have up to 4 GiB.
    ///
    /// The call waits for the previous checkpoint, and copies the state. A state of more than 1 MiB is then written while the loop goes
    /// on, and is reported when it is committed. For a smaller state, the call also does what [`Worker::wait_for_save`] does.
    ///
    /// [`Trainer::folder`](crate::Trainer::folder) has an example.
    ///
    /// # Errors
    /// As [`Worker::report`] and [`Checkpoint::new`](crate::Checkpoint::new).
    pub fn save<T: Serialize + DeserializeOwned>(
        &mut self,
        step: u64,
        metrics: &[(&str, f64)],
        state: &T,
    ) -> Result<(), TrainError> {
        self.save_shared(step, metrics, &|| in_key_order(true, || encode(state)))
    }

    fn save_shared(
        &mut self,
        step: u64,
        metrics: &[(&str, f64)],
        encode: &dyn Fn() -> Result<Bytes, TrainError>,
    ) -> Result<(), TrainError> {
        self.wait_for_save()?;
        let bytes = encode()?;
        if self.size() > 1 {
            self.compare(step, Digest::of(&bytes).checksum.into())?;
        }
        if self.rank() != 0 {
            return Ok(());
        }
        let kind = Kind { encoding: Encoding::Value, per_rank: false };
        let len = self.save_value(Save { step, metrics: to_map(metrics), kind }, &|| Ok(bytes.clone()))?;
        if len <= SMALL_BYTES_MAX {
            self.wait_for_save()?;
        }
        Ok(())
    }

    /// Fails if another rank has passed a state with another hash to its `save` of this step.
    pub(crate) fn compare(&mut self, step: u64, hash: u64) -> Result<(), TrainError> {
        self.check()?;
        self.last_save = match self.last_save {
            Some((last_step, repetition)) if last_step == step => Some((step, repetition + 1)),
            _ => Some((step, 0)),
        };
        let other = self
            .activity
            .operation(|| request(|| self.inbox.compare(self.rank(), self.last_save.unwrap_or_default(), hash)))?;
        let Some(other) = other else { return Ok(()) };
        Err(invalid(format!(
            "the ranks {other} and {} pass different states to `save` at step {step}, and both would restore that of rank 0; use \
             `save_per_rank` (in Python, `per_rank=True`), or call `save` only on rank 0",
            self.rank()
        )))
    }

    /// Saves a different `state` on each rank, such as its shard of a model. All ranks must call it with the same step.
    ///
    /// Each rank writes its state while its loop goes on. When all are written, they become the checkpoint together, with the metrics of
    /// rank 0.
    ///
    /// # Examples
    ///
    /// Three ranks each save a number. Two ranks resume, and divide the three states.
    ///
    /// ```
    /// use actinic::prelude::*;
    /// use actinic_train::{Failure, TrainLoop, Trainer, Worker};
    ///
    /// #[derive(Clone, serde::Serialize, serde::Deserialize)]
    /// struct Shares;
    ///
    /// impl TrainLoop for Shares {
    ///     type Output = f64;
    ///
    ///     fn run(&self, worker: &mut Worker) -> Result<f64, Failure> {
    ///         let mut share = 1.0;
    ///         for rank in worker.shard(worker.saved_ranks()) {
    ///             share += worker.restore_rank::<f64>(rank)?;
    ///         }
    ///         worker.save_per_rank(1, &[], &share)?;
    ///         Ok(worker.sum(share)?)
    ///     }
    /// }
    /// actinic_train::register!(Shares);
    ///
    /// let _rt = Runtime::init()?;
    /// let checkpoint = Trainer::new(3).run(&Shares)?.checkpoint.ok_or("nothing was saved")?;
    /// assert_eq!(checkpoint.ranks(), 3);
    /// assert_eq!(Trainer::new(2).resume_from(checkpoint).run(&Shares)?.output, Some(5.0));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// As [`Worker::save`].
    pub fn save_per_rank<T: Serialize + DeserializeOwned>(
        &mut self,
        step: u64,
        metrics: &[(&str, f64)],
        state: &T,
    ) -> Result<(), TrainError> {
        let kind = Kind { encoding: Encoding::Value, per_rank: true };
        self.save_value(Save { step, metrics: to_map(metrics), kind }, &|| encode(state))?;
        Ok(())
    }

    /// Waits until the last state that this rank has saved is committed, and the callback has got its report. A loop need not call it
    /// before it returns.
    ///
    /// # Errors
    /// As [`Worker::report`].
    pub fn wait_for_save(&mut self) -> Result<(), TrainError> {
        self.check()?;
        Ok(self.activity.operation(|| self.saver.wait_for(Stage::Committed))?)
    }

    /// Returns the size of the encoded state.
    fn save_value(&mut self, save: Save, encode: &dyn Fn() -> Result<Bytes, TrainError>) -> Result<u64, TrainError> {
        // Waiting first keeps only one copy of the state in memory.
        self.wait_for_save()?;
        let bytes = encode()?;
        let len = bytes.len();
        let chunk_len = CHUNK_BYTES as usize;
        let chunks = (0..len).step_by(chunk_len).map(move |start| Ok(bytes.slice(start..len.min(start + chunk_len))));
        self.save_chunks(save, chunks)?;
        Ok(len as u64)
    }

    /// Begins a part. Another thread reads `chunks`.
    pub(crate) fn save_chunks(
        &mut self,
        save: Save,
        chunks: impl Iterator<Item = Result<Bytes, Unwritten>> + Send + 'static,
    ) -> Result<(), TrainError> {
        self.check()?;
        self.activity.operation(|| self.saver.begin(save, chunks))
    }

    /// Fails if the group is broken, or the run has ended.
    fn check(&self) -> Result<(), TrainError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone().into());
        }
        Ok(check_cancel()?)
    }

    /// Reports an error of this rank to the caller of the trainer, before the other ranks can notice the failure.
    #[cfg(feature = "python")]
    pub(crate) fn blame(&self, error: actinic::TaskError, may_be_an_effect: bool) {
        let _ = self.inbox.blame(self.rank(), error, may_be_an_effect).get();
    }

    fn collective<R>(
        &mut self,
        operation: impl FnOnce(&mut Communicator) -> Result<R, CollectiveError>,
    ) -> Result<R, TrainError> {
        let result = self.activity.operation(|| operation(&mut self.communicator));
        if let Err(failure) = &result {
            self.failure = Some(failure.clone());
        }
        Ok(result?)
    }
}
