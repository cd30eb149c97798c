//! A multi-layer perceptron and its optimisers.
//!
//! A network is only a shape. Its parameters are one flat slice, so they can be sent, sharded and summed as a whole. For each
//! layer, the slice has the weights `[inputs, outputs]` in row-major order, then the biases `[outputs]`.

mod state_dict;

use fastrand::Rng;
use ndarray::{linalg::general_mat_mul, Array2, ArrayView2, ArrayViewMut2, Axis};
use serde::{Deserialize, Serialize};

/// The function after each layer but the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Activation {
    /// The hyperbolic tangent, with an error below 0.0001.
    Tanh,
    /// `max(0, x)`.
    Relu,
}

impl Activation {
    fn apply(self, values: &mut Array2<f32>) {
        match self {
            Self::Tanh => values.mapv_inplace(tanh),
            Self::Relu => values.mapv_inplace(|x| if x > 0.0 { x } else { 0.0 }),
        }
    }

    /// Turns the gradient with respect to the function's results into the gradient with respect to its arguments.
    fn differentiate(self, results: &Array2<f32>, gradient: &mut Array2<f32>) {
        match self {
            Self::Tanh => gradient.zip_mut_with(results, |slope, y| *slope *= 1.0 - y * y),
            Self::Relu => gradient.zip_mut_with(results, |slope, y| *slope = if *y > 0.0 { *slope } else { 0.0 }),
        }
    }
}

/// Lambert's continued fraction with seven terms. The compiler vectorises this function, but not `f32::tanh`.
fn tanh(x: f32) -> f32 {
    let x = x.clamp(-4.97, 4.97);
    let square = x * x;
    let numerator = x * (135_135.0 + square * (17_325.0 + square * (378.0 + square)));
    let denominator = 135_135.0 + square * (62_370.0 + square * (3_150.0 + square * 28.0));
    numerator / denominator
}

/// A multi-layer perceptron. It has only the widths of the layers; the caller keeps the parameters.
///
/// # Examples
///
/// A network without hidden layers learns `y = 2x + 1`:
///
/// ```
/// use actinic_train::nn::{Activation, Adam, Mlp};
/// use ndarray::array;
///
/// let inputs = array![[0.0], [1.0], [2.0]];
/// let targets = array![[1.0], [3.0], [5.0]];
/// let network = Mlp::new(1, &[], 1, Activation::Tanh);
/// let mut parameters = network.initialize(1.0, &mut fastrand::Rng::with_seed(1));
/// let mut gradient = vec![0.0; parameters.len()];
/// let mut optimizer = Adam::new(parameters.len());
///
/// for _ in 0..300 {
///     let forward = network.forward(&parameters, inputs.view());
///     let slopes = forward.output() - &targets; // the gradient of half the squared error
///     network.backward(&parameters, inputs.view(), &forward, slopes, &mut gradient);
///     optimizer.step(&mut parameters, &gradient, 0.1);
/// }
/// let weight = parameters[0];
/// let bias = parameters[1];
/// assert!((weight - 2.0).abs() < 0.01 && (bias - 1.0).abs() < 0.01);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mlp {
    /// The widths of the input, the hidden layers and the output.
    widths: Vec<usize>,
    activation: Activation,
}

/// The results of all layers for a batch.
#[derive(Clone, Debug)]
pub struct Forward(Vec<Array2<f32>>);

impl Forward {
    /// The results of the last layer: `[batch, outputs]`, in row-major order.
    #[must_use]
    pub fn output(&self) -> &Array2<f32> {
        self.0.last().expect("invariant: a network has an output layer")
    }
}

/// The position of a layer in the parameters.
#[derive(Clone, Copy)]
struct Layer {
    start: usize,
    inputs: usize,
    outputs: usize,
}

impl Layer {
    fn weights(self) -> std::ops::Range<usize> {
        self.start..self.start + self.inputs * self.outputs
    }

    fn biases(self) -> std::ops::Range<usize> {
        let start = self.weights().end;
        start..start + self.outputs
    }

    fn matrix(self, parameters: &[f32]) -> ArrayView2<'_, f32> {
        ArrayView2::from_shape((self.inputs, self.outputs), &parameters[self.weights()])
            .expect("invariant: the range has the size of the matrix")
    }
}

impl Mlp {
    /// A network with these widths of hidden layers.
    #[must_use]
    pub fn new(inputs: usize, hidden: &[usize], outputs: usize, activation: Activation) -> Self {
        Self { widths: [&[inputs], hidden, &[outputs]].concat(), activation }
    }

    fn layers(&self) -> impl Iterator<Item = Layer> + '_ {
        self.widths.array_windows().scan(0, |start, &[inputs, outputs]| {
            let layer = Layer { start: *start, inputs, outputs };
            *start = layer.biases().end;
            Some(layer)
        })
    }

    /// The number of parameters.
    #[must_use]
    pub fn parameter_count(&self) -> usize {
        self.layers().last().map_or(0, |layer| layer.biases().end)
    }

    /// Random parameters: normal weights with the variance `2 / inputs` (arXiv:1502.01852), and zero biases. The weights of the last
    /// layer are multiplied by `output_gain`.
    #[must_use]
    pub fn initialize(&self, output_gain: f32, rng: &mut Rng) -> Vec<f32> {
        let mut parameters = vec![0.0; self.parameter_count()];
        for layer in self.layers() {
            let is_last = layer.biases().end == parameters.len();
            let gain = if is_last { output_gain } else { 1.0 };
            let deviation = gain * (2.0 / layer.inputs as f32).sqrt();
            parameters[layer.weights()].fill_with(|| deviation * normal(rng));
        }
        parameters
    }

    /// Runs the network on `input`, `[batch, inputs]` in any memory order. Extra numbers at the end of `parameters` are ignored.
    ///
    /// # Panics
    /// If the input has the wrong width, or parameters are missing.
    #[must_use]
    pub fn forward(&self, parameters: &[f32], input: ArrayView2<'_, f32>) -> Forward {
        let layer_count = self.widths.len() - 1;
        let mut results: Vec<Array2<f32>> = Vec::with_capacity(layer_count);
        for layer in self.layers() {
            let biases = parameters[layer.biases()].repeat(input.nrows());
            let mut result = Array2::from_shape_vec((input.nrows(), layer.outputs), biases)
                .expect("invariant: each row has the biases");
            let layer_input = results.last().map_or(input.view(), |previous| previous.view());
            general_mat_mul(1.0, &layer_input, &layer.matrix(parameters), 1.0, &mut result);
            let is_hidden = results.len() + 1 < layer_count;
            if is_hidden {
                self.activation.apply(&mut result);
            }
            results.push(result);
        }
        Forward(results)
    }

    /// Backpropagation. `slopes` is the gradient of a loss with respect to the output. Writes the gradient with respect to the parameters
    /// to `gradient`.
    ///
    /// # Panics
    /// If the arguments do not belong to one call of [`Self::forward`].
    pub fn backward(
        &self,
        parameters: &[f32],
        input: ArrayView2<'_, f32>,
        forward: &Forward,
        mut slopes: Array2<f32>,
        gradient: &mut [f32],
    ) {
        let layers: Vec<Layer> = self.layers().collect();
        for (at, layer) in layers.into_iter().enumerate().rev() {
            let layer_input = if at == 0 { input.view() } else { forward.0[at - 1].view() };
            let mut weights = ArrayViewMut2::from_shape((layer.inputs, layer.outputs), &mut gradient[layer.weights()])
                .expect("invariant: the range has the size of the matrix");
            general_mat_mul(1.0, &layer_input.t(), &slopes, 0.0, &mut weights);
            for (bias, sum) in gradient[layer.biases()].iter_mut().zip(slopes.sum_axis(Axis(0))) {
                *bias = sum;
            }
            if at > 0 {
                let previous_results = &forward.0[at - 1];
                let mut previous_slopes = Array2::zeros(previous_results.raw_dim());
                general_mat_mul(1.0, &slopes, &layer.matrix(parameters).t(), 0.0, &mut previous_slopes);
                self.activation.differentiate(previous_results, &mut previous_slopes);
                slopes = previous_slopes;
            }
        }
    }
}

/// The Adam optimiser (Kingma and Ba, 2015), with β₁ = 0.9 and β₂ = 0.999. [`Mlp`] has an example.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Adam {
    means: Vec<f32>,
    squares: Vec<f32>,
    steps: i32,
}

impl Adam {
    /// An optimiser for this number of parameters.
    #[must_use]
    pub fn new(parameters: usize) -> Self {
        Self { means: vec![0.0; parameters], squares: vec![0.0; parameters], steps: 0 }
    }

    /// Moves the parameters against the gradient.
    pub fn step(&mut self, parameters: &mut [f32], gradient: &[f32], learning_rate: f32) {
        self.steps = self.steps.saturating_add(1);
        let square_correction = (1.0 - 0.999_f32.powi(self.steps)).sqrt();
        let mean_correction = 1.0 - 0.9_f32.powi(self.steps);
        let rate = learning_rate * square_correction / mean_correction;
        let moments = self.means.iter_mut().zip(&mut self.squares);
        for ((parameter, slope), (mean, square)) in parameters.iter_mut().zip(gradient).zip(moments) {
            *mean = flush(0.9 * *mean + 0.1 * slope);
            *square = flush(0.999 * *square + 0.001 * slope * slope);
            *parameter -= rate * *mean / (square.sqrt() + 1e-8);
        }
    }
}

/// Gradient descent with a momentum of 0.9, in the form of PyTorch's `SGD`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Momentum {
    velocities: Vec<f32>,
}

impl Momentum {
    /// An optimiser for this number of parameters.
    #[must_use]
    pub fn new(parameters: usize) -> Self {
        Self { velocities: vec![0.0; parameters] }
    }

    /// Moves the parameters against the gradient.
    pub fn step(&mut self, parameters: &mut [f32], gradient: &[f32], learning_rate: f32) {
        for ((parameter, slope), velocity) in parameters.iter_mut().zip(gradient).zip(&mut self.velocities) {
            *velocity = flush(0.9 * *velocity + slope);
            *parameter -= learning_rate * *velocity;
        }
    }
}

/// Rounds tiny numbers to zero. Otherwise a decaying moment would become subnormal, and subnormal arithmetic is slow.
fn flush(value: f32) -> f32 {
    if value.abs() < 1e-30 {
        0.0
    } else {
        value
    }
}

/// Scales a gradient down to a Euclidean norm of at most `norm_max`.
pub fn clip_norm(gradient: &mut [f32], norm_max: f32) {
    let vector = ndarray::aview1(gradient);
    let norm = vector.dot(&vector).sqrt();
    if norm > norm_max {
        for slope in gradient.iter_mut() {
            *slope *= norm_max / norm;
        }
    }
}

/// Replaces logits by their probabilities.
pub fn softmax(logits: &mut [f32]) {
    let largest = logits.iter().copied().fold(f32::NEG_INFINITY, f32::max);
    for logit in logits.iter_mut() {
        *logit = (*logit - largest).exp();
    }
    let sum: f32 = logits.iter().sum();
    for weight in logits.iter_mut() {
        *weight /= sum;
    }
}

/// The index of the first largest value.
pub fn argmax<'a>(values: impl IntoIterator<Item = &'a f32>) -> usize {
    let mut largest = f32::NEG_INFINITY;
    let mut largest_at = 0;
    for (at, &value) in values.into_iter().enumerate() {
        if value > largest {
            largest = value;
            largest_at = at;
        }
    }
    largest_at
}

/// A sample of the standard normal distribution (Box and Muller, 1958).
pub fn normal(rng: &mut Rng) -> f32 {
    let uniform = (1.0 - rng.f32()).max(f32::MIN_POSITIVE);
    let radius = (-2.0 * uniform.ln()).sqrt();
    let angle = std::f32::consts::TAU * rng.f32();
    radius * angle.cos()
}
