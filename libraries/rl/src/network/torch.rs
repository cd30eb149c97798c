//! A module of PyTorch as the network of a policy. `torch/actinic_module.py` has the Python side.
//!
//! The policy owns the parameters: the module's `state_dict` as one tensor of `f32`. A Python process has only a copy, so any process
//! can replace it.

use std::sync::{Mutex, PoisonError};

use actinic::Tensor;
use actinic_python::{Python, PythonProcess};
use ndarray::ArrayView2;

use super::{Create, Layout, NamedNetwork, NetworkKind, NetworkRequest};
use crate::Failure;

pub(crate) const ADAPTER_NAME: &str = "actinic_module";
pub(crate) const ADAPTER_SOURCE: &str = include_str!("torch/actinic_module.py");

pub(crate) type Describe = fn(&NetworkRequest) -> Result<Python, Failure>;

impl NetworkKind {
    /// Describes an `nn.Module` of PyTorch, with which [PPO learns in an actor](crate::ppo#learning-in-pytorch). The name has no `{`.
    ///
    /// ```no_run
    /// use actinic::prelude::*;
    /// use actinic_python::Python;
    /// use actinic_rl::{network::NetworkKind, ppo::*, register_network, Training};
    ///
    /// const SOURCE: &str = "
    /// from torch import nn
    ///
    /// class Agent(nn.Module):
    ///     def __init__(self, shape, outputs, width):
    ///         super().__init__()
    ///         self.body = nn.Sequential(nn.Linear(shape[0], width), nn.Tanh())
    ///         self.policy = nn.Linear(width, outputs)
    ///         self.value = nn.Linear(width, 1)
    ///
    ///     def forward(self, features):
    ///         hidden = self.body(features)
    ///         return self.policy(hidden), self.value(hidden)
    /// ";
    ///
    /// register_network!(NetworkKind::torch("agent", |_| Ok(Python::source(SOURCE, "Agent").args((64,)))));
    ///
    /// let _rt = Runtime::init()?;
    /// let options = PpoOptions::default().network("agent").num_gpus(1);
    /// let mut ppo = Ppo::with_options(PpoSettings::for_env("CartPole-v1"), options)?;
    /// let policy = Training::until(475.0).run(&mut ppo, |point| println!("{point}"))?.policy;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// The constructor gets the shape of an observation, the count of outputs, and then the arguments of the [`Python`]. `describe` can
    /// take these arguments from the [settings](NetworkRequest::settings) in the name.
    ///
    /// `forward` gets scaled observations as `float32` of the shape `[batch, *shape]`; bytes become numbers from 0 to 1. It returns
    /// the outputs as `[batch, outputs]`, and the values as `[batch]` or `[batch, 1]`. Outputs are the logits of discrete actions, or the
    /// means of continuous actions.
    ///
    /// The module always runs in `eval` mode, since dropout or the statistics of a batch would falsify PPO's ratio of probabilities.
    /// `float32` must hold its `state_dict` exactly, and all numbers there must be finite. A checkpoint or an exported policy has these
    /// numbers and the name, but no code.
    #[must_use]
    pub const fn torch(name: &'static str, describe: fn(&NetworkRequest) -> Result<Python, Failure>) -> Self {
        Self { name, create: Create::Torch(describe) }
    }
}

/// The function that describes the module with this name, if a module has this name.
pub(crate) fn find(name: &str) -> Option<Describe> {
    match NetworkKind::find(name).ok()?.create {
        Create::Torch(describe) => Some(describe),
        Create::Rust(_) => None,
    }
}

pub(super) fn needs_ppo(request: &NetworkRequest) -> Failure {
    format!("`{}` is a module of PyTorch, which learns only in the actors of `Ppo`", request.name).into()
}

/// Starts a process, and creates the module on the GPU of the current task or actor, or else on the CPU.
///
/// Returns the layout of the module. It must be the layout of the request, if the request has one.
pub(crate) fn start(python: &Python, request: &NetworkRequest, seed: u64) -> Result<(PythonProcess, Layout), Failure> {
    let device = if actinic::gpu_ids().is_empty() { "cpu" } else { "cuda" };
    let mut process = PythonProcess::start(python)?;
    let layout: Layout = process.try_call("create", (request.shape.clone(), request.outputs, device, seed))?;
    if let Some(wanted) = &request.module_layout
        && *wanted != layout
    {
        return Err(format!("`{}` has the tensors {layout:?}, but its policy has {wanted:?}", request.name).into());
    }
    Ok((process, layout))
}

/// Computes the outputs of a policy in a process that starts with the first call.
pub(super) struct Module {
    describe: Describe,
    running: Mutex<Option<Box<Running>>>,
}

struct Running {
    process: PythonProcess,
    /// The parameters that the process has. This clone keeps their address in use, and their numbers unchanged.
    parameters: Tensor<f32>,
}

/// A clone may move to an actor with another GPU or a shorter life, so it does not share the process.
impl Clone for Module {
    fn clone(&self) -> Self {
        Self::new(self.describe)
    }
}

impl Module {
    pub(super) fn new(describe: Describe) -> Self {
        Self { describe, running: Mutex::default() }
    }

    pub(super) fn outputs(
        &self,
        request: &NetworkRequest,
        parameters: &Tensor<f32>,
        features: ArrayView2<'_, f32>,
    ) -> Result<Vec<f32>, Failure> {
        if features.nrows() == 0 {
            return Ok(Vec::new());
        }
        let wanted = features.nrows() * request.outputs;
        let features: Tensor<f32> = features.iter().copied().collect();
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        running.take_if(|running| !running.process.is_running());
        let running = match &mut *running {
            Some(running) => running,
            none => none.insert(self.launch(request)?),
        };
        let outputs = match running.outputs(parameters, &features) {
            Err(actinic_python::Error::Ended { .. }) => {
                *running = self.launch(request)?;
                running.outputs(parameters, &features)?
            }
            result => result?,
        };
        NamedNetwork::check_len("outputs", outputs.len(), wanted)?;
        Ok(outputs.into_vec())
    }

    fn launch(&self, request: &NetworkRequest) -> Result<Box<Running>, Failure> {
        let python = (self.describe)(request)?.with_adapter(ADAPTER_NAME, ADAPTER_SOURCE).default_threads(1);
        let (process, _layout) = start(&python, request, 0)?;
        Ok(Box::new(Running { process, parameters: Vec::new().into() }))
    }
}

impl Running {
    fn outputs(&mut self, parameters: &Tensor<f32>, features: &Tensor<f32>) -> actinic_python::Result<Tensor<f32>> {
        if !std::ptr::eq(self.parameters.as_slice(), parameters.as_slice()) {
            // After an interrupted call, the process may have a part of the new parameters.
            self.parameters = Vec::new().into();
            self.process.try_call::<()>("set_parameters", (parameters.clone(),))?;
            self.parameters = parameters.clone();
        }
        self.process.try_call("outputs", (features.clone(),))
    }
}
