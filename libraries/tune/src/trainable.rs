//! How trials become tasks or actors.

mod reporter;

use std::cell::Cell;

use actinic::{ids::ObjectId, prelude::*};

pub use self::reporter::{reporting, Reporter};
use crate::{Config, Metrics};

/// Starts the remote work of trials. The methods run in the search's thread, and should return at once.
///
/// [`function`], [`reporting`], [`stepwise`] and [`actors`] implement it with closures.
pub trait Trainable {
    /// A running trial. It is dropped when the trial ends or is replaced.
    type Instance;

    /// Begins a trial. `checkpoint` is empty, or is a result of [`Self::save`], possibly from a trial with another configuration.
    fn start(&mut self, config: Config, checkpoint: Bytes) -> Self::Instance;
    /// Begins the next step. The result is its score.
    fn step(&mut self, instance: &mut Self::Instance) -> ObjectRef<f64>;
    /// The state after the last step. `None` if trials have no state.
    fn save(&mut self, instance: &Self::Instance) -> Option<ObjectRef<Bytes>>;

    /// As [`Self::start`], with the number of steps before the checkpoint. The search calls this method instead of `start`.
    fn start_after(&mut self, _steps: usize, config: Config, checkpoint: Bytes) -> Self::Instance {
        self.start(config, checkpoint)
    }

    /// The metrics of the last step. They must be ready when the step's score is ready.
    fn metrics(&mut self, _instance: &Self::Instance) -> Option<ObjectRef<Metrics>> {
        None
    }

    /// For trials that end by themselves: a reference that becomes ready when the trial ends instead of giving another score.
    fn end(&mut self, _instance: &Self::Instance) -> Option<ObjectRef<()>> {
        None
    }

    /// Whether a running trial waits for more resources, such as the resources of its workers. The trial's time limit then pauses.
    fn waits_for_resources(&self, _instance: &Self::Instance) -> bool {
        false
    }

    /// Ends a trial by force, at a time limit. The search then cancels the step or the `save` that has not ended.
    fn kill(&mut self, _instance: Self::Instance) {}

    /// The default of [`Tuner::steps`](crate::Tuner::steps).
    fn default_steps(&self) -> usize {
        1
    }
}

/// Runs each trial as a task that returns its score: `function(|config| objective.remote(config))`.
///
/// [`Tuner`](crate::Tuner) has an example.
pub fn function(submit: impl FnMut(Config) -> ObjectRef<f64>) -> impl Trainable {
    struct Function<F>(F);

    impl<F: FnMut(Config) -> ObjectRef<f64>> Trainable for Function<F> {
        type Instance = Config;

        fn start(&mut self, config: Config, _: Bytes) -> Config {
            config
        }

        fn step(&mut self, config: &mut Config) -> ObjectRef<f64> {
            let Self(submit) = self;
            submit(config.clone())
        }

        fn save(&mut self, _: &Config) -> Option<ObjectRef<Bytes>> {
            None
        }
    }

    Function(submit)
}

/// Runs each trial as a chain of tasks, one for each step.
///
/// A task gets the state from the previous step, and returns its score and the next state. The first state is empty.
///
/// ```
/// use actinic::prelude::*;
/// use actinic_tune::{stepwise, Config, Scheduler, Space, Tuner};
///
/// /// One step of gradient descent on x², from x = 1.
/// #[remote]
/// fn descend(config: Config, state: Bytes) -> (f64, Bytes) {
///     let x = state.first_chunk().map_or(1.0, |bytes| f64::from_le_bytes(*bytes));
///     let x = x - config.float("rate") * 2.0 * x;
///     (x * x, Bytes::copy_from_slice(&x.to_le_bytes()))
/// }
///
/// let _rt = Runtime::init()?;
/// let tuner = Tuner::minimize(Space::new().log_uniform("rate", 1e-4, 0.4)).steps(27);
/// let asha = tuner.scheduler(Scheduler::Asha { grace: 1, reduction: 3 });
/// let results = asha.run(stepwise(|config, state| descend.remote(config, state)))?;
/// let best = results.best().ok_or("all trials have failed")?;
/// assert!(best.score().is_some_and(|score| score < 1e-6));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn stepwise(submit: impl FnMut(Config, ObjectRef<Bytes>) -> (ObjectRef<f64>, ObjectRef<Bytes>)) -> impl Trainable {
    struct Stepwise<F>(F);

    impl<F: FnMut(Config, ObjectRef<Bytes>) -> (ObjectRef<f64>, ObjectRef<Bytes>)> Trainable for Stepwise<F> {
        type Instance = (Config, ObjectRef<Bytes>);

        fn start(&mut self, config: Config, checkpoint: Bytes) -> Self::Instance {
            let state = actinic::put(checkpoint).unwrap_or_else(ObjectRef::failed);
            (config, state)
        }

        fn step(&mut self, (config, state): &mut Self::Instance) -> ObjectRef<f64> {
            let Self(submit) = self;
            let (score, next_state) = submit(config.clone(), state.clone());
            *state = next_state;
            score
        }

        fn save(&mut self, (_, state): &Self::Instance) -> Option<ObjectRef<Bytes>> {
            Some(state.clone())
        }
    }

    Stepwise(submit)
}

/// Runs each trial as an actor, which keeps its model in memory between the steps.
///
/// `create` gets the configuration and a checkpoint, which is empty for a new trial. `step` returns the score of one more step.
///
/// The actor ends with its trial. `save` is called only for checkpoints, and for a trial that may be the best trial. Do not give the actor
/// restarts: the search recreates a lost actor from its last checkpoint.
///
/// # Examples
///
/// ```
/// use actinic::prelude::*;
/// use actinic_tune::{actors, Config, Search, Space, Tuner};
///
/// /// Gradient descent on x², from x = 1.
/// #[remote]
/// struct Descent {
///     rate: f64,
///     x: f64,
/// }
///
/// #[remote]
/// impl Descent {
///     fn new(config: Config, checkpoint: Bytes) -> Self {
///         let x = checkpoint.first_chunk().map_or(1.0, |bytes| f64::from_le_bytes(*bytes));
///         Self { rate: config.float("rate"), x }
///     }
///
///     fn step(&mut self) -> f64 {
///         self.x -= self.rate * 2.0 * self.x;
///         self.x * self.x
///     }
///
///     fn save(&self) -> Bytes {
///         Bytes::copy_from_slice(&self.x.to_le_bytes())
///     }
/// }
///
/// let _rt = Runtime::init()?;
/// let tuner = Tuner::minimize(Space::new().choice("rate", [0.01, 0.25])).search(Search::Grid).steps(3);
/// let results = tuner.run(actors(Descent::remote, DescentHandle::step, DescentHandle::save))?;
/// let state = results.best_state()?;
/// assert_eq!(state[..], 0.125_f64.to_le_bytes()); // x is halved three times
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn actors<H>(
    create: impl FnMut(Config, Bytes) -> H,
    step: impl FnMut(&H) -> ObjectRef<f64>,
    save: impl FnMut(&H) -> ObjectRef<Bytes>,
) -> impl Trainable {
    struct Actors<Create, Step, Save> {
        create: Create,
        step: Step,
        save: Save,
    }

    impl<H, Create, Step, Save> Trainable for Actors<Create, Step, Save>
    where
        Create: FnMut(Config, Bytes) -> H,
        Step: FnMut(&H) -> ObjectRef<f64>,
        Save: FnMut(&H) -> ObjectRef<Bytes>,
    {
        /// The handle, and the result of its last call.
        type Instance = (H, Cell<Option<ObjectId>>);

        fn start(&mut self, config: Config, checkpoint: Bytes) -> Self::Instance {
            let actor = (self.create)(config, checkpoint);
            (actor, Cell::new(None))
        }

        fn step(&mut self, (actor, last_result): &mut Self::Instance) -> ObjectRef<f64> {
            let score = (self.step)(actor);
            last_result.set(Some(score.id()));
            score
        }

        fn save(&mut self, (actor, last_result): &Self::Instance) -> Option<ObjectRef<Bytes>> {
            let state = (self.save)(actor);
            last_result.set(Some(state.id()));
            Some(state)
        }

        fn kill(&mut self, (_actor, last_result): Self::Instance) {
            if let Some(result) = last_result.get() {
                kill_actor_of(result);
            }
        }
    }

    Actors { create, step, save }
}

/// Kills the actor that is to produce this result. The handle of a trial can have any type, so only the call identifies the actor.
/// Does nothing if the call or the actor has ended.
fn kill_actor_of(result: ObjectId) {
    let Ok(runtime) = Runtime::current() else { return };
    let call = result.task.to_string();
    let Some(task) = runtime.graph().tasks.into_iter().find(|task| task.id == call) else { return };
    if let Some(actor) = task.actor {
        let _ = runtime.state().kill_actor(&actor);
    }
}
