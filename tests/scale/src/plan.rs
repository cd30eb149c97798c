//! The programs of drivers: their tasks and dependencies.
//!
//! Also tracks the progress of a program. Each task ends exactly once.

use std::{cell::Cell, rc::Rc};

use actinic_actors::{
    core_worker::task_submitter::core::QueuedTask,
    protocol::{workload::InputBytes, ClassSpec, ProcessId, StoredId},
};
use actinic_gcs::{ResourceSet, TaskId};

use crate::world::SimRef;

/// A task, as it is stored in its owner's core and sent to workers.
#[derive(Clone, Debug)]
pub(crate) struct SimTask {
    pub(crate) id: TaskId,
    /// The number of the task in its owner's program.
    pub(crate) number: u32,
    /// The duration of the task.
    pub(crate) ran_ns: u64,
    /// The number of child tasks that it submits and waits for.
    pub(crate) children: u8,
    /// The bytes of its inline inputs.
    pub(crate) bytes: u64,
    /// The references among its arguments, once it was sent.
    pub(crate) refs: Vec<SimRef>,
    /// A large object that it reads.
    pub(crate) input: Option<Box<SimInput>>,
    /// Whether the right to run it was claimed. `None` if only workers run it.
    pub(crate) claimed: Option<Rc<Cell<bool>>>,
}

/// A large input of a task.
#[derive(Clone, Debug)]
pub(crate) struct SimInput {
    /// The object.
    pub(crate) stored: StoredId,
    /// Its owner.
    pub(crate) owner: ProcessId,
    /// Its size in bytes.
    pub(crate) bytes: u64,
    /// Its location, if the schedulers receive it.
    pub(crate) known: InputBytes,
}

impl QueuedTask for SimTask {
    fn id(&self) -> TaskId {
        self.id
    }

    fn claim(&self) -> bool {
        self.claimed.as_ref().is_none_or(|claimed| !claimed.replace(true))
    }

    fn inputs(&self) -> InputBytes {
        self.input.as_ref().map(|input| input.known.clone()).unwrap_or_default()
    }

    fn put_back(&self) -> bool {
        if let Some(claimed) = &self.claimed {
            claimed.set(false);
        }
        true
    }
}

/// One task of a graph.
#[derive(Clone, Debug, Default)]
pub(crate) struct Step {
    /// The duration of the task.
    pub(crate) ran_ns: u64,
    /// The tasks that must end before this one.
    pub(crate) after: Vec<u32>,
    /// The number of child tasks.
    pub(crate) children: u8,
    /// The index of its class.
    pub(crate) class: usize,
    /// The bytes of its inline inputs.
    pub(crate) bytes: u64,
    /// The index of the object that it reads.
    pub(crate) input: Option<u32>,
}

/// The tasks of a program.
#[derive(Clone, Debug)]
pub(crate) enum Tasks {
    /// Equal and independent tasks.
    Equal {
        /// The number of tasks.
        count: u32,
        /// The duration of each task.
        ran_ns: u64,
    },
    /// Any graph.
    Graph(Vec<Step>),
}

/// A driver's program.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The classes of its tasks.
    pub(crate) classes: Vec<ClassSpec>,
    /// Its tasks.
    pub(crate) tasks: Tasks,
    /// Existing large objects: the node and the size of each.
    pub(crate) objects: Vec<(u32, u64)>,
    /// Whether the schedulers receive the locations of objects.
    pub(crate) locality: bool,
    /// The delay before a ready task reaches its core, which simulates a slow scheduler for each task.
    pub(crate) each_task_waits_ns: u64,
}

/// One CPU on any node.
pub(crate) fn plain() -> ClassSpec {
    ClassSpec {
        demand: ResourceSet::new().with(actinic_gcs::resources::CPU, 1.0),
        retriable: true,
        ..ClassSpec::default()
    }
}

impl Plan {
    /// Tasks of these classes without large objects.
    pub(crate) fn of(classes: Vec<ClassSpec>, tasks: Tasks) -> Self {
        Self { classes, tasks, objects: Vec::new(), locality: true, each_task_waits_ns: 0 }
    }

    /// Equal tasks with one CPU each.
    pub(crate) fn equal(count: u32, ran_ns: u64) -> Self {
        Self::of(vec![plain()], Tasks::Equal { count, ran_ns })
    }

    /// The number of tasks.
    pub(crate) fn len(&self) -> u32 {
        match &self.tasks {
            Tasks::Equal { count, .. } => *count,
            Tasks::Graph(steps) => steps.len() as u32,
        }
    }

    /// A task, its class, and the index of the object that it reads.
    pub(crate) fn task(&self, driver: TaskId, number: u32) -> (SimTask, usize, Option<u32>) {
        let id = driver.child(u64::from(number));
        let (ran_ns, children, class, bytes, object) = match &self.tasks {
            Tasks::Equal { ran_ns, .. } => (*ran_ns, 0, 0, 0, None),
            Tasks::Graph(steps) => {
                let Step { ran_ns, children, class, bytes, input, .. } = steps[number as usize];
                (ran_ns, children, class, bytes, input)
            }
        };
        (SimTask { id, number, ran_ns, children, bytes, refs: Vec::new(), input: None, claimed: None }, class, object)
    }
}

/// The progress of a program.
#[derive(Debug)]
pub(crate) struct Progress {
    ended: Vec<bool>,
    missing: Vec<u32>,
    dependents: Vec<Vec<u32>>,
    /// The number of ended tasks.
    pub(crate) done: u32,
    /// The number of tasks that failed.
    pub(crate) failed: u32,
}

impl Progress {
    /// The initial state, and the tasks that may start.
    pub(crate) fn new(plan: &Plan) -> (Self, Vec<u32>) {
        let count = plan.len() as usize;
        let mut missing = Vec::new();
        let mut dependents = Vec::new();
        if let Tasks::Graph(steps) = &plan.tasks {
            missing = steps.iter().map(|step| step.after.len() as u32).collect();
            dependents = vec![Vec::new(); count];
            for (number, step) in steps.iter().enumerate() {
                for before in &step.after {
                    dependents[*before as usize].push(number as u32);
                }
            }
        }
        let first = (0..count as u32).filter(|number| missing.get(*number as usize).is_none_or(|left| *left == 0));
        let first = first.collect();
        (Self { ended: vec![false; count], missing, dependents, done: 0, failed: 0 }, first)
    }

    /// A task has ended. Returns the tasks that may start now.
    ///
    /// # Panics
    /// If it has ended before.
    pub(crate) fn on_end(&mut self, number: u32, failed: bool) -> Vec<u32> {
        let before = std::mem::replace(&mut self.ended[number as usize], true);
        assert!(!before, "task {number} has ended twice");
        self.done += 1;
        self.failed += u32::from(failed);
        let mut ready = Vec::new();
        if let Some(dependents) = self.dependents.get(number as usize) {
            for next in dependents {
                let left = &mut self.missing[*next as usize];
                *left -= 1;
                if *left == 0 {
                    ready.push(*next);
                }
            }
        }
        ready
    }

    /// Whether all tasks have ended.
    pub(crate) fn is_over(&self) -> bool {
        self.done as usize == self.ended.len()
    }

    /// The tasks that have not ended.
    pub(crate) fn left(&self) -> Vec<u32> {
        (0..self.ended.len() as u32).filter(|number| !self.ended[*number as usize]).collect()
    }
}
