//! `PassivationCore`: limits the `stopping` hooks that run at once in a process.
//!
//! A hook that waits keeps its thread, and the calls for which it waits need other threads. So an activation stays open until there is
//! room for its hook. A closed activation would delay the calls to its entity, and the running hooks may wait for those calls.

use std::collections::VecDeque;

use actinic_actors_base::sorted::{Entry, SortedMap};
use actinic_gcs::ActorId;

/// The limit for each [`Cause`], unless the process has few threads.
const HOOKS_MAX: usize = 512;
/// The number of causes that have a limit: all but `Cause::Forced`.
const LIMITED_CAUSES: usize = 3;

/// Why an entity is passivated. Each cause has a limit of its own, so that none starves another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Idle,
    Stop,
    /// A move or a drain.
    Release,
    /// A stop by a hook (which may wait for that stop), a failed start, or the end of the host. This cause has no limit.
    Forced,
}

struct Share<W> {
    hooks: usize,
    waiting: VecDeque<W>,
}

/// `E` identifies an entity, and `W` is an activation that waits for room.
pub struct PassivationCore<E, W> {
    hooks_max: usize,
    /// The activations that are closed but not gone. Each has its entity, and its cause if the entity has a hook.
    stopping: SortedMap<ActorId, (E, Option<Cause>)>,
    /// The share of each cause, indexed by `Cause`.
    shares: [Share<W>; 4],
}

impl<E, W> PassivationCore<E, W> {
    /// The three limits together leave half of `threads_max` to other work.
    pub fn new(threads_max: usize) -> Self {
        let shares = std::array::from_fn(|_| Share { hooks: 0, waiting: VecDeque::new() });
        let hooks_max = (threads_max / 2 / LIMITED_CAUSES).clamp(1, HOOKS_MAX);
        Self { hooks_max, stopping: SortedMap::new(), shares }
    }

    pub fn has_room(&self, cause: Cause) -> bool {
        cause == Cause::Forced || self.shares[cause as usize].hooks < self.hooks_max
    }

    /// Returns whether there is room. Otherwise `waiter` waits for [`PassivationCore::next_with_room`].
    pub fn admit(&mut self, cause: Cause, waiter: W) -> bool {
        let has_room = self.has_room(cause);
        if !has_room {
            self.shares[cause as usize].waiting.push_back(waiter);
        }
        has_room
    }

    pub fn next_with_room(&mut self) -> Option<W> {
        let share = self.shares.iter_mut().find(|share| share.hooks < self.hooks_max && !share.waiting.is_empty())?;
        share.waiting.pop_front()
    }

    /// Records that an activation has closed. `hook` is the cause, if the entity has a hook. A repeated call for `actor` has no effect.
    pub fn on_closed(&mut self, actor: ActorId, entity: E, hook: Option<Cause>) {
        if let Entry::Vacant(entry) = self.stopping.entry(actor) {
            entry.insert((entity, hook));
            if let Some(cause) = hook {
                self.shares[cause as usize].hooks += 1;
            }
        }
    }

    /// Records that a closed activation is gone. Returns whether a waiting activation has room now.
    pub fn on_gone(&mut self, actor: ActorId) -> bool {
        let Some((_, Some(cause))) = self.stopping.remove(&actor) else { return false };
        self.shares[cause as usize].hooks -= 1;
        self.has_room(cause) && !self.shares[cause as usize].waiting.is_empty()
    }

    /// The entity of a closed activation. Its actor leaves the directory before its hook runs.
    pub fn entity_of(&self, actor: ActorId) -> Option<&E> {
        self.stopping.get(&actor).map(|(entity, _)| entity)
    }
}

#[cfg(test)]
mod tests {
    use super::{Cause::*, *};

    #[test]
    fn each_cause_has_a_limit_of_its_own() {
        let mut core = PassivationCore::new(6);
        for (actor, hook) in [(0, None), (1, Some(Idle)), (1, Some(Release)), (2, Some(Stop)), (3, Some(Forced))] {
            core.on_closed(ActorId(actor), 0, hook);
        }
        assert_eq!([Idle, Stop, Release, Forced].map(|cause| core.admit(cause, cause)), [false, false, true, true]);
        assert_eq!([0, 2, 2].map(|actor| core.on_gone(ActorId(actor))), [false, true, false]);
        assert_eq!([core.next_with_room(), core.next_with_room()], [Some(Stop), None]);
        assert!(core.on_gone(ActorId(1)));
        assert_eq!(core.next_with_room(), Some(Idle));
    }
}
