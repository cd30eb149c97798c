//! The loop of a search: starts trials, takes each score when it is ready, and carries out the decisions of the scheduler.
//!
//! All kinds of trial take the same path: a step, its score, the state if it is needed, and then the next step, a pause or the end.
//! The loop never waits for one trial alone, so a stuck trial does not delay other trials.

mod active;
mod gauges;
mod ledger;
mod live;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Range,
    panic::{self, AssertUnwindSafe},
    time::Instant,
};

use actinic::{library::Work, prelude::*, TaskErrorKind};

use self::{
    active::{next_events, ActiveTrial, Awaited, Event, OpenTrial},
    gauges::SearchGauges,
    ledger::Ledger,
    live::LiveTable,
};
use crate::{
    folder::Checkpoint,
    results::{FinalState, Record},
    scheduler::{exploits, explore, History, Rungs},
    search::{rng_of, Searcher},
    Error, Metrics, Result, Results, Scheduler, Search, Status, Study, Trainable, Trial, Tuner,
};

const TRIALS_DEFAULT: usize = 100;
/// How many times a trial starts again after the loss of its process. Then it gets one more start while no other trial runs,
/// since another trial may have killed a process that both shared.
const RESTARTS_MAX: u32 = 3;
/// The interval at which a search counts the CPUs of the cluster.
const CPUS_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which a search with a `trial_time_limit` checks which trials wait for resources.
const WAITS_INTERVAL: Duration = Duration::from_millis(50);
/// Takes the place of a trial's number in `rng_of`, for the random choices that concern a whole population.
const WHOLE_POPULATION: usize = usize::MAX;

/// The trials that have not ended and are not running.
#[derive(Default)]
struct Queues {
    ready: VecDeque<OpenTrial>,
    /// Trials that were lost too often, and wait to run once more alone. Each counts against the concurrency.
    suspects: VecDeque<OpenTrial>,
    /// Trials that wait for the rest of their population.
    waiting: Vec<OpenTrial>,
    /// The numbers of the trials that have not started. The numbers in `resumed` are skipped.
    unstarted: Range<usize>,
    resumed: BTreeSet<usize>,
}

struct Run<'a, T: Trainable> {
    tuner: &'a Tuner,
    study: &'a Study,
    runtime: Runtime,
    trainable: T,
    searcher: Searcher<'a>,
    rungs: Rungs,
    ledger: Ledger<'a>,
    table: LiveTable,
    gauges: SearchGauges,
    active: BTreeMap<usize, ActiveTrial<T::Instance>>,
    queues: Queues,
}

/// The executable, and the arguments with which the first trial would start. No task of that trial runs.
fn work_of(study: &Study, trainable: &mut impl Trainable) -> Work {
    let config = Searcher::new(study).propose(0);
    Work::of_this_build().with_calls(&mut || {
        let mut instance = trainable.start_after(0, config.clone(), Bytes::new());
        drop(trainable.step(&mut instance));
    })
}

pub(crate) fn run(tuner: &Tuner, mut trainable: impl Trainable) -> Result<Results> {
    let runtime = Runtime::current()?;
    let deadline = tuner.time_limit.and_then(|limit| Instant::now().checked_add(limit));
    let steps = tuner.steps.unwrap_or_else(|| trainable.default_steps());
    let study = &Study { steps, ..tuner.study.clone() };
    let trials = checked_trials(tuner, study)?;
    let (ledger, checkpoints) = Ledger::open(study, tuner, trials, || work_of(study, &mut trainable))?;
    let mut run = Run {
        tuner,
        study,
        runtime,
        trainable,
        searcher: Searcher::new(study),
        rungs: Rungs::default(),
        ledger,
        table: LiveTable::new(trials, tuner.shows_table),
        gauges: SearchGauges::new(trials),
        active: BTreeMap::new(),
        queues: Queues { unstarted: 0..trials, ..Queues::default() },
    };
    run.resume(checkpoints);
    let mut concurrency = 1;
    let mut recount_at = Instant::now();
    while deadline.is_none_or(|deadline| Instant::now() < deadline) {
        if Instant::now() >= recount_at {
            concurrency = tuner.concurrency.unwrap_or_else(|| cluster_cpus(&run.runtime));
            recount_at = Instant::now() + CPUS_INTERVAL;
        }
        let has_active_trials = run.fill(concurrency)?;
        if !has_active_trials {
            break;
        }
        run.table.draw(study, run.active.values().map(|active| &active.open.record.trial));
        run.gauges.on_running(run.active.len());
        let wake_at = match deadline {
            Some(deadline) => deadline.min(recount_at),
            None => recount_at,
        };
        run.advance(wake_at)?;
    }
    run.finish()
}

/// The CPUs of the cluster at this moment, at least one.
fn cluster_cpus(runtime: &Runtime) -> usize {
    let cpus = runtime.cluster_resources().of("CPU").units() as usize;
    cpus.max(1)
}

/// Checks the settings, and returns the number of trials.
fn checked_trials(tuner: &Tuner, study: &Study) -> Result<usize> {
    study.space.check()?;
    study.scheduler.check()?;
    for config in &study.first {
        study.space.check_first(config)?;
    }
    if study.steps == 0 || tuner.concurrency == Some(0) || tuner.checkpoint_every == Some(0) {
        return Err(Error::Invalid("steps, concurrency and checkpoint_every must be at least 1".to_owned()));
    }
    if tuner.time_limit == Some(Duration::ZERO) || tuner.trial_time_limit == Some(Duration::ZERO) {
        return Err(Error::Invalid("a time limit must be more than zero".to_owned()));
    }
    if study.scheduler != Scheduler::Fifo && study.steps == 1 {
        return Err(Error::Invalid(format!("{:?} decides between steps; set `steps` to more than 1", study.scheduler)));
    }
    if study.counts_best_step && matches!(study.scheduler, Scheduler::Pbt { .. }) {
        return Err(Error::Invalid(
            "`best_step` does not suit PBT, which changes a trial between its steps".to_owned(),
        ));
    }
    let search_default = if study.search == Search::Grid { study.space.grid_len()? } else { TRIALS_DEFAULT };
    let default_trials = search_default.max(study.first.len());
    Ok(tuner.trials.unwrap_or(default_trials))
}

/// Passes the steps of an earlier run to the scheduler.
fn replay(rungs: &mut Rungs, study: &Study, trial: &Trial) -> History {
    let mut history = History::EMPTY;
    for score in &trial.scores {
        rungs.on_step(study.scheduler, &mut history, study.loss(*score));
    }
    history
}

fn is_loss(error: &TaskError) -> bool {
    use TaskErrorKind::{ActorDied, ActorUnavailable, ObjectLost, OwnerDied, WorkerLost};
    matches!(
        error.kind(),
        WorkerLost { .. } | ActorDied { .. } | ActorUnavailable { .. } | ObjectLost { .. } | OwnerDied { .. }
    )
}

impl<T: Trainable> Run<'_, T> {
    /// Takes over the trials of an earlier run.
    fn resume(&mut self, checkpoints: Vec<Checkpoint>) {
        for record in self.ledger.ended() {
            let trial = &record.trial;
            replay(&mut self.rungs, self.study, trial);
            self.searcher.on_tried(&trial.config);
            self.searcher.on_ended(&trial.config, trial.loss(self.study));
            self.table.on_ended(self.study, record);
            self.gauges.on_resumed(self.study, record);
            self.queues.resumed.insert(trial.id);
        }
        for saved in checkpoints {
            self.searcher.on_tried(&saved.trial.config);
            self.queues.resumed.insert(saved.trial.id);
            let is_waiting = saved.is_waiting;
            let open = OpenTrial {
                record: Record::new(saved.trial.clone(), saved.metrics.clone().unwrap_or_default()),
                history: replay(&mut self.rungs, self.study, &saved.trial),
                checkpoint: Some(saved),
                restarts: 0,
                spent: Duration::ZERO,
            };
            if is_waiting {
                self.queues.waiting.push(open);
            } else {
                self.queues.ready.push_back(open);
            }
        }
    }

    /// Starts trials while there is room. Returns whether any trial runs.
    fn fill(&mut self, concurrency: usize) -> Result<bool> {
        loop {
            while self.active.len() + self.queues.suspects.len() < concurrency {
                let next = self.queues.ready.pop_front().or_else(|| self.new_trial());
                let Some(open) = next else { break };
                self.start(open);
            }
            if !self.active.is_empty() {
                return Ok(true);
            }
            match self.queues.suspects.pop_front() {
                Some(suspect) => self.start(suspect),
                None if self.queues.waiting.is_empty() => return Ok(false),
                None => self.end_round()?,
            }
        }
    }

    fn new_trial(&mut self) -> Option<OpenTrial> {
        // `find` advances the range, so each number is taken once.
        let id = self.queues.unstarted.find(|id| !self.queues.resumed.contains(id))?;
        let trial = Trial { id, config: self.searcher.propose(id), scores: Vec::new(), status: Status::Running };
        let record = Record::new(trial, Vec::new());
        Some(OpenTrial { record, checkpoint: None, history: History::EMPTY, restarts: 0, spent: Duration::ZERO })
    }

    fn start(&mut self, open: OpenTrial) {
        let began = Instant::now();
        let config = open.record.trial.config.clone();
        let mut instance = self.trainable.start_after(open.saved_steps(), config, open.saved_state());
        let awaited = Awaited::Score(self.trainable.step(&mut instance));
        let own_end = self.trainable.end(&instance);
        self.keep_running(ActiveTrial { open, instance, began, awaited, end: own_end });
    }

    fn keep_running(&mut self, active: ActiveTrial<T::Instance>) {
        self.active.insert(active.open.record.trial.id, active);
    }

    /// For each trial that waits for resources, excludes the time after `since` from its time limit. If all trials wait, the time counts,
    /// since the resources may never come.
    fn excuse_waits(&mut self, since: Instant) {
        let is_waiting_by_trial: Vec<bool> = self
            .active
            .values()
            .map(|active| active.waits_for_resources() || self.trainable.waits_for_resources(&active.instance))
            .collect();
        let are_all_waiting = is_waiting_by_trial.iter().all(|is_waiting| *is_waiting);
        if are_all_waiting {
            return;
        }
        for (active, is_waiting) in self.active.values_mut().zip(is_waiting_by_trial) {
            if is_waiting {
                let waiting_since = since.max(active.began);
                active.began += waiting_since.elapsed();
            }
        }
    }

    /// Handles the events that come first, up to `wake_at`. Then ends the trials that have reached their time limit.
    fn advance(&mut self, wake_at: Instant) -> Result<()> {
        let limit = self.tuner.trial_time_limit;
        let began = Instant::now();
        let wake_at = if limit.is_some() { wake_at.min(began + WAITS_INTERVAL) } else { wake_at };
        let events = next_events(&self.runtime, &self.active, wake_at)?;
        if limit.is_some() {
            self.excuse_waits(began);
        }
        for (id, event) in events {
            let Some(active) = self.active.remove(&id) else { continue };
            self.on_event(active, event)?;
        }
        let Some(limit) = limit else { return Ok(()) };
        let now = Instant::now();
        let mut late = Vec::new();
        for (id, active) in &self.active {
            if active.deadline(Some(limit)).is_some_and(|deadline| deadline <= now) {
                late.push(*id);
            }
        }
        for id in late {
            let Some(active) = self.active.remove(&id) else { continue };
            let mut open = active.interrupt(&mut self.trainable, &self.runtime);
            open.record.is_cut = true;
            let status = match open.record.steps() {
                0 => Status::Failed(format!("it has no score within its time limit of {limit:?}")),
                _ => Status::Stopped,
            };
            let state = open.final_state(self.study);
            self.end(open, status, state)?;
        }
        Ok(())
    }

    fn on_event(&mut self, active: ActiveTrial<T::Instance>, event: Event) -> Result<()> {
        if matches!(event, Event::End) {
            return self.on_own_end(active);
        }
        match &active.awaited {
            Awaited::Score(score) => match self.read_step(score, &active.instance) {
                Ok((score, metrics)) if score.is_finite() => self.on_score(active, score, metrics),
                Ok((score, _)) => self.fail(active, format!("its score is {score}")),
                Err(error) => self.on_error(active, error),
            },
            Awaited::State { state, status, .. } => {
                let status = status.clone();
                match state.get() {
                    Ok(state) => self.on_state(active, status, Some(state)),
                    Err(error) if status == Status::Running || is_loss(&error) => self.on_error(active, error),
                    // The scores are valid without the final state.
                    Err(error) => {
                        let reason = format!("trial {} cannot be saved: {error}", active.open.record.trial.id);
                        self.end(active.pause(), status, Err(reason))
                    }
                }
            }
        }
    }

    /// Handles a trial that has ended by itself instead of giving another score.
    fn on_own_end(&mut self, active: ActiveTrial<T::Instance>) -> Result<()> {
        if let Some(end) = &active.end
            && let Err(error) = end.get()
        {
            return self.on_error(active, error);
        }
        let steps = active.open.record.steps();
        if steps == 0 {
            return self.fail(active, "it has ended without a report".to_owned());
        }
        self.request_state(active, Status::Finished, steps)
    }

    /// The score of a step that has ended, and its metrics if the trainable has any.
    fn read_step(
        &mut self,
        score: &ObjectRef<f64>,
        instance: &T::Instance,
    ) -> Result<(f64, Option<Metrics>), TaskError> {
        let score = score.get()?;
        let Some(metrics) = self.trainable.metrics(instance) else { return Ok((score, None)) };
        let metrics = metrics.get()?;
        Ok((score, Some(metrics)))
    }

    fn on_score(&mut self, mut active: ActiveTrial<T::Instance>, score: f64, metrics: Option<Metrics>) -> Result<()> {
        let open = &mut active.open;
        open.record.push(score, metrics);
        let steps = open.record.steps();
        // After a restart, a trial repeats steps that the scheduler has already judged.
        let is_repeated = steps <= open.history.steps;
        let goes_on = if is_repeated {
            true
        } else {
            self.rungs.on_step(self.study.scheduler, &mut open.history, self.study.loss(score))
        };
        let status = if steps >= self.study.steps {
            Status::Finished
        } else if goes_on {
            Status::Running
        } else {
            Status::Stopped
        };
        // If the trial is interrupted before its state arrives, it loses this step.
        let sure_steps = steps - 1;
        self.request_state(active, status, sure_steps)
    }

    /// Requests the trial's state if a checkpoint is due, or if the trial can become the winner with the steps that it has now.
    /// If the trial is interrupted before the state arrives, it keeps only `sure_steps` steps.
    fn request_state(&mut self, active: ActiveTrial<T::Instance>, status: Status, sure_steps: usize) -> Result<()> {
        let record = &active.open.record;
        let is_barrier = self.study.scheduler.is_barrier(record.steps());
        let is_checkpoint_step = self.tuner.checkpoint_every.is_some_and(|every| record.steps().is_multiple_of(every));
        let is_due = status == Status::Running && (is_barrier || is_checkpoint_step);
        let has_time_limit = self.tuner.trial_time_limit.is_some() || self.tuner.time_limit.is_some();
        let may_end = status != Status::Running || has_time_limit;
        let step_counts = record.trial.counted_steps(self.study) == record.steps();
        let may_be_final = step_counts && (may_end || self.study.counts_best_step);
        let is_needed = is_due || (may_be_final && self.ledger.would_win(record, &status));
        if is_needed && let Some(state) = self.save(&active.instance) {
            self.keep_running(ActiveTrial { awaited: Awaited::State { state, status, sure_steps }, ..active });
            return Ok(());
        }
        // A trial without a state still gets its checkpoint, which has its scores.
        let state = if is_due { Some(Bytes::new()) } else { None };
        self.on_state(active, status, state)
    }

    /// Catches a panic, since a program without checkpoints may have a `save` that panics.
    fn save(&mut self, instance: &T::Instance) -> Option<ObjectRef<Bytes>> {
        let saved = panic::catch_unwind(AssertUnwindSafe(|| self.trainable.save(instance)));
        saved.unwrap_or_else(|_| {
            let node = self.runtime.node_id().short();
            let error = TaskError::failed("save", &node, "it has panicked in the search's thread".into());
            Some(ObjectRef::failed(error))
        })
    }

    /// Takes the next step of a trial, or pauses or ends it.
    fn on_state(&mut self, mut active: ActiveTrial<T::Instance>, status: Status, state: Option<Bytes>) -> Result<()> {
        if status != Status::Running {
            let open = active.pause();
            let state = match state {
                Some(state) => Ok(state),
                None => open.final_state(self.study),
            };
            return self.end(open, status, state);
        }
        let is_waiting = self.study.scheduler.is_barrier(active.open.record.steps());
        if let Some(state) = state {
            self.checkpoint(&mut active.open, state, is_waiting)?;
        }
        if is_waiting {
            // The trial's resources are free while it waits, so a population may be larger than the cluster.
            self.queues.waiting.push(active.pause());
        } else {
            active.awaited = Awaited::Score(self.trainable.step(&mut active.instance));
            self.keep_running(active);
        }
        Ok(())
    }

    fn checkpoint(&self, open: &mut OpenTrial, state: Bytes, is_waiting: bool) -> Result<()> {
        let Record { trial, metrics, .. } = &open.record;
        let counted_steps = trial.counted_steps(self.study);
        let best = match open.counted_state(self.study) {
            Some(state) if counted_steps < trial.scores.len() => Some((counted_steps, state)),
            _ => None,
        };
        // A checkpoint stores its fields by position, so `best` needs `metrics` before it, even if they are empty.
        let metrics = if best.is_some() || !metrics.is_empty() { Some(metrics.clone()) } else { None };
        let checkpoint = Checkpoint { trial: trial.clone(), state, is_waiting, metrics, best };
        self.ledger.save(&checkpoint)?;
        open.checkpoint = Some(checkpoint);
        Ok(())
    }

    fn on_error(&mut self, active: ActiveTrial<T::Instance>, error: TaskError) -> Result<()> {
        // This `put` fails if the runtime has ended. Without this check, all trials would fail, and a resume would count them as ended.
        self.runtime.put(())?;
        if matches!(error.kind(), TaskErrorKind::NoRuntime { .. }) {
            return Err(error.into());
        }
        if !is_loss(&error) || active.open.restarts > RESTARTS_MAX {
            return self.fail(active, error.to_string());
        }
        let mut open = active.pause();
        open.record.truncate(open.saved_steps());
        open.restarts += 1;
        if open.restarts > RESTARTS_MAX {
            self.queues.suspects.push_back(open);
        } else {
            self.queues.ready.push_front(open);
        }
        Ok(())
    }

    fn fail(&mut self, active: ActiveTrial<T::Instance>, reason: String) -> Result<()> {
        self.end(active.pause(), Status::Failed(reason), Ok(Bytes::new()))
    }

    fn end(&mut self, open: OpenTrial, status: Status, state: FinalState) -> Result<()> {
        let mut record = open.record;
        record.trial.status = status;
        self.searcher.on_ended(&record.trial.config, record.trial.loss(self.study));
        self.table.on_ended(self.study, &record);
        self.gauges.on_ended(self.study, &record);
        self.ledger.on_ended(record, state, open.checkpoint.is_some())
    }

    /// Ends a round of population-based training, once all trials wait. After a resume, some trials may be a round ahead and keep waiting.
    fn end_round(&mut self) -> Result<()> {
        let steps = self.queues.waiting.iter().map(|open| open.record.steps()).min().unwrap_or(0);
        let in_round = self.queues.waiting.extract_if(.., |open| open.record.steps() == steps);
        let population: BTreeMap<usize, OpenTrial> = in_round.map(|open| (open.record.trial.id, open)).collect();
        let losses = population.iter().map(|(id, open)| (*id, open.record.trial.loss(self.study)));
        let mut population_rng = rng_of(self.study, WHOLE_POPULATION, steps as u64);
        let pairs = exploits(losses.collect(), &mut population_rng);
        let mut donations = BTreeMap::new();
        for (worse, better) in pairs {
            let donor = &population[&better];
            donations.insert(worse, (donor.record.trial.config.clone(), donor.saved_state()));
        }
        for (id, mut open) in population {
            let mut state = open.saved_state();
            if let Some((donor_config, donor_state)) = donations.remove(&id) {
                let mut trial_rng = rng_of(self.study, id, steps as u64);
                open.record.trial.config = explore(&self.study.space, &donor_config, &mut trial_rng);
                state = donor_state;
            }
            let is_waiting = false;
            self.checkpoint(&mut open, state, is_waiting)?;
            self.queues.ready.push_back(open);
        }
        Ok(())
    }

    /// Collects the results. Unfinished trials exist only if the search has reached its time limit.
    fn finish(mut self) -> Result<Results> {
        let Queues { ready, suspects, waiting, .. } = self.queues;
        let interrupted = self.active.into_values().map(|active| active.interrupt(&mut self.trainable, &self.runtime));
        let unfinished = interrupted.chain(ready).chain(suspects).chain(waiting).map(|open| {
            let state = open.final_state(self.study);
            (open.record, state)
        });
        self.ledger.finish(unfinished.collect())
    }
}
