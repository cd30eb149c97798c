//! Evolution strategies (Salimans et al., 2017), with the tree of aggregating actors of the Ray paper (section 5.3.1).
//!
//! A generation tries pairs of opposite perturbations of the policy. A perturbation is a slice of one table of noise in the object
//! store, so its offset identifies it. The actors form a tree. Each actor plays its share of the episodes, passes the rest to its
//! children, and merges their results. The driver ranks the returns, and the tree then sums the weighted perturbations the same way.
//! So the driver makes two calls in a generation, however many actors there are.

use actinic::prelude::*;
use actinic_train::nn::{normal, Activation, Adam};
use fastrand::Rng;
use serde::{Deserialize, Serialize};

use crate::{
    check_positive,
    env::{with_instances, Envs},
    gather::with_retries,
    Algorithm, Iteration, Policy, Result,
};

/// The table of noise has this length plus the length of one perturbation.
const NOISE_LEN: usize = 1 << 20;

/// The environment, sizes and rates of [`Es`]. Start from [`EsSettings::for_env`], and change single fields.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EsSettings {
    /// The name of the environment.
    pub env: String,
    /// The seed. With the same settings, a training has the same result embedded and on a cluster, even if nodes are lost.
    pub seed: u64,
    /// The number of actors.
    pub actors: usize,
    /// The number of children of an actor in the tree.
    pub fan_out: usize,
    /// The pairs of perturbations in a generation.
    pub pairs: usize,
    /// The episodes for each perturbation.
    pub episodes: usize,
    /// The widths of the hidden layers.
    pub hidden: Vec<usize>,
    /// The standard deviation σ of a perturbation.
    pub deviation: f32,
    /// The learning rate of Adam.
    pub learning_rate: f32,
}

impl EsSettings {
    /// Settings that solve CartPole, Acrobot, MountainCar and Crane. For other environments, they are a starting point. On Pendulum, many
    /// seeds end in a local optimum.
    #[must_use]
    pub fn for_env(env: &str) -> Self {
        let env = env.to_owned();
        let hidden = vec![16];
        let settings = Self {
            env,
            seed: 0,
            actors: 4,
            fan_out: 2,
            pairs: 16,
            episodes: 1,
            hidden,
            deviation: 0.1,
            learning_rate: 0.05,
        };
        match &*settings.env {
            "Pendulum-v1" => Self { pairs: 32, episodes: 4, hidden: vec![16, 16], ..settings },
            "MountainCar-v0" => Self { pairs: 32, episodes: 2, deviation: 0.5, learning_rate: 0.1, ..settings },
            _ => settings,
        }
    }
}

/// The perturbation at `offset` in the table. It is tried with both signs, on episodes from the same `seed`.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Pair {
    offset: usize,
    seed: u64,
}

/// The mean returns of the positive and the negative perturbation, and the total number of steps.
type Fitness = ([f32; 2], u64);

#[remote(max_restarts = -1, max_task_retries = 2)]
struct EsNode {
    settings: EsSettings,
    noise: Tensor<f32>,
    /// Each child with the number of actors in its subtree.
    children: Vec<(EsNodeHandle, usize)>,
    envs: Option<Envs>,
}

#[remote(id = "actinic_rl::es::EsNode")]
impl EsNode {
    fn new(settings: EsSettings, noise: Tensor<f32>, children: Vec<(EsNodeHandle, usize)>) -> Self {
        Self { settings, noise, children, envs: None }
    }

    /// Returns the fitness of each pair, in their order.
    fn evaluate(&mut self, policy: Policy, pairs: Vec<Pair>) -> Result<Vec<Fitness>> {
        let (own_pairs, child_calls) = self.delegate(&pairs, |child, share| child.evaluate(policy.clone(), share));
        let mut fitness = Vec::with_capacity(pairs.len());
        for pair in own_pairs {
            let (plus_return, plus_steps) = self.play(&policy, pair, 1.0)?;
            let (minus_return, minus_steps) = self.play(&policy, pair, -1.0)?;
            fitness.push(([plus_return, minus_return], plus_steps + minus_steps));
        }
        let child_fitness = actinic::get(&child_calls)?;
        fitness.extend(child_fitness.concat());
        Ok(fitness)
    }

    /// Plays the episodes of a pair with one sign of its perturbation. Returns their mean return and the number of steps.
    #[local]
    fn play(&mut self, policy: &Policy, pair: &Pair, sign: f32) -> Result<(f32, u64)> {
        let mut changed = policy.clone();
        let noise = &self.noise.as_slice()[pair.offset..];
        add_scaled(changed.parameters.make_mut(), sign * self.settings.deviation, noise);
        let create = || Envs::new(policy.env(), self.settings.episodes, pair.seed);
        with_instances(&mut self.envs, create, |envs| {
            envs.reset(pair.seed)?;
            changed.evaluate_in(envs)
        })
    }

    /// Returns the weighted sum of perturbations. `weights` holds the offset and the weight of each one, and `len` is their length.
    fn combine(&self, len: usize, weights: Vec<(usize, f32)>) -> Result<Vec<f32>> {
        let (own_weights, child_calls) = self.delegate(&weights, |child, share| child.combine(len, share));
        let mut sum = vec![0.0; len];
        for (offset, weight) in own_weights {
            add_scaled(&mut sum, *weight, &self.noise.as_slice()[*offset..]);
        }
        let child_sums = actinic::get(&child_calls)?;
        for child_sum in &child_sums {
            add_scaled(&mut sum, 1.0, child_sum);
        }
        Ok(sum)
    }

    /// Divides the work evenly among the actors of this subtree. Returns the first share, which this actor keeps, and the children's calls.
    #[local]
    fn delegate<'a, T: Clone, R>(&self, work: &'a [T], call: impl Fn(&EsNodeHandle, Vec<T>) -> R) -> (&'a [T], Vec<R>) {
        let actors = 1 + self.children.iter().map(|(_, subtree_size)| subtree_size).sum::<usize>();
        let share_start = |actors_before: usize| work.len() * actors_before / actors;
        let mut actors_before = 1;
        let mut calls = Vec::with_capacity(self.children.len());
        for (child, subtree_size) in &self.children {
            let start = share_start(actors_before);
            let end = share_start(actors_before + subtree_size);
            calls.push(call(child, work[start..end].to_vec()));
            actors_before += subtree_size;
        }
        (&work[..share_start(1)], calls)
    }
}

/// `values` can be longer than `sum`, as a tail of the table of noise is. The surplus values are ignored.
fn add_scaled(sum: &mut [f32], factor: f32, values: &[f32]) {
    for (sum, value) in sum.iter_mut().zip(values) {
        *sum += factor * value;
    }
}

/// Replaces each value by its rank, scaled to between −0.5 and 0.5. Equal values get the mean of their ranks.
///
/// # Examples
///
/// ```
/// let ranks = actinic_rl::es::centered_ranks(&[1_000.0, 1.0, 2.0, 2.0]);
/// assert_eq!(ranks, [0.375, -0.375, 0.0, 0.0]);
/// ```
#[must_use]
pub fn centered_ranks(values: &[f32]) -> Vec<f32> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f32::total_cmp);
    let mut ranks = Vec::with_capacity(values.len());
    for value in values {
        let below = sorted.partition_point(|other| other.total_cmp(value).is_lt());
        let below_or_equal = sorted.partition_point(|other| other.total_cmp(value).is_le());
        let rank = (below + below_or_equal) as f32 / 2.0;
        ranks.push(rank / values.len() as f32 - 0.5);
    }
    ranks
}

/// The state that evolution strategies have learned, for a checkpoint.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EsState {
    policy: Policy,
    optimizer: Adam,
    /// The state of the random generator.
    seed: u64,
}

/// Learns a policy by evolution strategies. Pass it to [`Training::run`](crate::Training::run).
///
/// Dropping it ends its actors. The work of a lost actor runs again, with the same result.
///
/// # Examples
///
/// Each call of [`Algorithm::iterate`] is one generation:
///
/// ```
/// use actinic::prelude::*;
/// use actinic_rl::{es::{Es, EsSettings}, Algorithm};
///
/// let _rt = Runtime::init()?;
/// let mut es = Es::new(EsSettings { actors: 2, pairs: 4, ..EsSettings::for_env("CartPole-v1") })?;
///
/// let generation = es.iterate()?;
/// assert_eq!(generation.returns.len(), 2 * 4); // both signs of each perturbation
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Es {
    settings: EsSettings,
    state: EsState,
    root: EsNodeHandle,
}

impl Es {
    /// Creates the table of noise and the actors on the runtime of this thread. On a cluster, the actors are spread over the nodes.
    ///
    /// # Errors
    /// If a setting is invalid.
    pub fn new(settings: EsSettings) -> Result<Self> {
        let EsSettings { actors, fan_out, pairs, episodes, deviation, learning_rate, .. } = settings;
        let counts = [("actors", actors), ("fan_out", fan_out), ("pairs", pairs), ("episodes", episodes)];
        check_positive(&counts, &[("deviation", deviation), ("learning_rate", learning_rate)])?;
        let mut rng = Rng::with_seed(settings.seed);
        let policy = Policy::new(&settings.env, &settings.hidden, Activation::Tanh, &mut rng)?;
        let noise: Tensor<f32> = (0..NOISE_LEN + policy.parameters.len()).map(|_| normal(&mut rng)).collect();
        let noise = actinic::put(noise)?;
        // As in a heap, the children of actor `i` begin at `i * fan_out + 1`.
        // The driver owns all actors, so the loss of an actor does not end its children.
        let mut nodes: Vec<Option<(EsNodeHandle, usize)>> = vec![None; actors];
        for node in (0..actors).rev() {
            let first_child = node.saturating_mul(fan_out).saturating_add(1);
            let mut children: Vec<(EsNodeHandle, usize)> = Vec::new();
            for slot in nodes.iter_mut().skip(first_child).take(fan_out) {
                children.extend(slot.take());
            }
            let subtree_size = 1 + children.iter().map(|(_, child_size)| child_size).sum::<usize>();
            let options = EsNode::options().scheduling_strategy(SchedulingStrategy::Spread);
            nodes[node] = Some((options.remote(settings.clone(), &noise, children), subtree_size));
        }
        let (root, _) = nodes.swap_remove(0).expect("invariant: the first actor is no child");
        let state = EsState { optimizer: Adam::new(policy.parameters.len()), policy, seed: rng.u64(..) };
        Ok(Self { settings, state, root })
    }
}

impl Algorithm for Es {
    const NAME: &'static str = "ES";
    type State = EsState;

    fn iterate(&mut self) -> Result<Iteration> {
        let EsState { policy, optimizer, seed } = &mut self.state;
        let mut rng = Rng::with_seed(*seed);
        let pairs: Vec<_> =
            (0..self.settings.pairs).map(|_| Pair { offset: rng.usize(..NOISE_LEN), seed: rng.u64(..) }).collect();
        let fitness = with_retries(|| self.root.evaluate(policy.clone(), pairs.clone()))?;
        let returns: Vec<f32> = fitness.iter().flat_map(|(returns, _)| *returns).collect();
        let ranks = centered_ranks(&returns);
        // The optimiser descends the gradient, so a pair gets a negative weight if its positive perturbation ranks higher.
        let mut weights = Vec::with_capacity(pairs.len());
        for (pair, pair_ranks) in pairs.iter().zip(ranks.chunks(2)) {
            let plus_rank = pair_ranks[0];
            let minus_rank = pair_ranks[1];
            weights.push((pair.offset, minus_rank - plus_rank));
        }
        let gradient = with_retries(|| self.root.combine(policy.parameters.len(), weights.clone()))?;
        optimizer.step(policy.parameters.make_mut(), &gradient, self.settings.learning_rate);
        *seed = rng.u64(..);
        Ok(Iteration { steps: fitness.iter().map(|(_, steps)| steps).sum(), returns })
    }

    fn work(&self) -> actinic::library::Work {
        actinic::library::Work::of_this_build()
            .with_fields("the settings", &EsSettings { actors: 0, fan_out: 0, ..self.settings.clone() })
    }

    fn policy(&self) -> &Policy {
        &self.state.policy
    }

    fn save(&self) -> EsState {
        self.state.clone()
    }

    fn restore(&mut self, state: EsState) {
        self.state = state;
    }
}
