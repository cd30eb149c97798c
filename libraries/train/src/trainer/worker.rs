//! What a loop gets from the trainer: its rank, its data, the collective operations, reports and checkpoints.

use std::ops::Range;

use actinic::{
    collective::{segment, CollectiveError, Communicator, ReduceOp},
    data::Element,
    Tensor,
};
use fastrand::Rng;
use serde::{de::DeserializeOwned, Serialize};

use super::{
    check_cancel,
    inbox::InboxHandle,
    rank::{Activity, Attempt, Seat},
    Checkpoint, Report, TrainError,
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
    checkpoint: Option<Checkpoint>,
    failure: Option<CollectiveError>,
    activity: Activity,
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

impl Worker {
    pub(super) fn new(seat: Seat, checkpoint: Option<Checkpoint>, activity: Activity) -> Self {
        Self {
            communicator: seat.group.join(seat.rank),
            inbox: seat.inbox,
            checkpoint,
            failure: None,
            activity,
            attempt: seat.attempt,
        }
    }

    /// Leaves the group by dropping the communicator. Returns the error of a failed collective operation, if there was one.
    pub(super) fn leave(self) -> Option<CollectiveError> {
        self.failure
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

    /// Returns the state of the checkpoint from which this group starts, on each rank. `None` if there is no such checkpoint.
    ///
    /// [`Trainer::folder`](crate::Trainer::folder) has an example.
    ///
    /// # Errors
    /// If the state has another type than `T`.
    pub fn restore<T: DeserializeOwned>(&self) -> Result<Option<T>, TrainError> {
        self.checkpoint.as_ref().map(Checkpoint::state).transpose()
    }

    /// Sends metrics to the caller of the trainer, and waits for its callback. Only rank 0 sends, so other ranks may omit the call.
    ///
    /// # Errors
    /// If the group is broken, or the run has ended.
    pub fn report(&mut self, step: u64, metrics: &[(&str, f64)]) -> Result<(), TrainError> {
        self.send(step, metrics, || Ok(None))
    }

    /// Saves rank 0's `state` as a checkpoint, and [reports](Worker::report) the metrics.
    ///
    /// The state must have all that the loop needs to continue: the position, the model and the optimiser. Keep large arrays in [`Tensor`]s
    /// or [`Weights`](crate::Weights); each can have up to 4 GiB.
    ///
    /// [`Trainer::folder`](crate::Trainer::folder) has an example.
    ///
    /// # Errors
    /// As [`Worker::report`] and [`Checkpoint::new`].
    pub fn save<T: Serialize + DeserializeOwned>(
        &mut self,
        step: u64,
        metrics: &[(&str, f64)],
        state: &T,
    ) -> Result<(), TrainError> {
        self.send(step, metrics, || Checkpoint::new(step, state).map(Some))
    }

    fn send(
        &self,
        step: u64,
        metrics: &[(&str, f64)],
        checkpoint: impl FnOnce() -> Result<Option<Checkpoint>, TrainError>,
    ) -> Result<(), TrainError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone().into());
        }
        check_cancel()?;
        self.activity.operation(|| {
            if self.rank() == 0 {
                let metrics = metrics.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect();
                let checkpoint = checkpoint()?;
                self.inbox.deliver(Report { step, metrics, checkpoint, workers: self.size() }).get()?;
            }
            Ok(())
        })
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
