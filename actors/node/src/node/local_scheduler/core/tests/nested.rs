//! Random trees of nested tasks on one node in virtual time: the core of the local scheduler with a task submitter for each
//! process.

use std::collections::VecDeque;

use actinic_actors_base::{random_cases::random_cases, sorted::SortedMap};
use actinic_actors_worker::core_worker::task_submitter::core::{QueuedTask, TaskSubmitterCore, TaskSubmitterEffect};
use actinic_gcs::{resources::MEMORY, TaskId};

use super::*;

/// Generations below the root of a tree.
const DEPTH: u32 = 4;
/// Limit for all trees of a seed. There are a few hundred tasks of two milliseconds each.
const LONGEST_MS: u64 = 60_000;
const DRIVER: ProcessId = ProcessId { node: NodeId(1), worker: WorkerId(1) };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Job(u64);

impl QueuedTask for Job {
    fn id(&self) -> TaskId {
        TaskId::driver(JobId(1)).child(self.0)
    }

    fn claim(&self) -> bool {
        true
    }

    fn function(&self) -> u64 {
        self.0 % 2
    }
}

/// The state of a running task: it submits its children one after the other and waits for each.
struct Run {
    owner: ProcessId,
    lease: LeaseId,
    /// Generations below this task.
    depth: u32,
    children_left: u32,
    waits_for: Option<u64>,
}

#[derive(Default)]
struct Worker {
    queue: VecDeque<u64>,
    runs: Option<u64>,
    /// Blocked tasks, and tasks that wait to get the CPU back.
    waiting: Vec<u64>,
    woken: VecDeque<u64>,
    serving: Option<LeaseId>,
    idle_ticks: u32,
    told: bool,
}

struct World {
    now: u64,
    rng: u64,
    core: LocalSchedulerCore,
    effects: Vec<LocalSchedulerEffect>,
    /// Tasks that workers return to their owners.
    given_back: Vec<(ProcessId, LeaseId, Vec<TaskId>)>,
    specs: Vec<ClassSpec>,
    owners: SortedMap<ProcessId, TaskSubmitterCore<Job>>,
    workers: SortedMap<ProcessId, Worker>,
    runs: SortedMap<u64, Run>,
    depths: SortedMap<u64, u32>,
    next_task: u64,
    done: u64,
}

impl World {
    fn new(seed: u64) -> Self {
        let demand = |cpus: f64, memory: f64| ResourceSet::new().with(CPU, cpus).with(MEMORY, memory);
        let demands = [(1.0, 0.0), (1.0, 1.0), (2.0, 0.0), (0.5, 0.0), (1.5, 2.0)];
        let spec = |(cpus, memory)| ClassSpec { demand: demand(cpus, memory), retriable: true, ..ClassSpec::default() };
        let has = ResourceSet::new().with(CPU, 2.0).with(MEMORY, 1e6);
        let core = LocalSchedulerCore::new(NodeId(1), NodeResources::new(has));
        Self {
            now: 0,
            rng: seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1,
            core,
            effects: Vec::new(),
            given_back: Vec::new(),
            specs: demands.into_iter().map(spec).collect(),
            owners: SortedMap::new(),
            workers: SortedMap::new(),
            runs: SortedMap::new(),
            depths: SortedMap::new(),
            next_task: 0,
            done: 0,
        }
    }

    fn random(&mut self, below: u64) -> u64 {
        self.rng = self.rng.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.rng >> 33) % below
    }

    /// Passes an event to the task submitter of a process, and carries out the effects.
    fn submit_core(
        &mut self,
        of: ProcessId,
        event: impl FnOnce(&mut TaskSubmitterCore<Job>, &mut Vec<TaskSubmitterEffect<Job>>),
    ) {
        let mut effects = Vec::new();
        let core = self.owners.entry(of).or_insert_with(|| TaskSubmitterCore::at(NodeId(1)));
        event(core, &mut effects);
        core.settle(&mut effects);
        core.sanity_check();
        for effect in effects {
            match effect {
                TaskSubmitterEffect::Demand(demand) => {
                    self.core.on_demand(Millis(self.now), of, &code(DRIVER), *demand, &mut self.effects);
                }
                TaskSubmitterEffect::Return(lease) => self.core.on_return(lease, LeaseEnd::Idle, &mut self.effects),
                TaskSubmitterEffect::Send { lease, worker, task, .. } => {
                    let depth = self.depths[&task.0];
                    let children_left = if depth == 0 { 0 } else { 2 };
                    let run = Run { owner: of, lease, depth, children_left, waits_for: None };
                    self.runs.insert(task.0, run);
                    let worker = self.workers.get_mut(&worker).expect("invariant: it was granted");
                    worker.serving = Some(lease);
                    worker.queue.push_back(task.0);
                }
                TaskSubmitterEffect::StealTasks { lease, worker, tasks } => {
                    let queue = &mut self.workers.get_mut(&worker).expect("invariant: it was granted").queue;
                    let (back, stay) = queue.drain(..).partition(|task| tasks.contains(&Job(*task).id()));
                    *queue = stay;
                    let back = VecDeque::<u64>::into_iter(back).map(|task| Job(task).id()).collect();
                    self.given_back.push((of, lease, back));
                }
                other => panic!("no task is lost or refused here: {other:?}"),
            }
        }
    }

    fn submit(&mut self, of: ProcessId, depth: u32) -> u64 {
        self.next_task += 1;
        let task = self.next_task;
        self.depths.insert(task, depth);
        let kind = self.random(self.specs.len() as u64) as usize;
        let spec = self.specs[kind].clone();
        self.submit_core(of, |core, effects| {
            let class = core.class(&spec);
            core.on_submit(class, Job(task), effects);
        });
        task
    }

    fn local_effects(&mut self) {
        while !self.effects.is_empty() {
            for effect in std::mem::take(&mut self.effects) {
                match effect {
                    LocalSchedulerEffect::NeedWorker { lease, .. } => {
                        let free = self.workers.iter().find(|(_, worker)| worker.serving.is_none());
                        let new = ProcessId { node: NodeId(1), worker: WorkerId(self.workers.len() as u32 + 2) };
                        let id = free.map_or(new, |(id, _)| *id);
                        self.workers.entry(id).or_default().serving = Some(lease);
                        self.core.on_worker(lease, id, &mut self.effects);
                    }
                    LocalSchedulerEffect::Ended(lease, _) => {
                        let serves = self.workers.values_mut().find(|worker| worker.serving == Some(lease));
                        if let Some(worker) = serves {
                            worker.serving = None;
                            worker.told = false;
                        }
                    }
                    LocalSchedulerEffect::Grant { owner, class, lease, worker, .. } => {
                        let now = Millis(self.now);
                        self.submit_core(owner, |core, effects| core.on_granted(now, class, lease, worker, effects));
                    }
                    LocalSchedulerEffect::Recall(owner, lease) => {
                        self.submit_core(owner, |core, effects| core.on_recalled(lease, effects));
                    }
                    LocalSchedulerEffect::ResourceShortage(owner, class, lacking) => {
                        self.submit_core(owner, |core, effects| {
                            core.on_resource_shortage(class, NodeId(1), lacking, effects)
                        });
                    }
                    other => panic!("one node can do all of it: {other:?}"),
                }
            }
        }
    }

    /// One millisecond of a worker with one CPU.
    fn work(&mut self, id: ProcessId) {
        let worker = self.workers.get_mut(&id).expect("invariant: it is one of them");
        let next = worker.runs.take().or_else(|| worker.woken.pop_front()).or_else(|| worker.queue.pop_front());
        let Some(task) = next else { return self.tick(id) };
        worker.idle_ticks = 0;
        if std::mem::take(&mut worker.told) {
            let lease = worker.serving.expect("invariant: it has tasks");
            self.core.on_unblocked(lease);
        }
        let run = self.runs.get_mut(&task).expect("invariant: it has begun");
        if run.children_left > 0 {
            run.children_left -= 1;
            let depth = run.depth - 1;
            let child = self.submit(id, depth);
            self.runs.get_mut(&task).expect("invariant: it has begun").waits_for = Some(child);
            self.workers.get_mut(&id).expect("invariant: it is one of them").waiting.push(task);
            return;
        }
        let Run { owner, lease, .. } = self.runs.remove(&task).expect("invariant: it has begun");
        self.done += 1;
        let now = Millis(self.now);
        self.submit_core(owner, |core, effects| {
            assert!(
                core.on_done(now, lease, Job(task).id(), 1_000, effects).is_some(),
                "the task was running under this lease"
            );
        });
        if let Some(parent) = self.workers.get_mut(&owner) {
            let waits = |parent: &u64| self.runs.get(parent).is_some_and(|run| run.waits_for == Some(task));
            if let Some(at) = parent.waiting.iter().position(waits) {
                let woken = parent.waiting.remove(at);
                parent.woken.push_back(woken);
            }
        }
    }

    /// A worker notifies the node at the second tick at which all its tasks are blocked.
    fn tick(&mut self, id: ProcessId) {
        let worker = self.workers.get_mut(&id).expect("invariant: it is one of them");
        worker.idle_ticks += 1;
        if let (2.., false, false, Some(lease)) =
            (worker.idle_ticks, worker.told, worker.waiting.is_empty(), worker.serving)
        {
            worker.told = true;
            self.core.on_blocked(lease);
        }
    }

    fn step(&mut self) {
        self.now += 1;
        let now = Millis(self.now);
        for (owner, lease, tasks) in std::mem::take(&mut self.given_back) {
            self.submit_core(owner, |core, effects| core.on_tasks_stolen(now, lease, &tasks, effects));
        }
        let owners: Vec<ProcessId> = self.owners.keys().copied().collect();
        for owner in owners {
            self.submit_core(owner, |core, effects| core.on_time(now, effects));
        }
        let mut workers: Vec<ProcessId> = self.workers.keys().copied().collect();
        let first = self.random(workers.len().max(1) as u64) as usize;
        workers.rotate_left(first);
        for worker in workers {
            self.work(worker);
        }
        self.core.dispatch(now, &mut self.effects);
        self.local_effects();
        self.core.sanity_check();
    }
}

#[test]
fn random_trees_of_mixed_demands_end_on_two_cpus() {
    for seed in 0..random_cases(40).into() {
        let mut world = World::new(seed);
        let trees = 1 + world.random(4);
        for _ in 0..trees {
            world.submit(DRIVER, DEPTH);
        }
        let all = trees * ((2 << DEPTH) - 1);
        while world.done < all {
            world.step();
            let done = world.done;
            let waiting = || world.core.waiting();
            assert!(world.now < LONGEST_MS, "seed {seed}: {done} of {all} tasks have ended; {:#?}", waiting());
        }
    }
}

#[test]
fn a_lease_that_blocks_again_without_a_cpu_is_owed_none() {
    let mut kit = kit(1.0);
    let first = needed(&kit.demand(0, 1, 1.0, 1));
    kit.core.on_worker(lease(first[0]), process(1, 50), &mut kit.effects);
    kit.core.on_blocked(lease(first[0]));
    let second = needed(&kit.demand(0, 2, 1.0, 1));
    assert_eq!(second.len(), 1, "the CPU is lent");
    kit.core.on_unblocked(lease(first[0]));
    kit.pass(1);
    kit.core.on_blocked(lease(first[0]));
    kit.demand(2, 2, 1.0, 0);
    kit.core.on_return(lease(second[0]), LeaseEnd::Idle, &mut kit.effects);
    kit.pass(2);
    assert_eq!(needed(&kit.demand(20, 3, 1.0, 1)).len(), 1, "the CPU is free for the child task");
}

#[test]
fn leases_on_lent_cpus_are_granted_slower_the_more_there_are() {
    let mut kit = kit(1.0);
    let mut granted = needed(&kit.demand(0, 1, 1.0, 100));
    let mut times = vec![0];
    for now in 1..1_000 {
        for number in &granted {
            kit.core.on_worker(lease(*number), process(1, 50 + *number as u32), &mut kit.effects);
            kit.core.on_blocked(lease(*number));
        }
        granted = needed(&kit.pass(now));
        times.extend(granted.iter().map(|_| now));
    }
    assert!(times[5] <= 100, "the first ones come quickly: {times:?}");
    assert!((20..30).contains(&times.len()), "{times:?}");
}

#[test]
fn processes_multiply_slower_while_blocked_tasks_continue() {
    let mut kit = kit(1.0);
    let mut granted = needed(&kit.demand(0, 1, 1.0, 1_000));
    let mut count = 0;
    for now in 1..10_000 {
        count += granted.len();
        for number in &granted {
            kit.core.on_worker(lease(*number), process(1, 50 + *number as u32), &mut kit.effects);
            kit.core.on_blocked(lease(*number));
        }
        let first = kit.core.leases.keys().next().copied().expect("one was granted");
        kit.core.on_unblocked(lease(first));
        kit.core.on_blocked(lease(first));
        granted = needed(&kit.pass(now));
    }
    assert!((10..25).contains(&count), "{count} in ten seconds");
}

#[test]
fn a_worker_without_a_lease_is_used_at_once_although_cpus_are_lent() {
    let mut kit = kit(1.0);
    let mut held = needed(&kit.demand(0, 1, 1.0, 100));
    let mut now = 0;
    // The last lease of the list gets this worker, and all its tasks are blocked.
    let block = |kit: &mut Kit, held: &[u64], worker: u64| {
        let number = *held.last().expect("one was granted");
        kit.core.on_worker(lease(number), process(1, 50 + worker as u32), &mut kit.effects);
        kit.core.on_blocked(lease(number));
    };
    for worker in 0..10 {
        block(&mut kit, &held, worker);
        while held.len() as u64 == worker + 1 {
            now += 1;
            held.extend(needed(&kit.pass(now)));
        }
    }
    for number in held.drain(..8) {
        kit.core.on_return(lease(number), LeaseEnd::Idle, &mut kit.effects);
    }
    for worker in 0..7 {
        block(&mut kit, &held, worker);
        held.extend(needed(&kit.pass(now)));
        assert_eq!(held.len() as u64, worker + 4, "worker {worker} is idle");
    }
    block(&mut kit, &held, 7);
    assert!(needed(&kit.pass(now)).is_empty(), "this lease needs another process");
}

#[test]
fn a_lease_beyond_the_bound_lends_its_cpu_once_another_resumes() {
    let mut kit = kit(LENT_MAX as f64 + 1.0);
    let all = needed(&kit.demand(0, 1, 1.0, LENT_MAX as u32 + 1));
    for number in &all {
        kit.core.on_blocked(lease(*number));
    }
    kit.pass(0);
    assert_eq!(kit.core.load(Millis(0), 0, 0).free.of(CPU).units(), LENT_MAX as f64);
    kit.demand(1, 1, 1.0, 0);
    kit.core.on_return(lease(all[0]), LeaseEnd::Idle, &mut kit.effects);
    kit.pass(1);
    assert_eq!(kit.core.load(Millis(0), 0, 0).free.of(CPU).units(), LENT_MAX as f64 + 1.0);
}
