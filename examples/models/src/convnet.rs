//! A convolutional network of candle in Actinic's trainer, on a local cluster that loses a node.
//!
//! Its default images are the handwritten digits of UCI; `libraries/train/data/README.md` has their credit. The samples of a step do not
//! depend on the number of workers, so the loss of a node changes the result only by rounding. `benches/models/convnet.py` has the same
//! network in PyTorch.

use std::{ops::ControlFlow, path::PathBuf, time::Instant};

use actinic::{cluster::Cluster, prelude::*};
use actinic_candle::{average_gradients, from_candle, load_weights, to_weights};
use actinic_train::{Dataset, Report, TrainLoop, Trainer, Weights, Worker};
use candle_core::{backprop::GradStore, DType, Device};
use candle_nn::{
    conv2d, linear, loss::cross_entropy, Activation, Conv2dConfig, Module, Sequential, VarBuilder, VarMap,
};
use serde::{Deserialize, Serialize};

use crate::Outcome;

/// The samples of a step, for all workers together.
const BATCH: usize = 64;
const LEARNING_RATE: f64 = 0.05;
const MOMENTUM: f64 = 0.9;
/// The number of included digits that are kept for the test.
const HELD_OUT: usize = 360;

#[derive(clap::Args)]
pub(crate) struct Settings {
    /// A folder with the four files of MNIST or Fashion-MNIST, instead of the included digits.
    #[arg(long)]
    images: Option<PathBuf>,
    /// The passes over the images.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    epochs: u64,
    /// The workers, each on a node of its own.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(2..=64))]
    workers: u16,
    /// Do not kill a node after half of the epochs.
    #[arg(long)]
    keep_nodes: bool,
    /// Gets the model, its scores for the test images, the curves and the checkpoint. A further run resumes from that.
    #[arg(long, default_value = "actinic-data/convnet")]
    folder: PathBuf,
}

/// The side of the square images.
fn side(images: &Dataset) -> usize {
    images.features().ncols().isqrt()
}

/// Builds the network. It halves the images with strides, since the gradient of max pooling in candle differs from PyTorch's.
fn network(vars: &VarMap, train: &Dataset) -> Outcome<Sequential> {
    let builder = VarBuilder::from_varmap(vars, DType::F32, &Device::Cpu);
    let halving = Conv2dConfig { padding: 1, stride: 2, ..Conv2dConfig::default() };
    let kernel_size = 3;
    let conv1 = conv2d(1, 16, kernel_size, halving, builder.pp("conv1"))?;
    let conv2 = conv2d(16, 32, kernel_size, halving, builder.pp("conv2"))?;
    let pixels_after_strides = side(train).div_ceil(4).pow(2);
    let hidden = linear(32 * pixels_after_strides, 64, builder.pp("hidden"))?;
    let head = linear(64, train.classes(), builder.pp("head"))?;
    Ok(candle_nn::seq()
        .add(conv1)
        .add(Activation::Relu)
        .add(conv2)
        .add_fn(|images| images.relu()?.flatten_from(1))
        .add(hidden)
        .add(Activation::Relu)
        .add(head))
}

/// The images, `[samples, 1, side, side]`, and their labels.
fn tensors(dataset: &Dataset, samples: &[usize]) -> Outcome<(candle_core::Tensor, candle_core::Tensor)> {
    let chosen = dataset.select(samples);
    let pixels = chosen.features().to_slice().expect("invariant: the features are contiguous");
    let shape = (samples.len(), 1, side(dataset), side(dataset));
    let images = candle_core::Tensor::from_slice(pixels, shape, &Device::Cpu)?;
    let labels = candle_core::Tensor::new(chosen.labels(), &Device::Cpu)?.to_dtype(DType::U32)?;
    Ok((images, labels))
}

/// The scores of the classes for some images, and the number of images whose best-scoring class is right.
fn evaluate(network: &Sequential, test: &Dataset, samples: &[usize]) -> Outcome<(Vec<f32>, f64)> {
    let mut all_scores = Vec::new();
    let mut right = 0.0;
    for batch in samples.chunks(BATCH) {
        let (images, labels) = tensors(test, batch)?;
        let scores = network.forward(&images)?;
        let is_right = scores.argmax(1)?.eq(&labels)?;
        let right_in_batch = is_right.to_dtype(DType::F64)?.sum_all()?;
        right += right_in_batch.to_scalar::<f64>()?;
        let scores = from_candle(&scores)?;
        all_scores.extend_from_slice(scores.as_slice());
    }
    Ok((all_scores, right))
}

/// One step of SGD with momentum, as in PyTorch. The optimisers of candle do not expose their state for a checkpoint.
fn descend(vars: &VarMap, velocities: &VarMap, gradients: &GradStore, rate: f64) -> Outcome {
    let vars = vars.data().lock().map_err(|_| "the variables are poisoned")?;
    let velocities = velocities.data().lock().map_err(|_| "the velocities are poisoned")?;
    for (name, var) in vars.iter() {
        let gradient = gradients.get(var).ok_or("a variable has no gradient")?;
        let momentum = (velocities[name].detach() * MOMENTUM)?;
        let velocity = (momentum + gradient)?;
        let step = (&velocity * rate)?;
        let updated = (var.detach() - step)?;
        var.set(&updated)?;
        velocities[name].set(&velocity)?;
    }
    Ok(())
}

#[derive(Serialize, Deserialize)]
struct State {
    epochs_done: u64,
    weights: Weights,
    velocities: Weights,
}

impl State {
    /// Kaiming initialisation with a fixed seed, for the variables of `shapes`.
    fn initial(shapes: &Weights) -> Outcome<Self> {
        let mut random = fastrand::Rng::with_seed(1);
        let mut state = Self { epochs_done: 0, weights: Weights::new(), velocities: Weights::new() };
        for name in shapes.names() {
            let weights = shapes.get::<f32>(name)?;
            let zeros = Tensor::<f32>::zeros(weights.shape());
            let inputs = zeros.len() / zeros.shape()[0];
            // The bound 0 sets the biases to zero.
            let bound = if name.ends_with("bias") { 0.0 } else { (6.0 / inputs as f32).sqrt() };
            let uniform = Tensor::from_fn(zeros.shape(), |_| bound * (2.0 * random.f32() - 1.0));
            state.weights.insert(name, &uniform);
            state.velocities.insert(name, &zeros);
        }
        Ok(state)
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Training {
    train: Dataset,
    test: Dataset,
    epochs: u64,
}

impl TrainLoop for Training {
    type Output = Weights;

    fn run(&self, worker: &mut Worker) -> Outcome<Weights> {
        let vars = VarMap::new();
        let velocities = VarMap::new();
        let model = network(&vars, &self.train)?;
        // This call only creates the variables in `velocities`.
        network(&velocities, &self.train)?;
        let state = match worker.restore()? {
            Some(state) => state,
            None => {
                let shapes = to_weights(&vars)?;
                State::initial(&shapes)?
            }
        };
        load_weights(&vars, &state.weights)?;
        load_weights(&velocities, &state.velocities)?;
        let first_epoch = state.epochs_done + 1;
        for epoch in first_epoch..=self.epochs {
            let share_done = (epoch - 1) as f64 / self.epochs as f64;
            let rate = LEARNING_RATE * (1.0 - share_done);
            worker.barrier()?;
            let began = Instant::now();
            let mut loss_sum = 0.0;
            for batch in worker.batches(self.train.len(), BATCH, epoch) {
                let (images, labels) = tensors(&self.train, &batch.samples)?;
                let scores = model.forward(&images)?;
                let loss = cross_entropy(&scores, &labels)?;
                let mut gradients = loss.backward()?;
                average_gradients(worker, &vars, &mut gradients, batch.weight)?;
                descend(&vars, &velocities, &gradients, rate)?;
                let batch_loss = loss.to_scalar::<f32>()?;
                loss_sum += f64::from(batch.weight * batch_loss);
            }
            let seconds = began.elapsed().as_secs_f64();
            let steps = self.train.len().div_ceil(BATCH);
            let loss = worker.sum(loss_sum)? / steps as f64;
            let test_samples: Vec<_> = worker.shard(self.test.len()).collect();
            let (_, right) = evaluate(&model, &self.test, &test_samples)?;
            let accuracy = worker.sum(right)? / self.test.len() as f64;
            let weights = to_weights(&vars)?;
            let velocities = to_weights(&velocities)?;
            let state = State { epochs_done: epoch, weights, velocities };
            worker.save(epoch, &[("loss", loss), ("accuracy", accuracy), ("seconds", seconds)], &state)?;
        }
        Ok(to_weights(&vars)?)
    }
}
actinic_train::register!(Training);

impl Training {
    fn new(settings: &Settings) -> Outcome<Self> {
        let (train, test) = match &settings.images {
            Some(folder) => {
                let train = Dataset::mnist(folder, "train")?;
                let test = Dataset::mnist(folder, "t10k")?;
                (train, test)
            }
            None => Dataset::digits().split(HELD_OUT),
        };
        // `side` rounds down, so this count differs from the number of features if the images are not square.
        let pixels = side(&train).pow(2);
        for part in [&train, &test] {
            if part.is_empty() || part.features().ncols() != pixels {
                return Err("both parts need images, which must be squares of one size".into());
            }
        }
        Ok(Self { train, test, epochs: settings.epochs })
    }

    /// Writes the model, and its scores for the test images. Returns its accuracy.
    fn save(&self, weights: &Weights, folder: &std::path::Path) -> Outcome<f64> {
        let vars = VarMap::new();
        let model = network(&vars, &self.train)?;
        load_weights(&vars, weights)?;
        let samples: Vec<_> = (0..self.test.len()).collect();
        let (scores, right) = evaluate(&model, &self.test, &samples)?;
        let scores = Tensor::from_vec([self.test.len(), self.train.classes()], scores)?;
        let mut file = Weights::new();
        file.insert("scores", &scores);
        file.save(folder.join("scores.safetensors"))?;
        weights.save(folder.join("model.safetensors"))?;
        Ok(right / self.test.len() as f64)
    }
}

pub(crate) fn run(settings: &Settings) -> Outcome {
    let training = Training::new(settings)?;
    let workers = usize::from(settings.workers);
    let one_cpu: &[_] = &[("CPU", 1.0)];
    let mut cluster = Cluster::with_resources(&vec![one_cpu; workers])?;
    let _rt = Runtime::builder().address(cluster.address()).init()?;
    println!("{} images to learn from, {} to test; {workers} nodes", training.train.len(), training.test.len());

    let mut victim = if settings.keep_nodes { None } else { cluster.nodes().last_mut() };
    let progress = |report: &Report| {
        let Report { step, metrics, workers, .. } = report;
        let [loss, accuracy, seconds] = ["loss", "accuracy", "seconds"].map(|name| metrics[name]);
        println!("epoch {step}: loss {loss:.4}, {:.1} % right, {seconds:.3} s, {workers} workers", 100.0 * accuracy);
        let is_half_done = 2 * step >= settings.epochs;
        if is_half_done && let Some(node) = victim.take() {
            let pid = node.pid();
            match node.kill() {
                Ok(()) => println!("killed the node with the process id {pid}"),
                Err(error) => eprintln!("cannot kill the node with the process id {pid}: {error}"),
            }
        }
        ControlFlow::Continue(())
    };
    let trainer = Trainer::new(workers).min_workers(workers - 1).num_cpus(1).folder(&settings.folder);
    let finished = trainer.run_with(&training, progress)?;
    let weights = finished.output.ok_or("the training was stopped")?;
    let accuracy = training.save(&weights, &settings.folder)?;
    println!("{:.1} % right; restarts: {}", 100.0 * accuracy, finished.restarts);
    println!(
        "{} has model.safetensors, and curves for TensorBoard; remove it to train anew",
        settings.folder.display()
    );
    Ok(())
}
