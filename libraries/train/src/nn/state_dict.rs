//! The parameters of a perceptron under the names of PyTorch's `nn.Sequential`.

use std::collections::BTreeSet;

use actinic::Tensor;

use super::{Activation, Mlp};
use crate::{Weights, WeightsError};

impl Mlp {
    /// Converts parameters to the `state_dict` of PyTorch's `nn.Sequential(Linear, activation, Linear, ..)`.
    ///
    /// # Examples
    ///
    /// ```
    /// use actinic_train::nn::{Activation, Mlp};
    ///
    /// let network = Mlp::new(4, &[8], 2, Activation::Relu);
    /// let parameters = network.initialize(1.0, &mut fastrand::Rng::with_seed(1));
    ///
    /// let weights = network.to_weights(&parameters);
    /// let names: Vec<&str> = weights.names().collect();
    /// assert_eq!(names, ["0.bias", "0.weight", "2.bias", "2.weight"]);
    /// let first_layer = weights.get::<f32>("0.weight")?;
    /// assert_eq!(first_layer.shape(), [8, 4]); // outputs, inputs
    ///
    /// let restored = Mlp::from_weights(&weights, Activation::Relu)?;
    /// assert_eq!(restored, (network, parameters));
    /// # Ok::<(), actinic_train::WeightsError>(())
    /// ```
    ///
    /// # Panics
    /// If parameters are missing.
    #[must_use]
    pub fn to_weights(&self, parameters: &[f32]) -> Weights {
        let mut weights = Weights::new();
        for (at, layer) in self.layers().enumerate() {
            let matrix = layer.matrix(parameters);
            let transposed = Tensor::from_fn([layer.outputs, layer.inputs], |index| matrix[(index[1], index[0])]);
            // The activations have the odd indices of the `nn.Sequential`.
            let module_index = 2 * at;
            weights.insert(format!("{module_index}.weight"), &transposed);
            let biases = Tensor::from(parameters[layer.biases()].to_vec());
            weights.insert(format!("{module_index}.bias"), &biases);
        }
        weights
    }

    /// Reads the network and the parameters from the `state_dict` of an `nn.Sequential`, of any floating-point type. A `state_dict` does
    /// not record the activation, so the caller passes it.
    ///
    /// # Errors
    /// If a tensor belongs to no linear layer, or the shapes do not form a chain.
    pub fn from_weights(weights: &Weights, activation: Activation) -> Result<(Self, Vec<f32>), WeightsError> {
        let mismatch = |name: &str, reason: String| WeightsError::Mismatch { name: name.to_owned(), reason };
        let mut layers = BTreeSet::new();
        for name in weights.names() {
            let Some(layer) = layer_of(name) else {
                return Err(mismatch(name, "belongs to no linear layer of an nn.Sequential".into()));
            };
            layers.insert(layer);
        }
        if layers.is_empty() {
            return Err(WeightsError::Missing("0.weight".to_owned()));
        }
        let mut widths = Vec::new();
        let mut parameters = Vec::new();
        // The number in each pair only sorts the set, so that layer 10 comes after layer 2.
        for (_, layer) in layers {
            let name = format!("{layer}.weight");
            let matrix = weights.to_f32(&name)?;
            let biases = weights.to_f32(&format!("{layer}.bias"))?;
            let width_before = widths.last().copied();
            let follows_layer_before = |inputs: usize| width_before.is_none_or(|width| width == inputs);
            if let &[outputs, inputs] = matrix.shape()
                && biases.shape() == [outputs]
                && follows_layer_before(inputs)
            {
                if widths.is_empty() {
                    widths.push(inputs);
                }
                widths.push(outputs);
            } else {
                let shape = matrix.shape();
                let biases = biases.shape();
                let before = width_before.map(|width| format!(" and to {width} inputs")).unwrap_or_default();
                let reason = format!("has the shape {shape:?}, which does not fit to biases of {biases:?}{before}");
                return Err(mismatch(&name, reason));
            }
            parameters.extend(matrix.view().t());
            parameters.extend(biases.as_slice());
        }
        Ok((Self { widths, activation }, parameters))
    }
}

/// The index in a name such as `2.weight` or `2.bias`, as a number and as it is written.
fn layer_of(name: &str) -> Option<(usize, &str)> {
    let text = name.strip_suffix(".weight").or_else(|| name.strip_suffix(".bias"))?;
    let index = text.parse().ok()?;
    Some((index, text))
}
