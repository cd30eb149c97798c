//! `Turns`: lets the fairness keys take turns among tasks with equal demands.
//!
//! The [core](super::core) serves equal demands in the order of their arrival. So once a task with a key waits, the core gets the tasks of
//! that demand one at a time, and the others wait here.

use std::sync::Arc;

use actinic_actors_base::{fair_queue::FairQueue, options::SchedulingStrategy, sorted::SortedMap};
use actinic_gcs::{ResourceSet, TaskId};

use crate::runtime::task::{Task, TaskKind};

type Demand = (ResourceSet, SchedulingStrategy);

/// The tasks with one demand.
struct Line {
    /// The one that the core has.
    first: TaskId,
    others: FairQueue<Arc<dyn Task>>,
}

#[derive(Default)]
pub(super) struct Turns(SortedMap<Demand, Line>);

pub(super) fn demand_of(task: &dyn Task) -> Demand {
    match &task.head().options {
        Some(options) => (options.resources(), options.strategy.clone()),
        None => (ResourceSet::new(), SchedulingStrategy::Default),
    }
}

impl Turns {
    /// Returns the task, unless it must wait here.
    pub(super) fn admit(&mut self, task: Arc<dyn Task>) -> Option<Arc<dyn Task>> {
        let key = task.head().fairness_key().cloned();
        if task.head().kind() != TaskKind::Function || (key.is_none() && self.0.is_empty()) {
            return Some(task);
        }
        let demand = demand_of(&*task);
        if let Some(line) = self.0.get_mut(&demand) {
            line.others.push(&key.unwrap_or_default(), task);
            return None;
        }
        if key.is_some() {
            self.0.insert(demand, Line { first: task.head().id, others: FairQueue::default() });
        }
        Some(task)
    }

    /// A task has left the core. Returns the task that takes its place.
    pub(super) fn on_left(&mut self, task: &dyn Task) -> Option<Arc<dyn Task>> {
        if self.0.is_empty() {
            return None;
        }
        let demand = demand_of(task);
        let line = self.0.get_mut(&demand).filter(|line| line.first == task.head().id)?;
        let next = line.others.pop();
        match &next {
            Some(next) => line.first = next.head().id,
            None => _ = self.0.remove(&demand),
        }
        next
    }
}
