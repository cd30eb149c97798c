//! Anchors: intermediate results that the owner keeps on its own node, so that a long chain of tasks does not run again from its start.
//!
//! The owner ends with its node anyway, so no other place is safer.
//!
//! Invariants:
//!
//! - An anchor consists of the inputs of one task, and ends with the recipe of that task.
//! - A chain has at most two anchors: the latest anchor, which may still be in transit, and its predecessor.
//! - Anchors take at most the lineage's limit divided by [`LIMIT_DIVISOR`]. This also bounds the traffic to the owner's node.

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::{ObjectId, TaskId};

use super::{Effects, LineageCore, LineageEffect};

/// A chain gets an anchor once it has reached both this duration and `REPLAY_TASKS_MIN` tasks. So a pipeline of few steps gets none.
const REPLAY_US_MIN: u64 = 500_000;
const REPLAY_TASKS_MIN: u64 = 8;
const LIMIT_DIVISOR: u64 = 16;

/// The longest chain that runs again if the results of a task are lost.
#[derive(Clone, Copy, Default)]
pub(super) struct Replay {
    duration_us: u64,
    tasks: u64,
    /// The anchor at the start of the chain.
    from: Option<TaskId>,
}

struct Anchor<V> {
    objects: Vec<(ObjectId, V)>,
    bytes: u64,
    previous: Option<TaskId>,
}

pub(super) struct Anchors<V> {
    all: SortedMap<TaskId, Anchor<V>>,
    bytes: u64,
}

impl<V> Anchors<V> {
    pub(super) fn new() -> Self {
        Self { all: SortedMap::new(), bytes: 0 }
    }

    pub(super) fn remove<R>(&mut self, task: TaskId, effects: &mut Effects<R, V>) {
        if let Some(anchor) = self.all.remove(&task) {
            self.bytes -= anchor.bytes;
            effects.push(LineageEffect::DropInputs(anchor.objects));
        }
    }
}

impl<R: Clone, V: Clone> LineageCore<R, V> {
    /// An entered task has run with these inputs. Returns whether an anchor is due.
    pub fn on_ran(&mut self, task: TaskId, ran_us: u64, inputs: &[ObjectId]) -> bool {
        let entries_of_inputs = inputs.iter().filter_map(|input| self.entries.get(&input.task));
        let longest = entries_of_inputs.map(|entry| entry.replay).max_by_key(|replay| replay.duration_us);
        let before = longest.unwrap_or_default();
        let Some(entry) = self.entries.get_mut(&task) else { return false };
        entry.replay =
            Replay { duration_us: before.duration_us.saturating_add(ran_us), tasks: before.tasks + 1, ..before };
        before.duration_us >= REPLAY_US_MIN && before.tasks >= REPLAY_TASKS_MIN
    }

    /// Keeps the inputs of a task as an anchor, if there is room for their `bytes`. Returns whether they are kept.
    pub fn anchor(&mut self, task: TaskId, objects: &[(ObjectId, V)], bytes: u64, effects: &mut Effects<R, V>) -> bool {
        let Some(entry) = self.entries.get_mut(&task) else { return false };
        let previous = entry.replay.from;
        if let Some(previous) = previous
            && let Some(anchor) = self.anchors.all.get(&previous)
            && let Some(outdated) = anchor.previous
        {
            self.anchors.remove(outdated, effects);
        }
        self.anchors.remove(task, effects);
        let anchor_bytes_max = self.bytes_max / LIMIT_DIVISOR;
        if let Some(previous) = previous
            && self.anchors.bytes + bytes > anchor_bytes_max
        {
            self.anchors.remove(previous, effects);
        }
        let has_room = self.anchors.bytes + bytes <= anchor_bytes_max;
        if has_room {
            self.anchors.bytes += bytes;
            self.anchors.all.insert(task, Anchor { objects: objects.to_vec(), bytes, previous });
            entry.replay = Replay { from: Some(task), ..Replay::default() };
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a chain of 200 tasks of 10 ms each. Returns the tasks that have anchors after the last task has run.
    fn anchors_of_chain(core: &mut LineageCore<(), ()>, bytes: u64) -> Vec<u128> {
        for number in 1..=200 {
            let input = ObjectId::of_return(TaskId(number - 1), 0);
            core.on_stored(TaskId(number));
            if core.on_ran(TaskId(number), 10_000, &[input]) {
                core.anchor(TaskId(number), &[(input, ())], bytes, &mut Vec::new());
            }
        }
        core.anchors.all.keys().map(|task| task.0).collect()
    }

    #[test]
    fn a_chain_keeps_its_latest_anchors_within_the_limit() {
        for (bytes, expected) in [(10, &[102, 153][..]), (60, &[153]), (101, &[])] {
            let mut core = LineageCore::new(100 * LIMIT_DIVISOR);
            assert_eq!(anchors_of_chain(&mut core, bytes), expected);
            for number in 1..=200 {
                core.on_released(TaskId(number), &mut Vec::new());
            }
            assert_eq!((core.anchors.all.len(), core.anchors.bytes), (0, 0));
        }
    }
}
