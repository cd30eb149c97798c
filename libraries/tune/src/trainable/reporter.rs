//! Trials that run the user's own loop.
//!
//! Such a loop is a task, which the search cannot call for a single step. So each trial has an actor as a *relay*. The search
//! calls the relay for the next step, and the relay answers with the loop's next report.
//!
//! Invariant: the loop runs only while the search waits for a step. So the relay has the state of the last step that the search has
//! received, and the task ends only after the search has received all reports.

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

use crate::{Config, Metrics, Trainable};

const METRICS_MAX: usize = 256;

#[remote]
struct Relay {
    /// The number of the last report.
    steps: usize,
    state: Bytes,
    unread: Option<Metrics>,
    /// The search's call of `next_report`, while that call waits.
    search: Option<Reply<Metrics>>,
    /// Calls from the loop that wait for the next step. A call can come from a lost attempt of the loop's task.
    held: Vec<Reply<()>>,
    /// A call from the search that ends when a training begins to wait for its first workers.
    began_waiting: Option<Reply<()>>,
    /// A call from the search that ends when the training has those workers.
    got_workers: Option<Reply<()>>,
}

impl Relay {
    /// If the search waits, sends it the unread report. If there is no unread report, lets the loop take its next step.
    fn settle(&mut self) {
        let Some(search) = self.search.take() else { return };
        match self.unread.take() {
            Some(metrics) => search.send(metrics),
            None => {
                self.search = Some(search);
                for call in self.held.drain(..) {
                    call.send(());
                }
            }
        }
    }

    fn reservation_call(&mut self, has_workers: bool) -> &mut Option<Reply<()>> {
        if has_workers {
            &mut self.got_workers
        } else {
            &mut self.began_waiting
        }
    }
}

#[remote(id = "actinic_tune::trainable::reporter::Relay")]
impl Relay {
    fn new(steps: usize, state: Bytes) -> Self {
        Self { steps, state, unread: None, search: None, held: Vec::new(), began_waiting: None, got_workers: None }
    }

    fn watch_reservation(&mut self, has_workers: bool, reply: Reply<()>) {
        *self.reservation_call(has_workers) = Some(reply);
    }

    fn on_reservation(&mut self, has_workers: bool) {
        if let Some(reply) = self.reservation_call(has_workers).take() {
            reply.send(());
        }
    }

    /// A loop that starts again from an earlier step repeats reports. The relay drops the repeated reports.
    fn report(&mut self, step: usize, metrics: Metrics, state: Bytes, reply: Reply<()>) {
        if step > self.steps {
            self.steps = step;
            self.state = state;
            self.unread = Some(metrics);
        }
        self.held.push(reply);
        self.settle();
    }

    fn next_report(&mut self, reply: Reply<Metrics>) {
        self.search = Some(reply);
        self.settle();
    }

    fn score(&self, metrics: Metrics, name: String) -> Result<f64, String> {
        if metrics.len() > METRICS_MAX {
            return Err(format!("a report has {} metrics, and the limit is {METRICS_MAX}", metrics.len()));
        }
        metrics.get(&name).copied().ok_or_else(|| {
            format!("a report lacks the metric `{name}`, which is the score; it has {:?}", metrics.keys())
        })
    }

    fn steps(&self) -> usize {
        self.steps
    }

    fn state(&self) -> Bytes {
        self.state.clone()
    }
}

/// Lets the loop of a trial report its metrics and its state to the search: see [`reporting`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reporter {
    relay: RelayHandle,
    steps: usize,
    /// The name of the metric that is the score.
    #[serde(default)]
    score: String,
}

impl Reporter {
    /// The number of steps that the trial has taken, and the state after them. `None` if the loop starts from the beginning.
    ///
    /// A trial has such a state after a loss, a resume, or a round of population-based training. A loop that does not call this
    /// method repeats its steps, and the search ignores their reports.
    ///
    /// # Examples
    ///
    /// Population-based training starts the loop again after each round, so the loop must continue from its state:
    ///
    /// ```
    /// use actinic::prelude::*;
    /// use actinic_tune::{reporting, Config, Reporter, Scheduler, Space, Status, Tuner};
    ///
    /// #[remote]
    /// fn resumable(config: Config, mut reporter: Reporter) -> Result<(), TaskError> {
    ///     let (done, state) = reporter.resume()?.unwrap_or_default();
    ///     let mut x = state.first_chunk().map_or(1.0, |bytes| f64::from_le_bytes(*bytes));
    ///     for _ in done..6 {
    ///         x -= config.float("rate") * 2.0 * x;
    ///         reporter.report([("loss", x * x)], x.to_le_bytes().to_vec())?;
    ///     }
    ///     Ok(())
    /// }
    ///
    /// let _rt = Runtime::init()?;
    /// let tuner = Tuner::minimize(Space::new().uniform("rate", 0.01, 0.4)).scheduler(Scheduler::Pbt { interval: 2 }).trials(4);
    /// let results = tuner.run(reporting("loss", |config, reporter| resumable.remote(config, reporter)))?;
    /// for trial in &results.trials {
    ///     assert_eq!(trial.status, Status::Finished);
    ///     assert_eq!(trial.scores.len(), 6);
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// If the trial has ended.
    pub fn resume(&mut self) -> Result<Option<(usize, Bytes)>, TaskError> {
        // A report with the number 0 only waits until the loop may run.
        self.relay.report(0_usize, Metrics::new(), Bytes::new()).get()?;
        let (steps, state) = actinic::get((self.relay.steps(), self.relay.state()))?;
        if state.is_empty() {
            return Ok(None);
        }
        self.steps = steps;
        Ok(Some((steps, state)))
    }

    /// Ends a step, with up to 256 metrics and the state after the step. Waits until the search has decided that the trial continues.
    ///
    /// The state can be empty: `Bytes::new()`. The trial then cannot continue from this step, and has no state if it ends there.
    ///
    /// # Errors
    /// If the trial has ended, or waits for its population. In either case, return from the loop.
    pub fn report(
        &mut self,
        metrics: impl IntoIterator<Item = (impl Into<String>, f64)>,
        state: impl Into<Bytes>,
    ) -> Result<(), TaskError> {
        let metrics: Metrics = metrics.into_iter().map(|(name, value)| (name.into(), value)).collect();
        let state: Bytes = state.into();
        self.relay.report(self.steps + 1, metrics, state).get()?;
        self.steps += 1;
        Ok(())
    }

    /// Runs a distributed training as this trial. Each [`Worker::save`](actinic_train::Worker::save) is a step, and the state of the
    /// trial is that [`Checkpoint`](actinic_train::Checkpoint). The workers end with the trial. This method needs the feature `train`.
    ///
    /// For a loop in Python, pass `PythonLoop::new(python.args(config.to_json()))`.
    ///
    /// If a `save` lacks the score, it also gets the metrics that the loop has reported since the previous `save`. If a loop never saves,
    /// each report with the score is a step. Those steps count only when the loop ends, so no scheduler stops such a loop early.
    ///
    /// # Errors
    /// If the training or [`Reporter::report`] fails, the trainer has a folder, or the loop neither saves nor reports the score.
    ///
    /// # Examples
    /// ```
    /// use actinic::prelude::*;
    /// use actinic_train::{Checkpoint, Failure, TrainError, TrainLoop, Trainer, Worker};
    /// use actinic_tune::{reporting, Config, Reporter, Search, Space, Tuner};
    ///
    /// /// Finds the mean of the ranks' numbers.
    /// #[derive(Clone, serde::Serialize, serde::Deserialize)]
    /// struct Mean {
    ///     rate: f64,
    /// }
    ///
    /// impl TrainLoop for Mean {
    ///     type Output = ();
    ///
    ///     fn run(&self, worker: &mut Worker) -> Result<(), Failure> {
    ///         let (done, mut mean) = worker.restore()?.unwrap_or((0_u64, 0.0));
    ///         for epoch in done + 1..=10 {
    ///             let slope = worker.sum(mean - worker.rank() as f64)?;
    ///             mean -= self.rate * slope;
    ///             worker.save(epoch, &[("slope", slope.abs())], &(epoch, mean))?;
    ///         }
    ///         Ok(())
    ///     }
    /// }
    /// actinic_train::register!(Mean);
    ///
    /// #[remote]
    /// fn trial(config: Config, mut reporter: Reporter) -> Result<(), TrainError> {
    ///     reporter.train(Trainer::new(2).num_cpus(1), &Mean { rate: config.float("rate") })
    /// }
    ///
    /// fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let _rt = Runtime::builder().num_cpus(2).init()?;
    ///     let tuner = Tuner::minimize(Space::new().choice("rate", [0.01, 0.1, 0.5])).search(Search::Grid);
    ///     let results = tuner.run(reporting("slope", |config, reporter| trial.remote(config, reporter)))?;
    ///     let bytes = results.best_state()?;
    ///     let checkpoint = Checkpoint::from_bytes(bytes)?;
    ///     let (epoch, mean): (u64, f64) = checkpoint.state()?;
    ///     assert_eq!((epoch, mean), (10, 0.5));
    ///     Ok(())
    /// }
    /// ```
    #[cfg(feature = "train")]
    pub fn train<L: actinic_train::Registered>(
        &mut self,
        mut trainer: actinic_train::Trainer,
        program: &L,
    ) -> Result<(), actinic_train::TrainError> {
        use std::ops::ControlFlow;

        use actinic_train::TrainError::Settings;

        if trainer.has_folder() {
            let hint = "a trial would resume the checkpoint in the trainer's folder; give the folder to the `Tuner`";
            return Err(Settings(hint.to_owned()));
        }
        let resumed = self.resume()?;
        if let Some((_, state)) = resumed {
            let checkpoint = actinic_train::Checkpoint::from_bytes(state)?;
            trainer = trainer.resume_from(checkpoint);
        }
        let mut reported = Ok(());
        // The reports since the last `save`. They are keyed by step, since a restarted group of workers repeats some steps.
        let mut unsaved = std::collections::BTreeMap::<u64, Metrics>::new();
        let relay = self.relay.clone();
        let notify_has_workers = |has_workers: bool| {
            let _ = relay.on_reservation(has_workers).get();
        };
        notify_has_workers(false);
        let finished = trainer.run_with_start(
            program,
            || notify_has_workers(true),
            |report| {
                let Some(checkpoint) = &report.checkpoint else {
                    unsaved.entry(report.step).or_default().extend(report.metrics.clone());
                    return ControlFlow::Continue(());
                };
                let earlier = std::mem::take(&mut unsaved);
                let mut metrics = Metrics::new();
                if !report.metrics.contains_key(&self.score) {
                    metrics.extend(earlier.into_values().flatten());
                }
                metrics.extend(report.metrics.clone());
                reported = self.report(metrics, checkpoint.to_bytes());
                if reported.is_ok() {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            },
        )?;
        if finished.checkpoint.is_some() {
            return Ok(reported?);
        }
        unsaved.retain(|_, metrics| metrics.contains_key(&self.score));
        if unsaved.is_empty() {
            return Err(Settings(format!("the loop has neither called `Worker::save`, nor reported `{}`", self.score)));
        }
        for metrics in unsaved.into_values() {
            self.report(metrics, Bytes::new())?;
        }
        Ok(())
    }
}

/// A started loop. Dropping it ends the loop's task, and all tasks that the loop has started.
struct Loop {
    relay: RelayHandle,
    task: ObjectRef<()>,
    /// The calls of [`Relay::watch_reservation`].
    reservation: [ObjectRef<()>; 2],
    /// The metrics and the score of the latest step.
    step: Option<(ObjectRef<Metrics>, ObjectRef<f64>)>,
}

impl Loop {
    fn cancel_step(&self) {
        let Some((metrics, score)) = &self.step else { return };
        if !score.is_ready()
            && let Ok(runtime) = Runtime::current()
        {
            runtime.force_cancel(score);
            runtime.force_cancel(metrics);
        }
    }
}

impl Drop for Loop {
    fn drop(&mut self) {
        if let Ok(runtime) = Runtime::current() {
            runtime.force_cancel(&self.task);
            for call in &self.reservation {
                let _ = runtime.force_cancel(call);
            }
        }
        // Cancel the step before the kill. Otherwise the step's calls would fail, and their errors would be logged as unread.
        self.cancel_step();
        self.relay.kill();
    }
}

struct Reporting<F> {
    score: String,
    submit: F,
}

impl<F: FnMut(Config, Reporter) -> ObjectRef<()>> Trainable for Reporting<F> {
    type Instance = Loop;

    fn start(&mut self, config: Config, checkpoint: Bytes) -> Loop {
        self.start_after(0, config, checkpoint)
    }

    fn start_after(&mut self, steps: usize, config: Config, checkpoint: Bytes) -> Loop {
        // The search does not survive the loss of its own node, so a relay on that node adds no risk.
        let on_this_node = match Runtime::current() {
            Ok(runtime) => SchedulingStrategy::NodeAffinity { node: runtime.node_id(), soft: true },
            Err(_) => SchedulingStrategy::default(),
        };
        let options = Relay::options().share_process(true).scheduling_strategy(on_this_node);
        let relay = options.remote(steps, checkpoint);
        let began_waiting = relay.watch_reservation(false);
        let got_workers = relay.watch_reservation(true);
        let task = (self.submit)(config, Reporter { relay: relay.clone(), steps: 0, score: self.score.clone() });
        Loop { relay, task, reservation: [began_waiting, got_workers], step: None }
    }

    fn step(&mut self, instance: &mut Loop) -> ObjectRef<f64> {
        let metrics = instance.relay.next_report();
        let score = instance.relay.score(&metrics, self.score.clone());
        instance.step = Some((metrics, score.clone()));
        score
    }

    fn save(&mut self, instance: &Loop) -> Option<ObjectRef<Bytes>> {
        // Once the task has ended, the pending calls for another step never finish, and would block the call of `state` forever.
        instance.cancel_step();
        Some(instance.relay.state())
    }

    fn metrics(&mut self, instance: &Loop) -> Option<ObjectRef<Metrics>> {
        instance.step.as_ref().map(|(metrics, _)| metrics.clone())
    }

    fn end(&mut self, instance: &Loop) -> Option<ObjectRef<()>> {
        Some(instance.task.clone())
    }

    fn waits_for_resources(&self, instance: &Loop) -> bool {
        let [began_waiting, got_workers] = &instance.reservation;
        began_waiting.is_ready() && !got_workers.is_ready()
    }

    fn default_steps(&self) -> usize {
        usize::MAX
    }
}

/// Runs each trial as a task with a loop of its own, which calls [`Reporter::report`].
///
/// Each report is a step, and the metric with the name `score` is its score.
///
/// The trial is finished when the task returns, or after [`Tuner::steps`](crate::Tuner::steps) reports if that is set. If the search
/// ends the trial, it cancels the task [by force](actinic::Runtime::force_cancel).
///
/// ```
/// use actinic::prelude::*;
/// use actinic_tune::{reporting, Config, Reporter, Scheduler, Space, Tuner};
///
/// /// Gradient descent on x², from x = 1.
/// #[remote]
/// fn descend(config: Config, mut reporter: Reporter) -> Result<(), TaskError> {
///     let mut x = 1.0_f64;
///     for _ in 0..30 {
///         x -= config.float("rate") * 2.0 * x;
///         reporter.report([("loss", x * x), ("x", x)], x.to_le_bytes().to_vec())?;
///     }
///     Ok(())
/// }
///
/// let _rt = Runtime::init()?;
/// let tuner = Tuner::minimize(Space::new().log_uniform("rate", 1e-4, 0.4));
/// let asha = tuner.scheduler(Scheduler::Asha { grace: 1, reduction: 3 });
/// let results = asha.run(reporting("loss", |config, reporter| descend.remote(config, reporter)))?;
/// let best = results.best().ok_or("all trials have failed")?;
/// let x = results.metric(best, "x").ok_or("x is not finite")?;
/// let state = results.best_state()?;
/// assert_eq!(state[..], x.to_le_bytes());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn reporting<F: FnMut(Config, Reporter) -> ObjectRef<()>>(score: &str, submit: F) -> impl Trainable + use<F> {
    Reporting { score: score.to_owned(), submit }
}
