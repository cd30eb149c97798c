//! One shard of a parameter server.

use std::collections::BTreeMap;

use actinic::prelude::*;
use futures::channel::oneshot::{self, Canceled, Sender};
use parking_lot::Mutex;

use crate::nn::Momentum;

#[remote]
pub(super) struct Shard {
    state: Mutex<State>,
    /// The number of gradients in one update.
    quorum: usize,
}

struct State {
    parameters: Tensor<f32>,
    optimizer: Momentum,
    /// The gradients of the next update, by rank, so that their sum does not depend on timing.
    waiting: BTreeMap<usize, (Tensor<f32>, Sender<Tensor<f32>>)>,
}

#[remote(id = "actinic_train::sgd::shard::Shard")]
impl Shard {
    pub(super) fn new(parameters: Tensor<f32>, optimizer: Momentum, quorum: usize) -> Self {
        Self { state: Mutex::new(State { parameters, optimizer, waiting: BTreeMap::new() }), quorum }
    }

    /// Returns the parameters after the update that contains this gradient.
    pub(super) async fn push(&self, rank: usize, gradient: Tensor<f32>, rate: f32) -> Result<Tensor<f32>, Canceled> {
        let (sender, updated) = oneshot::channel();
        {
            let mut state = self.state.lock();
            state.waiting.insert(rank, (gradient, sender));
            if state.waiting.len() == self.quorum {
                state.update(rate);
            }
        }
        updated.await
    }

    #[remote(num_returns = 1)]
    pub(super) async fn state(&self) -> (Tensor<f32>, Momentum) {
        let state = self.state.lock();
        (state.parameters.clone(), state.optimizer.clone())
    }
}

impl State {
    fn update(&mut self, rate: f32) {
        let waiting = std::mem::take(&mut self.waiting);
        let (gradients, senders): (Vec<_>, Vec<_>) = waiting.into_values().unzip();
        if let Some(sum) = gradients.into_iter().reduce(|sum, gradient| &sum + &gradient) {
            self.optimizer.step(self.parameters.make_mut(), sum.as_slice(), rate);
        }
        for sender in senders {
            let _ = sender.send(self.parameters.clone());
        }
    }
}
