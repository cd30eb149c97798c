//! [candle](https://docs.rs/candle-core) on Actinic: conversions of tensors, and what a candle model needs in a
//! [`TrainLoop`](actinic_train::TrainLoop).
//!
//! ```
//! use actinic::prelude::*;
//! use actinic_candle::{average_gradients, broadcast_weights, load_weights, to_candle, to_weights};
//! use actinic_train::{Failure, TrainLoop, Trainer, Weights, Worker};
//! use candle_core::{DType, Device};
//! use candle_nn::{loss::mse, Module, Optimizer, VarBuilder, VarMap, SGD};
//!
//! /// Learns `y = 2 x` from these `x`.
//! #[derive(Clone, serde::Serialize, serde::Deserialize)]
//! struct Line(Tensor<f32>);
//!
//! impl TrainLoop for Line {
//!     type Output = Weights;
//!
//!     fn run(&self, worker: &mut Worker) -> Result<Weights, Failure> {
//!         let vars = VarMap::new();
//!         let model = candle_nn::linear_no_bias(1, 1, VarBuilder::from_varmap(&vars, DType::F32, &Device::Cpu))?;
//!         broadcast_weights(worker, &vars)?;
//!         let mut done = 0_u64;
//!         if let Some((epoch, weights)) = worker.restore::<(u64, Weights)>()? {
//!             load_weights(&vars, &weights)?;
//!             done = epoch;
//!         }
//!         let mut optimizer = SGD::new(vars.all_vars(), 0.05)?;
//!         for epoch in done + 1..=20 {
//!             for batch in worker.batches(self.0.len(), 4, epoch) {
//!                 let x: Tensor<f32> = batch.samples.iter().map(|at| self.0.as_slice()[*at]).collect();
//!                 let x = to_candle(&x, &Device::Cpu)?.unsqueeze(1)?;
//!                 let target = (&x * 2.0)?;
//!                 let prediction = model.forward(&x)?;
//!                 let mut gradients = mse(&prediction, &target)?.backward()?;
//!                 average_gradients(worker, &vars, &mut gradients, batch.weight)?;
//!                 optimizer.step(&gradients)?;
//!             }
//!             let weights = to_weights(&vars)?;
//!             worker.save(epoch, &[], &(epoch, weights))?;
//!         }
//!         Ok(to_weights(&vars)?)
//!     }
//! }
//! actinic_train::register!(Line);
//!
//! let _rt = Runtime::init()?;
//! let line = Line(vec![1.0, 2.0, 3.0, 4.0].into());
//! let finished = Trainer::new(2).run(&line)?;
//! let weights = finished.output.ok_or("stopped")?;
//! let slope = weights.get::<f32>("weight")?;
//! assert!((slope.as_slice()[0] - 2.0).abs() < 1e-3);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! candle's `AdamW` does not expose its moments, so they start from zero after a restore. To continue exactly, keep the state of an
//! optimiser in a second [`VarMap`], and save both.
#![deny(missing_docs)]

use std::{collections::BTreeMap, fmt, sync::PoisonError};

use actinic::{collective::ReduceOp, data::Element, Tensor};
use actinic_train::{TrainError, Weights, WeightsError, Worker};
use candle_core::{backprop::GradStore, DType, Device, Var, WithDType};
use candle_nn::VarMap;

/// Why an operation of this crate failed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An operation of candle failed, or a tensor has another element type than the caller needs.
    #[error(transparent)]
    Candle(#[from] candle_core::Error),
    /// The group of workers is broken.
    #[error(transparent)]
    Train(#[from] TrainError),
    /// Weights do not fit the model.
    #[error(transparent)]
    Weights(#[from] WeightsError),
}

/// Prints the same text as `Display`, since `main` prints a returned error with `Debug`.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The result type of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Copies an Actinic tensor into a candle tensor on `device`.
///
/// ```
/// use actinic::Tensor;
/// use actinic_candle::to_candle;
/// use candle_core::Device;
///
/// let matrix = Tensor::from_vec([2, 2], vec![1.0_f32, 2.0, 3.0, 4.0])?;
/// let on_device = to_candle(&matrix, &Device::Cpu)?;
/// let rows = on_device.to_vec2::<f32>()?;
/// assert_eq!(rows, [[1.0, 2.0], [3.0, 4.0]]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// Both libraries have `f16`, `bf16`, `f32`, `f64`, `u8`, `u32`, `i16`, `i32` and `i64`. Convert other integers with `Tensor::map` first.
///
/// # Errors
/// If the device refuses the tensor.
pub fn to_candle<T: Element + WithDType>(tensor: &Tensor<T>, device: &Device) -> Result<candle_core::Tensor> {
    Ok(candle_core::Tensor::from_slice(tensor.as_slice(), tensor.shape(), device)?)
}

/// Copies a candle tensor from its device into an Actinic tensor, in row-major order.
///
/// ```
/// use actinic_candle::from_candle;
/// use candle_core::Device;
///
/// let matrix = candle_core::Tensor::new(&[[1.0_f32, 2.0, 3.0], [4.0, 5.0, 6.0]], &Device::Cpu)?;
/// let transposed = matrix.t()?;
/// let copy = from_candle::<f32>(&transposed)?;
/// assert_eq!(copy.shape(), [3, 2]);
/// assert_eq!(copy.as_slice(), [1.0, 4.0, 2.0, 5.0, 3.0, 6.0]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
/// If the tensor's elements have another type than `T`; convert them with `to_dtype` first.
pub fn from_candle<T: Element + WithDType>(tensor: &candle_core::Tensor) -> Result<Tensor<T>> {
    let elements = tensor.flatten_all()?.to_vec1()?;
    Ok(Tensor::from_vec(tensor.dims(), elements).map_err(candle_core::Error::wrap)?)
}

/// The variables in the order of their names, since the order of a `VarMap` differs between ranks.
fn sorted(vars: &VarMap) -> BTreeMap<String, Var> {
    let by_name = vars.data().lock().unwrap_or_else(PoisonError::into_inner);
    by_name.clone().into_iter().collect()
}

fn mismatch(name: &str, reason: String) -> Error {
    WeightsError::Mismatch { name: name.to_owned(), reason }.into()
}

/// A copy of the variables under their names, for a checkpoint or a safetensors file.
///
/// ```
/// use actinic_candle::to_weights;
/// use candle_core::{DType, Device};
/// use candle_nn::{VarBuilder, VarMap};
///
/// let vars = VarMap::new();
/// let _layer = candle_nn::linear(3, 2, VarBuilder::from_varmap(&vars, DType::F32, &Device::Cpu))?;
///
/// let weights = to_weights(&vars)?;
/// let names: Vec<&str> = weights.names().collect();
/// assert_eq!(names, ["bias", "weight"]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
/// If a variable has an element type that [`from_candle`] does not support.
pub fn to_weights(vars: &VarMap) -> Result<Weights> {
    let mut weights = Weights::new();
    for (name, var) in sorted(vars) {
        match var.dtype() {
            DType::F16 => weights.insert(name, &from_candle::<half::f16>(&var)?),
            DType::BF16 => weights.insert(name, &from_candle::<half::bf16>(&var)?),
            DType::F32 => weights.insert(name, &from_candle::<f32>(&var)?),
            DType::F64 => weights.insert(name, &from_candle::<f64>(&var)?),
            DType::U8 => weights.insert(name, &from_candle::<u8>(&var)?),
            DType::U32 => weights.insert(name, &from_candle::<u32>(&var)?),
            DType::I16 => weights.insert(name, &from_candle::<i16>(&var)?),
            DType::I32 => weights.insert(name, &from_candle::<i32>(&var)?),
            DType::I64 => weights.insert(name, &from_candle::<i64>(&var)?),
            other => return Err(mismatch(&name, format!("has the type {other:?}, which Actinic lacks"))),
        }
    }
    Ok(weights)
}

/// Sets each variable to the tensor with the same name, converted to the variable's element type. Other tensors are ignored.
///
/// ```
/// use actinic::Tensor;
/// use actinic_candle::load_weights;
/// use actinic_train::Weights;
/// use candle_core::{DType, Device};
/// use candle_nn::{VarBuilder, VarMap};
///
/// let vars = VarMap::new();
/// let layer = candle_nn::linear_no_bias(2, 1, VarBuilder::from_varmap(&vars, DType::F32, &Device::Cpu))?;
///
/// let matrix = Tensor::from_vec([1, 2], vec![3.0_f32, 4.0])?;
/// let mut weights = Weights::new();
/// weights.insert("weight", &matrix);
/// load_weights(&vars, &weights)?;
///
/// let loaded = layer.weight().to_vec2::<f32>()?;
/// assert_eq!(loaded, [[3.0, 4.0]]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
/// If a tensor is missing, or has another shape. No variable has changed then.
pub fn load_weights(vars: &VarMap, weights: &Weights) -> Result<()> {
    let bytes = weights.to_bytes()?;
    load_safetensors(vars, &bytes)
}

fn load_safetensors(vars: &VarMap, bytes: &[u8]) -> Result<()> {
    let mut tensors = candle_core::safetensors::load_buffer(bytes, &Device::Cpu)?;
    let mut values = Vec::new();
    for (name, var) in sorted(vars) {
        let tensor = tensors.remove(&name).ok_or_else(|| WeightsError::Missing(name.clone()))?;
        if tensor.dims() != var.dims() {
            return Err(mismatch(&name, format!("has the shape {:?}, not {:?}", tensor.dims(), var.dims())));
        }
        let value = tensor.to_dtype(var.dtype())?;
        values.push((value, var));
    }
    for (value, var) in values {
        let value = value.to_device(var.device())?;
        var.set(&value)?;
    }
    Ok(())
}

/// Gives all ranks the variables of rank 0. This is needed since candle initialises variables at random, and has no seed on the CPU.
///
/// Each rank calls it once after it has built its model, as on the [crate's page](crate).
///
/// # Errors
/// If the group is broken, or the ranks have different models.
pub fn broadcast_weights(worker: &mut Worker, vars: &VarMap) -> Result<()> {
    let mut bytes = {
        let safetensors = to_weights(vars)?.to_bytes()?;
        Tensor::from(safetensors.to_vec())
    };
    worker.broadcast(&mut bytes, 0)?;
    load_safetensors(vars, bytes.as_slice())
}

/// Replaces the gradients of the variables by their weighted mean over all ranks, in one allreduce. `weight` is this rank's share of the
/// samples: [`Batch::weight`](actinic_train::Batch::weight), or `1 / size` for equal batches.
///
/// Each rank calls it between `backward` and the step of its optimiser, as on the [crate's page](crate).
///
/// A missing gradient counts as zero. If no rank has a gradient for a variable, the gradient stays missing, so an optimiser skips that
/// variable. The sum is computed in `f32`, or in `f64` if a variable has that type.
///
/// # Errors
/// If the group is broken, or the ranks have models of different sizes.
pub fn average_gradients(worker: &mut Worker, vars: &VarMap, gradients: &mut GradStore, weight: f32) -> Result<()> {
    let vars: Vec<Var> = sorted(vars).into_values().filter(|var| var.dtype().is_float()).collect();
    if vars.iter().any(|var| var.dtype() == DType::F64) {
        average_in::<f64>(worker, &vars, gradients, weight.into())
    } else {
        average_in::<f32>(worker, &vars, gradients, weight.into())
    }
}

fn average_in<T: Element + WithDType>(
    worker: &mut Worker,
    vars: &[Var],
    gradients: &mut GradStore,
    weight: f64,
) -> Result<()> {
    let dtype = <T as WithDType>::DTYPE;
    // The tensor for the allreduce begins with one flag for each variable, which is 1 if the variable has a gradient. The gradients follow.
    let mut flags = Vec::with_capacity(vars.len());
    for var in vars {
        let flag = if gradients.get(var).is_some() { 1.0 } else { 0.0 };
        flags.push(T::from_f64(flag));
    }
    let flags = candle_core::Tensor::from_vec(flags, vars.len(), &Device::Cpu)?;
    let mut parts = vec![flags];
    for var in vars {
        let part = match gradients.remove(var) {
            Some(gradient) => {
                let on_cpu = gradient.detach().to_device(&Device::Cpu)?;
                on_cpu.to_dtype(dtype)?.flatten_all()?
            }
            None => candle_core::Tensor::zeros(var.elem_count(), dtype, &Device::Cpu)?,
        };
        parts.push(part);
    }
    let mut sum = {
        let joined = candle_core::Tensor::cat(&parts, 0)?;
        let weighted = (joined * weight)?;
        from_candle::<T>(&weighted)?
    };
    worker.allreduce(&mut sum, ReduceOp::Sum)?;
    let (summed_flags, mut rest) = sum.as_slice().split_at(vars.len());
    for (var, summed_flag) in vars.iter().zip(summed_flags) {
        let (elements, later) = rest.split_at(var.elem_count());
        rest = later;
        // The flags are weighted like the gradients, so a rank with the weight 0 does not count.
        let any_rank_has_gradient = WithDType::to_f64(*summed_flag) > 0.0;
        if any_rank_has_gradient {
            let mean = candle_core::Tensor::from_slice(elements, var.shape(), &Device::Cpu)?;
            let gradient = mean.to_dtype(var.dtype())?.to_device(var.device())?;
            gradients.insert(var, gradient);
        }
    }
    Ok(())
}
