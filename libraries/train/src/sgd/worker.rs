//! A worker: one replica of the model.

use actinic::{
    collective::{segment, Communicator, Group, ReduceOp},
    prelude::*,
};
use fastrand::Rng;
use serde::{Deserialize, Serialize};

use super::{cross_entropy, shard::ShardHandle, Sgd};
use crate::{
    nn::{Mlp, Momentum},
    Dataset,
};

/// Where a worker sends its gradients.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Peers {
    Group(Group),
    Shards(Vec<ShardHandle>),
}

enum Updates {
    AllReduce(Box<Communicator>, Momentum),
    Shards(Vec<ShardHandle>),
}

#[remote]
pub(super) struct Worker {
    settings: Sgd,
    network: Mlp,
    data: Dataset,
    rank: usize,
    updates: Updates,
    parameters: Vec<f32>,
    gradient: Tensor<f32>,
}

#[remote]
impl Worker {
    pub(super) fn new(settings: Sgd, network: Mlp, data: Dataset, peers: Peers, rank: usize) -> Self {
        let parameters = network.initialize(1.0, &mut Rng::with_seed(settings.seed));
        let updates = match peers {
            Peers::Group(group) => Updates::AllReduce(Box::new(group.join(rank)), Momentum::new(parameters.len())),
            Peers::Shards(shards) => Updates::Shards(shards),
        };
        Self { settings, network, data, rank, updates, gradient: Tensor::zeros([parameters.len()]), parameters }
    }

    pub(super) fn ready(&self) {}

    /// Returns the mean loss of its batches.
    pub(super) fn run_epoch(&mut self, epoch: usize, steps: usize) -> actinic::Result<f32> {
        let Sgd { workers, batch, epochs, learning_rate, seed, .. } = self.settings;
        let mut order: Vec<usize> = (0..self.data.len()).collect();
        Rng::with_seed(seed.wrapping_add(epoch as u64 + 1)).shuffle(&mut order);
        // Gradients are summed, so the rate contains the division by their number.
        let rate = learning_rate * (1.0 - epoch as f32 / epochs as f32) / workers as f32;
        let mut loss = 0.0;
        for samples in order.chunks_exact(batch).skip(self.rank).step_by(workers).take(steps) {
            loss +=
                cross_entropy(&self.network, &self.parameters, &self.data.select(samples), self.gradient.make_mut());
            self.update(rate)?;
        }
        Ok(loss / steps as f32)
    }

    /// Returns the latest parameters.
    pub(super) fn parameters(&self) -> Result<Tensor<f32>, TaskError> {
        let Updates::Shards(shards) = &self.updates else { return Ok(self.parameters.clone().into()) };
        let parts = actinic::get(&shards.iter().map(ShardHandle::parameters).collect::<Vec<_>>())?;
        Ok(parts.iter().flat_map(Tensor::as_slice).copied().collect())
    }

    #[local]
    fn update(&mut self, rate: f32) -> actinic::Result<()> {
        match &mut self.updates {
            Updates::AllReduce(communicator, optimizer) => {
                communicator.allreduce(&mut self.gradient, ReduceOp::Sum)?;
                optimizer.step(&mut self.parameters, self.gradient.as_slice(), rate);
            }
            Updates::Shards(shards) => {
                let range = |shard: usize| segment(self.gradient.len(), shards.len(), shard);
                let part = |shard: usize| Tensor::from(self.gradient.as_slice()[range(shard)].to_vec());
                let pushed: Vec<_> =
                    shards.iter().enumerate().map(|(at, shard)| shard.push(self.rank, part(at), rate)).collect();
                for (shard, updated) in pushed.iter().enumerate() {
                    self.parameters[range(shard)].copy_from_slice(updated.get()?.as_slice());
                }
            }
        }
        Ok(())
    }
}
