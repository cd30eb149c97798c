//! The simulation actor for a module of PyTorch. It gets the outputs of the policy from the learner actor, and draws the actions itself.

use std::hash::{BuildHasher, RandomState};

use actinic::{prelude::*, TaskErrorKind};
use serde::{Deserialize, Serialize};

use super::actor::{Key, TorchLearnerHandle};
use crate::{
    env::with_instances,
    gather::is_loss,
    policy::apply_masks,
    ppo::{sampler::Values, Model, PpoSettings, Rollout, Sampler},
    Error, Result,
};

/// What a rollout needs besides its environment.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct RolloutRequest {
    pub(super) learner: TorchLearnerHandle,
    /// The distribution and the bounds of actions. It has no parameters.
    pub(super) model: Model,
    pub(super) round: u64,
    /// Whether the rollout also carries its observations, for their statistics.
    pub(super) needs_observations: bool,
}

/// A rollout with the key of its observations, or else why the learner actor is lost. That loss is no error of the simulator.
/// Its episodes continue.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Sampled(pub(super) Result<(Key, Rollout), String>);

/// A restart begins new episodes, as in a `PpoSimulator`.
#[remote(max_restarts = -1, max_task_retries = 2)]
pub(super) struct TorchSimulator {
    settings: PpoSettings,
    sampler: Option<Sampler>,
}

#[remote(id = "actinic_rl::ppo::torch::simulator::TorchSimulator")]
impl TorchSimulator {
    pub(super) fn new(settings: PpoSettings) -> Self {
        Self { settings, sampler: None }
    }

    pub(super) fn rollout(&mut self, request: RolloutRequest, seed: u64) -> Result<Sampled> {
        let create = || Sampler::new(&self.settings, seed);
        with_instances(&mut self.sampler, create, |sampler| match sample(sampler, &request) {
            Ok(rollout) => Ok(Sampled(Ok(rollout))),
            Err(Error::Task(error)) if is_loss(&error) || matches!(error.kind(), TaskErrorKind::ActorDied { .. }) => {
                Ok(Sampled(Err(error.to_string())))
            }
            Err(error) => Err(error),
        })
    }
}

fn sample(sampler: &mut Sampler, request: &RolloutRequest) -> Result<(Key, Rollout)> {
    // Each attempt has a key of its own, so its observations never mix with those of a failed attempt.
    let key = Key(request.round, RandomState::new().hash_one(()));
    let mut values = Values::default();
    let mut rollout = sampler.play(&request.model, |envs, rollout| {
        if request.needs_observations {
            rollout.observe(envs);
        }
        let answer = request.learner.infer(Some(key), envs.observations().clone()).get()?;
        values.steps.extend(answer.values.as_slice());
        let mut outputs = answer.outputs.into_vec();
        if let Some(masks) = envs.action_masks() {
            apply_masks(&mut outputs, masks);
        }
        Ok(outputs)
    })?;
    // The observations after the last step and the final observations need only their values.
    let mut remaining = sampler.envs.observations().clone();
    let finals = std::mem::take(&mut rollout.final_observations);
    if !finals.is_empty() {
        remaining.append(&finals, 0..finals.len());
    }
    let answer = request.learner.infer(None, remaining).get()?;
    let (last, finals) = answer.values.as_slice().split_at(rollout.instances);
    values.steps.extend(last);
    values.finals.extend(finals);
    rollout.values = Some(values);
    Ok((key, rollout))
}
