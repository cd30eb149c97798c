//! A small neural network in plain Rust: 64 pixels, a hidden layer of rectified linear units, 10 digits, softmax.

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

use crate::{
    data::{Digits, CLASSES, PIXELS},
    random::Random,
};

const HIDDEN: usize = 128;

/// The weights, or a gradient of them.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Model {
    hidden: Tensor<f32>,      // [64, 128]
    hidden_bias: Tensor<f32>, // [128]
    output: Tensor<f32>,      // [128, 10]
    output_bias: Tensor<f32>, // [10]
}

impl Model {
    /// Uniform random weights within ±√(6/inputs) (Kaiming initialisation, arXiv 1502.01852), and zero biases.
    pub(crate) fn random(random: &mut Random) -> Self {
        let mut layer = |inputs: usize, outputs: usize| {
            let bound = (6.0 / inputs as f32).sqrt();
            Tensor::from_fn([inputs, outputs], |_| random.signed_unit() * bound)
        };
        Self {
            hidden: layer(PIXELS, HIDDEN),
            hidden_bias: Tensor::zeros([HIDDEN]),
            output: layer(HIDDEN, CLASSES),
            output_bias: Tensor::zeros([CLASSES]),
        }
    }

    pub(crate) fn zeros() -> Self {
        Self {
            hidden: Tensor::zeros([PIXELS, HIDDEN]),
            hidden_bias: Tensor::zeros([HIDDEN]),
            output: Tensor::zeros([HIDDEN, CLASSES]),
            output_bias: Tensor::zeros([CLASSES]),
        }
    }

    /// The number of weights and biases.
    pub(crate) fn len(&self) -> usize {
        self.hidden.len() + self.hidden_bias.len() + self.output.len() + self.output_bias.len()
    }

    /// Computes `self = self * scale + other * factor` in place.
    pub(crate) fn blend(&mut self, scale: f32, other: &Self, factor: f32) {
        for (ours, theirs) in [
            (&mut self.hidden, &other.hidden),
            (&mut self.hidden_bias, &other.hidden_bias),
            (&mut self.output, &other.output),
            (&mut self.output_bias, &other.output_bias),
        ] {
            for (a, b) in ours.make_mut().iter_mut().zip(theirs.as_slice()) {
                *a = *a * scale + b * factor;
            }
        }
    }

    /// Returns the activity of the hidden layer, and the probability of each digit, with one row for each image.
    fn forward(&self, images: &Tensor<f32>) -> (Tensor<f32>, Tensor<f32>) {
        let active = (images.dot(&self.hidden) + &self.hidden_bias).map(|sum| sum.max(0.0));
        let mut scores = active.dot(&self.output) + &self.output_bias;
        let (rows, _) = scores.make_mut().as_chunks_mut::<CLASSES>();
        for row in rows {
            let largest = row.iter().copied().fold(f32::MIN, f32::max);
            for score in row.iter_mut() {
                *score = (*score - largest).exp();
            }
            let sum: f32 = row.iter().sum();
            for score in row.iter_mut() {
                *score /= sum;
            }
        }
        (active, scores)
    }

    /// Returns the mean gradient of the cross-entropy over `batch`, and the mean cross-entropy.
    pub(crate) fn gradient(&self, batch: &Digits) -> (Self, f32) {
        let count = batch.len() as f32;
        let (active, probabilities) = self.forward(&batch.images);
        // The loop turns the probabilities into the error in place.
        let mut error = probabilities;
        let mut loss = 0.0;
        let (rows, _) = error.make_mut().as_chunks_mut::<CLASSES>();
        for (row, &label) in rows.iter_mut().zip(batch.labels.as_slice()) {
            loss -= row[usize::from(label)].max(f32::MIN_POSITIVE).ln();
            row[usize::from(label)] -= 1.0;
        }
        error *= 1.0 / count;
        let back = error.dot(&self.output.transpose());
        let hidden_error = back.zip_map(&active, |error, active| if active > 0.0 { error } else { 0.0 });
        let hidden_error = hidden_error.expect("both are [images, hidden]");
        // A product with this vector sums the rows.
        let ones = Tensor::ones([batch.len()]);
        let gradient = Self {
            hidden: batch.images.transpose().dot(&hidden_error),
            hidden_bias: ones.dot(&hidden_error),
            output: active.transpose().dot(&error),
            output_bias: ones.dot(&error),
        };
        (gradient, loss / count)
    }

    /// Returns the most probable digit of each image.
    pub(crate) fn predict(&self, images: &Tensor<f32>) -> Vec<u8> {
        let (_, scores) = self.forward(images);
        let (rows, _) = scores.as_slice().as_chunks();
        rows.iter().map(likeliest_digit).collect()
    }
}

fn likeliest_digit(scores: &[f32; CLASSES]) -> u8 {
    let digit = (0..CLASSES).max_by(|&a, &b| scores[a].total_cmp(&scores[b]));
    digit.unwrap_or(0) as u8
}
