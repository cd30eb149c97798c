//! Random simulations: workers run tasks at random speeds, arrive, stall, are recalled and are lost, and messages are delayed. Each
//! task must run exactly once or be lost with its worker, and all must end.

use std::{cell::RefCell, collections::VecDeque, rc::Rc};

use actinic_actors_base::{
    options::SchedulingStrategy,
    random_cases::random_cases,
    sorted::{SortedMap, SortedSet},
};

use super::*;

/// Which side has the right to run a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Right {
    Owner,
    Worker,
}

#[derive(Clone, Debug)]
struct TaskMessage {
    number: u64,
    right: Rc<RefCell<Vec<Right>>>,
}

impl QueuedTask for TaskMessage {
    fn id(&self) -> TaskId {
        Job(self.number, true).id()
    }

    fn claim(&self) -> bool {
        let mut rights = self.right.borrow_mut();
        let before = std::mem::replace(&mut rights[self.number as usize], Right::Worker);
        assert_eq!(before, Right::Owner, "only the owner sends a task");
        true
    }

    fn is_async(&self) -> bool {
        self.number.is_multiple_of(4)
    }

    fn function(&self) -> u64 {
        self.number % 3
    }

    fn put_back(&self) -> bool {
        let before = std::mem::replace(&mut self.right.borrow_mut()[self.number as usize], Right::Owner);
        assert_eq!(before, Right::Worker, "only a sent task returns");
        true
    }
}

/// A message to the owner.
enum OwnerMessage {
    Done(u64, u64),
    GivenBack(u64, Vec<u64>),
}

#[derive(Default)]
struct Worker {
    /// Received tasks that have not started.
    waiting: VecDeque<u64>,
    running: Option<(u64, u64)>,
    /// Tasks that run beside the others.
    additional: Vec<u64>,
    to_owner: VecDeque<OwnerMessage>,
    to_worker: VecDeque<Vec<u64>>,
}

struct World {
    core: TaskSubmitterCore<TaskMessage>,
    class: ClassId,
    rights: Rc<RefCell<Vec<Right>>>,
    workers: SortedMap<u64, Worker>,
    want: u32,
    now: u64,
    next_worker: u64,
    ran: SortedMap<u64, u32>,
    lost: SortedSet<u64>,
    done: SortedSet<u64>,
    taken_back: usize,
    additional: usize,
    state: u64,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut core = TaskSubmitterCore::default();
        let strategy = if seed.is_multiple_of(2) { SchedulingStrategy::Default } else { SchedulingStrategy::Spread };
        let class = core.class(&ClassSpec { strategy, retriable: true, ..ClassSpec::default() });
        Self {
            core,
            class,
            rights: Rc::default(),
            workers: SortedMap::new(),
            want: 0,
            now: 0,
            next_worker: 0,
            ran: SortedMap::new(),
            lost: SortedSet::new(),
            done: SortedSet::new(),
            taken_back: 0,
            additional: 0,
            state: seed * 2 + 1,
        }
    }

    /// A number below `bound` (Marsaglia's xorshift).
    fn below(&mut self, bound: u64) -> u64 {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        self.state % bound
    }

    fn any_worker(&mut self) -> Option<u64> {
        let count = self.workers.len() as u64;
        let at = (count > 0).then(|| self.below(count))?;
        self.workers.keys().nth(at as usize).copied()
    }

    fn submit(&mut self, effects: &mut Vec<TaskSubmitterEffect<TaskMessage>>) {
        let number = self.rights.borrow().len() as u64;
        self.rights.borrow_mut().push(Right::Owner);
        self.core.on_submit(self.class, TaskMessage { number, right: self.rights.clone() }, effects);
    }

    fn carry_out(&mut self, effects: Vec<TaskSubmitterEffect<TaskMessage>>) {
        for effect in effects {
            match effect {
                TaskSubmitterEffect::Demand(demand) => self.want = demand.want,
                TaskSubmitterEffect::Send { worker, task, is_additional, .. } => {
                    let at = self.workers.get_mut(&u64::from(worker.worker.0)).expect("the worker is alive");
                    if is_additional {
                        assert!(task.is_async(), "synchronous tasks share no worker");
                        *self.ran.entry(task.number).or_insert(0) += 1;
                        self.additional += 1;
                        at.additional.push(task.number);
                    } else {
                        at.waiting.push_back(task.number);
                    }
                }
                TaskSubmitterEffect::StealTasks { worker, tasks, .. } => {
                    let all = 0..self.rights.borrow().len() as u64;
                    let tasks = all.filter(|number| tasks.contains(&Job(*number, true).id())).collect();
                    self.workers.get_mut(&u64::from(worker.worker.0)).unwrap().to_worker.push_back(tasks);
                }
                TaskSubmitterEffect::Return(lease) => {
                    let gone = self.workers.remove(&lease.number).expect("a lease is returned once");
                    let is_idle = gone.waiting.is_empty() && gone.running.is_none() && gone.additional.is_empty();
                    assert!(is_idle, "a returned lease has no tasks");
                }
                TaskSubmitterEffect::Lost { task, .. } => assert!(self.lost.insert(task.number), "lost once"),
                TaskSubmitterEffect::Infeasible(..)
                | TaskSubmitterEffect::Cancelled(_)
                | TaskSubmitterEffect::Discard(_) => panic!("unexpected effect"),
            }
        }
    }

    /// One worker makes a step, or one message arrives.
    fn work(&mut self, at: u64, effects: &mut Vec<TaskSubmitterEffect<TaskMessage>>) {
        let took = [0, 0, 0, 0, 0, 0, 1, 40][self.below(8) as usize];
        let choice = self.below(4);
        let other = self.below(8);
        let now = self.now;
        let Some(worker) = self.workers.get_mut(&at) else { return };
        match choice {
            0 => match worker.running {
                None => {
                    if let Some(task) = worker.waiting.pop_front() {
                        *self.ran.entry(task).or_insert(0) += 1;
                        worker.running = Some((task, now + took));
                    }
                }
                Some((task, until)) if now >= until => {
                    worker.running = None;
                    worker.to_owner.push_back(OwnerMessage::Done(task, took));
                }
                Some(_) => {}
            },
            1 => {
                let Some(asked) = worker.to_worker.pop_front() else { return };
                let given: Vec<u64> = asked.into_iter().filter(|task| worker.waiting.contains(task)).collect();
                worker.waiting.retain(|task| !given.contains(task));
                worker.to_owner.push_back(OwnerMessage::GivenBack(at, given));
            }
            2 if worker.additional.is_empty() || other < 4 => {
                self.core.on_cpus_lent(Millis(now), self.class, other.is_multiple_of(2));
                self.core.on_waiting_tasks(Millis(now), lease(at), other as usize, effects);
            }
            2 => {
                let task = worker.additional.swap_remove(other as usize % worker.additional.len());
                worker.to_owner.push_back(OwnerMessage::Done(task, took));
            }
            _ => match worker.to_owner.pop_front() {
                Some(OwnerMessage::Done(task, took)) => {
                    let id = Job(task, true).id();
                    let millis = Millis(now);
                    let done = self.core.on_done(millis, lease(at), id, took * 1_000 + 100, effects);
                    assert_eq!(done.map(|done| done.number), Some(task), "a finished task was in flight");
                    assert!(self.done.insert(task), "done once");
                }
                Some(OwnerMessage::GivenBack(at, tasks)) => {
                    self.taken_back += tasks.len();
                    let ids: Vec<TaskId> = tasks.iter().map(|task| Job(*task, true).id()).collect();
                    self.core.on_tasks_stolen(Millis(now), lease(at), &ids, effects);
                }
                None => {}
            },
        }
    }

    fn step(&mut self, calm: bool) {
        let mut effects = Vec::new();
        let choice = self.below(if calm { 10 } else { 12 });
        let some = self.any_worker();
        match (choice, some) {
            (0, _) if !calm => {
                for _ in 0..self.below(6) {
                    self.submit(&mut effects);
                }
            }
            (1, _) if self.want as usize > self.workers.len() && self.workers.len() < 5 => {
                self.next_worker += 1;
                let number = self.next_worker;
                self.workers.insert(number, Worker::default());
                self.core.on_granted(Millis(self.now), self.class, lease(number), worker(number as u32), &mut effects);
            }
            (2, _) => {
                self.now += 1;
                // Without the `Spread` strategy this has no effect. The second node never grants a lease.
                if self.below(20) == 0 {
                    let nodes = [NodeId(1), NodeId(2)];
                    let count = 1 + self.below(2) as usize;
                    self.core.on_spread_nodes(self.class, &nodes[..count], &mut effects);
                }
                self.core.on_time(Millis(self.now), &mut effects);
            }
            (10, Some(at)) if self.below(6) == 0 => self.core.on_recalled(lease(at), &mut effects),
            (11, Some(at)) if self.below(20) == 0 => {
                self.workers.remove(&at);
                self.core.on_process_died(worker(at as u32), &mut effects);
            }
            (_, Some(at)) => self.work(at, &mut effects),
            _ => {}
        }
        self.core.sanity_check();
        self.carry_out(effects);
    }
}

#[test]
fn each_task_runs_exactly_once_or_is_lost_with_its_worker() {
    let mut taken_back = 0;
    let mut additional = 0;
    for seed in 0..random_cases(60).into() {
        let mut world = World::new(seed);
        for _ in 0..2_000 {
            world.step(false);
        }
        let all = world.rights.borrow().len();
        let mut steps = 0;
        while world.done.len() + world.lost.len() < all {
            world.step(true);
            steps += 1;
            assert!(steps < 2_000_000, "seed {seed}: it does not end");
        }
        for task in 0..all as u64 {
            let ran = world.ran.get(&task).copied().unwrap_or(0);
            let expected = if world.lost.contains(&task) { 0..=1 } else { 1..=1 };
            assert!(expected.contains(&ran), "seed {seed}: task {task} ran {ran} times");
        }
        taken_back += world.taken_back;
        additional += world.additional;
    }
    assert!(taken_back > random_cases(100) as usize, "the simulations must include stolen tasks: {taken_back}");
    assert!(additional > random_cases(100) as usize, "the simulations must include additional tasks: {additional}");
}
