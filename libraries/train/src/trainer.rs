//! The trainer: runs a user's loop on a group of workers, and forms a new group when the current group breaks.
//!
//! Each rank is an actor. Rank 0 sends its reports through an inbox to the caller. The ranks write the parts of a checkpoint, and the
//! caller commits them and keeps the last checkpoint; see `drafts.rs`.
//!
//! Invariants:
//!
//! - At most one group of a run exists. Its actors and its placement group end with it, even if the caller panics or is cancelled.
//! - When the callback gets a checkpoint, the folder has it. The callback gets the reports in the order of the loop.
//! - After a failed collective operation, a rank neither saves nor returns a result, since its tensors have unspecified values.

mod checkpoint;
mod core;
mod drafts;
mod folder;
mod inbox;
mod manifest;
mod part;
mod pulses;
pub mod rank;
mod restorer;
mod run;
mod saver;
mod watch;
mod worker;

use std::{collections::BTreeMap, fmt, ops::ControlFlow, path::PathBuf};

use actinic::{collective::CollectiveError, library::Work, prelude::*, resources, TaskErrorKind};
use serde::{Deserialize, Serialize};

pub use self::{
    checkpoint::Checkpoint,
    worker::{Batch, Worker},
};
#[cfg(feature = "python")]
pub(crate) use self::{
    inbox::{Save, Unwritten},
    manifest::{Encoding, Kind},
    part::CHUNK_BYTES,
};

const WORKERS_MAX: usize = 4_096;

/// Any error of a loop.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Your training loop, which a [`Trainer`] runs on each of its workers. [`Trainer`] has an example.
///
/// The fields of the type are its settings. [`register!`](crate::register) makes it known to workers.
///
/// Each rank gets a copy. Pass large data as [`Tensor`], [`Bytes`] or [`ObjectRef`], which the ranks of a machine share.
pub trait TrainLoop: Data {
    /// The result of rank 0, such as the [`Weights`](crate::Weights) of the model.
    type Output: Data;

    /// Set it if the ranks also communicate without their [`Worker`], for example through NCCL. The error of one rank can then follow from
    /// the loss of another rank. So after an error, the trainer first interrupts all ranks, and forms a new group if a rank was lost.
    const HAS_OWN_CONNECTIONS: bool = false;

    /// The name and the content of an extra file that a finished run leaves in its folder.
    #[doc(hidden)]
    #[must_use]
    fn exported_state(_checkpoint: &Checkpoint) -> Option<(&'static str, Bytes)> {
        None
    }

    /// What a run with a folder compares before it resumes.
    #[doc(hidden)]
    fn work(&self) -> Work {
        Work::of_this_build().with_fields("the loop", self)
    }

    /// Trains from [`Worker::restore`] to the end. It runs again in each new group, possibly with another rank and size.
    ///
    /// # Errors
    /// An error or a panic ends the run. Only a [`TaskError`] for a lost actor, worker or object leads to a new group.
    fn run(&self, worker: &mut Worker) -> Result<Self::Output, Failure>;
}

/// A [`TrainLoop`] that workers can run. Only [`register!`](crate::register) implements it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not registered as a training loop",
    note = "implement `TrainLoop`, and add `actinic_train::register!({Self});`"
)]
pub trait Registered: TrainLoop {
    #[doc(hidden)]
    fn start(program: &ObjectRef<Self>, place: rank::Place, seat: rank::Seat) -> rank::Rank<Self::Output>;
}

/// Runs a [`TrainLoop`] on a group of workers, each with a number, its *rank*.
///
/// After the loss of a worker, the trainer forms a new group, which continues from the last checkpoint. A group leaves a drained node at
/// the next checkpoint if the other nodes have room. A group that has shrunk also grows again at a checkpoint.
///
/// ```
/// use actinic::{collective::ReduceOp, prelude::*};
/// use actinic_train::{Failure, TrainLoop, Trainer, Worker};
///
/// /// Finds the mean of some numbers by gradient descent.
/// #[derive(Clone, serde::Serialize, serde::Deserialize)]
/// struct Mean(Tensor<f32>);
///
/// impl TrainLoop for Mean {
///     type Output = f32;
///
///     fn run(&self, worker: &mut Worker) -> Result<f32, Failure> {
///         let (done, mut mean) = worker.restore()?.unwrap_or((0_u64, 0.0_f32));
///         let own = &self.0.as_slice()[worker.shard(self.0.len())];
///         for step in done + 1..=20 {
///             let mut slope = Tensor::from(vec![own.iter().map(|x| mean - x).sum::<f32>()]);
///             worker.allreduce(&mut slope, ReduceOp::Sum)?;
///             mean -= 0.5 * slope.as_slice()[0] / self.0.len() as f32;
///             worker.save(step, &[("mean", mean.into())], &(step, mean))?;
///         }
///         Ok(mean)
///     }
/// }
/// actinic_train::register!(Mean);
///
/// let _rt = Runtime::init()?;
/// let finished = Trainer::new(2).run(&Mean(vec![1.0, 2.0, 6.0].into()))?;
/// assert!(finished.output.is_some_and(|mean| (mean - 3.0).abs() < 1e-3));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Faults
///
/// A new group runs the loop again, and [`Worker::restore`] returns the last checkpoint.
///
/// | event | effect |
/// |---|---|
/// | a worker, its Python process or a node is lost | a new group of at least [`min_workers`](Self::min_workers) |
/// | more than [`max_failures`](Self::max_failures) groups are lost without progress | the run ends with an error |
/// | a node is drained, or a small group can grow | a new group at the next [`Worker::save`], if there is room |
/// | the loop fails or panics | the run ends with that error |
/// | one of these happens while a checkpoint is written | it is committed if its ranks can finish it; otherwise the previous one stays |
/// | a rank waits for a hung rank, or the cluster stays too small | an error after the [`timeout`](Self::timeout) |
/// | the caller is lost | the run ends; with a [`folder`](Self::folder), the next run resumes |
#[derive(Clone, Debug, Serialize, Deserialize)]
#[must_use]
pub struct Trainer {
    workers: usize,
    workers_min: usize,
    demand: ResourceSet,
    failures_max: u32,
    timeout: Duration,
    folder: Option<PathBuf>,
    start: Option<Checkpoint>,
    /// Whether the program has chosen the timeout. Only such a timeout ends a stalled run, since a loop may wait for other work on purpose.
    #[serde(default)]
    has_own_timeout: bool,
    #[serde(default)]
    resumes_unchecked: bool,
}

/// What rank 0 has passed to [`Worker::report`] or [`Worker::save`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The loop's own count, such as its epoch. A new group can report the steps after the last checkpoint again.
    pub step: u64,
    /// The values by their names.
    pub metrics: BTreeMap<String, f64>,
    /// The state, if the loop has saved it with this report.
    pub checkpoint: Option<Checkpoint>,
    /// The size of the group.
    pub workers: usize,
}

/// The result of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Finished<O> {
    /// What rank 0 has returned. `None` if the callback has stopped the run.
    pub output: Option<O>,
    /// The last checkpoint.
    pub checkpoint: Option<Checkpoint>,
    /// The number of groups after the first.
    pub restarts: u32,
    /// If a metric was NaN or infinite at the last checkpoint, this is the latest checkpoint with finite metrics. A folder has it as
    /// `finite-checkpoint.bin`.
    #[serde(default)]
    pub finite_checkpoint: Option<Checkpoint>,
}

/// Why a run, or an operation of a [`Worker`], failed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum TrainError {
    /// A setting is invalid.
    #[error("invalid settings for the trainer: {0}")]
    Settings(String),
    /// The loop has returned an error or panicked.
    #[error("rank {rank} of the training failed: {source}")]
    Failed {
        /// The rank.
        rank: usize,
        /// Its error.
        source: TaskError,
    },
    /// A rank has returned, but another rank makes one more collective call.
    #[error(
        "rank {ended} has returned while rank {waiting} waits for it; all ranks must make the same collective calls"
    )]
    Uneven {
        /// The rank that has returned.
        ended: usize,
        /// A rank that waits.
        waiting: usize,
    },
    /// Too many groups were lost without progress.
    #[error("the training has lost {groups} groups in a row (see `Trainer::max_failures`); the last because {reason}")]
    Lost {
        /// The number of lost groups.
        groups: u32,
        /// The cause of the last loss.
        reason: String,
    },
    /// The nodes lack the resources for the smallest group.
    #[error(
        "the nodes have resources for {possible} of {needed} workers; add a node, or lower `Trainer::min_workers`"
    )]
    Resources {
        /// The size of the smallest group.
        needed: usize,
        /// The number of workers that the nodes can take.
        possible: usize,
    },
    /// A state cannot be encoded or decoded.
    #[error("invalid checkpoint: {0}")]
    Checkpoint(String),
    /// The folder cannot be used.
    #[error("cannot use {} for the training: {reason}", .path.display())]
    File {
        /// The folder or its file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// A collective operation failed.
    #[error(transparent)]
    Collective(#[from] CollectiveError),
    /// The caller was cancelled, or the runtime has failed.
    #[error(transparent)]
    Task(#[from] TaskError),
    /// All ranks hang.
    #[error("for {timeout:?}, no rank of the training has called its worker or has computed; see `Trainer::timeout`")]
    Stalled {
        /// The timeout of the trainer.
        timeout: Duration,
    },
    /// The samples of an epoch cannot be read.
    #[error("cannot read the samples: {0}")]
    Samples(String),
}

impl fmt::Debug for TrainError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Fails if the current task is interrupted. A wait alone does not detect this: if a call is made after the interruption, the wait for
/// that call succeeds.
fn check_cancel() -> Result<(), TaskError> {
    if actinic::is_cancelled() {
        return Err(TaskErrorKind::Cancelled { task: "training".to_owned() }.into());
    }
    Ok(())
}

impl Trainer {
    /// Creates a trainer with 1 to 4,096 workers. By default they reserve nothing, and are spread over the nodes. The workers on one node
    /// get consecutive ranks.
    pub fn new(workers: usize) -> Self {
        Self {
            workers,
            workers_min: workers,
            demand: ResourceSet::new(),
            failures_max: 3,
            timeout: Duration::from_secs(300),
            folder: None,
            start: None,
            has_own_timeout: false,
            resumes_unchecked: false,
        }
    }

    /// Lets the group shrink to this size if resources are lost or in use. By default, the run waits until all workers fit.
    pub fn min_workers(self, workers: usize) -> Self {
        Self { workers_min: workers, ..self }
    }

    /// The CPUs of each worker. See [`Trainer::resource`].
    pub fn num_cpus(self, units: impl Into<f64>) -> Self {
        self.resource(resources::CPU, units)
    }

    /// The GPUs of each worker, which [`actinic::gpu_ids`] names in the loop. See [`Trainer::resource`].
    pub fn num_gpus(self, units: impl Into<f64>) -> Self {
        self.resource(resources::GPU, units)
    }

    /// A resource of each worker. A group reserves its resources on few nodes. It reserves all of them or none, so runs never block each
    /// other with partial reservations.
    pub fn resource(self, name: &str, units: impl Into<f64>) -> Self {
        Self { demand: self.demand.with(name, units.into()), ..self }
    }

    /// How many lost groups in a row are replaced. A checkpoint at a later step resets the count. The default is 3.
    pub fn max_failures(self, groups: u32) -> Self {
        Self { failures_max: groups, ..self }
    }

    /// How long a rank waits for the other ranks, and how long a run waits for another node if the cluster is too small. The default is
    /// five minutes. The wait for resources that are in use has no limit.
    ///
    /// On Linux, the timeout also bounds the time in which all ranks hang: they do not call their [`Worker`], do not compute or wait for a
    /// processor, and none of their tasks runs. If you do not set a timeout, such a hang causes only a warning.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, has_own_timeout: true, ..self }
    }

    /// Writes the last checkpoint and TensorBoard's event files to this folder on the caller's machine. A new run resumes from the
    /// checkpoint in the folder, if it has the same build and the same fields of the loop. Otherwise it fails, and names what differs.
    /// A URL is refused.
    ///
    /// A rank that has the folder under the same path reads and writes its state there. Any other rank does so through the caller.
    /// Without a folder, the caller keeps the checkpoint in its memory.
    ///
    /// # Examples
    ///
    /// ```
    /// use actinic::prelude::*;
    /// use actinic_train::{Failure, TrainLoop, Trainer, Worker};
    ///
    /// /// Trains up to the epoch `last`, and returns the epochs that this run has trained.
    /// #[derive(Clone, serde::Serialize, serde::Deserialize)]
    /// struct Epochs {
    ///     last: u64,
    /// }
    ///
    /// impl TrainLoop for Epochs {
    ///     type Output = Vec<u64>;
    ///
    ///     fn run(&self, worker: &mut Worker) -> Result<Vec<u64>, Failure> {
    ///         let done: u64 = worker.restore()?.unwrap_or(0);
    ///         let mut trained = Vec::new();
    ///         for epoch in done + 1..=self.last {
    ///             trained.push(epoch);
    ///             worker.save(epoch, &[], &epoch)?;
    ///         }
    ///         Ok(trained)
    ///     }
    /// }
    /// actinic_train::register!(Epochs);
    ///
    /// let _rt = Runtime::init()?;
    /// let folder = tempfile::tempdir()?;
    /// let trainer = Trainer::new(2).folder(folder.path());
    /// let first = trainer.run(&Epochs { last: 2 })?;
    /// assert_eq!(first.output, Some(vec![1, 2]));
    /// assert!(trainer.run(&Epochs { last: 4 }).is_err());
    /// let second = trainer.resume_unchecked().run(&Epochs { last: 4 })?;
    /// assert_eq!(second.output, Some(vec![3, 4]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn folder(self, path: impl Into<PathBuf>) -> Self {
        Self { folder: Some(path.into()), ..self }
    }

    /// Continues from the checkpoint in the [folder](Trainer::folder) although the build or the loop's fields have changed, for example
    /// to add epochs.
    pub fn resume_unchecked(self) -> Self {
        Self { resumes_unchecked: true, ..self }
    }

    /// Whether the trainer has a [folder](Trainer::folder).
    #[must_use]
    pub fn has_folder(&self) -> bool {
        self.folder.is_some()
    }

    /// Starts from this checkpoint, unless the folder has a checkpoint.
    pub fn resume_from(self, checkpoint: Checkpoint) -> Self {
        Self { start: Some(checkpoint), ..self }
    }

    /// Runs the loop to its end, on the runtime of this thread. The caller can be a task or an actor.
    ///
    /// # Errors
    /// [`TrainError`].
    pub fn run<L: Registered>(&self, program: &L) -> Result<Finished<L::Output>, TrainError> {
        self.run_with(program, |_| ControlFlow::Continue(()))
    }

    /// Runs the loop as [`Trainer::run`] does, and passes each report to `progress`. `Break` ends the workers and the run. Rank 0 waits
    /// for `progress`, except while a checkpoint is [written in the background](Worker::save).
    ///
    /// # Examples
    ///
    /// Early stopping: the callback ends a loop that would otherwise go on.
    ///
    /// ```
    /// use std::ops::ControlFlow;
    ///
    /// use actinic::prelude::*;
    /// use actinic_train::{Failure, TrainLoop, Trainer, Worker};
    ///
    /// #[derive(Clone, serde::Serialize, serde::Deserialize)]
    /// struct FallingLoss;
    ///
    /// impl TrainLoop for FallingLoss {
    ///     type Output = ();
    ///
    ///     fn run(&self, worker: &mut Worker) -> Result<(), Failure> {
    ///         for epoch in 1..=1_000 {
    ///             worker.report(epoch, &[("loss", 1.0 / epoch as f64)])?;
    ///         }
    ///         Ok(())
    ///     }
    /// }
    /// actinic_train::register!(FallingLoss);
    ///
    /// let _rt = Runtime::init()?;
    /// let mut last_epoch = 0;
    /// let finished = Trainer::new(2).run_with(&FallingLoss, |report| {
    ///     last_epoch = report.step;
    ///     if report.metrics["loss"] < 0.3 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    /// })?;
    /// assert_eq!(last_epoch, 4);
    /// assert!(finished.output.is_none());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`TrainError`].
    pub fn run_with<L: Registered>(
        &self,
        program: &L,
        progress: impl FnMut(&Report) -> ControlFlow<()>,
    ) -> Result<Finished<L::Output>, TrainError> {
        self.run_with_start(program, || (), progress)
    }

    /// As [`Trainer::run_with`], and calls `started` whenever a group has got its resources.
    ///
    /// # Errors
    /// [`TrainError`].
    pub fn run_with_start<L: Registered>(
        &self,
        program: &L,
        mut started: impl FnMut(),
        mut progress: impl FnMut(&Report) -> ControlFlow<()>,
    ) -> Result<Finished<L::Output>, TrainError> {
        self.check().map_err(TrainError::Settings)?;
        let run = run::Run::open(self, &|| program.work(), &mut progress)?;
        run.complete(program, &mut started)
    }

    fn check(&self) -> Result<(), String> {
        if !(1..=WORKERS_MAX).contains(&self.workers) {
            return Err(format!("there are {} workers; choose 1 to {WORKERS_MAX}", self.workers));
        }
        if !(1..=self.workers).contains(&self.workers_min) {
            return Err(format!("min_workers is {}; choose 1 to {}", self.workers_min, self.workers));
        }
        if self.timeout.is_zero() {
            return Err("the timeout is zero".to_owned());
        }
        self.demand.check().map_err(|error| error.to_string())
    }
}
