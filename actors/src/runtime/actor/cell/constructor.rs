//! `Constructor`: builds the state of an actor, and tracks the timers that are set during a start.

use std::sync::Arc;

use once_cell::race::OnceBox;
use parking_lot::Mutex;

use super::Factory;
use crate::{
    error::{TaskError, TaskErrorKind},
    panics,
    runtime::{actor::TimerHandle, task::Object},
};

pub(super) struct Constructor<A> {
    /// Contains the arguments. `None` once no further state is built, since handles and results keep the actor.
    factory: Mutex<Option<Arc<Factory<A>>>>,
    rare: OnceBox<Mutex<StartDetails>>,
}

#[derive(Default)]
struct StartDetails {
    /// The object references among the arguments, until all are available.
    dependencies: Vec<Arc<dyn Object>>,
    /// The timers that a later start of the actor sets again.
    timers: Vec<(TimerHandle, TimerSpan)>,
}

/// How long a timer lasts that was set during the start of an actor.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TimerSpan {
    /// Until the constructor runs again. A restart from a checkpoint does not run it.
    Constructor,
    /// Until the next life begins: the hook `started` and replayed calls run in each one.
    Life,
}

impl<A> Constructor<A> {
    pub(super) fn new(factory: Factory<A>, dependencies: Vec<Arc<dyn Object>>) -> Self {
        let rare = match dependencies.is_empty() {
            true => OnceBox::new(),
            false => OnceBox::with_value(Box::new(Mutex::new(StartDetails { dependencies, timers: Vec::new() }))),
        };
        Self { factory: Mutex::new(Some(Arc::new(factory))), rare }
    }

    fn with_rare<R: Default>(&self, change: impl FnOnce(&mut StartDetails) -> R) -> R {
        self.rare.get().map(|rare| change(&mut rare.lock())).unwrap_or_default()
    }

    /// Runs the constructor, which is user code.
    pub(super) fn run(&self) -> Result<A, TaskError> {
        let factory = self.factory.lock().clone();
        let message = "the constructor's arguments were not kept, since the actor has no restarts";
        factory.ok_or_else(|| TaskErrorKind::codec(std::any::type_name::<A>(), message.to_owned()))?()
    }

    /// Removes the constructor with its arguments. Their drop is user code.
    pub(super) fn take(&self) -> Option<impl Send> {
        let factory = self.factory.lock().take()?;
        Some((factory, self.with_rare(|rare| std::mem::take(&mut rare.dependencies))))
    }

    pub(super) fn dependencies(&self) -> Vec<Arc<dyn Object>> {
        self.with_rare(|rare| rare.dependencies.clone())
    }

    /// All arguments are available.
    pub(super) fn on_ready(&self) {
        drop(self.with_rare(|rare| std::mem::take(&mut rare.dependencies)));
    }

    pub(super) fn add_timer(&self, timer: TimerHandle, span: TimerSpan) {
        let timers = &mut self.rare.get_or_init(Box::default).lock().timers;
        // A handle keeps the memory of an ended timer.
        if timers.len() == timers.capacity() {
            timers.retain(|(timer, _)| !timer.is_dropped());
            timers.reserve(timers.len());
        }
        timers.push((timer, span));
    }

    pub(super) fn has_timers(&self) -> bool {
        self.with_rare(|rare| !rare.timers.is_empty())
    }

    pub(super) fn timers(&self, span: TimerSpan) -> Vec<TimerHandle> {
        self.with_rare(|rare| {
            rare.timers.iter().filter(|(_, of)| *of == span).map(|(timer, _)| timer.clone()).collect()
        })
    }

    /// Stops tracking the timers of this span.
    pub(super) fn take_timers(&self, span: TimerSpan) -> Vec<TimerHandle> {
        self.with_rare(|rare| rare.timers.extract_if(.., |(_, of)| *of == span).map(|(timer, _)| timer).collect())
    }

    pub(super) fn end_timers(&self, span: TimerSpan) {
        for timer in self.take_timers(span) {
            panics::contain("the drop of a timer's callback", || timer.cancel());
        }
    }
}
