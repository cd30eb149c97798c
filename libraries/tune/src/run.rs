//! The loop of a search: starts trials, takes each score when it is ready, and carries out the decisions of the scheduler.

mod live;

use std::collections::BTreeMap;

use actinic::{ids::ObjectId, prelude::*, AsCompleted, TaskErrorKind};

use self::live::LiveTable;
use crate::{
    folder::{Checkpoint, Folder},
    scheduler::{exploits, explore, History, Rungs},
    search::{rng_of, Searcher},
    Error, Result, Results, Scheduler, Search, Status, Study, Trainable, Trial, Tuner,
};

const TRIALS_DEFAULT: usize = 100;
/// How often a trial starts again after the loss of its process. It then gets one more start while no other trial runs, since another
/// trial may have ended a process that they shared.
const RESTARTS_MAX: u32 = 3;

struct Running<I> {
    trial: Trial,
    /// `None` before the first step after a start.
    instance: Option<I>,
    checkpoint: Option<Checkpoint>,
    /// What the scheduler has seen. After a restart it is ahead of the trial.
    history: History,
    restarts: u32,
    is_waiting: bool,
    /// It waits for its last start.
    is_suspect: bool,
}

struct Run<'a, T: Trainable> {
    tuner: &'a Tuner,
    study: &'a Study,
    trainable: T,
    searcher: Searcher,
    rungs: Rungs,
    folder: Option<Folder>,
    table: LiveTable,
    running: BTreeMap<usize, Running<T::Instance>>,
    ended: BTreeMap<usize, Trial>,
    scores: AsCompleted<f64>,
    /// The trials that wait for each score. A trainable may return one reference for several.
    awaited: BTreeMap<ObjectId, Vec<usize>>,
}

pub(crate) fn run(tuner: &Tuner, trainable: impl Trainable) -> Result<Results> {
    let (study, runtime) = (&tuner.study, Runtime::current()?);
    let trials = checked_trials(tuner)?;
    let concurrency = match study.scheduler {
        Scheduler::Pbt { .. } => trials,
        _ => tuner.concurrency.unwrap_or_else(|| (runtime.cluster_resources().of("CPU").units() as usize).max(1)),
    };
    let (folder, ended) = tuner.folder.as_deref().map(|path| Folder::open(path, study)).transpose()?.unzip();
    let (searcher, rungs, running, awaited) = Default::default();
    let (table, scores) = (LiveTable::new(trials, tuner.shows_table), runtime.as_completed(&[]));
    let mut run = Run {
        tuner,
        study,
        trainable,
        searcher,
        rungs,
        folder,
        table,
        running,
        ended: BTreeMap::new(),
        scores,
        awaited,
    };
    for trial in ended.into_iter().flat_map(BTreeMap::into_values) {
        run.replay(&trial);
        run.keep(trial);
    }
    let mut next = 0;
    loop {
        while run.running.len() < concurrency && next < trials {
            if !run.ended.contains_key(&next) {
                run.start(next)?;
            }
            next += 1;
        }
        run.table.draw(study, run.running.values().map(|running| &running.trial));
        match run.scores.next() {
            Some(score) => run.on_ready(&score)?,
            None if run.running.is_empty() => break,
            None if run.start_suspect() => {}
            None => run.end_round()?,
        }
    }
    let results = Results { study: study.clone(), trials: run.ended.into_values().collect() };
    run.folder.map_or(Ok(()), |folder| folder.finish(&results))?;
    Ok(results)
}

fn checked_trials(tuner: &Tuner) -> Result<usize> {
    let study = &tuner.study;
    study.space.check()?;
    study.scheduler.check()?;
    if [Some(study.steps), tuner.concurrency, tuner.checkpoint_every].contains(&Some(0)) {
        return Err(Error::Invalid("steps, concurrency and checkpoint_every must be at least 1".to_owned()));
    }
    if study.scheduler != Scheduler::Fifo && study.steps == 1 {
        return Err(Error::Invalid(format!("{:?} decides between steps; set `steps` to more than 1", study.scheduler)));
    }
    let default = if study.search == Search::Grid { study.space.grid_len()? } else { TRIALS_DEFAULT };
    Ok(tuner.trials.unwrap_or(default))
}

impl<T: Trainable> Run<'_, T> {
    /// Shows the steps of an earlier run to the scheduler.
    fn replay(&mut self, trial: &Trial) -> History {
        let mut history = History::EMPTY;
        for score in &trial.scores {
            self.rungs.on_step(self.study.scheduler, &mut history, self.study.loss(*score));
        }
        history
    }

    fn keep(&mut self, trial: Trial) {
        self.searcher.on_ended(self.study, &trial.config, trial.loss(self.study));
        self.table.on_ended(self.study, &trial);
        self.ended.insert(trial.id, trial);
    }

    fn start(&mut self, id: usize) -> Result<()> {
        let checkpoint = self.folder.as_ref().map(|folder| folder.checkpoint(id)).transpose()?.flatten();
        let trial = match &checkpoint {
            Some(checkpoint) => Trial { id, ..checkpoint.trial.clone() },
            None => {
                Trial { id, config: self.searcher.propose(self.study, id), scores: Vec::new(), status: Status::Running }
            }
        };
        let (history, is_waiting) = (self.replay(&trial), checkpoint.as_ref().is_some_and(|saved| saved.is_waiting));
        let running =
            Running { trial, instance: None, checkpoint, history, restarts: 0, is_waiting, is_suspect: false };
        self.proceed(running);
        Ok(())
    }

    /// Begins the next step of a trial, unless it waits for its population.
    fn proceed(&mut self, mut running: Running<T::Instance>) {
        if !running.is_waiting && !running.is_suspect {
            let instance = running.instance.get_or_insert_with(|| {
                let state = running.checkpoint.as_ref().map(|checkpoint| checkpoint.state.clone());
                self.trainable.start(running.trial.config.clone(), state.unwrap_or_default())
            });
            let score = self.trainable.step(instance);
            self.awaited.entry(score.id()).or_default().push(running.trial.id);
            self.scores.push(score);
        }
        self.running.insert(running.trial.id, running);
    }

    fn on_ready(&mut self, score: &ObjectRef<f64>) -> Result<()> {
        let mut trials = self.awaited.remove(&score.id()).unwrap_or_default().into_iter();
        let Some(running) = trials.next().and_then(|id| self.running.remove(&id)) else { return Ok(()) };
        if trials.len() > 0 {
            self.awaited.insert(score.id(), trials.collect());
        }
        match score.get() {
            Ok(score) if score.is_finite() => self.on_score(running, score),
            Ok(score) => self.end(running, Status::Failed(format!("its score is {score}"))),
            Err(error) => self.on_error(running, error),
        }
    }

    fn on_score(&mut self, mut running: Running<T::Instance>, score: f64) -> Result<()> {
        running.trial.scores.push(score);
        let (steps, scheduler) = (running.trial.scores.len(), self.study.scheduler);
        let is_repeated = steps <= running.history.steps;
        let goes_on = is_repeated || self.rungs.on_step(scheduler, &mut running.history, self.study.loss(score));
        if steps >= self.study.steps || !goes_on {
            return self.end(running, if steps >= self.study.steps { Status::Finished } else { Status::Stopped });
        }
        running.is_waiting = scheduler.is_barrier(steps);
        if running.is_waiting || self.tuner.checkpoint_every.is_some_and(|every| steps.is_multiple_of(every)) {
            let state = running.instance.as_ref().and_then(|instance| self.trainable.save(instance));
            match state.map(|state| state.get()).transpose() {
                Ok(state) => self.save(&mut running, state.unwrap_or_default())?,
                Err(error) => return self.on_error(running, error),
            }
        }
        if running.is_waiting {
            // Its resources are free meanwhile, so a population may be larger than the cluster.
            running.instance = None;
        }
        self.proceed(running);
        Ok(())
    }

    fn save(&self, running: &mut Running<T::Instance>, state: Bytes) -> Result<()> {
        let checkpoint = Checkpoint { trial: running.trial.clone(), state, is_waiting: running.is_waiting };
        self.folder.iter().try_for_each(|folder| folder.save(&checkpoint))?;
        running.checkpoint = Some(checkpoint);
        Ok(())
    }

    fn on_error(&mut self, mut running: Running<T::Instance>, error: TaskError) -> Result<()> {
        use TaskErrorKind::{ActorDied, ActorUnavailable, ObjectLost, OwnerDied, WorkerLost};
        // After the end of the runtime all trials would fail, and count as ended in a resume.
        actinic::put(())?;
        if matches!(error.kind(), TaskErrorKind::NoRuntime { .. }) {
            return Err(error.into());
        }
        let is_loss = matches!(
            error.kind(),
            WorkerLost { .. } | ActorDied { .. } | ActorUnavailable { .. } | ObjectLost { .. } | OwnerDied { .. }
        );
        if !is_loss || running.restarts > RESTARTS_MAX {
            return self.end(running, Status::Failed(error.to_string()));
        }
        running.trial.scores.truncate(running.checkpoint.as_ref().map_or(0, |saved| saved.trial.scores.len()));
        let (restarts, is_suspect) = (running.restarts + 1, running.restarts == RESTARTS_MAX);
        self.proceed(Running { instance: None, restarts, is_waiting: false, is_suspect, ..running });
        Ok(())
    }

    /// No trial runs. Returns whether one waited for that.
    fn start_suspect(&mut self) -> bool {
        let id = self.running.values().find(|running| running.is_suspect).map(|running| running.trial.id);
        let suspect = id.and_then(|id| self.running.remove(&id));
        suspect.map(|running| self.proceed(Running { is_suspect: false, ..running })).is_some()
    }

    fn end(&mut self, running: Running<T::Instance>, status: Status) -> Result<()> {
        let trial = Trial { status, ..running.trial };
        self.folder.iter_mut().try_for_each(|folder| folder.on_ended(&trial, running.checkpoint.is_some()))?;
        self.keep(trial);
        Ok(())
    }

    /// The whole population waits. After a resume some trials may be a round ahead; these wait on.
    fn end_round(&mut self) -> Result<()> {
        let steps = self.running.values().map(|running| running.trial.scores.len()).min().unwrap_or(0);
        let in_round = self.running.values().map(|running| &running.trial).filter(|trial| trial.scores.len() == steps);
        let population: Vec<(usize, f64)> = in_round.map(|trial| (trial.id, trial.loss(self.study))).collect();
        let pairs = exploits(population.clone(), &mut rng_of(self.study, usize::MAX, steps as u64));
        let donors: BTreeMap<_, _> =
            pairs.into_iter().map(|(worse, better)| (worse, self.running[&better].checkpoint.clone())).collect();
        for (id, _) in population {
            let Some(mut running) = self.running.remove(&id) else { continue };
            let donor = donors.get(&id).cloned().flatten();
            if let Some(donor) = &donor {
                running.trial.config =
                    explore(&self.study.space, &donor.trial.config, &mut rng_of(self.study, id, steps as u64));
            }
            running.is_waiting = false;
            let state = donor.or(running.checkpoint.take()).map(|checkpoint| checkpoint.state);
            self.save(&mut running, state.unwrap_or_default())?;
            self.proceed(running);
        }
        Ok(())
    }
}
