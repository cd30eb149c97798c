//! The amount of work behind a demand, and the locations of its inputs. Schedulers use both to compare nodes.
//!
//! All numbers are estimates, replaced with each new demand. A demand lists at most [`INPUT_NODES_MAX`] nodes.

use std::cmp::Reverse;

use actinic_actors_base::sorted::{Entry, OrderBy, SortedMap};
use actinic_gcs::NodeId;
use serde::{Deserialize, Serialize};

/// Only the nodes with the most input bytes are listed.
pub const INPUT_NODES_MAX: usize = 8;

/// Tasks with less input than this share a scheduling class, wherever the inputs are. More classes mean more lease requests.
pub const HOME_BYTES_MIN: u64 = 512 << 10;

/// Average input bytes of one task of a class, by node. Small arguments travel with the task and are not counted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputBytes {
    /// The bytes of all inputs. Each object is counted once.
    pub total: u64,
    /// The input bytes on each node, sorted by node. An object on several nodes is counted on each of them.
    pub on: Vec<(NodeId, u64)>,
}

impl InputBytes {
    /// Keeps the [`INPUT_NODES_MAX`] nodes with the most bytes.
    #[must_use]
    pub fn new(total: u64, on: impl IntoIterator<Item = (NodeId, u64)>) -> Self {
        let mut by_node: SortedMap<NodeId, u64> = SortedMap::new();
        for (node, bytes) in on {
            *by_node.entry(node).or_insert(0) += bytes;
        }
        let mut largest: Vec<(NodeId, u64)> = by_node.into_iter().filter(|(_, bytes)| *bytes > 0).collect();
        largest.order_by_key(|(node, bytes)| (Reverse(*bytes), *node));
        largest.truncate(INPUT_NODES_MAX);
        largest.order();
        Self { total, on: largest }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.total == 0
    }

    #[must_use]
    pub fn at(&self, node: NodeId) -> u64 {
        match self.on.iter().find(|(holder, _)| *holder == node) {
            Some((_, bytes)) => *bytes,
            None => 0,
        }
    }

    /// Input bytes on the selected nodes. An object on several of these nodes counts more than once, but the sum is capped at the total.
    #[must_use]
    pub fn at_any(&self, is_selected: impl Fn(NodeId) -> bool) -> u64 {
        let mut sum = 0_u64;
        for (node, bytes) in &self.on {
            if is_selected(*node) {
                sum = sum.saturating_add(*bytes);
            }
        }
        sum.min(self.total)
    }

    /// The node with more than half of the input bytes, if it has at least [`HOME_BYTES_MIN`] of them. Tasks with equal demands and
    /// different home nodes belong to different scheduling classes.
    #[must_use]
    pub fn home(&self) -> Option<NodeId> {
        let (node, bytes) = self.on.iter().max_by_key(|(node, bytes)| (*bytes, Reverse(node.0)))?;
        let is_home = *bytes >= HOME_BYTES_MIN && *bytes > self.total / 2;
        if is_home {
            Some(*node)
        } else {
            None
        }
    }
}

/// The sum of the inputs of several tasks.
#[derive(Clone, Debug, Default)]
pub struct InputSum {
    total: u64,
    on: SortedMap<NodeId, u64>,
}

impl InputSum {
    pub fn add(&mut self, inputs: &InputBytes) {
        self.total = self.total.saturating_add(inputs.total);
        for (node, bytes) in &inputs.on {
            let sum = self.on.entry(*node).or_insert(0);
            *sum = sum.saturating_add(*bytes);
        }
    }

    pub fn remove(&mut self, inputs: &InputBytes) {
        self.total = self.total.saturating_sub(inputs.total);
        for (node, bytes) in &inputs.on {
            let Entry::Occupied(mut sum) = self.on.entry(*node) else { continue };
            *sum.get_mut() = sum.get().saturating_sub(*bytes);
            if *sum.get() == 0 {
                sum.remove();
            }
        }
    }

    /// The average input of one task.
    #[must_use]
    pub fn mean(&self, tasks: usize) -> InputBytes {
        if self.total == 0 {
            return InputBytes::default();
        }
        let tasks = tasks.max(1) as u64;
        let means_by_node = self.on.iter().map(|(node, bytes)| (*node, *bytes / tasks));
        InputBytes::new(self.total / tasks, means_by_node)
    }
}

/// The unfinished tasks behind a demand.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Workload {
    /// Unfinished tasks.
    pub tasks: u64,
    /// Average duration of a task in microseconds; 0 if unknown.
    pub task_us: u64,
    /// Average inputs of one task.
    pub inputs: InputBytes,
}

impl Workload {
    /// The part of the work that falls to `leases` out of `total_leases`.
    #[must_use]
    pub fn share(&self, leases: u32, total_leases: u32) -> Self {
        let divisor = u64::from(total_leases.max(1));
        let tasks = self.tasks.saturating_mul(u64::from(leases)) / divisor;
        Self { tasks, task_us: self.task_us, inputs: self.inputs.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reported_input_locations_are_bounded_and_name_the_largest() {
        let inputs = InputBytes::new(5_000, (1..=100).map(|node| (NodeId(node), node as u64)));
        assert_eq!(inputs.on.len(), INPUT_NODES_MAX);
        assert_eq!((inputs.at(NodeId(100)), inputs.at(NodeId(1))), (100, 0));
        assert_eq!(inputs.at_any(|node| node.0 >= 99), 199);
        assert_eq!(InputBytes::new(100, [(NodeId(1), 80), (NodeId(2), 80)]).at_any(|_| true), 100);
        assert_eq!(inputs.home(), None, "no node has more than half of the bytes");
        assert_eq!(InputBytes::new(9 << 20, [(NodeId(3), 5 << 20)]).home(), Some(NodeId(3)));
    }

    #[test]
    fn a_sum_of_inputs_is_empty_once_all_are_removed() {
        let mut sum = InputSum::default();
        let inputs = InputBytes::new(10, [(NodeId(1), 10)]);
        sum.add(&inputs);
        sum.add(&inputs);
        assert_eq!(sum.mean(2), inputs);
        sum.remove(&inputs);
        sum.remove(&inputs);
        assert_eq!(sum.mean(0), InputBytes::default());
    }
}
