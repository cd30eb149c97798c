//! The entity behind a run. Each pass of its function is a message to itself, so it is stored with the outcome of the last step.

use std::{
    fmt::Display,
    future::{poll_fn, Future},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    core::History,
    rehearsal::missing_step,
    steps::{Pass, Pause, Steps, STEPS_MAX},
    Status,
};
use crate::{
    entity::{
        call_id,
        class::{EntityClass, UsedClass},
        delete_state, from_stored, now_ms, stored, warn,
    },
    remote, Data, Entity, Handle, TaskError, TaskErrorKind,
};

/// The name of the one reminder of a run.
const WAKE: &str = "wake";

pub(super) type Started = Result<BoxFuture<'static, Result<Bytes, String>>, TaskError>;

/// A workflow of this program, collected at link time.
pub struct Definition {
    /// Its name in the storage.
    pub name: &'static str,
    /// Calls its function with the stored input.
    pub start: fn(Steps, &[u8]) -> Started,
}

inventory::collect!(Definition);

impl Definition {
    /// The class of all runs.
    pub const CLASS: UsedClass = UsedClass(RunEntity::entity_type);

    /// Calls `function`, and encodes its result.
    ///
    /// # Errors
    /// If the input does not fit.
    pub fn call<I: Data, T: Data, E: Display, F>(function: fn(Steps, I) -> F, steps: Steps, input: &[u8]) -> Started
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        let future = function(steps, from_stored(input)?);
        Ok(Box::pin(async move {
            stored(&future.await.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
        }))
    }

    pub(super) fn named(name: &str) -> Result<&'static Self, TaskError> {
        let mut found = inventory::iter::<Self>.into_iter().filter(|definition| definition.name == name);
        let reason = match (found.next(), found.next()) {
            (Some(only), None) => return Ok(only),
            (None, _) => "this build has no such workflow; keep its stored name with `name = \"..\"`",
            _ => "two workflows have this name; set `name = \"..\"` on one",
        };
        Err(TaskErrorKind::codec(name, reason.to_owned()))
    }
}

#[remote(durable, entity_name = "actinic.Run", idle_timeout = Duration::from_secs(10))]
#[derive(Default, Serialize, Deserialize)]
pub(super) struct RunEntity {
    workflow: String,
    seed: String,
    input: Bytes,
    status: Status<Bytes>,
    history: History,
}

fn myself() -> RunEntityHandle {
    RunEntityHandle::current().expect("invariant: only the runtime calls the methods of a run")
}

fn warn_of_run(what: &str) {
    warn(false, || format!("the run {:?} {what}", myself().key().unwrap_or_default()));
}

#[remote]
impl RunEntity {
    fn new(key: (String, String)) -> Self {
        Self { workflow: key.0, ..Self::default() }
    }

    /// The seed is stored before the first step, since another start can overtake one that has failed.
    fn start(&mut self, input: Bytes) {
        if self.status == Status::NotStarted {
            (self.seed, self.input) = (call_id().unwrap_or_default(), input);
            self.status = Status::Running { step: String::new(), error: None };
            myself().tell().advance();
        }
    }

    fn signal(&mut self, name: String, value: Bytes) -> Result<(), String> {
        if self.history.signal_count() >= STEPS_MAX {
            return Err(format!("the signal `{name}` is dropped, since the run has {STEPS_MAX} that it has not taken"));
        }
        match self.status {
            Status::Done(_) => {
                warn_of_run(&format!("has ended, so its signal `{name}` is dropped"));
                return Ok(());
            }
            Status::Failed(_) => warn_of_run(&format!("has failed, so its signal `{name}` waits for a `retry`")),
            Status::NotStarted | Status::Running { .. } => {}
        }
        self.history.on_signal(name, value);
        myself().tell().advance();
        Ok(())
    }

    async fn advance(&mut self) {
        if !matches!(self.status, Status::Running { .. }) {
            // A pass that was under way at a delete must not store an empty state.
            if self.status == Status::NotStarted && self.history.signal_count() == 0 {
                delete_state();
            }
            return;
        }
        let pass = Arc::new(Mutex::new(Pass::new(std::mem::take(&mut self.history))));
        let start = |pass| (Definition::named(&self.workflow)?.start)(Steps::new(pass, self.seed.clone()), &self.input);
        // A panic keeps the message for a mended build.
        let mut function = start(pass.clone()).unwrap_or_else(|error| panic!("{error}"));
        let ended = poll_fn(|cx| match function.as_mut().poll(cx) {
            Poll::Ready(result) => Poll::Ready(Ok(result)),
            Poll::Pending => pass.lock().pause.take().map_or(Poll::Pending, |pause| Poll::Ready(Err(pause))),
        });
        match ended.await {
            Ok(Err(error)) => {
                warn_of_run(&format!("has failed: {error}"));
                (self.status, self.history) = (Status::Failed(error), std::mem::take(&mut pass.lock().history));
                myself().cancel_reminder(WAKE);
            }
            Ok(Ok(value)) => {
                for name in pass.lock().history.signal_names() {
                    warn_of_run(&format!("has ended, so its signal `{name}` is dropped"));
                }
                (self.status, self.input) = (Status::Done(value), Bytes::new());
                myself().cancel_reminder(WAKE);
            }
            Err(Pause { step, error, until }) => {
                drop(function);
                let Pass { mut history, doubt, .. } =
                    std::mem::replace(&mut *pass.lock(), Pass::new(History::default()));
                if let Some((new, skipped)) = doubt {
                    if let Some(old) = missing_step(&history, skipped, start).await {
                        panic!("this build reaches `{step}`, and no path to the stored step `{old}` was found; keep the old steps where `Steps::has_run` is true");
                    }
                    history.add(&new);
                }
                error.iter().for_each(|error| warn_of_run(&format!("tries its step `{step}` again: {error}")));
                (self.status, self.history) = (Status::Running { step, error }, history);
                match until.saturating_sub(now_ms()) {
                    0 => myself().tell().advance(),
                    delay => myself().remind(WAKE, Duration::from_millis(delay)).advance(),
                };
            }
        }
    }

    fn retry(&mut self) {
        if matches!(self.status, Status::Failed(_)) {
            self.history.reopen();
            self.status = Status::Running { step: String::new(), error: None };
        }
        myself().tell().advance();
    }

    fn status(&self) -> Status<Bytes> {
        self.status.clone()
    }

    fn delete(&mut self) {
        myself().cancel_reminder(WAKE);
        delete_state();
    }
}
