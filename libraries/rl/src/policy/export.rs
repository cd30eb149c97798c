//! A policy as a safetensors file.

use std::{collections::HashMap, fs, path::Path};

use actinic_train::nn::Mlp;
use safetensors::{tensor::TensorView, Dtype, SafeTensors};
use serde::{Deserialize, Serialize};

use super::{Extension, Policy};
use crate::{
    env::ActionSpace,
    file::{file_error, replace},
    network::{size, widths},
    Failure, Result,
};

/// Version 2 adds the layout of a module of PyTorch.
const FORMAT: u32 = 2;
const METADATA_KEY: &str = "actinic_policy";
const RANGES: &str = "observation_ranges";

/// The one field of a `Description` that is read first, since a newer format may have other fields.
#[derive(Deserialize)]
struct Mark {
    format: u32,
}

/// The parts of a policy that are not tensors.
#[derive(Serialize, Deserialize)]
struct Description {
    format: u32,
    env: String,
    actions: ActionSpace,
    network: Mlp,
    extension: Extension,
}

fn to_bytes(values: impl IntoIterator<Item = f32>) -> Vec<u8> {
    values.into_iter().flat_map(f32::to_le_bytes).collect()
}

fn read(tensors: &SafeTensors<'_>, name: &str, shape: &[usize]) -> Result<Vec<f32>, Failure> {
    let tensor = match tensors.tensor(name) {
        Ok(tensor) if tensor.dtype() == Dtype::F32 && tensor.shape() == shape => tensor,
        _ => return Err(format!("it has no tensor `{name}` of f32 with the shape {shape:?}").into()),
    };
    let (numbers, _) = tensor.data().as_chunks();
    Ok(numbers.iter().copied().map(f32::from_le_bytes).collect())
}

impl Policy {
    /// Writes the policy as a safetensors file, which NumPy and PyTorch also read.
    ///
    /// The file has the tensors of the network's [layout](crate::network::Network::layout). For a module of PyTorch, they are its
    /// `state_dict` as `f32`. A layer of a perceptron computes
    /// `x @ layers.N.weight + layers.N.bias`. Each row of `observation_ranges` has the two values that become the features −1 and 1.
    /// Features are clipped to ±`feature_max`. The metadata `actinic_policy` holds `feature_max` and the rest of the policy as JSON.
    /// `examples/policy.py` in this crate chooses actions with such a file, and needs only NumPy.
    ///
    /// # Examples
    ///
    /// ```
    /// # use actinic_rl::{Policy, Rng};
    /// # use actinic_train::nn::Activation;
    /// # let folder = tempfile::tempdir()?;
    /// # let path = folder.path().join("policy.safetensors");
    /// let policy = Policy::new("CartPole-v1", &[16], Activation::Tanh, &mut Rng::with_seed(1))?;
    /// policy.save(&path)?;
    ///
    /// let loaded = Policy::load(&path)?;
    /// assert_eq!(loaded, policy);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::File`](crate::Error::File).
    pub fn save(&self, path: impl AsRef<Path>) -> Result<()> {
        let path = path.as_ref();
        let bytes = self.encode().map_err(|error| file_error(path, error))?;
        replace(path, &bytes)
    }

    /// Reads a file that [`Self::save`] has written. The policy acts without its environment or a runtime.
    ///
    /// # Errors
    /// [`Error::File`](crate::Error::File), also if the policy's network is not registered in this program.
    pub fn load(path: impl AsRef<Path>) -> Result<Self> {
        let path = path.as_ref();
        let bytes = fs::read(path).map_err(|error| file_error(path, error))?;
        Self::decode(&bytes).map_err(|error| file_error(path, error))
    }

    fn encode(&self) -> Result<Vec<u8>, Failure> {
        let ranges = to_bytes(self.ranges.iter().flat_map(|(low, high)| [*low, *high]));
        let ranges = TensorView::new(Dtype::F32, vec![self.ranges.len(), 2], &ranges)?;
        let mut tensors = vec![(RANGES.to_owned(), ranges)];
        let parameters = to_bytes(self.parameters.as_slice().iter().copied());
        let mut rest = &parameters[..];
        for (name, shape) in self.function().layout() {
            if tensors.iter().any(|(earlier, _)| *earlier == name) {
                return Err(format!("the network has two tensors with the name `{name}`").into());
            }
            let byte_len = size_of::<f32>() * size(&shape);
            let bytes = rest.split_off(..byte_len).ok_or("the policy has too few parameters")?;
            let tensor = TensorView::new(Dtype::F32, shape, bytes)?;
            tensors.push((name, tensor));
        }
        let Self { env, actions, network, extension, .. } = self.clone();
        let description = serde_json::to_string(&Description { format: FORMAT, env, actions, network, extension })?;
        let metadata = HashMap::from([(METADATA_KEY.to_owned(), description)]);
        Ok(safetensors::serialize(tensors, Some(metadata))?)
    }

    fn decode(bytes: &[u8]) -> Result<Self, Failure> {
        let tensors = SafeTensors::deserialize(bytes)?;
        let (_, header) = SafeTensors::read_metadata(bytes)?;
        let metadata = header.metadata().as_ref();
        let json = metadata.and_then(|entries| entries.get(METADATA_KEY)).ok_or("it has no policy")?;
        let Mark { format } = serde_json::from_str(json)?;
        if format > FORMAT {
            let advice = "use a newer version of Actinic";
            return Err(format!("it has format {format}, and this build reads formats up to {FORMAT}; {advice}").into());
        }
        let Description { env, actions, network, extension, .. } = serde_json::from_str(json)?;
        let misfit = "its network does not fit its observations and actions";
        let widths = widths(&network);
        let (inputs, outputs) = if let Some(named) = &extension.network {
            (size(named.request.shape()), named.request.outputs())
        } else if let [inputs, .., outputs] = widths[..] {
            (inputs, outputs)
        } else {
            return Err(misfit.into());
        };
        let has_valid_limit = extension.feature_max.is_none_or(|limit| limit > 0.0);
        let has_valid_sizes = inputs > 0 && outputs > 0 && outputs == actions.outputs();
        if !has_valid_sizes || !has_valid_limit {
            return Err(misfit.into());
        }
        let ranges = read(&tensors, RANGES, &[inputs, 2])?;
        let (pairs, _) = ranges.as_chunks();
        let ranges = pairs.iter().map(|&[low, high]| (low, high)).collect();
        let mut policy = Self { env, ranges, actions, network, parameters: Vec::new().into(), extension };
        let mut parts = Vec::new();
        for (name, shape) in policy.function().layout() {
            let part = read(&tensors, &name, &shape)?;
            parts.push(part);
        }
        policy.parameters = parts.concat().into();
        Ok(policy)
    }
}
