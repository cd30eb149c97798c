//! `Conv`: a convolutional network.
//!
//! A layer copies each patch of its input into a row of a matrix, and multiplies the matrix by the layer's weights. Channels come last,
//! so the product already has the layout of the next image. A dense layer is a convolution with one patch.

use std::ops::Range;

use actinic_train::nn::normal;
use fastrand::Rng;
use ndarray::{aview1, Array2, ArrayView2, Axis};
use serde::Deserialize;

use super::{size, Layout, Network, NetworkRequest};
use crate::Failure;

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ConvSettings {
    layers: Vec<[usize; 3]>,
    hidden: Vec<usize>,
    channels_first: bool,
}

impl Default for ConvSettings {
    fn default() -> Self {
        Self { layers: vec![[16, 8, 4], [32, 4, 2]], hidden: vec![256], channels_first: false }
    }
}

/// Convolutions without padding, then dense layers, with ReLU between all. Its name is `conv`.
///
/// Each entry of the setting `layers` is `[filters, side of the kernel, stride]`, and `hidden` has the widths of the dense layers. An
/// observation is `[height, width]` or `[height, width, channels]`; with `channels_first`, it is `[channels, height, width]`.
/// The default is the network for Atari of Mnih et al. (2013). Weights are `[kernel height, kernel width, channels, filters]`.
#[derive(Clone, Debug)]
pub struct Conv {
    layers: Vec<Layer>,
    has_channels_first: bool,
}

#[derive(Clone, Copy, Debug)]
struct Layer {
    /// Height, width and channels.
    input: [usize; 3],
    /// Height, width, channels and filters.
    kernel: [usize; 4],
    stride: usize,
    /// The position of this layer's weights in the parameters.
    start: usize,
}

impl Layer {
    fn filters(self) -> usize {
        let [.., filters] = self.kernel;
        filters
    }

    /// The height, width and channels of the output.
    fn output(self) -> [usize; 3] {
        let side = |axis: usize| (self.input[axis] - self.kernel[axis]) / self.stride + 1;
        [side(0), side(1), self.filters()]
    }

    fn patch_len(self) -> usize {
        let [height, width, channels, _] = self.kernel;
        size(&[height, width, channels])
    }

    fn weights(self) -> Range<usize> {
        self.start..self.start.saturating_add(size(&self.kernel))
    }

    fn biases(self) -> Range<usize> {
        let start = self.weights().end;
        start..start.saturating_add(self.filters())
    }

    fn matrix(self, parameters: &[f32]) -> ArrayView2<'_, f32> {
        ArrayView2::from_shape((self.patch_len(), self.filters()), &parameters[self.weights()])
            .expect("invariant: the range has the size of the matrix")
    }

    /// Visits each line of each patch as a range of the images, in the order of the matrix of patches.
    fn for_each_line(self, images_len: usize, mut visit: impl FnMut(Range<usize>)) {
        let [_, width, channels] = self.input;
        let [kernel_height, kernel_width, ..] = self.kernel;
        let [rows, columns, _] = self.output();
        for image_start in (0..images_len).step_by(size(&self.input)) {
            for patch in 0..rows * columns {
                let top = patch / columns * self.stride;
                let left = patch % columns * self.stride;
                for row in top..top + kernel_height {
                    let start = image_start + (row * width + left) * channels;
                    visit(start..start + kernel_width * channels);
                }
            }
        }
    }

    /// The matrix of patches: `[images × patches of an image, numbers of a patch]`.
    fn patches(self, images: &[f32]) -> Array2<f32> {
        let image_count = images.len() / size(&self.input);
        let [output_height, output_width, _] = self.output();
        let patches_per_image = size(&[output_height, output_width]);
        let rows = image_count * patches_per_image;
        let mut patches = Vec::with_capacity(rows * self.patch_len());
        self.for_each_line(images.len(), |line| patches.extend_from_slice(&images[line]));
        Array2::from_shape_vec((rows, self.patch_len()), patches).expect("invariant: all patches are complete")
    }
}

/// The input of each layer.
type LayerInputs = Vec<Vec<f32>>;

fn row_major(matrix: &Array2<f32>) -> Vec<f32> {
    match matrix.as_slice() {
        Some(values) => values.to_vec(),
        None => matrix.iter().copied().collect(),
    }
}

impl Conv {
    /// Appends a layer, and returns the shape of its output.
    fn add_layer(&mut self, input: [usize; 3], kernel: [usize; 4], stride: usize) -> Result<[usize; 3], Failure> {
        let [height, width, _] = input;
        let [kernel_height, kernel_width, ..] = kernel;
        let exceeds_input = kernel_height > height || kernel_width > width;
        if kernel.contains(&0) || stride == 0 || exceeds_input {
            let at = self.layers.len();
            return Err(format!("layer {at} has a size of 0, or its kernel exceeds its input {input:?}").into());
        }
        let start = self.layers.last().map_or(0, |last| last.biases().end);
        let layer = Layer { input, kernel, stride, start };
        self.layers.push(layer);
        Ok(layer.output())
    }

    /// Returns the input of each layer, and the outputs of the last layer.
    fn forward(&self, parameters: &[f32], features: ArrayView2<'_, f32>) -> Result<(LayerInputs, Vec<f32>), Failure> {
        let [height, width, channels] = self.layers[0].input;
        let channels_last: Vec<f32> = if self.has_channels_first {
            let planes = features.to_shape((features.nrows(), channels, height * width))?;
            planes.permuted_axes([0, 2, 1]).iter().copied().collect()
        } else {
            features.iter().copied().collect()
        };
        let mut inputs = Vec::new();
        let mut images = channels_last;
        for (at, layer) in self.layers.iter().enumerate() {
            let mut result = layer.patches(&images).dot(&layer.matrix(parameters));
            result += &aview1(&parameters[layer.biases()]);
            let is_last = at + 1 == self.layers.len();
            if !is_last {
                result.mapv_inplace(|x| x.max(0.0));
            }
            inputs.push(images);
            images = row_major(&result);
        }
        Ok((inputs, images))
    }
}

impl Network for Conv {
    fn create(request: &NetworkRequest) -> Result<Self, Failure> {
        let settings: ConvSettings = request.settings()?;
        let mut input = match *request.shape() {
            [height, width] => [height, width, 1],
            [channels, height, width] if settings.channels_first => [height, width, channels],
            [height, width, channels] => [height, width, channels],
            _ => return Err(format!("an observation of the shape {:?} is no image", request.shape()).into()),
        };
        let mut conv = Self { layers: Vec::new(), has_channels_first: settings.channels_first };
        for [filters, side, stride] in settings.layers {
            let [_, _, channels] = input;
            input = conv.add_layer(input, [side, side, channels, filters], stride)?;
        }
        // The kernel of a dense layer covers its whole input.
        let dense_widths = settings.hidden.into_iter().chain([request.outputs()]);
        for filters in dense_widths {
            let [height, width, channels] = input;
            input = conv.add_layer(input, [height, width, channels, filters], 1)?;
        }
        Ok(conv)
    }

    fn layout(&self) -> Layout {
        let mut layout = Layout::with_capacity(2 * self.layers.len());
        for (at, layer) in self.layers.iter().enumerate() {
            layout.push((format!("layers.{at}.weight"), layer.kernel.to_vec()));
            layout.push((format!("layers.{at}.bias"), vec![layer.filters()]));
        }
        layout
    }

    fn initialize(&self, output_gain: f32, rng: &mut Rng) -> Vec<f32> {
        let mut parameters = Vec::new();
        for (at, layer) in self.layers.iter().enumerate() {
            let gain = if at + 1 == self.layers.len() { output_gain } else { 1.0 };
            let deviation = gain * (2.0 / layer.patch_len() as f32).sqrt();
            parameters.extend(layer.weights().map(|_| deviation * normal(rng)));
            parameters.resize(layer.biases().end, 0.0);
        }
        parameters
    }

    fn outputs(&self, parameters: &[f32], features: ArrayView2<'_, f32>) -> Result<Vec<f32>, Failure> {
        let (_inputs, outputs) = self.forward(parameters, features)?;
        Ok(outputs)
    }

    fn gradient(
        &self,
        parameters: &[f32],
        features: ArrayView2<'_, f32>,
        loss: &mut dyn FnMut(&mut [f32]),
    ) -> Result<Vec<f32>, Failure> {
        let (inputs, mut outputs) = self.forward(parameters, features)?;
        // `loss` replaces each output with its slope.
        loss(&mut outputs);
        let mut slopes = outputs;
        let mut gradient = vec![0.0; parameters.len()];
        for (at, (layer, input)) in self.layers.iter().zip(inputs).enumerate().rev() {
            let patches = layer.patches(&input);
            let result_slopes = Array2::from_shape_vec((patches.nrows(), layer.filters()), slopes)?;
            gradient[layer.weights()].copy_from_slice(&row_major(&patches.t().dot(&result_slopes)));
            gradient[layer.biases()].copy_from_slice(&result_slopes.sum_axis(Axis(0)).to_vec());
            if at == 0 {
                break;
            }
            let patch_slopes = result_slopes.dot(&layer.matrix(parameters).t());
            let mut patch_slopes = row_major(&patch_slopes).into_iter();
            slopes = vec![0.0; input.len()];
            layer.for_each_line(input.len(), |line| {
                for (sum, slope) in slopes[line].iter_mut().zip(&mut patch_slopes) {
                    *sum += slope;
                }
            });
            // The derivative of ReLU.
            for (slope, value) in slopes.iter_mut().zip(input) {
                if value <= 0.0 {
                    *slope = 0.0;
                }
            }
        }
        Ok(gradient)
    }
}
