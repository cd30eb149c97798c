//! `VectorEnv`: many instances of an environment, with time limits and automatic resets.

use fastrand::Rng;
use ndarray::{ArrayView2, ShapeBuilder};

use super::{Batch, BatchEnv, EnvRequest, EnvSpec, Observations, Spaces, Step, StepResults};
use crate::{check_positive, Error, Failure, Result};

/// An episode that has ended in the last step.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Episode {
    /// The index of the instance.
    pub index: usize,
    /// The sum of the episode's rewards, which is its return.
    pub total_reward: f32,
    /// The number of its steps.
    pub steps: u32,
}

/// Instances of one environment that step together.
///
/// An episode is *terminated* if it reaches a terminal state, and *truncated* if it reaches the time limit. Both can happen in one
/// step. The instance is then reset in the same step, as with Gymnasium's `AutoresetMode.SAME_STEP`:
/// [`observations`](Self::observations) shows the new episode, and [`final_observations`](Self::final_observations) the old one.
///
/// # Examples
///
/// ```
/// use actinic_rl::env::VectorEnv;
///
/// let mut pendulums = VectorEnv::new("Pendulum-v1", 3, 0)?;
/// assert_eq!(pendulums.observations().dim(), (3, 3));
///
/// for _ in 0..pendulums.spec().steps_max {
///     pendulums.step(&[-2.0, 0.0, 2.0]);
/// }
/// assert_eq!(pendulums.truncated(), [true; 3]);
/// assert_eq!(pendulums.episodes()[0].steps, 200);
/// # Ok::<(), actinic_rl::Error>(())
/// ```
pub struct VectorEnv {
    spec: &'static EnvSpec,
    batch: Box<dyn Batch>,
    rng: Rng,
    observations: Vec<f32>,
    rewards: Vec<f32>,
    terminated: Vec<bool>,
    truncated: Vec<bool>,
    /// The return of each running episode so far.
    returns: Vec<f32>,
    /// The length of each running episode so far.
    steps: Vec<u32>,
    episodes: Vec<Episode>,
    final_observations: Vec<f32>,
}

impl VectorEnv {
    /// Creates `count` instances, each at the start of an episode. The same seed and actions give the same results.
    ///
    /// # Errors
    /// If the name is unknown or `count` is zero.
    pub fn new(name: &str, count: usize, seed: u64) -> Result<Self> {
        let mut envs = Self::unstarted(name, count)?;
        envs.start(seed);
        Ok(envs)
    }

    fn unstarted(name: &str, count: usize) -> Result<Self> {
        let spec = EnvSpec::find(name)?;
        check_positive(&[("count", count)], &[])?;
        let width = spec.observation_ranges.len();
        Ok(Self {
            spec,
            batch: (spec.create)(count, width),
            rng: Rng::with_seed(0),
            observations: vec![0.0; count * width],
            rewards: vec![0.0; count],
            terminated: vec![false; count],
            truncated: vec![false; count],
            returns: vec![0.0; count],
            steps: vec![0; count],
            episodes: Vec::new(),
            final_observations: Vec::new(),
        })
    }

    fn start(&mut self, seed: u64) {
        self.rng.seed(seed);
        self.returns.fill(0.0);
        self.steps.fill(0);
        for index in 0..self.count() {
            self.batch.reset(index, &mut self.rng, &mut self.observations);
        }
    }

    fn row_major_observations(&self) -> Observations {
        let count = self.count();
        let width = self.spec.observation_ranges.len();
        let mut rows = Vec::with_capacity(count * width);
        for index in 0..count {
            rows.extend(self.observations[index..].iter().step_by(count));
        }
        Observations::Floats(rows)
    }

    /// The description of the environment.
    #[must_use]
    pub fn spec(&self) -> &'static EnvSpec {
        self.spec
    }

    /// The number of instances.
    #[must_use]
    pub fn count(&self) -> usize {
        self.rewards.len()
    }

    /// Applies one action to each instance: `[count, width of an action]` in row-major order.
    ///
    /// # Panics
    /// If `actions` has the wrong length.
    pub fn step(&mut self, actions: &[f32]) {
        let count = self.count();
        assert_eq!(actions.len(), count * self.spec.actions.width(), "each instance needs one action");
        let Self { observations, rewards, terminated, .. } = self;
        self.batch.step(actions, &mut self.rng, StepResults { observations, rewards, terminated });
        for (sum, reward) in self.returns.iter_mut().zip(&self.rewards) {
            *sum += reward;
        }
        let steps_max = self.spec.steps_max;
        for (steps, truncated) in self.steps.iter_mut().zip(&mut self.truncated) {
            *steps += 1;
            *truncated = *steps >= steps_max;
        }
        self.episodes.clear();
        self.final_observations.clear();
        // A mask of the ended instances avoids a branch for each instance, which the processor would often mispredict.
        for start in (0..count).step_by(64) {
            let mut ended = mask_of_first_64(&self.terminated[start..]) | mask_of_first_64(&self.truncated[start..]);
            while ended != 0 {
                let index = start + ended.trailing_zeros() as usize;
                self.restart(index);
                ended &= ended - 1; // clears the lowest set bit
            }
        }
    }

    fn restart(&mut self, index: usize) {
        let total_reward = std::mem::take(&mut self.returns[index]);
        let steps = std::mem::take(&mut self.steps[index]);
        self.episodes.push(Episode { index, total_reward, steps });
        for feature in 0..self.spec.observation_ranges.len() {
            self.final_observations.push(self.observations[feature * self.count() + index]);
        }
        self.batch.reset(index, &mut self.rng, &mut self.observations);
    }

    /// The current observations: `[count, width]`, in column-major order.
    #[must_use]
    pub fn observations(&self) -> ArrayView2<'_, f32> {
        let column_major_shape = (self.count(), self.spec.observation_ranges.len()).f();
        ArrayView2::from_shape(column_major_shape, &self.observations)
            .expect("invariant: each instance has an observation")
    }

    /// The reward of each instance in the last step.
    #[must_use]
    pub fn rewards(&self) -> &[f32] {
        &self.rewards
    }

    /// For each instance, whether the last step has reached a terminal state.
    #[must_use]
    pub fn terminated(&self) -> &[bool] {
        &self.terminated
    }

    /// For each instance, whether the last step has reached the time limit.
    #[must_use]
    pub fn truncated(&self) -> &[bool] {
        &self.truncated
    }

    /// The episodes that have ended in the last step, in the order of the instances.
    #[must_use]
    pub fn episodes(&self) -> &[Episode] {
        &self.episodes
    }

    /// The last observation of each of [`Self::episodes`]: `[episodes, width]`.
    #[must_use]
    pub fn final_observations(&self) -> ArrayView2<'_, f32> {
        ArrayView2::from_shape((self.episodes.len(), self.spec.observation_ranges.len()), &self.final_observations)
            .expect("invariant: each episode has an observation")
    }

    /// Sets the physical state of an instance of a classic control problem. The numbers are ordered as in Gymnasium's attribute `state`.
    ///
    /// # Errors
    /// For other environments, or if the index or the length is wrong.
    pub fn set_state(&mut self, index: usize, state: &[f32]) -> Result<()> {
        if index < self.count() {
            let is_set = self.batch.set_state(index, state, &mut self.observations);
            if is_set {
                return Ok(());
            }
        }
        let name = self.spec.name;
        Err(Error::Invalid(format!("cannot set instance {index} of {name} to {state:?}")))
    }
}

impl BatchEnv for VectorEnv {
    fn create(request: &EnvRequest<'_>) -> Result<Self, Failure> {
        Ok(Self::unstarted(request.name, request.instances)?)
    }

    fn spaces(&self) -> Spaces {
        self.spec.spaces()
    }

    fn reset(&mut self, seed: u64) -> Result<Observations, Failure> {
        self.start(seed);
        Ok(self.row_major_observations())
    }

    fn step(&mut self, actions: &[f32]) -> Result<Step, Failure> {
        Self::step(self, actions); // the inherent method, not this one
        Ok(Step {
            observations: self.row_major_observations(),
            rewards: self.rewards.clone(),
            terminated: self.terminated.clone(),
            truncated: self.truncated.clone(),
            final_observations: self.final_observations.clone().into(),
        })
    }
}

/// Packs up to 64 flags from the start of `flags` into a number. The first flag is the lowest bit.
fn mask_of_first_64(flags: &[bool]) -> u64 {
    let Some(flags) = flags.first_chunk::<64>() else {
        return flags.iter().rev().fold(0, |mask, flag| mask << 1 | u64::from(*flag));
    };
    let (octets, _) = flags.as_chunks::<8>();
    let mut mask = 0;
    for octet in octets.iter().rev() {
        let bytes = u64::from_le_bytes(octet.map(u8::from));
        // The product moves the lowest bit of each of eight bytes into the highest byte.
        let bits = bytes.wrapping_mul(0x0102_0408_1020_4080) >> 56;
        mask = mask << 8 | bits;
    }
    mask
}
