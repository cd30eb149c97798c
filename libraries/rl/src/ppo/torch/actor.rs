//! The learner actor: a module of PyTorch with its optimiser, in one Python process. `actinic_ppo.py` has the Python side.
//!
//! The mailbox forms the batches. The first waiting step puts a call of `answer` at the end of the mailbox, and the steps before that
//! call join its batch. The driver sends one gradient step at a time, so answers and gradient steps take turns.
//!
//! The actor does not restart. Its callers rely on the state that earlier calls have left, so the driver replaces it.

use actinic::prelude::*;
use actinic_python::{Error, Python, PythonProcess};
use serde::{de::DeserializeOwned, Deserialize, Serialize};

use crate::{
    env::Observations,
    network::{size, torch, Layout, NetworkRequest},
    ppo::learner::{Losses, Rates},
};

/// The environment variables of a learner on the CPU, unless they are set.
const CPU_VARIABLES: [(&str, &str); 3] = [
    // An idle thread of OpenMP would spin for 200 ms, on a CPU that a simulator needs.
    ("KMP_BLOCKTIME", "1"),
    // glibc would return the large tensors of each gradient step to the kernel, and get their pages again one by one.
    ("MALLOC_MMAP_MAX_", "0"),
    ("MALLOC_TRIM_THRESHOLD_", "1073741824"),
];

/// Names the observations of one rollout on the device: the round in which the rollout has started, and a random number.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Key(pub(super) u64, pub(super) u64);

/// The result of `Policy::scaling`.
pub(super) type Scaling = (Tensor<f32>, Option<f32>);

/// What the module and its optimiser have learned.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Learned {
    pub(super) parameters: Tensor<f32>,
    pub(super) log_deviations: Vec<f32>,
    /// `None` before the first update.
    pub(super) optimizer: Option<Tensor<f32>>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Answer {
    pub(super) outputs: Tensor<f32>,
    pub(super) values: Tensor<f32>,
}

/// The samples of one gradient step, without their observations.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Minibatch {
    /// The indices of the observations, among those of the update.
    pub(super) rows: Tensor<i64>,
    pub(super) actions: Tensor<f32>,
    pub(super) log_probabilities: Tensor<f32>,
    pub(super) advantages: Tensor<f32>,
    pub(super) targets: Tensor<f32>,
    /// 1 for each allowed action. `None` if all actions are allowed.
    pub(super) masks: Option<Tensor<u8>>,
}

/// Observations as an array of NumPy.
#[derive(Serialize)]
#[serde(untagged)]
enum Array {
    Floats(Tensor<f32>),
    Bytes(Tensor<u8>),
}

/// The steps that wait for their answers, with one entry in each list.
#[derive(Default)]
struct Waiting {
    keys: Vec<Option<Key>>,
    arrays: Vec<Array>,
    /// The number of observations, and the reply.
    replies: Vec<(usize, Reply<Answer>)>,
}

#[remote]
pub(super) struct TorchLearner {
    request: NetworkRequest,
    process: Option<PythonProcess>,
    waiting: Waiting,
}

impl TorchLearner {
    /// Calls Python. If the process has ended, the actor ends too.
    fn call<R: DeserializeOwned + 'static>(
        &mut self,
        method: &str,
        args: impl Serialize + 'static,
    ) -> Result<R, Error> {
        self.process.as_mut().expect("invariant: the driver waits for `create` before other calls").call(method, args)
    }
}

#[remote(id = "actinic_rl::ppo::torch::actor::TorchLearner")]
impl TorchLearner {
    pub(super) fn new(request: NetworkRequest) -> Self {
        Self { request, process: None, waiting: Waiting::default() }
    }

    /// Creates the module, and returns its layout. Unlike a constructor, a method gives its caller the whole traceback.
    pub(super) fn create(&mut self, python: Python, seed: u64) -> crate::Result<Layout> {
        let mut python = python.with_module(torch::ADAPTER_NAME, torch::ADAPTER_SOURCE);
        python = python.with_adapter("actinic_ppo", include_str!("actinic_ppo.py"));
        if actinic::gpu_ids().is_empty() {
            for (name, value) in CPU_VARIABLES.into_iter().filter(|(name, _)| std::env::var_os(name).is_none()) {
                python = python.env_var(name, value);
            }
        } else {
            // Further threads would only take CPUs from the simulators.
            python = python.default_threads(1);
        }
        let (process, layout) = torch::start(&python, &self.request, seed).map_err(crate::Error::Network)?;
        self.process = Some(process);
        Ok(layout)
    }

    /// Whether the Python process runs.
    pub(super) fn is_running(&mut self) -> bool {
        self.process.as_ref().is_some_and(PythonProcess::is_running)
    }

    pub(super) fn parameters(&mut self) -> Result<Tensor<f32>, Error> {
        self.call("parameters", ())
    }

    pub(super) fn load(&mut self, learned: Learned, scaling: Scaling) -> Result<(), Error> {
        let Learned { parameters, log_deviations, optimizer } = learned;
        self.call("load", (parameters, log_deviations, optimizer, scaling))
    }

    /// Answers with the outputs and values. With a key, the observations stay on the device as the next step of that rollout.
    pub(super) fn infer(&mut self, key: Option<Key>, observations: Observations, reply: Reply<Answer>) {
        if self.waiting.replies.is_empty() {
            TorchLearnerHandle::current().expect("invariant: a method runs").answer();
        }
        let rows = observations.len() / size(self.request.shape());
        self.waiting.keys.push(key);
        self.waiting.replies.push((rows, reply));
        self.waiting.arrays.push(match observations {
            Observations::Floats(numbers) => Array::Floats(numbers.into()),
            Observations::Bytes(numbers) => Array::Bytes(numbers.into()),
        });
    }

    /// Answers all waiting steps in one batch.
    fn answer(&mut self) {
        let Waiting { keys, arrays, replies } = std::mem::take(&mut self.waiting);
        let results: Tensor<f32> = match self.call("infer", (keys, arrays)) {
            Ok(results) => results,
            Err(error) => {
                for (_, reply) in replies {
                    reply.fail(error.clone());
                }
                return;
            }
        };
        let width = self.request.outputs();
        let batch: usize = replies.iter().map(|(rows, _)| rows).sum();
        let (outputs, values) = results.as_slice().split_at(batch * width);
        let mut start = 0;
        for (rows, reply) in replies {
            let end = start + rows;
            let outputs = outputs[start * width..end * width].to_vec().into();
            reply.send(Answer { outputs, values: values[start..end].to_vec().into() });
            start = end;
        }
    }

    /// Joins the observations of these rollouts, and returns their number.
    pub(super) fn begin_update(&mut self, keys: Vec<Key>, scaling: Scaling) -> Result<usize, Error> {
        self.call("begin_update", (keys, scaling))
    }

    pub(super) fn learn(&mut self, minibatch: Minibatch, rates: Rates) -> Result<(), Error> {
        self.call("learn", (minibatch, rates))
    }

    pub(super) fn end_epoch(&mut self) -> Result<Losses, Error> {
        self.call("end_epoch", ())
    }

    /// Also frees the observations of rollouts from before `oldest_round`: those that are stale, or were lost with their simulator.
    pub(super) fn end_update(&mut self, oldest_round: u64) -> Result<Learned, Error> {
        let (parameters, log_deviations, optimizer) = self.call("end_update", (oldest_round,))?;
        Ok(Learned { parameters, log_deviations, optimizer: Some(optimizer) })
    }
}
