//! `Change`: one write of a run, with its entries and the messages that follow from them.

mod reports;

use std::{sync::Arc, time::Duration};

use actinic_actors::entities::core::run::{
    kind_and_name, Entry, Expiry, Origin, Phase, RunKey, RunState, StepOutcome, StepState, Watcher,
};
use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    check::check,
    definition::Definition,
    entity::{RunEntity, RunEntityHandle},
    pass::{Order, Pass},
    queue::RunQueue,
    retry, statistics,
};
use crate::{
    actor::stored::stored_record,
    entity::{
        call_id, now_ms,
        record::identity::{hash, hash_without_order},
        warn, Activation, Effects, StateWrite,
    },
    task::fairness,
    Entity, Handle,
};

/// The name of the one reminder of a run.
const WAKE: &str = "wake";
const SIGNALS_MAX: usize = 100_000;

pub(super) fn myself() -> RunEntityHandle {
    RunEntityHandle::current().expect("invariant: only the runtime calls the methods of a run")
}

fn key() -> RunKey {
    myself().key().unwrap_or_default()
}

fn warn_of_run(what: &str) {
    warn(|| format!("the run {:?} {what}", key()));
}

fn max_running(workflow: &str) -> Option<usize> {
    let definition = Definition::named(workflow).ok()?;
    (definition.max_running)()
}

/// A run in memory. Its lock is taken before the lock of its pass.
pub(super) struct Live {
    pub(super) run: RunState,
    pub(super) pass: Option<Arc<Mutex<Pass>>>,
}

impl Live {
    pub(super) fn begin_pass(&mut self, epoch: u64) -> Option<Arc<Mutex<Pass>>> {
        if self.run.phase != Phase::Running {
            return None;
        }
        let mut pass = Pass::new(key(), self.run.clone());
        pass.epoch = epoch;
        let pass = Arc::new(Mutex::new(pass));
        self.pass = Some(pass.clone());
        Some(pass)
    }
}

pub(super) struct Change<'a> {
    run: &'a mut RunState,
    pass: Option<&'a Mutex<Pass>>,
    entries: Vec<Entry>,
    /// Set if storing the entries is not enough, because the run needs a snapshot or is deleted.
    write: Option<StateWrite>,
}

impl Change<'_> {
    pub(super) fn make<R>(live: &Mutex<Live>, edit: impl FnOnce(&mut Change<'_>) -> R) -> R {
        let Live { run, pass } = &mut *live.lock();
        let mut change = Change { run, pass: pass.as_deref(), entries: Vec::new(), write: None };
        let result = edit(&mut change);
        change.store();
        result
    }

    fn store(self) {
        let Some((activation, call)) = Activation::current() else { return };
        let write = match self.write {
            Some(write) => write,
            None if self.entries.is_empty() => return,
            None => {
                let arguments = stored_record(&(&self.entries,)).expect("invariant: entries are plain data");
                let header = activation.event_header("apply");
                StateWrite::Event([&header[..], &arguments].concat())
            }
        };
        activation.with_effects(call, |effects| effects.write = Some(write));
    }

    fn add(&mut self, entry: Entry) {
        statistics::count_state(&entry, key);
        match &entry {
            Entry::Finished { phase, .. } => self.on_end(phase),
            Entry::StartedOver { .. } => self.forget_answers(|_| true),
            _ => {}
        }
        self.run.apply(entry.clone());
        if self.run.is_final() || matches!(entry, Entry::StartedOver { .. }) {
            self.write = Some(StateWrite::Snapshot);
        }
        // A run that is cancelled and stuck could keep its place in the queue for ever.
        let is_cancelled_and_stuck = self.run.is_cancelled && self.run.stuck.is_some();
        if is_cancelled_and_stuck && matches!(entry, Entry::Cancel | Entry::Stuck(_)) {
            self.leave_queue();
        }
        self.entries.push(entry);
    }

    /// Adds an entry that does not come from the pass. The open pass acts on it, or else a running run gets a new pass.
    fn add_input(&mut self, entry: Entry) {
        self.add(entry.clone());
        if let Some(mut pass) = self.pass.map(Mutex::lock)
            && !pass.is_closed
        {
            pass.on_input(entry);
        } else if self.run.phase == Phase::Running {
            myself().tell().advance();
        }
    }

    /// Handles the end of the run in `phase`. `Phase::NotStarted` means that the run is deleted.
    fn on_end(&self, phase: &Phase) {
        match phase {
            Phase::Failed(error) => warn_of_run(&format!("has failed: {error}")),
            Phase::NotStarted => {}
            _ => {
                for (name, _) in &self.run.signals {
                    warn_of_run(&format!("has ended, so its signal `{name}` is dropped"));
                }
            }
        }
        for watcher in &self.run.watchers {
            tell_end(watcher.clone(), phase);
        }
        self.leave_queue();
        #[cfg(feature = "topics")]
        if self.run.has_topic {
            let topic = super::topic_of::<()>(&key());
            drop(if *phase == Phase::NotStarted { topic.delete() } else { topic.close() });
        }
        match phase {
            Phase::Failed(_) => {}
            Phase::NotStarted => self.forget_answers(|_| true),
            // The call of a dropped attempt may still be on its way. So its answer lasts until the run is deleted.
            _ => self.forget_answers(|step| !step.was_dropped()),
        }
        myself().cancel_reminder(WAKE);
    }

    /// Forgets the stored answers of the steps that `is_over` selects. Those steps must not run again.
    fn forget_answers(&self, is_over: fn(&StepState) -> bool) {
        let steps = self.run.steps.values().filter(|step| is_over(step));
        let answers = steps.flat_map(|step| &step.answers);
        Effects::of_call(|effects| effects.forget(answers));
    }

    fn leave_queue(&self) {
        if let Some(ticket) = self.run.ticket.clone() {
            let (workflow, _) = key();
            let limit = max_running(&workflow).unwrap_or(usize::MAX);
            RunQueue::of(&workflow).tell().leave(ticket, limit);
        }
    }

    fn enter_queue(&self) {
        if let Some(ticket) = self.run.ticket.clone() {
            let (workflow, id) = key();
            let limit = max_running(&workflow).unwrap_or(usize::MAX);
            let queue = RunQueue::of(&workflow).tell();
            match &self.run.fairness_key {
                Some(key) => queue.enter_with_key(key.to_string(), id, ticket, limit),
                None => queue.enter(id, ticket, limit),
            };
        }
    }

    /// Stores the next writes of the pass. Returns the total number of writes taken from the pass, or `u64::MAX` if there is no pass.
    ///
    /// The pass of a deleted run is an *orphan*. Its entries are not stored, but its messages are still sent.
    pub(super) fn flush(&mut self) -> u64 {
        let Some(mut pass) = self.pass.map(Mutex::lock) else { return u64::MAX };
        for (entry, order) in pass.writes.take_batch() {
            match entry {
                Some(Entry::Called { answers, .. }) if pass.is_orphan => {
                    Effects::of_call(|effects| effects.forget(&answers));
                }
                Some(entry) if !pass.is_orphan => self.add(entry),
                _ => {}
            }
            match order {
                #[cfg(feature = "topics")]
                Order::Messages(mut effects) if pass.is_orphan => {
                    // The topic was deleted with the run.
                    effects.take_for(super::topic_of::<()>(&pass.key).entity());
                    effects.send();
                }
                Order::Messages(effects) => effects.send(),
                _ if pass.is_orphan => {}
                Order::None => {}
                Order::Watch(run, input, watcher, key) => {
                    fairness::within(key.as_ref(), || RunEntity::of(run).tell().follow(input, watcher));
                }
                Order::Cancel(run) => {
                    RunEntity::of(run).tell().cancel();
                }
                Order::Warn(text) => warn_of_run(&text),
                Order::Wake(at) => wake_at(at),
            }
        }
        pass.writes.taken()
    }

    /// `parent` is the step that starts a child. The error says why the existing run is not the one that was asked for.
    pub(super) fn start(&mut self, input: Bytes, parent: Option<&Watcher>) -> Result<(), String> {
        let origin = origin_of(&input, parent);
        if self.run.phase != Phase::NotStarted {
            return match self.run.origin {
                Some(first_origin) => check_reuse(first_origin, origin),
                None => Ok(()),
            };
        }
        let (workflow, _) = key();
        // A child of the same workflow is exempt from the limit, since parents could take all places while they wait for their children.
        let is_own_child =
            matches!(parent, Some(Watcher { run: (parent_workflow, _), .. }) if *parent_workflow == workflow);
        let is_limited = !is_own_child && max_running(&workflow).is_some();
        let seed = call_id().unwrap_or_default();
        let ticket = if is_limited && !self.run.is_cancelled { Some(seed.clone()) } else { None };
        let version = Definition::named(&workflow).map_or(1, |definition| definition.version.max(1));
        let fairness_key = fairness::current();
        self.add_input(Entry::Started {
            seed,
            input,
            at_ms: now_ms(),
            ticket,
            version,
            origin: Some(origin),
            fairness_key,
        });
        self.enter_queue();
        Ok(())
    }

    pub(super) fn admit(&mut self, ticket: String) {
        if self.run.phase == Phase::Queued && self.run.ticket == Some(ticket) {
            self.add_input(Entry::Admitted);
        }
    }

    pub(super) fn signal(&mut self, name: String, value: Bytes) -> Result<(), String> {
        if self.run.signals.len() >= SIGNALS_MAX {
            return Err(format!(
                "the signal `{name}` is dropped, since the run has {SIGNALS_MAX} that it has not taken"
            ));
        }
        if self.run.has_taken(&name, &value) {
            return Ok(());
        }
        if self.run.is_final() {
            return Err(format!("the run {:?} has ended, so it takes no signal `{name}`", key()));
        }
        self.add_input(Entry::Signal { name, value });
        Ok(())
    }

    /// Registers the step of another run that waits for this run. With an `input`, the step also starts this run.
    pub(super) fn follow(&mut self, input: Option<Bytes>, watcher: Watcher) {
        if let Some(input) = input
            && let Err(error) = self.start_child(input, &watcher)
        {
            tell_end(watcher, &Phase::Failed(error));
            return;
        }
        match &self.run.phase {
            Phase::NotStarted | Phase::Queued | Phase::Running => self.add(Entry::Watched(watcher)),
            end => tell_end(watcher, end),
        }
    }

    /// Starts this run for the step of its parent, or continues it if that step begins again.
    fn start_child(&mut self, input: Bytes, parent: &Watcher) -> Result<(), String> {
        let is_of_same_step = self.run.origin.is_some_and(|first| first == origin_of(&input, Some(parent)));
        match self.run.phase {
            Phase::NotStarted if parent.is_retried => {
                return Err(format!("the run {:?} was deleted, so a retry would repeat its steps", key()));
            }
            // The parent had dropped the step. After an effect, the child stays cancelled: a new run would repeat it with new keys.
            Phase::Cancelled if is_of_same_step && !self.run.may_have_had_effects() => {
                *self.run = RunState::default();
                self.write = Some(StateWrite::Snapshot);
            }
            _ => {}
        }
        let must_retry = parent.is_retried && matches!(self.run.phase, Phase::Failed(_));
        self.start(input, Some(parent))?;
        if must_retry {
            self.retry()?;
        }
        Ok(())
    }

    pub(super) fn notify(&mut self, watcher: Watcher, outcome: StepOutcome) {
        let Watcher { seed, step, .. } = watcher;
        if seed == self.run.seed && self.run.steps.get(&step).is_some_and(StepState::is_open) {
            self.add_input(Entry::Notice { step, outcome });
        }
    }

    pub(super) fn cancel(&mut self) {
        if matches!(self.run.phase, Phase::NotStarted | Phase::Queued | Phase::Running) && !self.run.is_cancelled {
            self.add_input(Entry::Cancel);
            // A queued run is admitted at once, since its function may have to undo what the caller of `start` has done.
            if let Some(ticket) = self.run.ticket.clone() {
                self.admit(ticket);
            }
        }
    }

    /// As [`Change::cancel`], for a caller that learns whether the cancel is too late.
    pub(super) fn try_cancel(&mut self) -> Result<(), String> {
        if matches!(self.run.phase, Phase::Done(_) | Phase::Failed(_)) && !self.run.is_cancelled {
            return Err(format!("the run {:?} has ended, so it cannot be cancelled", key()));
        }
        self.cancel();
        Ok(())
    }

    pub(super) fn retry(&mut self) -> Result<(), String> {
        match self.run.phase {
            Phase::NotStarted => return Err(format!("the run {:?} has not started, or was deleted", key())),
            Phase::Failed(_) => {
                let further = retry::further_steps(&key(), self.run)?;
                if !further.is_empty() {
                    self.add(Entry::Reopened(further));
                }
                self.add_input(Entry::Retry);
                self.enter_queue();
            }
            Phase::Cancelled => return Err(format!("the run {:?} was cancelled", key())),
            Phase::Running => {
                if self.run.stuck.is_some()
                    && let Some(stopped) = check(key(), self.run)
                {
                    return Err(format!("the run {:?} would stop again, since {}", key(), stopped.reason));
                }
                self.add_input(Entry::Retry);
                // Another pass is requested, since the current pass may be about to end as stuck.
                myself().tell().advance();
            }
            // A repetition of the retry finds the run in these phases.
            Phase::Queued | Phase::Done(_) => {}
        }
        Ok(())
    }

    pub(super) fn allow_change(&mut self, name: String) -> Result<(), String> {
        let mut step_names = self.run.steps.keys().map(|step| kind_and_name(step)).map(|(_, name)| name);
        if !step_names.any(|step_name| step_name == name) {
            return Err(format!("the run {:?} has no step `{name}`", key()));
        }
        if !self.run.is_final() {
            self.add_input(Entry::AllowedChange(name));
            // Another pass is requested, since the current pass may be about to end as stuck.
            myself().tell().advance();
        }
        Ok(())
    }

    pub(super) fn expire(&mut self, retention_ms: u64) {
        match self.run.expiry(retention_ms, now_ms()) {
            Some(Expiry::Stamp) => {
                self.run.kept_since_ms = Some(now_ms());
                self.write = Some(StateWrite::Snapshot);
            }
            Some(Expiry::Delete) => self.delete(),
            None => {}
        }
    }

    pub(super) fn delete(&mut self) {
        for child in self.run.steps.iter().filter_map(|(step, state)| open_child(step, state)) {
            RunEntity::of(child).tell().cancel();
        }
        self.on_end(&Phase::NotStarted);
        *self.run = RunState::default();
        self.write = Some(StateWrite::Delete);
        if let Some(mut pass) = self.pass.map(Mutex::lock) {
            pass.is_orphan = true;
            pass.is_closed = true;
            pass.waker.wake_by_ref();
        }
    }
}

/// The run for which this step waits, if the step has started it.
fn open_child(step: &str, state: &StepState) -> Option<RunKey> {
    let ("child", name) = kind_and_name(step) else { return None };
    let (workflow, id) = name.strip_suffix(')')?.split_once('(')?;
    state.is_open().then(|| (workflow.to_owned(), id.to_owned()))
}

/// Lets the next pass begin at this time.
fn wake_at(at_ms: u64) {
    let delay_ms = at_ms.saturating_sub(now_ms());
    if delay_ms == 0 {
        myself().tell().advance();
    } else {
        myself().remind(WAKE, Duration::from_millis(delay_ms)).advance();
    }
}

fn origin_of(input: &[u8], parent: Option<&Watcher>) -> Origin {
    let parent = parent.map(|watcher| {
        let (workflow, id) = &watcher.run;
        let run_hash = hash(&[workflow.as_bytes(), id.as_bytes()]) as u64;
        let step_hash = hash(&[watcher.seed.as_bytes(), watcher.step.as_bytes()]) as u64;
        (run_hash, step_hash)
    });
    Origin { input: hash_without_order(input), parent }
}

/// Checks that a further start of an existing run repeats the first one. Several callers may share a run, but not two steps of one parent.
fn check_reuse(first: Origin, again: Origin) -> Result<(), String> {
    let fault = match first.parent.zip(again.parent) {
        Some((first_step, step)) if first_step == step => return Ok(()),
        _ if first.input != again.input => "exists with another input",
        Some(((first_parent, _), (parent, _))) if first_parent == parent => "is from an earlier step of this run",
        _ => return Ok(()),
    };
    Err(format!("the run {:?} {fault}; use a new id", key()))
}

fn tell_end(watcher: Watcher, phase: &Phase) {
    let outcome = match phase.clone() {
        Phase::Done(value) => StepOutcome::Value(value),
        Phase::Failed(error) => StepOutcome::Failed(error),
        Phase::Cancelled => StepOutcome::Cancelled,
        // The only other phase that ends a run is `Phase::NotStarted`, after a delete.
        _ => StepOutcome::Failed(super::DELETED.to_owned()),
    };
    RunEntity::of(watcher.run.clone()).tell().notify(watcher, outcome);
}
