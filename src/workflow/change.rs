//! `Change`: one write of a run, with its entries and the messages that follow from them.

use std::{sync::Arc, time::Duration};

use actinic_actors::entities::core::run::{Entry, Phase, RunKey, RunState, StepOutcome, Watcher};
use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    definition::Definition,
    entity::{RunEntity, RunEntityHandle},
    pass::{Order, Pass},
    queue::RunQueue,
};
use crate::{
    actor::stored::stored_record,
    entity::{call_id, now_ms, warn, Activation, StateWrite},
    Entity, Handle,
};

/// The name of the one reminder of a run.
const WAKE: &str = "wake";
const SIGNALS_MAX: usize = 100_000;
/// The size of the writes that share one flush. It leaves room beside the largest value that a storage allows.
const FLUSH_BYTES_MAX: usize = 32 << 10;
/// The usual size of a write without its values.
const WRITE_BYTES: usize = 128;

pub(super) fn myself() -> RunEntityHandle {
    RunEntityHandle::current().expect("invariant: only the runtime calls the methods of a run")
}

fn key() -> RunKey {
    myself().key().unwrap_or_default()
}

fn warn_of_run(what: &str) {
    warn(false, || format!("the run {:?} {what}", key()));
}

fn limit(workflow: &str) -> Option<usize> {
    (Definition::named(workflow).ok()?.max_running)()
}

/// A run in memory. It is locked before its pass.
pub(super) struct Live {
    pub(super) run: RunState,
    pub(super) pass: Option<Arc<Mutex<Pass>>>,
}

impl Live {
    pub(super) fn begin_pass(&mut self, epoch: u64) -> Option<Arc<Mutex<Pass>>> {
        let mut pass = (self.run.phase == Phase::Running).then(|| Pass::new(key(), self.run.clone()))?;
        pass.epoch = epoch;
        Some(self.pass.insert(Arc::new(Mutex::new(pass))).clone())
    }
}

pub(super) struct Change<'a> {
    run: &'a mut RunState,
    pass: Option<&'a Mutex<Pass>>,
    entries: Vec<Entry>,
    /// Set if the entries are not enough.
    write: Option<StateWrite>,
}

impl Change<'_> {
    pub(super) fn make<R>(live: &Mutex<Live>, make: impl FnOnce(&mut Change<'_>) -> R) -> R {
        let Live { run, pass } = &mut *live.lock();
        let mut change = Change { run, pass: pass.as_deref(), entries: Vec::new(), write: None };
        let result = make(&mut change);
        change.store();
        result
    }

    fn store(self) {
        let Some((activation, call)) = Activation::current() else { return };
        let event = || {
            let arguments = stored_record(&(&self.entries,)).expect("invariant: entries are plain data");
            StateWrite::Event([&activation.event_header("apply")[..], &arguments].concat())
        };
        if let Some(write) = self.write.or_else(|| (!self.entries.is_empty()).then(event)) {
            activation.with_effects(call, |effects| effects.write = Some(write));
        }
    }

    fn add(&mut self, entry: Entry) {
        if let Entry::Finished { phase } = &entry {
            self.on_end(phase);
        }
        self.run.apply(entry.clone());
        if self.run.is_final() || matches!(entry, Entry::StartedOver { .. }) {
            self.write = Some(StateWrite::Snapshot);
        }
        self.entries.push(entry);
    }

    /// Adds an entry from outside, and lets a pass act on it.
    fn input(&mut self, entry: Entry) {
        self.add(entry.clone());
        match self.pass.map(Mutex::lock).filter(|pass| !pass.is_closed) {
            Some(mut pass) => {
                pass.run.apply(entry);
                pass.waker.wake_by_ref();
            }
            None if self.run.phase == Phase::Running => drop(myself().tell().advance()),
            None => {}
        }
    }

    fn on_end(&self, phase: &Phase) {
        match phase {
            Phase::Failed(error) => warn_of_run(&format!("has failed: {error}")),
            Phase::NotStarted => {}
            _ => self
                .run
                .signals
                .iter()
                .for_each(|(name, _)| warn_of_run(&format!("has ended, so its signal `{name}` is dropped"))),
        }
        self.run.watchers.iter().for_each(|watcher| tell_end(watcher.clone(), phase));
        if let Some(ticket) = self.run.ticket.clone() {
            let (workflow, _) = key();
            RunQueue::of(&workflow).tell().leave(ticket, limit(&workflow).unwrap_or(usize::MAX));
        }
        myself().cancel_reminder(WAKE);
    }

    fn enter_queue(&self) {
        if let Some(ticket) = self.run.ticket.clone() {
            let (workflow, id) = key();
            RunQueue::of(&workflow).tell().enter(id, ticket, limit(&workflow).unwrap_or(usize::MAX));
        }
    }

    /// Stores the next writes of the pass. Returns the number of all that have left it.
    pub(super) fn flush(&mut self) -> u64 {
        let Some(mut pass) = self.pass.map(Mutex::lock) else { return u64::MAX };
        let mut bytes = 0;
        while let Some((entry, order, size)) =
            (bytes < FLUSH_BYTES_MAX).then(|| pass.writes.waiting.pop_front()).flatten()
        {
            bytes += WRITE_BYTES + size;
            entry.into_iter().filter(|_| !pass.is_orphan).for_each(|entry| self.add(entry));
            match order {
                Order::Messages(effects) => effects.send(),
                _ if pass.is_orphan => {}
                Order::None => {}
                Order::Watch(run, input, watcher) => drop(RunEntity::of(run).tell().follow(input, watcher)),
                Order::Cancel(run) => drop(RunEntity::of(run).tell().cancel()),
                Order::Warn(text) => warn_of_run(&text),
                Order::Wake(at) => drop(match at.saturating_sub(now_ms()) {
                    0 => myself().tell().advance(),
                    delay => myself().remind(WAKE, Duration::from_millis(delay)).advance(),
                }),
            }
        }
        pass.writes.count - pass.writes.waiting.len() as u64
    }

    /// `is_limited`: the run counts towards `max_running`.
    pub(super) fn start(&mut self, input: Bytes, is_limited: bool) {
        if self.run.phase == Phase::NotStarted {
            let seed = call_id().unwrap_or_default();
            let ticket = (is_limited && !self.run.is_cancelled && limit(&key().0).is_some()).then(|| seed.clone());
            self.input(Entry::Started { seed, input, at_ms: now_ms(), ticket });
            self.enter_queue();
        }
    }

    pub(super) fn admit(&mut self, ticket: String) {
        if self.run.phase == Phase::Queued && self.run.ticket == Some(ticket) {
            self.input(Entry::Admitted);
        }
    }

    pub(super) fn signal(&mut self, name: String, value: Bytes) -> Result<(), String> {
        if self.run.signals.len() >= SIGNALS_MAX {
            return Err(format!(
                "the signal `{name}` is dropped, since the run has {SIGNALS_MAX} that it has not taken"
            ));
        }
        if matches!(self.run.phase, Phase::Failed(_)) {
            warn_of_run(&format!("has failed, so its signal `{name}` waits for a `retry`"));
        }
        match self.run.is_final() {
            true => warn_of_run(&format!("has ended, so its signal `{name}` is dropped")),
            false => self.input(Entry::Signal { name, value }),
        }
        Ok(())
    }

    /// A step of another run waits for this one, and starts it if it has an input.
    pub(super) fn follow(&mut self, input: Option<Bytes>, watcher: Watcher) {
        // Parents of the same workflow could take all places while they wait for their children.
        input.into_iter().for_each(|input| self.start(input, watcher.run.0 != key().0));
        match &self.run.phase {
            Phase::NotStarted | Phase::Queued | Phase::Running => self.add(Entry::Watched(watcher)),
            end => tell_end(watcher, end),
        }
    }

    pub(super) fn notify(&mut self, Watcher { seed, step, .. }: Watcher, outcome: StepOutcome) {
        if seed == self.run.seed && self.run.steps.get(&step).is_some_and(|step| step.is_open()) {
            self.input(Entry::Notice { step, outcome });
        }
    }

    pub(super) fn cancel(&mut self) {
        if matches!(self.run.phase, Phase::NotStarted | Phase::Queued | Phase::Running) && !self.run.is_cancelled {
            self.input(Entry::Cancel);
            // Its function may have to undo what the caller of `start` has done.
            self.run.ticket.clone().into_iter().for_each(|ticket| self.admit(ticket));
        }
    }

    pub(super) fn retry(&mut self) -> Result<(), String> {
        match self.run.phase {
            Phase::NotStarted => return Err(format!("the run {:?} has not started, or was deleted", key())),
            Phase::Failed(_) => {
                self.input(Entry::Retry);
                self.enter_queue();
            }
            Phase::Running => {
                self.input(Entry::Retry);
                // The current pass may be about to end as stuck.
                myself().tell().advance();
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn delete(&mut self) {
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

fn tell_end(watcher: Watcher, phase: &Phase) {
    let outcome = match phase.clone() {
        Phase::Done(value) => StepOutcome::Value(value),
        Phase::Failed(error) => StepOutcome::Failed(error),
        Phase::Cancelled => StepOutcome::Cancelled,
        _ => StepOutcome::Failed(super::DELETED.to_owned()),
    };
    RunEntity::of(watcher.run.clone()).tell().notify(watcher, outcome);
}
