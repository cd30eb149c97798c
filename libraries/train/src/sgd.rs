//! Data-parallel SGD for a classifier: Figure 13 of the Ray paper.
//!
//! Each worker is an actor with a replica of the model. In an epoch, all workers shuffle the samples with the same seed, and take
//! different batches. The [`Strategy`] decides how their gradients meet. The driver takes no part in a step.

mod shard;
mod worker;

use std::time::{Duration, Instant};

use actinic::{
    collective::{segment, Group},
    prelude::*,
};
use fastrand::Rng;
use ndarray::Array2;
use serde::{Deserialize, Serialize};

use self::{
    shard::{Shard, ShardHandle},
    worker::{Peers, Worker, WorkerHandle},
};
use crate::{
    nn::{argmax, softmax, Activation, Mlp},
    Dataset,
};

/// How the gradients of the workers are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Strategy {
    /// The workers sum their gradients with an allreduce, and each updates its replica, as Horovod and PyTorch's DDP do.
    AllReduce,
    /// Each shard has a part of the parameters, and updates it when it has the gradients of all workers.
    ParameterServer {
        /// The number of shards.
        shards: usize,
    },
    /// A shard applies each gradient at once, so no worker waits for another (Dean et al., NIPS 2012).
    AsyncParameterServer {
        /// The number of shards.
        shards: usize,
    },
}

/// The settings of a training.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sgd {
    /// How gradients are combined.
    pub strategy: Strategy,
    /// The number of workers.
    pub workers: usize,
    /// The widths of the hidden layers.
    pub hidden: Vec<usize>,
    /// The samples of one worker in one step. An epoch leaves out the samples that do not fill a step.
    pub batch: usize,
    /// The number of passes over the samples.
    pub epochs: usize,
    /// The learning rate of the first epoch, for the mean gradient of a step. It falls linearly from epoch to epoch.
    pub learning_rate: f32,
    /// The seed of the parameters and the order of the samples.
    pub seed: u64,
}

impl Default for Sgd {
    fn default() -> Self {
        let strategy = Strategy::AllReduce;
        Self { strategy, workers: 2, hidden: vec![128], batch: 32, epochs: 10, learning_rate: 0.05, seed: 0 }
    }
}

/// Why a training failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SgdError {
    /// The settings are invalid, or do not fit the data.
    #[error("invalid settings for SGD: {0}")]
    Settings(String),
    /// A parameter is not finite.
    #[error("the training has diverged; check that the features are finite, or lower the learning rate")]
    Diverged,
    /// A worker or a shard has failed or was lost.
    #[error(transparent)]
    Task(#[from] TaskError),
}

/// A trained classifier.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Trained {
    /// The network.
    pub network: Mlp,
    /// Its parameters.
    pub parameters: Tensor<f32>,
    /// The mean cross-entropy of each epoch.
    pub losses: Vec<f32>,
    /// The samples of all workers for each second, without the start of the workers.
    pub samples_per_second: f64,
}

impl Trained {
    /// The part of the samples that is classified correctly, from 0 to 1.
    #[must_use]
    pub fn accuracy(&self, data: &Dataset) -> f64 {
        accuracy(&self.network, self.parameters.as_slice(), data)
    }
}

/// The part of the samples that a network classifies correctly, from 0 to 1.
#[must_use]
pub fn accuracy(network: &Mlp, parameters: &[f32], data: &Dataset) -> f64 {
    let forward = network.forward(parameters, data.features());
    let answers = forward.output().rows().into_iter().map(argmax);
    answers.zip(data.labels()).filter(|(answer, label)| *answer == usize::from(**label)).count() as f64
        / data.len() as f64
}

/// Writes the gradient of the mean cross-entropy of a batch to `gradient`, and returns that loss.
///
/// # Panics
/// If the network does not fit the batch.
pub fn cross_entropy(network: &Mlp, parameters: &[f32], batch: &Dataset, gradient: &mut [f32]) -> f32 {
    let forward = network.forward(parameters, batch.features());
    let (mut slopes, mut loss): (Array2<f32>, _) = (forward.output().clone(), 0.0);
    for (mut row, label) in slopes.rows_mut().into_iter().zip(batch.labels()) {
        let row = row.as_slice_mut().expect("invariant: outputs are in row-major order");
        softmax(row);
        loss -= row[usize::from(*label)].max(1e-12).ln();
        row[usize::from(*label)] -= 1.0;
    }
    slopes /= batch.len() as f32;
    network.backward(parameters, batch.features(), &forward, slopes, gradient);
    loss / batch.len() as f32
}

/// The size of a data set: samples, features and classes.
#[remote(num_returns = 1)]
fn dimensions(data: Dataset) -> (usize, usize, usize) {
    (data.len(), data.features().ncols(), data.classes())
}

/// Ends the actors of a training, also those that wait for a lost one.
struct Actors {
    workers: Vec<WorkerHandle>,
    shards: Vec<ShardHandle>,
}

impl Drop for Actors {
    fn drop(&mut self) {
        self.workers.iter().for_each(|worker| worker.raw().kill());
        self.shards.iter().for_each(|shard| shard.raw().kill());
    }
}

impl Sgd {
    /// Trains a network with ReLU and momentum, on the runtime of this thread. On a cluster, the workers are spread over the nodes.
    ///
    /// # Errors
    /// [`SgdError`]. A lost worker or shard ends the training.
    pub fn train(&self, data: &ObjectRef<Dataset>) -> Result<Trained, SgdError> {
        let (samples, width, classes) = dimensions.remote(data).get()?;
        let steps = self.steps(samples)?;
        let network = Mlp::new(width, &self.hidden, classes, Activation::Relu);
        let actors = self.start(&network, data);
        let runtime = Runtime::current()?;
        runtime.get(&actors.workers.iter().map(WorkerHandle::ready).collect::<Vec<_>>())?;
        let (mut losses, mut elapsed) = (Vec::new(), Duration::ZERO);
        for epoch in 0..self.epochs {
            let began = Instant::now();
            let running: Vec<_> = actors.workers.iter().map(|worker| worker.run_epoch(epoch, steps)).collect();
            let sum: Result<f32, TaskError> = runtime.as_completed(&running).map(|loss| loss.get()).sum();
            losses.push(sum? / self.workers as f32);
            elapsed += began.elapsed();
        }
        let samples_per_second = (self.epochs * steps * self.workers * self.batch) as f64 / elapsed.as_secs_f64();
        let parameters = actors.workers[0].parameters().get()?;
        if !parameters.as_slice().iter().all(|parameter| parameter.is_finite()) {
            return Err(SgdError::Diverged);
        }
        Ok(Trained { network, parameters, losses, samples_per_second })
    }

    fn shards(&self) -> Option<usize> {
        match self.strategy {
            Strategy::AllReduce => None,
            Strategy::ParameterServer { shards } | Strategy::AsyncParameterServer { shards } => Some(shards),
        }
    }

    /// The steps of an epoch.
    fn steps(&self, samples: usize) -> Result<usize, SgdError> {
        let invalid = |text: String| Err(SgdError::Settings(text));
        if [self.workers, self.batch, self.epochs, self.shards().unwrap_or(1)]
            .iter()
            .chain(&self.hidden)
            .any(|n| *n == 0)
        {
            return invalid("workers, batch, epochs, shards and hidden widths must be at least 1".to_owned());
        }
        if !(self.learning_rate > 0.0 && self.learning_rate.is_finite()) {
            return invalid(format!("the learning rate is {}; it must be positive", self.learning_rate));
        }
        match samples / self.workers.saturating_mul(self.batch) {
            0 => invalid(format!("{samples} samples do not fill one step; use a smaller batch or fewer workers")),
            steps => Ok(steps),
        }
    }

    fn start(&self, network: &Mlp, data: &ObjectRef<Dataset>) -> Actors {
        let first = network.initialize(1.0, &mut Rng::with_seed(self.seed));
        let (count, spread) = (self.shards().unwrap_or(0), || SchedulingStrategy::Spread);
        let quorum = if matches!(self.strategy, Strategy::ParameterServer { .. }) { self.workers } else { 1 };
        let shard = |shard: usize| {
            let options = Shard::options().scheduling_strategy(spread()).max_concurrency(2 * self.workers);
            options.remote(first[segment(first.len(), count, shard)].to_vec(), quorum)
        };
        let shards: Vec<_> = (0..count).map(shard).collect();
        let peers = if count == 0 { Peers::Group(Group::new(self.workers)) } else { Peers::Shards(shards.clone()) };
        let worker = |rank: usize| {
            Worker::options().scheduling_strategy(spread()).remote(
                self.clone(),
                network.clone(),
                data,
                peers.clone(),
                rank,
            )
        };
        Actors { workers: (0..self.workers).map(worker).collect(), shards }
    }
}
