//! The loop of [`Sgd`]: one replica of the model on each rank.

use std::time::Instant;

use actinic::{
    collective::{segment, ReduceOp},
    prelude::*,
};
use serde::{Deserialize, Serialize};

use super::{
    cross_entropy,
    scaling::Scaling,
    shard::{Shard, ShardHandle},
    Sgd, Strategy,
};
use crate::{
    nn::{Mlp, Momentum},
    trainer::rank::KillOnDrop,
    Dataset, Failure, TrainLoop, Worker,
};

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Replica {
    pub(super) settings: Sgd,
    pub(super) network: Mlp,
    pub(super) data: ObjectRef<Dataset>,
    pub(super) scaling: Option<Scaling>,
    /// The steps of an epoch.
    pub(super) steps: usize,
    /// The state at the start of a training without a checkpoint.
    pub(super) first: State,
}

/// The checkpoint after an epoch.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct State {
    /// These parameters apply to the scaled features.
    pub(super) parameters: Tensor<f32>,
    /// One for each shard, or one for an allreduce.
    pub(super) optimizers: Vec<Momentum>,
    /// One for each completed epoch.
    pub(super) losses: Vec<f32>,
    pub(super) elapsed: Duration,
}

crate::register!(Replica, id = "actinic_train::sgd::replica::_::_::Replica");

impl TrainLoop for Replica {
    type Output = ();

    fn run(&self, worker: &mut Worker) -> Result<(), Failure> {
        let Sgd { workers, batch, epochs, learning_rate, seed, .. } = self.settings;
        let data = self.data.get()?;
        let mut state = worker.restore()?.unwrap_or_else(|| self.first.clone());
        let server = match self.settings.shards() {
            Some(count) => Some(Server::start(self, count, &state, worker)?),
            None => None,
        };
        let mut gradient = Tensor::zeros([state.parameters.len()]);
        worker.barrier()?;
        let earlier_elapsed = state.elapsed;
        let began = Instant::now();
        for epoch in state.losses.len()..epochs {
            // The workers' gradients are summed, not averaged, so the rate is divided by the number of workers.
            let rate = learning_rate * (1.0 - epoch as f32 / epochs as f32) / workers as f32;
            let mut loss_sum = 0.0;
            let epoch_seed = seed.wrapping_add(epoch as u64 + 1);
            // `take` leaves out a last step that is not full.
            for own_batch in worker.batches(data.len(), batch * workers, epoch_seed).take(self.steps) {
                let mut samples = data.select(&own_batch.samples);
                if let Some(scaling) = &self.scaling {
                    scaling.apply(&mut samples);
                }
                loss_sum += cross_entropy(&self.network, state.parameters.as_slice(), &samples, gradient.make_mut());
                if let Some(server) = &server {
                    server.push_and_pull(worker.rank(), gradient.as_slice(), rate, state.parameters.make_mut())?;
                } else {
                    worker.allreduce(&mut gradient, ReduceOp::Sum)?;
                    state.optimizers[0].step(state.parameters.make_mut(), gradient.as_slice(), rate);
                }
            }
            let own_mean = loss_sum / self.steps as f32;
            let sum_of_means = worker.sum(own_mean.into())?;
            let loss = sum_of_means as f32 / workers as f32;
            if worker.rank() == 0
                && let Some(server) = &server
            {
                server.copy_into(&mut state)?;
            }
            state.losses.push(loss);
            state.elapsed = earlier_elapsed + began.elapsed();
            if worker.rank() == 0 {
                worker.save(epoch as u64 + 1, &[("loss", loss.into())], &state)?;
            }
        }
        // The barrier keeps the shards of each rank alive until rank 0 has read them.
        Ok(worker.barrier()?)
    }
}

/// The parameter server of one group. Each rank owns some shards on its own node, so the shards end and move with the group.
struct Server {
    shards: Vec<ShardHandle>,
    _own_shards: Vec<KillOnDrop>,
}

impl Server {
    fn start(replica: &Replica, count: usize, state: &State, worker: &mut Worker) -> Result<Self, Failure> {
        let runtime = Runtime::current()?;
        let mut id = Tensor::from(vec![fastrand::u64(..)]);
        worker.broadcast(&mut id, 0)?;
        let name = |shard: usize| format!("sgd-{:016x}-{shard}", id.as_slice()[0]);
        let is_synchronous = matches!(replica.settings.strategy, Strategy::ParameterServer { .. });
        let quorum = if is_synchronous { worker.size() } else { 1 };
        let mut own_shards = Vec::new();
        let mut started = Vec::new();
        for shard in (worker.rank()..count).step_by(worker.size()) {
            let here = SchedulingStrategy::NodeAffinity { node: runtime.node_id(), soft: true };
            let options =
                Shard::options().name(name(shard)).scheduling_strategy(here).max_concurrency(2 * worker.size());
            let range = segment(state.parameters.len(), count, shard);
            let parameters = state.parameters.as_slice()[range].to_vec();
            let handle = options.remote(Tensor::from(parameters), state.optimizers[shard].clone(), quorum);
            // Only the completion of this call matters: it shows that the shard has started.
            started.push(handle.state());
            own_shards.push(KillOnDrop::new(handle));
        }
        runtime.get(&started)?;
        worker.barrier()?;
        let shards: actinic::Result<Vec<ShardHandle>> =
            (0..count).map(|shard| runtime.get_actor(&name(shard))).collect();
        // A shard's name is missing if its rank was lost. The barrier comes before that error, so that the failure counts as a loss.
        worker.barrier()?;
        let shards = shards?;
        Ok(Self { shards, _own_shards: own_shards })
    }

    /// Sends each shard its part of `gradient`, and writes the updated parts into `parameters`.
    fn push_and_pull(&self, rank: usize, gradient: &[f32], rate: f32, parameters: &mut [f32]) -> Result<(), TaskError> {
        let range = |shard: usize| segment(gradient.len(), self.shards.len(), shard);
        let mut pushed = Vec::with_capacity(self.shards.len());
        for (shard, handle) in self.shards.iter().enumerate() {
            let part = Tensor::from(gradient[range(shard)].to_vec());
            pushed.push(handle.push(rank, part, rate));
        }
        let updated_parts = actinic::get(&pushed)?;
        for (shard, updated) in updated_parts.iter().enumerate() {
            parameters[range(shard)].copy_from_slice(updated.as_slice());
        }
        Ok(())
    }

    fn copy_into(&self, state: &mut State) -> Result<(), TaskError> {
        let calls: Vec<_> = self.shards.iter().map(ShardHandle::state).collect();
        let parts = actinic::get(&calls)?;
        state.parameters = parts.iter().flat_map(|(parameters, _)| parameters.as_slice()).copied().collect();
        state.optimizers = parts.into_iter().map(|(_, optimizer)| optimizer).collect();
        Ok(())
    }
}
