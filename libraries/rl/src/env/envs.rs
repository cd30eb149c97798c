//! `Envs`: any environment by its name, as the algorithms use it.

use super::{
    batch::Create, Actions, BatchEnv, EnvFamily, EnvRequest, EnvSpec, Episode, Observations, Spaces, Step, VectorEnv,
};
use crate::{check_positive, Error, Failure, Result};

/// How often an actor tries a piece of work before it returns the environment's error.
const ATTEMPTS_MAX: usize = 3;

/// Runs several instances of any environment, which it finds by its name.
///
/// The environment can be an [`Env`](super::Env) or a [`BatchEnv`]. `Envs` checks the sizes of the results, and counts the episodes.
///
/// # Examples
///
/// ```
/// use actinic_rl::env::{Actions, Envs};
///
/// let mut envs = Envs::new("CartPole-v1", 2, 0)?;
/// assert_eq!(envs.spaces().shape, [4]);
/// assert_eq!(envs.spaces().actions, Actions::Discrete(2));
///
/// // Pushes both carts to the right, until a pole has fallen.
/// while envs.episodes().is_empty() {
///     let step = envs.step(&[1.0, 1.0])?;
///     assert_eq!(step.rewards, [1.0, 1.0]);
/// }
/// assert!(envs.episodes()[0].steps < 20);
/// # Ok::<(), actinic_rl::Error>(())
/// ```
pub struct Envs {
    name: String,
    spaces: Spaces,
    batch: Box<dyn BatchEnv>,
    /// The result of the last step. After a reset, it has only observations.
    last: Step,
    /// The episode of each instance so far.
    running: Vec<Episode>,
    ended: Vec<Episode>,
}

/// Finds the function that creates the requested environment. An [`EnvSpec`] that matches the whole name takes precedence over a family.
fn find(request: &EnvRequest<'_>) -> Result<Create> {
    let (name, mut known) = match EnvSpec::find(request.name) {
        // `VectorEnv` runs each `EnvSpec`. Only `create` of this family is used, so it needs no name.
        Ok(_) => return Ok(EnvFamily::of::<VectorEnv>("").create),
        Err(Error::UnknownEnv { name, known }) => (name, known),
        Err(error) => return Err(error),
    };
    let families = || inventory::iter::<EnvFamily>.into_iter();
    let (family_name, _id) = request.parts();
    let matching: Vec<_> = families().filter(|family| family.name == family_name).collect();
    match matching[..] {
        [family] => Ok(family.create),
        [] if family_name == "gymnasium" => {
            Err(Error::Invalid(format!("`{name}` needs the feature `gymnasium` of actinic-rl")))
        }
        [] => {
            known.extend(families().map(|family| family.name));
            Err(Error::UnknownEnv { name, known })
        }
        _ => Err(Error::Invalid(format!("several environments are registered as `{family_name}`; rename yours"))),
    }
}

fn failed(name: &str) -> impl Fn(Failure) -> Error + '_ {
    move |reason| Error::Env { name: name.to_owned(), reason }
}

fn create(name: &str, instances: usize) -> Result<(Box<dyn BatchEnv>, Spaces)> {
    let request = EnvRequest { name, instances };
    let create_batch = find(&request)?;
    let batch = create_batch(&request).map_err(failed(name))?;
    let spaces = batch.spaces();
    spaces.check().map_err(failed(name))?;
    Ok((batch, spaces))
}

impl Spaces {
    /// Returns the spaces of the environment with this name. For a [`BatchEnv`], this creates an instance.
    ///
    /// # Errors
    /// As [`Envs::new`].
    pub fn of(name: &str) -> Result<Self> {
        if let Ok(spec) = EnvSpec::find(name) {
            return Ok(spec.spaces());
        }
        let (_batch, spaces) = create(name, 1)?;
        Ok(spaces)
    }
}

impl Envs {
    /// Creates `count` instances, each at the start of an episode.
    ///
    /// # Errors
    /// If the name is unknown, `count` is zero, or the environment fails.
    pub fn new(name: &str, count: usize, seed: u64) -> Result<Self> {
        check_positive(&[("count", count)], &[])?;
        let (batch, spaces) = create(name, count)?;
        let running = (0..count).map(|index| Episode { index, total_reward: 0.0, steps: 0 }).collect();
        let mut envs = Self { name: name.to_owned(), spaces, batch, last: Step::default(), running, ended: Vec::new() };
        envs.reset(seed)?;
        Ok(envs)
    }

    /// Begins a new episode in each instance.
    ///
    /// # Errors
    /// [`Error::Env`].
    pub fn reset(&mut self, seed: u64) -> Result<()> {
        let observations = self.batch.reset(seed).map_err(failed(&self.name))?;
        self.check_state(&observations).map_err(failed(&self.name))?;
        self.last = Step { observations, ..Step::default() };
        for episode in &mut self.running {
            episode.total_reward = 0.0;
            episode.steps = 0;
        }
        self.ended.clear();
        Ok(())
    }

    /// Applies one action to each instance: `[count, width of an action]` in row-major order.
    ///
    /// # Errors
    /// [`Error::Env`], or [`Error::Invalid`] if `actions` has the wrong length.
    pub fn step(&mut self, actions: &[f32]) -> Result<&Step> {
        let wanted = self.count() * self.spaces.actions.width();
        let found = actions.len();
        if found != wanted {
            return Err(Error::Invalid(format!("a step of {} needs {wanted} numbers, not {found}", self.name)));
        }
        let step = self.batch.step(actions).map_err(failed(&self.name))?;
        self.check_step(&step).map_err(failed(&self.name))?;
        self.ended.clear();
        for (index, episode) in self.running.iter_mut().enumerate() {
            episode.total_reward += step.rewards[index];
            episode.steps = episode.steps.saturating_add(1);
            if step.terminated[index] || step.truncated[index] {
                let ended = std::mem::replace(episode, Episode { index, total_reward: 0.0, steps: 0 });
                self.ended.push(ended);
            }
        }
        self.last = step;
        Ok(&self.last)
    }

    fn check_step(&self, step: &Step) -> Result<(), Failure> {
        let count = self.count();
        let found = [step.rewards.len(), step.terminated.len(), step.truncated.len()];
        if found != [count; 3] {
            return Err(format!("rewards, terminated and truncated have the lengths {found:?}, not {count}").into());
        }
        let ended = (0..count).filter(|index| step.terminated[*index] || step.truncated[*index]).count();
        self.check_observations("final observations", &step.final_observations, ended)?;
        self.check_state(&step.observations)
    }

    fn check_state(&self, observations: &Observations) -> Result<(), Failure> {
        self.check_observations("observations", observations, self.count())?;
        let Some(masks) = self.action_masks() else { return Ok(()) };
        let are_masks_valid = match self.spaces.actions {
            Actions::Discrete(choices) => {
                masks.len() == self.count() * choices && masks.chunks(choices).all(|row| row.contains(&true))
            }
            Actions::Continuous(_) => false,
        };
        if !are_masks_valid {
            return Err("an action mask needs a flag for each discrete action, and must allow one".into());
        }
        Ok(())
    }

    fn check_observations(&self, what: &str, observations: &Observations, rows: usize) -> Result<(), Failure> {
        let wanted = rows * self.spaces.width();
        let found = observations.len();
        if found != wanted {
            return Err(format!("its {what} have {found} numbers, not {wanted}").into());
        }
        let has_bytes = matches!(observations, Observations::Bytes(_));
        if found > 0 && has_bytes != self.spaces.has_bytes {
            return Err(format!("its {what} have another type than its spaces").into());
        }
        Ok(())
    }

    /// The name of the environment, with its settings.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The observations and actions of one instance.
    #[must_use]
    pub fn spaces(&self) -> &Spaces {
        &self.spaces
    }

    /// The number of instances.
    #[must_use]
    pub fn count(&self) -> usize {
        self.running.len()
    }

    /// The current observations.
    #[must_use]
    pub fn observations(&self) -> &Observations {
        &self.last.observations
    }

    /// See [`BatchEnv::action_masks`].
    #[must_use]
    pub fn action_masks(&self) -> Option<&[bool]> {
        self.batch.action_masks()
    }

    /// The result of the last step.
    pub(crate) fn last(&self) -> &Step {
        &self.last
    }

    /// The episodes that have ended in the last step, in the order of the instances.
    #[must_use]
    pub fn episodes(&self) -> &[Episode] {
        &self.ended
    }
}

/// Runs `work` on the value in `kept`, which holds an actor's environment instances between calls. If `kept` is empty, `create` makes
/// the value. If the environment fails, the work runs again on a new value.
pub(crate) fn with_instances<S, T>(
    kept: &mut Option<S>,
    create: impl Fn() -> Result<S>,
    mut work: impl FnMut(&mut S) -> Result<T>,
) -> Result<T> {
    let mut attempt = || {
        let mut instances = match kept.take() {
            Some(instances) => instances,
            None => create()?,
        };
        let result = work(&mut instances)?;
        *kept = Some(instances);
        Ok(result)
    };
    let mut attempts = 0;
    loop {
        attempts += 1;
        match attempt() {
            Err(error @ Error::Env { .. }) if attempts < ATTEMPTS_MAX => {
                tracing::warn!("{error}; its instances are created again");
            }
            result => return result,
        }
    }
}
