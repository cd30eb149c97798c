//! A seeded simulation of jobs with endless backlogs of tasks, actors or placement groups on one node.

use std::num::NonZeroU32;

use actinic_actors_base::placement::{GroupRequest, PlacementStrategy};
use actinic_actors_wire::protocol::{
    placement_groups::{PlacementGroupUpdate, Requester},
    JobShare,
};

use super::*;
use crate::node::placement_groups::{PlacementGroupCore, PlacementGroupEffect, ReportedResources};

const NODE: NodeId = NodeId(1);
const SEEDS: u64 = 40;
const STEP_MS: u64 = 50;
/// The number of waiting actors or groups of a job.
const BACKLOG: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Work {
    Tasks,
    Actors,
    Groups,
}

#[derive(Clone, Copy, Debug)]
struct SimulatedJob {
    work: Work,
    cpus: f64,
    mean_ms: u64,
    share: JobShare,
}

fn job(work: Work, cpus: u32, mean_ms: u64, (priority, weight): (i32, u32)) -> SimulatedJob {
    let share = JobShare { priority, weight: NonZeroU32::new(weight).unwrap() };
    SimulatedJob { work, cpus: cpus.into(), mean_ms, share }
}

enum Holding {
    Lease(u64),
    Group(PlacementGroupId),
}

struct Contest {
    kit: Kit,
    planner: PlacementGroupCore,
    planned: Vec<PlacementGroupEffect>,
    jobs: Vec<SimulatedJob>,
    /// The index of the job, and the end of its work.
    running: Vec<(usize, u64, Holding)>,
    now: Millis,
    random: fastrand::Rng,
}

impl Contest {
    fn next_number(&mut self) -> u32 {
        self.kit.revision += 1;
        self.kit.revision as u32
    }

    fn demand(&mut self, index: usize, owner: ProcessId, class: ClassId, want: u32) {
        let SimulatedJob { cpus, share, .. } = self.jobs[index];
        let spec = spec(cpus, SchedulingStrategy::Default);
        let revision = self.next_number().into();
        let demand = Demand { class, spec, want, elsewhere: 0, work: Workload::default(), revision };
        let code = JobCode { job: JobId(index as u32), share, ..code(owner) };
        self.kit.core.on_demand(self.now, owner, &code, demand, &mut self.kit.effects);
    }

    fn submit(&mut self, index: usize) {
        let SimulatedJob { work, cpus, share, .. } = self.jobs[index];
        let process = process(1, index as u32 + 1);
        let number = self.next_number();
        match work {
            Work::Tasks => self.demand(index, process, ClassId(0), 1_000),
            Work::Actors => self.demand(index, ProcessId::manager(NODE), ClassId(number), 1),
            Work::Groups => {
                let id = PlacementGroupId(number.into());
                let bundles = vec![ResourceSet::new().with(CPU, cpus)];
                let request = GroupRequest { id, bundles, strategy: PlacementStrategy::Pack, wait_for_nodes: true };
                let job = GroupJob { id: JobId(index as u32), share };
                self.planner.on_create(Requester { process, job }, request, &mut self.planned);
            }
        }
    }

    fn start(&mut self, index: usize, holding: Holding) {
        let mean_ms = self.jobs[index].mean_ms;
        self.running.push((index, self.now.0 + self.random.u64(mean_ms / 2..=mean_ms * 3 / 2), holding));
        self.submit(index);
    }

    fn finish(&mut self, index: usize, holding: Holding) {
        let number = match holding {
            Holding::Group(id) => return self.planner.on_remove(id, &mut self.planned),
            Holding::Lease(number) => number,
        };
        let GrantedLease { key, recalled, .. } = self.kit.core.leases[&number];
        if key.owner.is_manager() {
            self.demand(index, key.owner, key.class, 0);
        } else if recalled.is_none() {
            return self.start(index, holding);
        }
        self.kit.core.on_return(lease(number), LeaseEnd::Idle, &mut self.kit.effects);
    }

    /// Runs passes of the node until all messages are delivered.
    fn settle(&mut self) {
        for effect in std::mem::take(&mut self.planned) {
            match effect {
                PlacementGroupEffect::Send(_, message) | PlacementGroupEffect::Broadcast(message) => {
                    self.kit.core.on_group(self.now, NODE, message, &mut self.kit.effects);
                }
                PlacementGroupEffect::Tell(owner, id, PlacementGroupUpdate::Placed(_)) => {
                    self.start(owner.worker.0 as usize - 1, Holding::Group(id));
                }
                _ => {}
            }
        }
        for effect in self.kit.pass(self.now.0) {
            match effect {
                LocalSchedulerEffect::NeedWorker { lease, code, .. } => {
                    self.kit.core.on_worker(lease, process(1, 100 + lease.number as u32 % 100), &mut Vec::new());
                    self.start(code.job.0 as usize, Holding::Lease(lease.number));
                }
                LocalSchedulerEffect::Group(_, PlacementGroupMessage::Prepared { group, round, taken }) => {
                    self.planner.on_prepared(self.now, NODE, (group, round), taken, &mut self.planned);
                }
                _ => {}
            }
        }
        if !self.planned.is_empty() {
            self.settle();
        }
    }

    fn step(&mut self) {
        self.now = self.now.after(STEP_MS);
        while let Some(at) = self.running.iter().position(|(_, ends, _)| *ends <= self.now.0) {
            let (index, _, holding) = self.running.remove(at);
            self.finish(index, holding);
        }
        self.settle();
        let core = &self.kit.core;
        let reported = || ReportedResources::of(&core.load(self.now, 0, 0), core.placement.node(NODE).unwrap().total());
        self.planner.pass(self.now, || [(NODE, reported())].into(), &mut self.planned);
        if !self.planned.is_empty() {
            self.settle();
        }
    }
}

/// The mean fraction of the CPUs that each job holds. The jobs join in their order.
fn fractions(cpus: u32, jobs: &[SimulatedJob], seconds: u64, seed: u64) -> Vec<f64> {
    let mut contest = Contest {
        kit: kit(cpus.into()),
        planner: PlacementGroupCore::new(NODE),
        planned: Vec::new(),
        jobs: jobs.to_vec(),
        running: Vec::new(),
        now: Millis(0),
        random: fastrand::Rng::with_seed(seed),
    };
    for index in 0..jobs.len() {
        for _ in 0..BACKLOG {
            contest.submit(index);
        }
        for _ in 0..40 {
            contest.step();
        }
    }
    let mut held = vec![0.0; jobs.len()];
    let steps = seconds * 1_000 / STEP_MS;
    for _ in 0..steps {
        contest.step();
        for (index, ..) in &contest.running {
            held[*index] += jobs[*index].cpus;
        }
    }
    held.into_iter().map(|held| held / f64::from(cpus) / steps as f64).collect()
}

/// Runs pairs of random jobs on four CPUs. The later job has this priority.
fn check_pairs(priority: i32, is_fair: fn(f64, f64) -> bool) {
    let unfair = (0..SEEDS).filter_map(|seed| {
        let mut random = fastrand::Rng::with_seed(seed);
        let jobs = [0, priority].map(|priority| {
            let work = random.choice([Work::Tasks, Work::Actors, Work::Groups]).unwrap();
            job(work, 1 << random.u32(0..3), random.choice([400, 1_500]).unwrap(), (priority, 1))
        });
        let held = fractions(4, &jobs, 60, seed);
        (!is_fair(held[0], held[1])).then(|| format!("seed {seed}: {held:.2?} for {jobs:?}\n"))
    });
    let unfair: String = unfair.collect();
    assert!(unfair.is_empty(), "{unfair}");
}

// Guarantee on a cluster: Priorities and shares also apply to new actors and placement groups.
// Also tested by `equal_jobs_share_the_node_for_any_kind_of_work`, `an_actor_leaves_a_node_on_which_its_job_has_its_share`.
#[test]
fn a_higher_priority_gets_the_node_for_any_kind_of_work() {
    check_pairs(1, |low, high| low < 0.1 && high > 0.75);
}

#[test]
fn equal_jobs_share_the_node_for_any_kind_of_work() {
    check_pairs(0, |first, second| first.min(second) > 0.3);
}

#[test]
fn turns_follow_the_past_use_of_jobs() {
    let tasks = |cpus, mean_ms, weight| job(Work::Tasks, cpus, mean_ms, (0, weight));
    for (cpus, jobs, ratio) in [
        (4, [tasks(1, 1_500, 1), tasks(4, 20, 1)], 1.0),
        (4, [tasks(1, 20, 1), tasks(4, 3_000, 1)], 1.0),
        (3, [tasks(1, 100, 1), tasks(1, 100, 1)], 1.0),
        (1, [tasks(1, 100, 1), tasks(1, 100, 3)], 3.0),
    ] {
        let held = fractions(cpus, &jobs, 120, 0);
        assert!(
            (0.8..1.25).contains(&(held[1] / held[0] / ratio)) && held[0] + held[1] > 0.8,
            "{held:.2?} for {jobs:?}"
        );
    }
}

#[test]
fn a_greater_weight_never_gets_less_among_several_jobs() {
    for seed in 0..SEEDS {
        let mut random = fastrand::Rng::with_seed(seed);
        let weights: Vec<u32> = (0..random.u32(3..=4)).map(|_| random.u32(1..=8)).collect();
        let jobs: Vec<_> = weights.iter().map(|weight| job(Work::Tasks, 1, 200, (0, *weight))).collect();
        let cpus = random.u32(4..=8);
        let held: Vec<_> = weights.iter().zip(fractions(cpus, &jobs, 30, seed)).collect();
        let is_inverted = |(a, b): (&(&u32, f64), &(&u32, f64))| a.0 > b.0 && (b.1 - a.1) * f64::from(cpus) > 0.2;
        let mut pairs = held.iter().flat_map(|a| held.iter().map(move |b| (a, b)));
        assert!(!pairs.any(is_inverted), "seed {seed}: {held:.2?} of {cpus} CPUs");
    }
}
