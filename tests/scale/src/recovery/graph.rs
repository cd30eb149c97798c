//! The driver as the owner of a task graph with known answers. It keeps some results, and frees the others after their last reader.

use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
};

use actinic_actors::{
    core_worker::{
        lineage::core::{Effects, LineageCore, LineageEffect, NewRecipe},
        objects::directory::core::DirectoryCore,
    },
    protocol::{NodeToWorker, ProcessId, StoredId},
    sorted::SortedMap,
};
use actinic_gcs::{NodeId, ObjectId, TaskId};

use super::{network::Message, Bug, World, BUSY_MS, DRIVER};
use crate::rng::Rng;

/// The results of which the last reference was dropped.
type Dropped = Rc<RefCell<Vec<(usize, StoredId)>>>;

/// The result of a task, with its latest copy.
struct Object {
    task: usize,
    stored: Cell<StoredId>,
    dropped: Dropped,
}

impl Drop for Object {
    fn drop(&mut self) {
        self.dropped.borrow_mut().push((self.task, self.stored.get()));
    }
}

struct Task {
    inputs: Vec<usize>,
    value: u64,
    /// The earliest start.
    at: u64,
    is_kept: bool,
    has_started: bool,
    /// The reference of the program.
    held: Option<Rc<Object>>,
    result: Weak<Object>,
}

struct Attempt {
    task: usize,
    inputs: Vec<Rc<Object>>,
    is_again: bool,
    /// `None` while it waits for its inputs.
    node: Option<NodeId>,
}

pub(super) struct Graph {
    tasks: Vec<Task>,
    lineage: LineageCore<usize, Rc<Object>>,
    directory: DirectoryCore,
    attempts: SortedMap<u64, Attempt>,
    next: u64,
    dropped: Dropped,
}

fn compute(task: usize, inputs: impl Iterator<Item = u64>) -> u64 {
    inputs.fold(task as u64, |sum, input| Rng::new(sum ^ input).number())
}

fn id_of(task: usize) -> ObjectId {
    ObjectId::of_return(TaskId(task as u128), 0)
}

impl Graph {
    pub(super) fn new(rng: &mut Rng) -> Self {
        let count = 5 + rng.below(40);
        let mut tasks = Vec::<Task>::new();
        for number in 0..count {
            let inputs = (0..rng.below(3).min(number)).map(|_| (number - 1 - rng.below(number.min(5))) as usize);
            let inputs: Vec<usize> = inputs.collect();
            let value = compute(number as usize, inputs.iter().map(|input| tasks[*input].value));
            let at = number * BUSY_MS / count;
            let is_kept = rng.one_in(4) || number + 1 == count;
            tasks.push(Task { inputs, value, at, is_kept, has_started: false, held: None, result: Weak::new() });
        }
        let lineage = LineageCore::new(u64::MAX);
        let directory = DirectoryCore::default();
        Self { tasks, lineage, directory, attempts: SortedMap::new(), next: 0, dropped: Dropped::default() }
    }

    pub(super) fn is_done(&self) -> bool {
        let is_there = |object: &Rc<Object>| !self.directory.is_lost(object.stored.get());
        self.attempts.is_empty()
            && self.tasks.iter().all(|task| task.has_started && (!task.is_kept || task.held.iter().any(is_there)))
    }

    pub(super) fn drop_results(&mut self) {
        for task in &mut self.tasks {
            task.held = None;
        }
    }

    pub(super) fn leftovers(&self) -> Option<String> {
        let left = (self.attempts.len(), self.lineage.len(), self.directory.len());
        (left != (0, 0, 0)).then(|| format!("attempts, entries of lineage and objects are left: {left:?}"))
    }

    fn add_attempt(&mut self, attempt: Attempt) {
        self.next += 1;
        self.attempts.insert(self.next, attempt);
    }

    /// Passes an event to the lineage core, with the means to find existing objects.
    fn decide(
        &mut self,
        event: impl FnOnce(
            &mut LineageCore<usize, Rc<Object>>,
            &dyn Fn(ObjectId) -> Option<Rc<Object>>,
            &mut Effects<usize, Rc<Object>>,
        ),
    ) -> Effects<usize, Rc<Object>> {
        let tasks = &self.tasks;
        let directory = &self.directory;
        let mut effects = Vec::new();
        let find = |id: ObjectId| {
            tasks[id.task.0 as usize].result.upgrade().filter(|object| !directory.is_lost(object.stored.get()))
        };
        event(&mut self.lineage, &find, &mut effects);
        self.lineage.sanity_check();
        effects
    }
}

impl World {
    /// A worker of a node reads the inputs where they are, and stores the result.
    pub(super) fn run_task(&mut self, id: NodeId, attempt: u64, task: usize, inputs: &[StoredId]) {
        let values: Option<Vec<u64>> =
            inputs.iter().map(|input| self.nodes.get(&input.node)?.objects.get(input).copied()).collect();
        let value = values.map(|values| compute(task, values.into_iter()));
        let known = self.graph.tasks[task].value;
        if value.is_some_and(|value| value != known) {
            return self.fail(format!("task {task} has a wrong result"));
        }
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.next += 1;
        let result = value.map(|value| (StoredId { node: id, serial: node.next.into() }, value));
        node.objects.extend(result);
        let done = Message::Done { attempt, result: result.map(|(stored, _)| stored) };
        self.send(ProcessId::manager(id), ProcessId::manager(DRIVER.node), done);
    }

    pub(super) fn at_owner(&mut self, message: &Message) {
        match *message {
            Message::Tick => self.advance(),
            Message::Done { attempt, result } => self.on_done(attempt, result),
            // The other notices are about messages that could not be relayed.
            Message::FromNode(NodeToWorker::NodeDied { node, ref reason }) if reason == super::node::LOST => {
                self.graph.directory.on_node_died(node, &mut Vec::new());
                for attempt in self.graph.attempts.values_mut() {
                    attempt.node.take_if(|at| *at == node);
                }
            }
            _ => {}
        }
    }

    fn on_done(&mut self, number: u64, result: Option<StoredId>) {
        let Some(mut attempt) = self.graph.attempts.remove(&number) else {
            // An earlier attempt has ended, too.
            return result
                .into_iter()
                .for_each(|stored| self.send(DRIVER, ProcessId::manager(stored.node), Message::Free(stored)));
        };
        let graph = &mut self.graph;
        let (Some(stored), task) = (result, attempt.task) else {
            attempt.node = None;
            return graph.add_attempt(attempt);
        };
        graph.directory.on_owned(stored);
        let object = match graph.tasks[task].result.upgrade() {
            Some(object) => {
                graph.directory.on_released(object.stored.replace(stored), &mut Vec::new());
                object
            }
            None => {
                graph.lineage.on_stored(TaskId(task as u128));
                Rc::new(Object { task, stored: Cell::new(stored), dropped: graph.dropped.clone() })
            }
        };
        graph.tasks[task].result = Rc::downgrade(&object);
        let inputs = graph.tasks[task].inputs.iter().map(|input| id_of(*input)).collect();
        let recipe = NewRecipe { recipe: task, inputs, bytes: 1, kept: SortedMap::new() };
        let effects = graph.decide(|lineage, find, effects| {
            lineage.on_recipe(TaskId(task as u128), Ok(recipe), find, effects);
            if attempt.is_again {
                lineage.on_recomputed(TaskId(task as u128), &[(id_of(task), object.clone())], effects);
            }
        });
        if !attempt.is_again {
            graph.tasks[task].held = Some(object);
        }
        self.carry_out_lineage(effects);
    }

    fn carry_out_lineage(&mut self, effects: Effects<usize, Rc<Object>>) {
        for effect in effects {
            match effect {
                LineageEffect::Run { recipe: task, inputs, .. } => {
                    let found = |input: &usize| {
                        inputs.iter().find(|(id, _)| *id == id_of(*input)).map(|(_, object)| object.clone())
                    };
                    let inputs: Option<Vec<_>> = self.graph.tasks[task].inputs.iter().map(found).collect();
                    let Some(inputs) = inputs.filter(|_| self.graph.attempts.values().all(|other| other.task != task))
                    else {
                        return self.fail(format!("task {task} runs twice at a time, or without an input"));
                    };
                    self.graph.add_attempt(Attempt { task, inputs, is_again: true, node: None });
                    self.counts.recomputed += 1;
                }
                LineageEffect::Fail { task, reason } => {
                    self.fail(format!("task {} is not recovered: {reason}", task.0))
                }
                LineageEffect::DropRecipe(_) | LineageEffect::DropInputs(_) => {}
            }
        }
    }

    /// Submits the tasks that are due, frees results, recovers lost ones and starts attempts.
    fn advance(&mut self) {
        let now = self.now;
        let graph = &mut self.graph;
        for number in 0..graph.tasks.len() {
            let task = &graph.tasks[number];
            let tasks = &graph.tasks;
            let inputs: Option<Vec<_>> = task.inputs.iter().map(|input| tasks[*input].held.clone()).collect();
            if let Some(inputs) = inputs.filter(|_| !task.has_started && task.at <= now) {
                graph.tasks[number].has_started = true;
                graph.add_attempt(Attempt { task: number, inputs, is_again: false, node: None });
            } else if !task.is_kept && tasks.iter().all(|other| other.has_started || !other.inputs.contains(&number)) {
                graph.tasks[number].held = None;
            }
        }
        self.release_dropped();
        let graph = &mut self.graph;
        let waiting =
            graph.attempts.values().filter(|attempt| attempt.node.is_none()).flat_map(|attempt| &attempt.inputs);
        let read = graph.tasks.iter().filter(|task| task.is_kept && now > BUSY_MS).flat_map(|task| &task.held);
        let lost = waiting.chain(read).filter(|object| graph.directory.is_lost(object.stored.get()));
        for task in lost.map(|object| object.task).collect::<Vec<_>>() {
            let mut is_entered = false;
            let effects = self
                .graph
                .decide(|lineage, find, effects| is_entered = lineage.on_lost(TaskId(task as u128), find, effects));
            if !is_entered {
                self.fail(format!("task {task} has no lineage"));
            }
            self.carry_out_lineage(effects);
        }
        let nodes: Vec<NodeId> = self.nodes[&DRIVER.node].connected.iter().copied().collect();
        for number in self.graph.attempts.keys().copied().collect::<Vec<_>>() {
            let (node, Some(attempt)) = (self.pick(&nodes), self.graph.attempts.get_mut(&number)) else { continue };
            let inputs: Vec<StoredId> = attempt.inputs.iter().map(|input| input.stored.get()).collect();
            if attempt.node.is_none() && !inputs.iter().any(|input| self.graph.directory.is_lost(*input)) {
                attempt.node = node;
                let run = Message::Run { attempt: number, task: attempt.task, inputs };
                self.send(DRIVER, ProcessId::manager(node.unwrap_or(DRIVER.node)), run);
            }
        }
    }

    fn release_dropped(&mut self) {
        for (task, stored) in self.graph.dropped.take() {
            let times = if self.has_bug(Bug::ReleasedTwice) && task % 16 == 7 { 2 } else { 1 };
            let effects = self.graph.decide(|lineage, _, effects| {
                for _ in 0..times {
                    lineage.on_released(TaskId(task as u128), effects);
                }
            });
            self.carry_out_lineage(effects);
            self.graph.directory.on_released(stored, &mut Vec::new());
            self.send(DRIVER, ProcessId::manager(stored.node), Message::Free(stored));
        }
    }
}
