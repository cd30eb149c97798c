//! A trial that has not ended, and the wait for the next event of the running trials.

use std::{collections::BTreeMap, time::Instant};

use actinic::{library::call_of, prelude::*};

use crate::{
    folder::Checkpoint,
    results::{FinalState, Record},
    scheduler::History,
    Status, Study, Trainable,
};

/// A trial that has not ended. This value holds no resources.
pub(super) struct OpenTrial {
    pub(super) record: Record,
    pub(super) checkpoint: Option<Checkpoint>,
    /// The steps that the scheduler has seen. After a restart, this history is ahead of the trial.
    pub(super) history: History,
    pub(super) restarts: u32,
    /// The time that the trial's earlier instances have taken.
    pub(super) spent: Duration,
}

impl OpenTrial {
    pub(super) fn saved_steps(&self) -> usize {
        self.checkpoint.as_ref().map_or(0, |saved| saved.trial.scores.len())
    }

    /// The state in the trial's checkpoint. Empty if there is no checkpoint.
    pub(super) fn saved_state(&self) -> Bytes {
        self.checkpoint.as_ref().map(|saved| saved.state.clone()).unwrap_or_default()
    }

    /// The trial's state after the step whose score counts, if that state was saved.
    pub(super) fn counted_state(&self, study: &Study) -> Option<Bytes> {
        self.checkpoint.as_ref()?.state_after(self.record.trial.counted_steps(study))
    }

    pub(super) fn final_state(&self, study: &Study) -> FinalState {
        Ok(self.counted_state(study).unwrap_or_default())
    }
}

/// What a running trial waits for.
pub(super) enum Awaited {
    Score(ObjectRef<f64>),
    /// The saved state. Once it arrives, the trial has `status`. If the trial is interrupted before then, it keeps only `sure_steps` steps.
    State {
        state: ObjectRef<Bytes>,
        status: Status,
        sure_steps: usize,
    },
}

/// A trial that runs, with the instance that takes its steps.
pub(super) struct ActiveTrial<I> {
    pub(super) open: OpenTrial,
    pub(super) instance: I,
    /// The start of the instance. Each wait for resources that does not count against the time limit moves this start later.
    pub(super) began: Instant,
    pub(super) awaited: Awaited,
    /// See [`Trainable::end`].
    pub(super) end: Option<ObjectRef<()>>,
}

impl<I> ActiveTrial<I> {
    pub(super) fn deadline(&self, limit: Option<Duration>) -> Option<Instant> {
        let limit = limit?;
        let remaining = limit.saturating_sub(self.open.spent);
        self.began.checked_add(remaining)
    }

    /// Whether the trial's task or actor waits for resources.
    pub(super) fn waits_for_resources(&self) -> bool {
        let step_call = if let Awaited::Score(score) = &self.awaited { call_of(score) } else { None };
        let end_call = self.end.as_ref().and_then(call_of);
        step_call.is_some_and(|call| call.waits_for_resources())
            || end_call.is_some_and(|call| call.waits_for_resources())
    }

    /// Drops the instance.
    pub(super) fn pause(self) -> OpenTrial {
        OpenTrial { spent: self.open.spent + self.began.elapsed(), ..self.open }
    }

    /// Ends the instance within its step. If a step's state has not arrived, that step is dropped, so that score and state belong together.
    pub(super) fn interrupt(mut self, trainable: &mut impl Trainable<Instance = I>, runtime: &Runtime) -> OpenTrial {
        trainable.kill(self.instance);
        match &self.awaited {
            Awaited::Score(score) => {
                runtime.force_cancel(score);
            }
            Awaited::State { state, sure_steps, .. } => {
                runtime.force_cancel(state);
                self.open.record.truncate(*sure_steps);
            }
        }
        self.open
    }
}

#[derive(Clone, Copy)]
pub(super) enum Event {
    /// The score or the state is ready.
    Awaited,
    /// The trial has ended by itself instead of giving another score.
    End,
}

/// Waits until a trial has an event, or until the deadline. Returns one event for each trial that has any, so the results that arrive
/// together share the cost of one wait.
pub(super) fn next_events<I>(
    runtime: &Runtime,
    active: &BTreeMap<usize, ActiveTrial<I>>,
    deadline: Instant,
) -> Result<BTreeMap<usize, Event>, TaskError> {
    let mut ends = Vec::new();
    let mut scores = Vec::new();
    let mut states = Vec::new();
    let mut trials_of_ends = Vec::new();
    let mut trials_of_scores = Vec::new();
    let mut trials_of_states = Vec::new();
    for (id, trial) in active {
        match &trial.awaited {
            Awaited::Score(score) => {
                if let Some(end) = &trial.end {
                    ends.push(end.clone());
                    trials_of_ends.push(*id);
                }
                scores.push(score.clone());
                trials_of_scores.push(*id);
            }
            Awaited::State { state, .. } => {
                states.push(state.clone());
                trials_of_states.push(*id);
            }
        }
    }
    let timeout = Some(deadline.saturating_duration_since(Instant::now()));
    let ready = runtime.wait_any((ends, scores, states), 1, timeout)?;
    let end_events = trials_of_ends.into_iter().map(|id| (id, Event::End));
    let awaited_events = trials_of_scores.into_iter().chain(trials_of_states).map(|id| (id, Event::Awaited));
    let mut by_trial = BTreeMap::new();
    // If a trial's score and its end are both ready, the score replaces the end. A later wait returns the end again.
    for ((id, event), is_ready) in end_events.chain(awaited_events).zip(ready) {
        if is_ready {
            by_trial.insert(id, event);
        }
    }
    Ok(by_trial)
}
