//! The simulation actor for a module of PyTorch. It gets the outputs of the policy from the learner actor, and draws the actions itself.

use std::hash::{BuildHasher, RandomState};

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

use super::actor::{Key, TorchLearnerHandle};
use crate::{
    env::with_instances,
    policy::apply_masks,
    ppo::{sampler::Values, Model, PpoSettings, Rollout, Sampler},
    Result,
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

/// A rollout, and the key of its observations in the learner actor.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct KeyedRollout {
    pub(super) key: Key,
    pub(super) rollout: Rollout,
}

/// A restart begins new episodes, as in a `PpoSimulator`.
#[remote(max_restarts = -1, max_task_retries = 2)]
pub(super) struct TorchSimulator {
    settings: PpoSettings,
    sampler: Option<Sampler>,
}

#[remote]
impl TorchSimulator {
    pub(super) fn new(settings: PpoSettings) -> Self {
        Self { settings, sampler: None }
    }

    pub(super) fn rollout(&mut self, request: RolloutRequest, seed: u64) -> Result<KeyedRollout> {
        let create = || Sampler::new(&self.settings, seed);
        with_instances(&mut self.sampler, create, |sampler| sample(sampler, &request))
    }
}

fn sample(sampler: &mut Sampler, request: &RolloutRequest) -> Result<KeyedRollout> {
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
    Ok(KeyedRollout { key, rollout })
}
