//! The effects of the calls to one actor. One thread at a time carries them out; other threads only add effects.
//!
//! Encoding a call's arguments can block the thread. The encoding may even wait for another call to the same actor. So while the thread
//! is blocked, another thread continues with the next effects.
//!
//! Invariant: no call overtakes an earlier call of its caller, unless it was made while the earlier call's arguments were encoded.

use std::collections::VecDeque;

use actinic_gcs::TaskId;

use super::{ActorCallEffect, QueuedCall};

pub struct EffectQueue<T> {
    effects: VecDeque<ActorCallEffect<T>>,
    /// Whether a thread is carrying out effects.
    busy: bool,
    /// The callers with a call whose encoding is blocked. The next calls of these callers are held back.
    held: Vec<TaskId>,
}

impl<T> Default for EffectQueue<T> {
    fn default() -> Self {
        Self { effects: VecDeque::new(), busy: false, held: Vec::new() }
    }
}

impl<T: QueuedCall> EffectQueue<T> {
    /// Adds effects. Returns whether a thread must start to carry them out.
    pub fn push(&mut self, effects: Vec<ActorCallEffect<T>>) -> bool {
        self.effects.extend(effects);
        self.start_if_idle()
    }

    /// As [`EffectQueue::push`], for the effects that `decide` adds. It reuses the allocation of an empty queue.
    pub fn push_with(&mut self, decide: impl FnOnce(&mut Vec<ActorCallEffect<T>>)) -> bool {
        if self.effects.is_empty() {
            let mut effects = Vec::from(std::mem::take(&mut self.effects));
            decide(&mut effects);
            self.effects = effects.into();
        } else {
            let mut effects = Vec::new();
            decide(&mut effects);
            self.effects.extend(effects);
        }
        self.start_if_idle()
    }

    /// Marks the queue as busy if it has effects and no thread carries them out. Returns whether it has done so.
    fn start_if_idle(&mut self) -> bool {
        if self.effects.is_empty() || self.busy {
            return false;
        }
        self.busy = true;
        true
    }

    /// Removes the next effect that is not held back. If there is none, the thread stops carrying out effects.
    pub fn pop(&mut self) -> Option<ActorCallEffect<T>> {
        let next = if self.held.is_empty() {
            self.effects.pop_front()
        } else if let Some(at) = self.first_not_held() {
            self.effects.remove(at)
        } else {
            None
        };
        self.busy = next.is_some();
        next
    }

    fn first_not_held(&self) -> Option<usize> {
        self.effects.iter().position(|effect| match effect {
            ActorCallEffect::Send { call, .. } => !self.held.contains(&call.caller()),
            _ => true,
        })
    }

    /// The thread is about to wait in the middle of an effect. Returns whether another thread must continue.
    ///
    /// `held` is the caller whose call is being sent. It is `None` if this thread runs the caller's own code. In that case, only the
    /// encoding can make a further call of that caller.
    pub fn on_wait(&mut self, held: Option<TaskId>) -> bool {
        if let Some(caller) = held {
            self.held.push(caller);
        }
        self.busy = !self.effects.is_empty();
        self.busy
    }

    /// The thread has finished the effect in which it waited. `held` is the value that it gave to `on_wait`. Returns whether the thread
    /// continues with the next effect.
    pub fn on_waited(&mut self, held: Option<TaskId>) -> bool {
        if let Some(caller) = held
            && let Some(at) = self.held.iter().position(|other| *other == caller)
        {
            self.held.swap_remove(at);
        }
        let was_busy = std::mem::replace(&mut self.busy, true);
        !was_busy
    }
}
