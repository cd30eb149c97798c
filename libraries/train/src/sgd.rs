//! Data-parallel SGD for a classifier: Figure 13 of the Ray paper.
//!
//! Each worker of a [`Trainer`] has a replica of the model. In an epoch, all workers shuffle the samples with the same seed, and take
//! different batches. The [`Strategy`] decides how their gradients are combined. The driver takes no part in a step, and gets a
//! checkpoint after each epoch.

mod replica;
mod scaling;
mod shard;

use std::{io::Write, ops::ControlFlow};

use actinic::{collective::segment, prelude::*};
use fastrand::Rng;
use ndarray::Array2;
use serde::{Deserialize, Serialize};

use self::{
    replica::{Replica, State},
    scaling::Scaling,
};
use crate::{
    nn::{argmax, softmax, Activation, Mlp, Momentum},
    Dataset, Report, TrainError, Trainer, Weights,
};

/// A training has learnt nothing if its last loss is above this fraction of the loss of guessing.
const GUESSING_LOSS_FRACTION: f32 = 0.98;

/// How the gradients of the workers are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Strategy {
    /// The workers sum their gradients with an allreduce, and each updates its replica, as Horovod and PyTorch's DDP do.
    AllReduce,
    /// Each shard has a part of the parameters, and updates that part once the gradients of all workers have arrived.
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

/// Trains a ready-made classifier by data-parallel gradient descent. The fields are its settings.
///
/// # Examples
///
/// ```
/// use actinic::prelude::*;
/// use actinic_train::{sgd::{Sgd, Strategy}, Dataset};
///
/// let rt = Runtime::init()?;
/// // The class of a number is its sign. `Dataset::digits` and `Dataset::mnist` have real data.
/// let numbers = Tensor::from_vec([4, 1], vec![-2.0, -1.0, 1.0, 2.0])?;
/// let data = Dataset::new(numbers, vec![0, 0, 1, 1])?;
/// let stored = rt.put(data.clone())?;
///
/// let strategy = Strategy::ParameterServer { shards: 2 };
/// let sgd = Sgd { strategy, workers: 2, hidden: vec![8], batch: 2, epochs: 30, ..Sgd::default() };
/// let trained = sgd.train(&stored)?;
/// assert_eq!(trained.accuracy(&data), 1.0);
///
/// # let folder = tempfile::tempdir()?;
/// # let path = folder.path().join("sign.safetensors");
/// trained.weights().save(path)?; // for PyTorch's `nn.Sequential(Linear, ReLU, Linear)`
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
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
    /// A worker or a shard has failed, or the data cannot be read.
    #[error(transparent)]
    Task(#[from] TaskError),
    /// The trainer has failed, for example after too many lost workers.
    #[error(transparent)]
    Trainer(TrainError),
}

fn sgd_error(error: TrainError) -> SgdError {
    match error {
        TrainError::Settings(text) => SgdError::Settings(text),
        TrainError::Failed { source: error, .. } | TrainError::Task(error) => SgdError::Task(error),
        other => SgdError::Trainer(other),
    }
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
    /// The samples per second of all workers together, excluding the time for starting the workers.
    pub samples_per_second: f64,
}

impl Trained {
    /// The fraction of the samples that is classified correctly, from 0 to 1.
    #[must_use]
    pub fn accuracy(&self, data: &Dataset) -> f64 {
        accuracy(&self.network, self.parameters.as_slice(), data)
    }

    /// The parameters for PyTorch. See [`Mlp::to_weights`].
    #[must_use]
    pub fn weights(&self) -> Weights {
        self.network.to_weights(self.parameters.as_slice())
    }
}

/// The fraction of the samples that a network classifies correctly, from 0 to 1.
#[must_use]
pub fn accuracy(network: &Mlp, parameters: &[f32], data: &Dataset) -> f64 {
    let forward = network.forward(parameters, data.features());
    let answers = forward.output().rows().into_iter().map(argmax);
    let correct = answers.zip(data.labels()).filter(|(answer, label)| *answer == usize::from(**label)).count();
    correct as f64 / data.len() as f64
}

/// Writes the gradient of the mean cross-entropy of a batch to `gradient`, and returns that loss.
///
/// # Panics
/// If the network does not fit the batch.
pub fn cross_entropy(network: &Mlp, parameters: &[f32], batch: &Dataset, gradient: &mut [f32]) -> f32 {
    let forward = network.forward(parameters, batch.features());
    let mut slopes: Array2<f32> = forward.output().clone();
    let mut loss = 0.0;
    for (mut row, label) in slopes.rows_mut().into_iter().zip(batch.labels()) {
        let row = row.as_slice_mut().expect("invariant: outputs are in row-major order");
        softmax(row);
        let class = usize::from(*label);
        loss -= row[class].max(1e-12).ln();
        row[class] -= 1.0;
    }
    slopes /= batch.len() as f32;
    network.backward(parameters, batch.features(), &forward, slopes, gradient);
    loss / batch.len() as f32
}

/// What the driver needs of a data set.
#[derive(Clone, Serialize, Deserialize)]
struct Summary {
    samples: usize,
    width: usize,
    classes: usize,
    scaling: Option<Scaling>,
    /// The lowest loss of a model that ignores the features: the entropy of the labels.
    guessing_loss: f32,
}

#[remote(id = "actinic_train::sgd::summarize")]
fn summarize(data: Dataset) -> Summary {
    let mut counts = vec![0_usize; data.classes()];
    for label in data.labels() {
        counts[usize::from(*label)] += 1;
    }
    let shares = counts.iter().filter(|count| **count > 0).map(|count| *count as f32 / data.len() as f32);
    Summary {
        samples: data.len(),
        width: data.features().ncols(),
        classes: counts.len(),
        scaling: Scaling::of(&data),
        guessing_loss: shares.map(|share| -share * share.ln()).sum(),
    }
}

impl Sgd {
    /// Trains a network with ReLU and momentum, on the runtime of this thread. On a cluster, the workers are spread over the nodes.
    /// After a lost worker or a drained node, new workers continue from the last epoch.
    ///
    /// If features are far larger or smaller than 1, the training standardises them. The trained network still takes unscaled features.
    /// If the last epoch is no better than guessing, the training prints a warning.
    ///
    /// # Errors
    /// [`SgdError`].
    pub fn train(&self, data: &ObjectRef<Dataset>) -> Result<Trained, SgdError> {
        self.train_with(data, None, |_| ControlFlow::Continue(()))
    }

    /// As [`Sgd::train`], but starts from the parameters `start` instead of random parameters. `progress` gets the metric `loss` after each
    /// epoch. If it returns `Break`, the training ends with the model of that epoch.
    ///
    /// # Errors
    /// [`SgdError`].
    pub fn train_with(
        &self,
        data: &ObjectRef<Dataset>,
        start: Option<&[f32]>,
        progress: impl FnMut(&Report) -> ControlFlow<()>,
    ) -> Result<Trained, SgdError> {
        let summary = summarize.remote(data).get()?;
        let steps = self.steps(summary.samples)?;
        let network = Mlp::new(summary.width, &self.hidden, summary.classes, Activation::Relu);
        let first = self.first_state(&network, &summary, start)?;
        let scaling = summary.scaling.clone();
        let replica = Replica { settings: self.clone(), network, data: data.clone(), scaling, steps, first };
        let finished = Trainer::new(self.workers).run_with(&replica, progress).map_err(sgd_error)?;
        let last = finished.checkpoint.expect("invariant: a training has an epoch, and each epoch has a checkpoint");
        let State { mut parameters, losses, elapsed, .. } = last.state().map_err(sgd_error)?;
        if let Some(scaling) = &summary.scaling {
            scaling.absorb(parameters.make_mut(), self.first_layer_width(&summary));
        }
        if !parameters.as_slice().iter().all(|parameter| parameter.is_finite()) {
            return Err(SgdError::Diverged);
        }
        if let Some(&loss) = losses.last()
            && loss > GUESSING_LOSS_FRACTION * summary.guessing_loss
        {
            let _ = writeln!(
                std::io::stderr(),
                "actinic: SGD has learnt nothing: its last loss is {loss:.3}, and guessing gives {:.3}; check the features and \
                 labels, or change the learning rate or the epochs",
                summary.guessing_loss
            );
        }
        let samples = losses.len() * steps * self.workers * self.batch;
        let samples_per_second = samples as f64 / elapsed.as_secs_f64();
        Ok(Trained { network: replica.network, parameters, losses, samples_per_second })
    }

    fn shards(&self) -> Option<usize> {
        match self.strategy {
            Strategy::AllReduce => None,
            Strategy::ParameterServer { shards } | Strategy::AsyncParameterServer { shards } => Some(shards),
        }
    }

    /// Checks the settings, and returns the number of steps in an epoch.
    fn steps(&self, samples: usize) -> Result<usize, SgdError> {
        let invalid = |text: String| Err(SgdError::Settings(text));
        let counts = [self.workers, self.batch, self.epochs, self.shards().unwrap_or(1)];
        if counts.contains(&0) || self.hidden.contains(&0) {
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

    /// The number of outputs of the first layer.
    fn first_layer_width(&self, summary: &Summary) -> usize {
        self.hidden.first().copied().unwrap_or(summary.classes)
    }

    fn first_state(&self, network: &Mlp, summary: &Summary, start: Option<&[f32]>) -> Result<State, SgdError> {
        let count = network.parameter_count();
        let mut parameters = match start {
            Some(start) => start.to_vec(),
            None => network.initialize(1.0, &mut Rng::with_seed(self.seed)),
        };
        if parameters.len() != count {
            let Summary { width, classes, .. } = summary;
            return Err(SgdError::Settings(format!(
                "{} parameters are given, but {width} features, the hidden widths {:?} and {classes} classes need {count}",
                parameters.len(),
                self.hidden
            )));
        }
        if start.is_some()
            && let Some(scaling) = &summary.scaling
        {
            scaling.extract(&mut parameters, self.first_layer_width(summary));
        }
        let parts = self.shards().unwrap_or(1);
        let optimizers = (0..parts).map(|part| Momentum::new(segment(count, parts, part).len())).collect();
        Ok(State { parameters: parameters.into(), optimizers, losses: Vec::new(), elapsed: Duration::ZERO })
    }
}
