//! The effects that the object manager has to carry out, in the order of the decisions.
//!
//! Carrying out an effect often leads to the next decision: for example, freed memory admits the next pull at once. The effects of that
//! decision are queued, not carried out inside of the first effect. So any number of pulls and readers can follow from one event
//! without growing the stack, and no effect overtakes an earlier effect on the same object.

use std::collections::VecDeque;

use super::{local_objects::core::LocalObjectsEffect, pull::core::PullEffect};

/// An effect of one of the cores.
pub(super) enum Effect {
    Object(LocalObjectsEffect),
    Pull(PullEffect),
}

impl From<LocalObjectsEffect> for Effect {
    fn from(effect: LocalObjectsEffect) -> Self {
        Self::Object(effect)
    }
}

impl From<PullEffect> for Effect {
    fn from(effect: PullEffect) -> Self {
        Self::Pull(effect)
    }
}

/// Effects that wait to be carried out.
pub(super) struct EffectQueue<E> {
    waiting: VecDeque<E>,
    is_draining: bool,
}

impl<E> Default for EffectQueue<E> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), is_draining: false }
    }
}

impl<E> EffectQueue<E> {
    /// Adds effects. Returns whether the caller must carry out the whole queue, with [`EffectQueue::pop`]. Otherwise an outer call
    /// does so.
    #[must_use]
    pub(super) fn add(&mut self, effects: impl IntoIterator<Item = impl Into<E>>) -> bool {
        self.waiting.extend(effects.into_iter().map(Into::into));
        let was_draining = std::mem::replace(&mut self.is_draining, true);
        !was_draining
    }

    /// The next effect to carry out. After `None`, the caller must stop draining the queue.
    pub(super) fn pop(&mut self) -> Option<E> {
        let next = self.waiting.pop_front();
        self.is_draining = next.is_some();
        next
    }
}

#[cfg(test)]
mod tests {
    use super::EffectQueue;

    /// Carries out effects. Each effect leads to a further one, like pulls that fail one after the other.
    fn carry_out(queue: &mut EffectQueue<u32>, effects: Vec<u32>, depth: u32, done: &mut Vec<u32>) {
        assert!(depth < 2, "only the outermost call carries out effects");
        let is_outermost = queue.add(effects);
        if !is_outermost {
            return;
        }
        while let Some(effect) = queue.pop() {
            done.push(effect);
            if effect < 100_000 {
                carry_out(queue, vec![effect + 2], depth + 1, done);
            }
        }
    }

    #[test]
    fn effects_that_follow_from_others_do_not_nest() {
        let mut queue = EffectQueue::default();
        let mut done = Vec::new();
        carry_out(&mut queue, vec![0, 1], 0, &mut done);
        assert!(done.iter().copied().eq(0..=100_001), "effects are carried out in the order of the decisions");
        carry_out(&mut queue, vec![200_000], 0, &mut done);
        assert_eq!(done.last(), Some(&200_000), "the next event starts anew");
    }
}
