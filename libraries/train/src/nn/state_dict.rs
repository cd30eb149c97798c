//! The parameters of a perceptron under the names of PyTorch's `nn.Sequential`.

use std::collections::BTreeSet;

use actinic::Tensor;

use super::{Activation, Mlp};
use crate::{Weights, WeightsError};

impl Mlp {
    /// The `state_dict` of `nn.Sequential(Linear, activation, Linear, ..)`: `0.weight` as `[outputs, inputs]`, `0.bias`, `2.weight`
    /// and so on.
    ///
    /// # Panics
    /// If parameters are missing.
    #[must_use]
    pub fn to_weights(&self, parameters: &[f32]) -> Weights {
        let mut weights = Weights::new();
        for (at, layer) in self.layers().enumerate() {
            let matrix = layer.matrix(parameters);
            let transposed = Tensor::from_fn([layer.outputs, layer.inputs], |index| matrix[(index[1], index[0])]);
            weights.insert(format!("{}.weight", 2 * at), &transposed);
            weights.insert(format!("{}.bias", 2 * at), &Tensor::from(parameters[layer.biases()].to_vec()));
        }
        weights
    }

    /// The network and the parameters of such a `state_dict`, of any floating-point type. It does not record the activation.
    ///
    /// # Errors
    /// If a tensor belongs to no linear layer, or the shapes do not form a chain.
    pub fn from_weights(weights: &Weights, activation: Activation) -> Result<(Self, Vec<f32>), WeightsError> {
        let mismatch = |name: &str, reason: String| WeightsError::Mismatch { name: name.to_owned(), reason };
        let mut layers = BTreeSet::new();
        for name in weights.names() {
            let index = name.strip_suffix(".weight").or_else(|| name.strip_suffix(".bias"));
            let index = index.and_then(|text| Some((text.parse::<usize>().ok()?, text)));
            layers
                .insert(index.ok_or_else(|| mismatch(name, "belongs to no linear layer of an nn.Sequential".into()))?);
        }
        if layers.is_empty() {
            return Err(WeightsError::Missing("0.weight".to_owned()));
        }
        let mut widths = Vec::new();
        let mut parameters = Vec::new();
        for (_, layer) in layers {
            let name = format!("{layer}.weight");
            let matrix = weights.to_f32(&name)?;
            let biases = weights.to_f32(&format!("{layer}.bias"))?;
            match (matrix.shape(), biases.shape(), widths.last()) {
                ([outputs, inputs], [len], None) if outputs == len => widths.extend([*inputs, *outputs]),
                ([outputs, inputs], [len], Some(before)) if outputs == len && inputs == before => widths.push(*outputs),
                (shape, biases, before) => {
                    let before = before.map(|width| format!(" and to {width} inputs")).unwrap_or_default();
                    let reason = format!("has the shape {shape:?}, which does not fit to biases of {biases:?}{before}");
                    return Err(mismatch(&name, reason));
                }
            }
            parameters.extend(matrix.view().t());
            parameters.extend(biases.as_slice());
        }
        Ok((Self { widths, activation }, parameters))
    }
}
