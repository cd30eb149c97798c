//! The entity behind a run. Its events are the entries of the journal.
//!
//! A [pass](super::pass) is a message from the entity to itself, so it continues after a crash. All other methods run beside the pass, one
//! at a time, and wait for no step. Only these methods change the state; a pass does so by calling `flush`.

use std::{
    any::Any,
    future::{poll_fn, Future},
    pin::pin,
    sync::Arc,
    task::{Context, Waker},
    time::Duration,
};

use actinic_actors::entities::core::run::{
    released::RunOfVersion1, Entry, Phase, RunKey, RunState, StepOutcome, Watcher, CLASS,
};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    change::{myself, Change, Live},
    driver::drive,
    epilogue::{Report, Verdict},
    pass::Pass,
    player::Player,
    Status,
};
use crate::{
    entity::{store::schema::trial_load::StateCheck, Activation, Stored},
    remote,
    task::fairness,
    Entity, TaskError,
};

#[remote(
    durable,
    entity_name = "actinic.Run",
    version = 2,
    upcast = upcast,
    idle_timeout = Duration::from_secs(10),
    max_concurrency = 1,
    concurrency_group("actinic.changes", 1)
)]
#[derive(Deserialize)]
#[serde(from = "RunState")]
pub(super) struct RunEntity(Mutex<Live>);

impl From<RunState> for RunEntity {
    fn from(run: RunState) -> Self {
        Self(Mutex::new(Live { run, pass: None }))
    }
}

impl Serialize for RunEntity {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.lock().run.serialize(serializer)
    }
}

fn upcast(snapshot: Stored<'_>) -> Result<RunEntity, TaskError> {
    let old = snapshot.decode::<RunOfVersion1>()?;
    Ok(RunState::from(old).into())
}

inventory::submit! { StateCheck(CLASS, check_replay) }

/// Checks that this build can read the input and the results of an open run. The check attempts no step.
fn check_replay(state: &dyn Any) -> Result<(), String> {
    let Some(RunEntity(live)) = state.downcast_ref() else { return Ok(()) };
    let run = std::mem::take(&mut live.lock().run);
    if !matches!(run.phase, Phase::Queued | Phase::Running) {
        return Ok(());
    }
    let with_advice = |why| format!("{why}; keep the types of a workflow while it has open runs");
    let key = myself().key().unwrap_or_default();
    let pass = Arc::new(Mutex::new(Pass::new(key, run)));
    let mut player = Player::new(pass.clone()).map_err(with_advice)?;
    let _ = player.poll(&Context::from_waker(Waker::noop()));
    drop(player);
    let misfit = pass.lock().misfit.take();
    match misfit {
        Some(why) => Err(with_advice(why)),
        None => Ok(()),
    }
}

#[remote(id = "actinic::workflow::entity::RunEntity")]
impl RunEntity {
    fn new(_key: RunKey) -> Self {
        RunState::default().into()
    }

    /// Called only while the entity is loaded, to replay a stored event.
    #[remote(event)]
    fn apply(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            self.0.get_mut().run.apply(entry);
        }
    }

    // A stuck run fails this message, and must still get its other messages.
    #[remote(ordered = false)]
    async fn advance(&self) {
        let (activation, _) = Activation::current().expect("invariant: only the runtime calls the methods of a run");
        let Some(pass) = self.0.lock().begin_pass(activation.epoch()) else { return };
        // The run keeps its own key, whichever message has started this pass.
        let key = pass.lock().run.fairness_key.clone();
        let mut driving = pin!(drive(pass, activation.clone(), || myself().flush()));
        let driven = poll_fn(|cx| fairness::within(key.as_ref(), || driving.as_mut().poll(cx))).await;
        self.0.lock().pass = None;
        match driven {
            Ok(None) => {}
            Ok(Some(remainder)) => fairness::within(key.as_ref(), || remainder.finish_in_epilogue(activation)),
            // A panic keeps the `advance` message stored, so that a mended build can run it.
            Err(reason) => panic!("{reason}"),
        }
    }

    #[remote(concurrency_group = "actinic.changes")]
    fn status(&self) -> Status<Bytes> {
        let run = &self.0.lock().run;
        match run.phase.clone() {
            Phase::NotStarted => Status::NotStarted,
            Phase::Queued => Status::Queued,
            Phase::Running => {
                let (step, error) = run.progress();
                match run.stuck.clone() {
                    Some(reason) => Status::Stopped { step, reason },
                    None => Status::Running { step, error },
                }
            }
            Phase::Done(value) => Status::Done(value),
            Phase::Failed(error) => Status::Failed(error),
            Phase::Cancelled => Status::Cancelled,
        }
    }

    #[remote(concurrency_group = "actinic.changes")]
    fn flush(&self) -> u64 {
        Change::make(&self.0, |change| change.flush())
    }

    #[remote(concurrency_group = "actinic.changes")]
    fn report(&self, report: Report) -> Verdict {
        Change::make(&self.0, |change| change.report(report))
    }

    #[remote(concurrency_group = "actinic.changes", max_attempts = 1)]
    fn start(&self, input: Bytes) -> Result<(), String> {
        Change::make(&self.0, |change| change.start(input, None))
    }

    #[remote(concurrency_group = "actinic.changes")]
    fn admit(&self, ticket: String) {
        Change::make(&self.0, |change| change.admit(ticket))
    }

    #[remote(concurrency_group = "actinic.changes", max_attempts = 1)]
    fn signal(&self, name: String, value: Bytes) -> Result<(), String> {
        Change::make(&self.0, |change| change.signal(name, value))
    }

    #[remote(concurrency_group = "actinic.changes")]
    fn follow(&self, input: Option<Bytes>, watcher: Watcher) {
        Change::make(&self.0, |change| change.follow(input, watcher))
    }

    #[remote(concurrency_group = "actinic.changes")]
    fn notify(&self, watcher: Watcher, outcome: StepOutcome) {
        Change::make(&self.0, |change| change.notify(watcher, outcome))
    }

    #[remote(concurrency_group = "actinic.changes")]
    fn cancel(&self) {
        Change::make(&self.0, |change| change.cancel())
    }

    #[remote(concurrency_group = "actinic.changes")]
    fn try_cancel(&self) -> Result<(), String> {
        Change::make(&self.0, |change| change.try_cancel())
    }

    #[remote(concurrency_group = "actinic.changes")]
    fn retry(&self) -> Result<(), String> {
        Change::make(&self.0, |change| change.retry())
    }

    #[remote(concurrency_group = "actinic.changes")]
    fn allow_change(&self, name: String) -> Result<(), String> {
        Change::make(&self.0, |change| change.allow_change(name))
    }

    #[remote(concurrency_group = "actinic.changes")]
    fn has_opaque_error(&self) -> bool {
        self.0.lock().run.has_opaque_error
    }

    #[remote(concurrency_group = "actinic.changes")]
    fn expire(&self, retention_ms: u64) {
        Change::make(&self.0, |change| change.expire(retention_ms));
    }

    #[remote(concurrency_group = "actinic.changes")]
    fn delete(&self) {
        Change::make(&self.0, |change| change.delete())
    }
}
