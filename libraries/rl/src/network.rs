//! Networks for PPO: the built-in ones, and your own.
//!
//! [`PpoOptions::network`](crate::ppo::PpoOptions::network) takes a name with [settings](crate::with_settings). PPO creates a
//! Rust network twice: once for the policy, and once, with a single output, for the value function.
//!
//! | name | settings, with their defaults |
//! |---|---|
//! | `mlp` | `{"hidden": [64, 64], "activation": "Tanh"}`; the other activation is `Relu` |
//! | `conv` | `{"layers": [[16, 8, 4], [32, 4, 2]], "hidden": [256], "channels_first": false}`; see [`Conv`] |
//!
//! For a network of your own, implement [`Network`], and call `register_network!(NetworkKind::of::<Yours>("yours"))`.
//! With the feature `torch`, `NetworkKind::torch` registers an `nn.Module` of PyTorch, which can learn on a GPU.

mod conv;
#[cfg(feature = "torch")]
pub(crate) mod torch;

use std::{fmt, panic::AssertUnwindSafe, sync::Arc};

use actinic::Tensor;
use actinic_train::nn::{Activation, Mlp};
use fastrand::Rng;
pub use ndarray::ArrayView2;
use serde::{de::DeserializeOwned, Deserialize, Serialize};

pub use self::conv::Conv;
use crate::{name, Failure};

/// The name and the shape of each tensor of parameters, in their order.
pub type Layout = Vec<(String, Vec<usize>)>;

/// A differentiable function from observations to outputs.
///
/// A network is only a shape. Its parameters are one flat slice, which the algorithm optimises, sends and saves. With a tensor library,
/// cut the slice by [`Self::layout`], and differentiate the sum of the outputs, each times its slope.
///
/// `features` are scaled observations, `[batch, numbers of an observation]` in row-major order. A batch is not empty.
///
/// # Examples
///
/// A linear function, which PPO then uses by its name:
///
/// ```
/// use actinic_rl::{
///     network::{ArrayView2, Layout, Network, NetworkKind, NetworkRequest},
///     ppo::{Learner, PpoOptions, PpoSettings},
///     register_network, Failure, Rng,
/// };
///
/// struct Linear {
///     inputs: usize,
///     outputs: usize,
/// }
///
/// impl Network for Linear {
///     fn create(request: &NetworkRequest) -> Result<Self, Failure> {
///         Ok(Self { inputs: request.shape().iter().product(), outputs: request.outputs() })
///     }
///
///     fn layout(&self) -> Layout {
///         vec![("weight".to_owned(), vec![self.inputs, self.outputs])]
///     }
///
///     fn initialize(&self, output_gain: f32, rng: &mut Rng) -> Vec<f32> {
///         (0..self.inputs * self.outputs).map(|_| output_gain * (rng.f32() - 0.5)).collect()
///     }
///
///     fn outputs(&self, parameters: &[f32], features: ArrayView2<'_, f32>) -> Result<Vec<f32>, Failure> {
///         let weight = ArrayView2::from_shape((self.inputs, self.outputs), parameters)?;
///         Ok(features.dot(&weight).into_iter().collect())
///     }
///
///     fn gradient(
///         &self,
///         parameters: &[f32],
///         features: ArrayView2<'_, f32>,
///         loss: &mut dyn FnMut(&mut [f32]),
///     ) -> Result<Vec<f32>, Failure> {
///         let mut outputs = self.outputs(parameters, features)?;
///         loss(&mut outputs);
///         let slopes = ArrayView2::from_shape((features.nrows(), self.outputs), &outputs)?;
///         Ok(features.t().dot(&slopes).into_iter().collect())
///     }
/// }
///
/// register_network!(NetworkKind::of::<Linear>("linear"));
///
/// let options = PpoOptions::default().network("linear");
/// let learner = Learner::with_options(&PpoSettings::for_env("CartPole-v1"), &options)?;
/// assert_eq!(learner.model().policy.parameters.len(), 4 * 2);
/// # Ok::<(), actinic_rl::Error>(())
/// ```
pub trait Network: Send + Sync + 'static {
    /// Creates the network. This runs whenever a process receives a policy, so it should be fast.
    ///
    /// # Errors
    /// If the settings are invalid, or do not fit the observations.
    fn create(request: &NetworkRequest) -> Result<Self, Failure>
    where
        Self: Sized;

    /// The tensors of the parameters. An exported policy has these names.
    fn layout(&self) -> Layout;

    /// Random parameters. The weights of the last layer are multiplied by `output_gain`.
    fn initialize(&self, output_gain: f32, rng: &mut Rng) -> Vec<f32>;

    /// The outputs: `[batch, outputs]` in row-major order.
    ///
    /// # Errors
    /// If the tensor library in use fails.
    fn outputs(&self, parameters: &[f32], features: ArrayView2<'_, f32>) -> Result<Vec<f32>, Failure>;

    /// Computes the outputs, and passes them to `loss` once. `loss` replaces each output with the slope of the loss at that output.
    /// Returns the gradient of the loss with respect to the parameters.
    ///
    /// # Errors
    /// If the tensor library in use fails.
    fn gradient(
        &self,
        parameters: &[f32],
        features: ArrayView2<'_, f32>,
        loss: &mut dyn FnMut(&mut [f32]),
    ) -> Result<Vec<f32>, Failure>;
}

/// The arguments of [`Network::create`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkRequest {
    name: String,
    shape: Vec<usize>,
    outputs: usize,
    /// The `state_dict` of a module of PyTorch. With it, a policy is sent, saved and loaded without Python.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) module_layout: Option<Layout>,
}

impl NetworkRequest {
    /// A request for the network `name`, which may have settings.
    #[must_use]
    pub fn new(name: &str, shape: &[usize], outputs: usize) -> Self {
        Self { name: name.to_owned(), shape: shape.to_vec(), outputs, module_layout: None }
    }

    /// The shape of one observation.
    #[must_use]
    pub fn shape(&self) -> &[usize] {
        &self.shape
    }

    /// The count of outputs for one observation.
    #[must_use]
    pub fn outputs(&self) -> usize {
        self.outputs
    }

    /// The settings in the name. A name without settings is read as if it ended with `{}`.
    ///
    /// # Errors
    /// If the settings are not valid JSON, or do not fit `T`.
    pub fn settings<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        name::settings(&self.name)
    }
}

/// A type of [`Network`] with its name, for [`register_network!`](crate::register_network).
#[derive(Debug)]
pub struct NetworkKind {
    name: &'static str,
    create: Create,
}

#[derive(Debug)]
enum Create {
    Rust(fn(&NetworkRequest) -> Result<Box<dyn Network>, Failure>),
    #[cfg(feature = "torch")]
    Torch(torch::Describe),
}

inventory::collect!(NetworkKind);

impl NetworkKind {
    /// Describes the network `N`. The name has no `{`.
    #[must_use]
    pub const fn of<N: Network>(name: &'static str) -> Self {
        Self { name, create: Create::Rust(|request| Ok(Box::new(N::create(request)?))) }
    }

    /// The kind with this name, which may have settings.
    fn find(name: &str) -> Result<&'static Self, Failure> {
        let kinds = || BUILT_IN.iter().chain(inventory::iter::<Self>);
        let (name, _settings) = name::split(name);
        let matching: Vec<_> = kinds().filter(|kind| kind.name == name).collect();
        match matching[..] {
            [kind] => Ok(kind),
            [] => {
                let known: Vec<_> = kinds().map(|kind| kind.name).collect();
                Err(format!("`{name}` is not among {known:?}; `register_network!` adds others").into())
            }
            _ => Err(format!("several networks are registered as `{name}`; rename yours").into()),
        }
    }
}

/// Makes a [`NetworkKind`](crate::network::NetworkKind) known by its name, in all processes of this program. Use it outside of functions.
#[macro_export]
macro_rules! register_network {
    ($kind:expr) => {
        $crate::inventory::submit!($kind);
    };
}

static BUILT_IN: [NetworkKind; 2] = [NetworkKind::of::<Mlp>("mlp"), NetworkKind::of::<Conv>("conv")];

/// The product of the lengths, saturating at `usize::MAX`.
pub(crate) fn size(shape: &[usize]) -> usize {
    shape.iter().fold(1, |size, len| size.saturating_mul(*len))
}

/// A registered network. It is sent and stored as its request, and checks the sizes of its results.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "NetworkRequest", into = "NetworkRequest")]
pub(crate) struct NamedNetwork {
    pub(crate) request: NetworkRequest,
    implementation: Implementation,
}

#[derive(Clone)]
enum Implementation {
    Rust(Arc<AssertUnwindSafe<Box<dyn Network>>>),
    #[cfg(feature = "torch")]
    Torch(torch::Module),
}

impl NamedNetwork {
    /// A network has at most this many parameters.
    const PARAMETERS_MAX: usize = 1 << 28;

    fn check_len(what: &str, found: usize, wanted: usize) -> Result<(), Failure> {
        if found != wanted {
            return Err(format!("it has returned {found} {what}, not {wanted}").into());
        }
        Ok(())
    }

    /// The network, unless it is a module of PyTorch.
    fn in_rust(&self) -> Result<&dyn Network, Failure> {
        match &self.implementation {
            Implementation::Rust(network) => Ok(network.0.as_ref()),
            #[cfg(feature = "torch")]
            Implementation::Torch(_) => Err(torch::needs_ppo(&self.request)),
        }
    }

    /// As [`Network::outputs`], also for a module of PyTorch. A module gets its parameters only if they are another tensor than before.
    pub(crate) fn infer(&self, parameters: &Tensor<f32>, features: ArrayView2<'_, f32>) -> Result<Vec<f32>, Failure> {
        #[cfg(feature = "torch")]
        if let Implementation::Torch(module) = &self.implementation {
            return module.outputs(&self.request, parameters, features);
        }
        self.outputs(parameters.as_slice(), features)
    }
}

impl Network for NamedNetwork {
    fn create(request: &NetworkRequest) -> Result<Self, Failure> {
        let NetworkKind { name, create } = NetworkKind::find(&request.name)?;
        let implementation = match (create, &request.module_layout) {
            (Create::Rust(create), None) => {
                let network = create(request).map_err(|error| format!("cannot create `{name}`: {error}"))?;
                Implementation::Rust(Arc::new(AssertUnwindSafe(network)))
            }
            (Create::Rust(_), Some(_)) => return Err(format!("register `{name}` as a module of PyTorch").into()),
            #[cfg(feature = "torch")]
            (Create::Torch(_), None) => return Err(torch::needs_ppo(request)),
            #[cfg(feature = "torch")]
            (Create::Torch(describe), Some(_)) => Implementation::Torch(torch::Module::new(*describe)),
        };
        let named = Self { request: request.clone(), implementation };
        if parameter_count(&named) > Self::PARAMETERS_MAX {
            return Err(format!("`{name}` has more than 2^28 parameters").into());
        }
        Ok(named)
    }

    fn layout(&self) -> Layout {
        match self.in_rust() {
            Ok(network) => network.layout(),
            Err(_) => self.request.module_layout.clone().unwrap_or_default(),
        }
    }

    fn initialize(&self, output_gain: f32, rng: &mut Rng) -> Vec<f32> {
        match self.in_rust() {
            Ok(network) => network.initialize(output_gain, rng),
            // The constructor of a module chooses its parameters, which then replace these.
            Err(_) => vec![0.0; parameter_count(self)],
        }
    }

    fn outputs(&self, parameters: &[f32], features: ArrayView2<'_, f32>) -> Result<Vec<f32>, Failure> {
        if features.nrows() == 0 {
            return Ok(Vec::new());
        }
        let outputs = self.in_rust()?.outputs(parameters, features)?;
        Self::check_len("outputs", outputs.len(), features.nrows() * self.request.outputs)?;
        Ok(outputs)
    }

    fn gradient(
        &self,
        parameters: &[f32],
        features: ArrayView2<'_, f32>,
        loss: &mut dyn FnMut(&mut [f32]),
    ) -> Result<Vec<f32>, Failure> {
        let wanted = features.nrows() * self.request.outputs;
        // `loss` gets only outputs of the right length. `found` sums over all calls of the closure, so a second call fails the check below.
        let mut found = 0;
        let gradient = self.in_rust()?.gradient(parameters, features, &mut |outputs| {
            found += outputs.len();
            if found == wanted {
                loss(outputs);
            }
        })?;
        Self::check_len("outputs to the loss", found, wanted)?;
        Self::check_len("numbers of a gradient", gradient.len(), parameters.len())?;
        Ok(gradient)
    }
}

fn parameter_count(network: &dyn Network) -> usize {
    network.layout().iter().fold(0, |count, (_, shape)| count.saturating_add(size(shape)))
}

/// Random parameters that fit the layout.
pub(crate) fn initial_parameters(network: &dyn Network, output_gain: f32, rng: &mut Rng) -> Result<Vec<f32>, Failure> {
    let parameters = network.initialize(output_gain, rng);
    NamedNetwork::check_len("parameters", parameters.len(), parameter_count(network))?;
    Ok(parameters)
}

impl TryFrom<NetworkRequest> for NamedNetwork {
    type Error = crate::Error;

    fn try_from(request: NetworkRequest) -> crate::Result<Self> {
        Self::create(&request).map_err(crate::Error::Network)
    }
}

impl From<NamedNetwork> for NetworkRequest {
    fn from(network: NamedNetwork) -> Self {
        network.request
    }
}

impl PartialEq for NamedNetwork {
    fn eq(&self, other: &Self) -> bool {
        self.request == other.request
    }
}

impl fmt::Debug for NamedNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.request.name)?;
        match &self.request.module_layout {
            Some(layout) => write!(f, " {layout:?}"),
            None => Ok(()),
        }
    }
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct MlpSettings {
    hidden: Vec<usize>,
    activation: Activation,
}

impl Default for MlpSettings {
    fn default() -> Self {
        Self { hidden: vec![64, 64], activation: Activation::Tanh }
    }
}

/// The widths of the input, the hidden layers and the output. `Mlp` exposes them only in its serialised form.
pub(crate) fn widths(mlp: &Mlp) -> Vec<usize> {
    let widths = serde_json::to_value(mlp).and_then(|mut stored| serde_json::from_value(stored["widths"].take()));
    widths.expect("invariant: the stored form of a perceptron has its widths")
}

impl Network for Mlp {
    fn create(request: &NetworkRequest) -> Result<Self, Failure> {
        let MlpSettings { hidden, activation } = request.settings()?;
        if hidden.contains(&0) {
            return Err("a hidden layer has the width 0".into());
        }
        Ok(Self::new(size(&request.shape), &hidden, request.outputs, activation))
    }

    fn layout(&self) -> Layout {
        let mut layout = Layout::new();
        for (at, &[inputs, outputs]) in widths(self).array_windows().enumerate() {
            layout.push((format!("layers.{at}.weight"), vec![inputs, outputs]));
            layout.push((format!("layers.{at}.bias"), vec![outputs]));
        }
        layout
    }

    fn initialize(&self, output_gain: f32, rng: &mut Rng) -> Vec<f32> {
        Self::initialize(self, output_gain, rng) // the inherent method, not this one
    }

    fn outputs(&self, parameters: &[f32], features: ArrayView2<'_, f32>) -> Result<Vec<f32>, Failure> {
        Ok(self.forward(parameters, features).output().iter().copied().collect())
    }

    fn gradient(
        &self,
        parameters: &[f32],
        features: ArrayView2<'_, f32>,
        loss: &mut dyn FnMut(&mut [f32]),
    ) -> Result<Vec<f32>, Failure> {
        let forward = self.forward(parameters, features);
        let mut slopes = forward.output().clone();
        loss(slopes.as_slice_mut().expect("invariant: outputs are in row-major order"));
        let mut gradient = vec![0.0; parameters.len()];
        self.backward(parameters, features, &forward, slopes, &mut gradient);
        Ok(gradient)
    }
}
