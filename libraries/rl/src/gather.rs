//! `Gather`: keeps one call running on each actor, and returns the results as they become ready.

use actinic::{prelude::*, TaskErrorKind};

/// This many results in a row may be lost for each actor before that is an error.
const LOSSES_MAX: usize = 8;

pub(crate) struct Gather<H, T> {
    actors: Vec<H>,
    /// The running call of each actor. Empty before the first result is requested.
    running: Vec<ObjectRef<T>>,
    /// The actor that has the first place in the next `wait`.
    first: usize,
}

impl<H, T: Data> Gather<H, T> {
    pub(crate) fn new(actors: Vec<H>) -> Self {
        Self { actors, running: Vec::new(), first: 0 }
    }

    /// Returns the next result, and starts another `call` on its actor. A result that was lost with its node is skipped.
    pub(crate) fn next(&mut self, mut call: impl FnMut(&H) -> ObjectRef<T>) -> Result<T, TaskError> {
        if self.running.is_empty() {
            self.running = self.actors.iter().map(&mut call).collect();
        }
        let (count, mut losses) = (self.actors.len(), 0);
        loop {
            actinic::wait(&self.running, 1, None)?;
            // In turns, so that a fast actor does not hide the others.
            let mut turns = (0..count).map(|turn| (self.first + turn) % count);
            let Some(actor) = turns.find(|actor| self.running[*actor].is_ready()) else { continue };
            self.first = actor + 1;
            match std::mem::replace(&mut self.running[actor], call(&self.actors[actor])).get() {
                Err(error) if is_loss(&error) && losses < LOSSES_MAX * count => losses += 1,
                result => return result,
            }
        }
    }
}

/// Whether a call has failed only because a process was lost.
pub(crate) fn is_loss(error: &TaskError) -> bool {
    use TaskErrorKind::{ActorUnavailable, ObjectLost, OwnerDied};
    matches!(error.origin().kind(), ActorUnavailable { .. } | ObjectLost { .. } | OwnerDied { .. })
}
