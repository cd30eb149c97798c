//! Episodes of a deterministic policy, and the actor that plays them for a training.
//!
//! Episodes are counted in *rounds*, with one episode from each instance. Otherwise short episodes would be over-represented.

use std::collections::VecDeque;

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

use crate::{
    env::{with_instances, Envs, Episode},
    gather::with_retries,
    Error, Policy, Result,
};

/// The maximum number of environment instances in an evaluator.
const INSTANCES_MAX: usize = 4;
const ROUND_STEPS_MAX: u32 = 10_000_000;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Score {
    sum: f64,
    episodes: usize,
    /// The steps of the counted episodes.
    pub(crate) episode_steps: u64,
    /// The steps of all instances.
    pub(crate) simulated_steps: u64,
    /// Whether an episode was cut off before its end. Such an episode counts with its rewards so far.
    pub(crate) is_cut: bool,
}

impl Score {
    pub(crate) fn mean(&self) -> f32 {
        (self.sum / self.episodes as f64) as f32
    }
}

/// Plays `episodes` episodes, or fewer if `should_continue` returns false after a round.
/// A round that reaches `cut_after` steps is the last.
pub(crate) fn play(
    policy: &Policy,
    envs: &mut Envs,
    episodes: usize,
    cut_after: Option<u32>,
    should_continue: impl Fn(&Score) -> bool,
) -> Result<Score> {
    let mut score = Score::default();
    let instances = envs.count();
    // For each instance, the episodes that have ended but are not counted yet.
    let mut ended = vec![VecDeque::<Episode>::new(); instances];
    let new_episode = |index| Episode { index, total_reward: 0.0, steps: 0 };
    let mut running: Vec<Episode> = (0..instances).map(new_episode).collect();
    loop {
        let round_episodes = instances.min(episodes - score.episodes);
        let mut steps_left = cut_after.unwrap_or(ROUND_STEPS_MAX);
        while ended[..round_episodes].iter().any(VecDeque::is_empty) {
            if steps_left == 0 {
                if cut_after.is_none() {
                    let reason =
                        format!("an episode of {} has not ended in {ROUND_STEPS_MAX} steps; truncate it", policy.env());
                    return Err(Error::Invalid(reason));
                }
                for (queue, episode) in ended.iter_mut().zip(&running) {
                    queue.push_back(*episode);
                }
                score.is_cut = true;
                break;
            }
            steps_left -= 1;
            let actions = policy.act_in(envs)?;
            let step = envs.step(&actions)?;
            for (episode, reward) in running.iter_mut().zip(&step.rewards) {
                episode.total_reward += reward;
                episode.steps += 1;
            }
            score.simulated_steps += instances as u64;
            for episode in envs.episodes() {
                ended[episode.index].push_back(*episode);
                running[episode.index] = new_episode(episode.index);
            }
        }
        // None of these queues is empty now, also after a cut.
        for queue in &mut ended[..round_episodes] {
            let Some(episode) = queue.pop_front() else { continue };
            score.sum += f64::from(episode.total_reward);
            score.episodes += 1;
            score.episode_steps += u64::from(episode.steps);
        }
        if score.episodes == episodes || score.is_cut || !should_continue(&score) {
            return Ok(score);
        }
    }
}

/// One evaluation of a training. It has at least one round.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Evaluation {
    pub(crate) episodes_max: usize,
    /// Another round begins if the evaluation is expected to stay within this number of steps, or if the mean so far reaches the target.
    pub(crate) steps_max: u64,
    pub(crate) target_return: f32,
    pub(crate) seed: u64,
    /// The steps after which an episode is cut.
    pub(crate) cut_after: u32,
}

#[remote(max_restarts = -1, max_task_retries = 2)]
struct PolicyEvaluator {
    envs: Option<Envs>,
    /// The policy of the last evaluation.
    policy: Option<Policy>,
}

#[remote(id = "actinic_rl::evaluation::PolicyEvaluator")]
impl PolicyEvaluator {
    fn new() -> Self {
        Self { envs: None, policy: None }
    }

    fn evaluate(&mut self, policy: Policy, evaluation: Evaluation) -> Result<Score> {
        let Evaluation { episodes_max, steps_max, target_return, seed, cut_after } = evaluation;
        let earlier = self.policy.take();
        let policy = self.policy.insert(policy);
        if let Some(earlier) = earlier {
            policy.reuse_network_of(earlier);
        }
        let instances = episodes_max.min(INSTANCES_MAX);
        let should_continue = |score: &Score| {
            let rounds = (score.episodes / instances) as u64;
            let steps_per_round = score.simulated_steps / rounds;
            let has_steps_for_round = score.simulated_steps + steps_per_round <= steps_max;
            has_steps_for_round || score.mean() >= target_return
        };
        let create = || Envs::new(policy.env(), instances, seed);
        with_instances(&mut self.envs, create, |envs| {
            envs.reset(seed)?;
            play(policy, envs, episodes_max, Some(cut_after), should_continue)
        })
    }
}

/// The actor that evaluates for one training. It starts with the first evaluation, and keeps its instances between evaluations.
#[derive(Default)]
pub(crate) struct Evaluator(Option<PolicyEvaluatorHandle>);

impl Evaluator {
    pub(crate) fn evaluate(&mut self, policy: &Policy, evaluation: Evaluation) -> Result<Score> {
        let actor = self.0.get_or_insert_with(PolicyEvaluator::remote);
        Ok(with_retries(|| actor.evaluate(policy.clone(), evaluation))?)
    }
}
