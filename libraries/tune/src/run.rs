//! The loop of a search: starts trials, takes each score when it is ready, and carries out the decisions of the scheduler.
//!
//! All kinds of trial take the same path: a step, its score, the state if it is needed, and then the next step, a pause or the end.
//! The loop never waits for one trial alone, so a stuck one delays no other.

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

use actinic::{prelude::*, TaskErrorKind};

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
/// How often a trial starts again after the loss of its process. It then gets one more start while no other trial runs, since another
/// trial may have ended a process that they shared.
const RESTARTS_MAX: u32 = 3;
/// The intervals at which a search looks at the CPUs of the cluster, and at which one with a `trial_time_limit` looks for waiting trials.
const CPUS_INTERVAL: Duration = Duration::from_secs(1);
const WAITS_INTERVAL: Duration = Duration::from_millis(50);

/// The trials that have not ended, and do not run.
#[derive(Default)]
struct Queues {
    ready: VecDeque<OpenTrial>,
    /// Trials that were lost too often, and wait to run once more alone. Each counts against the concurrency.
    suspects: VecDeque<OpenTrial>,
    /// They wait for the rest of their population.
    waiting: Vec<OpenTrial>,
    /// The numbers of new trials, except for the `resumed` ones.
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

pub(crate) fn run(tuner: &Tuner, trainable: impl Trainable) -> Result<Results> {
    let runtime = Runtime::current()?;
    let deadline = tuner.time_limit.and_then(|limit| Instant::now().checked_add(limit));
    let study = &Study { steps: tuner.steps.unwrap_or_else(|| trainable.default_steps()), ..tuner.study.clone() };
    let trials = checked_trials(tuner, study)?;
    let (ledger, checkpoints) = Ledger::open(study, tuner.folder.as_deref(), trials, tuner.retries_failed)?;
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
    let mut counted_until = Instant::now();
    while deadline.is_none_or(|deadline| Instant::now() < deadline) {
        if Instant::now() >= counted_until {
            let cpus = || (run.runtime.cluster_resources().of("CPU").units() as usize).max(1);
            concurrency = tuner.concurrency.unwrap_or_else(cpus);
            counted_until = Instant::now() + CPUS_INTERVAL;
        }
        if !run.fill(concurrency)? {
            break;
        }
        run.table.draw(study, run.active.values().map(|active| &active.open.record.trial));
        run.gauges.on_running(run.active.len());
        run.advance(deadline.map_or(counted_until, |deadline| deadline.min(counted_until)))?;
    }
    run.finish()
}

fn checked_trials(tuner: &Tuner, study: &Study) -> Result<usize> {
    study.space.check()?;
    study.scheduler.check()?;
    study.first.iter().try_for_each(|config| study.space.check_first(config))?;
    if [Some(study.steps), tuner.concurrency, tuner.checkpoint_every].contains(&Some(0)) {
        return Err(Error::Invalid("steps, concurrency and checkpoint_every must be at least 1".to_owned()));
    }
    if [tuner.time_limit, tuner.trial_time_limit].contains(&Some(Duration::ZERO)) {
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
    let default = if study.search == Search::Grid { study.space.grid_len()? } else { TRIALS_DEFAULT };
    Ok(tuner.trials.unwrap_or(default.max(study.first.len())))
}

/// Shows the steps of an earlier run to the scheduler.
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
        for record @ Record { trial, .. } in self.ledger.ended() {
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

    /// Starts trials while there is room. Returns whether any runs.
    fn fill(&mut self, concurrency: usize) -> Result<bool> {
        loop {
            while self.active.len() + self.queues.suspects.len() < concurrency {
                let Some(open) = self.queues.ready.pop_front().or_else(|| self.new_trial()) else { break };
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
        let end = self.trainable.end(&instance);
        self.keep_running(ActiveTrial { open, instance, began, awaited, end });
    }

    fn keep_running(&mut self, active: ActiveTrial<T::Instance>) {
        self.active.insert(active.open.record.trial.id, active);
    }

    /// Does not count the time after `since` against trials that wait for resources. If all trials wait, the time counts, since the
    /// resources may never come.
    fn excuse_waits(&mut self, since: Instant) {
        let waits: Vec<bool> = self
            .active
            .values()
            .map(|active| active.waits_for_resources() || self.trainable.waits_for_resources(&active.instance))
            .collect();
        if waits.contains(&false) {
            let waiting = self.active.values_mut().zip(waits).filter(|(_, waits)| *waits);
            for (active, _) in waiting {
                active.began += since.max(active.began).elapsed();
            }
        }
    }

    /// Handles the events that come first, up to the deadline. Then ends the trials that have reached their time limit.
    fn advance(&mut self, deadline: Instant) -> Result<()> {
        let limit = self.tuner.trial_time_limit;
        let began = Instant::now();
        let deadline = limit.map_or(deadline, |_| deadline.min(began + WAITS_INTERVAL));
        let events = next_events(&self.runtime, &self.active, deadline)?;
        if limit.is_some() {
            self.excuse_waits(began);
        }
        for (id, event) in events {
            let Some(active) = self.active.remove(&id) else { continue };
            self.on_event(active, event)?;
        }
        let Some(limit) = limit else { return Ok(()) };
        let now = Instant::now();
        let is_late = |active: &ActiveTrial<_>| active.deadline(Some(limit)).is_some_and(|deadline| deadline <= now);
        let late: Vec<usize> = self.active.iter().filter(|(_, active)| is_late(active)).map(|(id, _)| *id).collect();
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
        match (event, &active.awaited) {
            (Event::End, _) => match active.end.as_ref().map(ObjectRef::get).transpose() {
                Ok(_) if active.open.record.steps() == 0 => {
                    self.fail(active, "it has ended without a report".to_owned())
                }
                Ok(_) => {
                    let steps = active.open.record.steps();
                    self.request_state(active, Status::Finished, steps)
                }
                Err(error) => self.on_error(active, error),
            },
            (Event::Awaited, Awaited::Score(score)) => {
                let mut metrics = || self.trainable.metrics(&active.instance).map(|metrics| metrics.get()).transpose();
                match score.get().and_then(|score| Ok((score, metrics()?))) {
                    Ok((score, metrics)) if score.is_finite() => self.on_score(active, score, metrics),
                    Ok((score, _)) => self.fail(active, format!("its score is {score}")),
                    Err(error) => self.on_error(active, error),
                }
            }
            (Event::Awaited, Awaited::State { state, status, .. }) => match (state.get(), status.clone()) {
                (Ok(state), status) => self.on_state(active, status, Some(state)),
                (Err(error), status) if status == Status::Running || is_loss(&error) => self.on_error(active, error),
                // The scores are valid without the final state.
                (Err(error), status) => {
                    let reason = format!("trial {} cannot be saved: {error}", active.open.record.trial.id);
                    self.end(active.pause(), status, Err(reason))
                }
            },
        }
    }

    fn on_score(&mut self, mut active: ActiveTrial<T::Instance>, score: f64, metrics: Option<Metrics>) -> Result<()> {
        let open = &mut active.open;
        open.record.push(score, metrics);
        let steps = open.record.steps();
        let is_repeated = steps <= open.history.steps;
        let goes_on =
            is_repeated || self.rungs.on_step(self.study.scheduler, &mut open.history, self.study.loss(score));
        let status = match goes_on {
            _ if steps >= self.study.steps => Status::Finished,
            true => Status::Running,
            false => Status::Stopped,
        };
        self.request_state(active, status, steps - 1)
    }

    /// Requests the state for a checkpoint, or if the trial can become the winner with the steps that it has now.
    fn request_state(&mut self, active: ActiveTrial<T::Instance>, status: Status, sure_steps: usize) -> Result<()> {
        let record = &active.open.record;
        let is_due = status == Status::Running
            && (self.study.scheduler.is_barrier(record.steps())
                || self.tuner.checkpoint_every.is_some_and(|every| record.steps().is_multiple_of(every)));
        let may_end = status != Status::Running || self.tuner.trial_time_limit.or(self.tuner.time_limit).is_some();
        let step_counts = record.trial.counted_steps(self.study) == record.steps();
        let may_be_final = step_counts && (may_end || self.study.counts_best_step);
        let is_needed = is_due || (may_be_final && self.ledger.would_win(record, &status));
        match is_needed.then(|| self.save(&active.instance)).flatten() {
            Some(state) => {
                self.keep_running(ActiveTrial { awaited: Awaited::State { state, status, sure_steps }, ..active });
                Ok(())
            }
            None => self.on_state(active, status, is_due.then(Bytes::new)),
        }
    }

    /// A program without checkpoints may have a `save` that panics.
    fn save(&mut self, instance: &T::Instance) -> Option<ObjectRef<Bytes>> {
        panic::catch_unwind(AssertUnwindSafe(|| self.trainable.save(instance))).unwrap_or_else(|_| {
            let node = self.runtime.node_id().short();
            Some(ObjectRef::failed(TaskError::failed("save", &node, "it has panicked in the search's thread".into())))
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
            // Its resources are free meanwhile, so a population may be larger than the cluster.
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
        let earlier = open.counted_state(self.study).filter(|_| counted_steps < trial.scores.len());
        let best = earlier.map(|state| (counted_steps, state));
        let metrics = (best.is_some() || !metrics.is_empty()).then(|| metrics.clone());
        let checkpoint = Checkpoint { trial: trial.clone(), state, is_waiting, metrics, best };
        self.ledger.save(&checkpoint)?;
        open.checkpoint = Some(checkpoint);
        Ok(())
    }

    fn on_error(&mut self, active: ActiveTrial<T::Instance>, error: TaskError) -> Result<()> {
        // After the end of the runtime all trials would fail, and count as ended in a resume.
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

    /// The whole population waits. After a resume some trials may be a round ahead; these wait on.
    fn end_round(&mut self) -> Result<()> {
        let steps = self.queues.waiting.iter().map(|open| open.record.steps()).min().unwrap_or(0);
        let in_round = self.queues.waiting.extract_if(.., |open| open.record.steps() == steps);
        let population: BTreeMap<usize, OpenTrial> = in_round.map(|open| (open.record.trial.id, open)).collect();
        let losses = population.iter().map(|(id, open)| (*id, open.record.trial.loss(self.study)));
        let pairs = exploits(losses.collect(), &mut rng_of(self.study, usize::MAX, steps as u64));
        let donation = |open: &OpenTrial| (open.record.trial.config.clone(), open.saved_state());
        let mut donations: BTreeMap<_, _> =
            pairs.into_iter().map(|(worse, better)| (worse, donation(&population[&better]))).collect();
        for (id, mut open) in population {
            let mut state = open.saved_state();
            if let Some((config, donated)) = donations.remove(&id) {
                open.record.trial.config =
                    explore(&self.study.space, &config, &mut rng_of(self.study, id, steps as u64));
                state = donated;
            }
            self.checkpoint(&mut open, state, false)?;
            self.queues.ready.push_back(open);
        }
        Ok(())
    }

    /// Trials are left only at the time limit of the search.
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
