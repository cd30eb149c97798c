//! Tests of the shares of jobs.

use std::num::NonZeroU32;

use actinic_actors_base::sorted::SortedSet;
use actinic_actors_wire::protocol::{InheritedPriority, JobShare};

use super::*;

/// Owners with endless tasks of 20 ms, on one node.
struct Busy {
    kit: Kit,
    now: u64,
    recalls: usize,
}

impl Busy {
    fn new(cpus: f64) -> Self {
        Self { kit: kit(cpus), now: 0, recalls: 0 }
    }

    fn join(&mut self, owner: u32, share: (i32, u32), cpus: f64) {
        self.demand(owner, share, cpus);
        self.run(200);
    }

    /// The owners of a job have numbers from 100 times its id.
    fn demand(&mut self, owner: u32, (priority, weight): (i32, u32), cpus: f64) {
        let share = JobShare { priority, weight: NonZeroU32::new(weight).unwrap() };
        let code = JobCode { job: JobId(owner / 100), share, ..code(process(1, owner)) };
        let spec = spec(cpus, SchedulingStrategy::Default);
        let work = Workload::default();
        let demand = Demand { class: ClassId(0), spec, want: 1_000, elsewhere: 0, work, revision: 1 };
        self.kit.core.on_demand(Millis(self.now), process(1, owner), &code, demand, &mut self.kit.effects);
    }

    /// Returns the mean number of CPUs of the jobs 1 and 2.
    fn run(&mut self, passes: u64) -> [f64; 2] {
        let mut held = [0.0; 2];
        self.recalls = 0;
        for _ in 0..passes {
            self.now += 20;
            // One lease at a time comes back.
            let recalled = self.kit.core.leases.iter().find(|(_, lease)| lease.recalled.is_some() && !lease.lends);
            if let Some(number) = recalled.map(|(number, _)| *number) {
                self.kit.core.on_return(lease(number), LeaseEnd::Idle, &mut self.kit.effects);
                self.recalls += 1;
            }
            for number in needed(&self.kit.pass(self.now)) {
                self.kit.core.on_worker(lease(number), process(1, 1_000 + number as u32), &mut self.kit.effects);
            }
            for lease in self.kit.core.leases.values() {
                held[self.kit.core.wanted.get(&lease.key).unwrap().code.job.0 as usize - 1] +=
                    lease.cpu_demand.of(CPU).units();
            }
        }
        held.map(|cpus| cpus / passes as f64)
    }
}

// Guarantee on a cluster: Jobs of one priority share each node by their weights, however many processes each has.
// Also tested by `a_job_gains_no_share_by_more_owners`, `jobs_of_one_priority_take_turns_on_one_cpu`,
// `turns_follow_the_past_use_of_jobs`, `a_greater_weight_never_gets_less_among_several_jobs`.
#[test]
fn jobs_hold_cpus_in_the_ratio_of_their_weights() {
    for (weight, expected) in [(1, [4.0, 4.0]), (3, [2.0, 6.0]), (1_000, [1.0, 7.0])] {
        let mut busy = Busy::new(8.0);
        busy.join(100, (0, 1), 1.0);
        busy.join(200, (0, weight), 1.0);
        assert_eq!((busy.run(100), busy.recalls), (expected, 0));
    }
}

#[test]
fn a_job_gains_no_share_by_more_owners() {
    let mut busy = Busy::new(8.0);
    for owner in 100..120 {
        busy.join(owner, (0, 1), 1.0);
    }
    busy.join(200, (0, 1), 1.0);
    let [many, one] = busy.run(500);
    assert!(many > 3.5 && one > 3.5, "{many} and {one}");
}

#[test]
fn a_higher_priority_takes_all_cpus_for_tasks_of_any_width() {
    for cpus in [1.0, 4.0] {
        let mut busy = Busy::new(8.0);
        busy.join(100, (0, 100), 1.0);
        busy.join(200, (1, 1), cpus);
        assert_eq!((busy.run(500), busy.recalls), ([0.0, 8.0], 0));
    }
}

#[test]
fn a_lower_priority_gets_the_cpus_that_a_higher_one_cannot_use() {
    let mut busy = Busy::new(8.0);
    busy.join(200, (1, 1), 3.0);
    busy.join(100, (0, 1), 1.0);
    assert_eq!((busy.run(500), busy.recalls), ([2.0, 6.0], 0));
}

#[test]
fn jobs_of_one_priority_take_turns_on_one_cpu() {
    let mut busy = Busy::new(1.0);
    busy.join(100, (0, 1), 1.0);
    busy.join(200, (0, 1), 1.0);
    assert!(busy.run(500).iter().all(|cpus| *cpus > 0.4));
}

#[test]
fn tasks_that_need_the_whole_node_get_equal_turns() {
    let mut busy = Busy::new(2.0);
    busy.join(100, (0, 1), 1.0);
    busy.join(200, (0, 1), 2.0);
    let cpus = busy.run(500);
    assert!(cpus.iter().all(|cpus| *cpus > 0.7), "{cpus:?}");
}

#[test]
fn a_parent_yields_to_another_job_after_an_old_recall() {
    let mut kit = kit(1.0);
    let parent = process(1, 50);
    let number = needed(&kit.demand(0, 1, 1.0, 1))[0];
    kit.core.on_worker(lease(number), parent, &mut kit.effects);
    kit.demand(0, 50, 1.0, 100);
    assert_eq!(kit.pass(1_000), [LocalSchedulerEffect::Recall(process(1, 1), lease(number))]);

    let mut busy = Busy { kit, now: 60_000, recalls: 0 };
    busy.demand(200, (0, 1), 1.0);
    let Busy { mut kit, now, .. } = busy;
    kit.pass(now);
    let mut yields = |now| kit.pass(now).contains(&LocalSchedulerEffect::Yield(parent, lease(number)));
    assert_eq!([yields(now + 100), yields(now + 1_000)], [true, false]);
    kit.core.on_blocked(lease(number));
    let mut owners = Vec::new();
    for now in [now + 2_000, now + 5_000] {
        let next = needed(&kit.pass(now))[0];
        owners.push(kit.core.leases[&next].key.owner);
        kit.core.on_return(lease(next), LeaseEnd::Idle, &mut kit.effects);
    }
    assert_eq!(owners, [process(1, 200), parent]);
}

// Guarantee on a cluster: A placement group takes no resources that the tasks of a job with a higher priority hold.
#[test]
fn a_group_takes_no_resources_from_a_higher_priority() {
    for (priority, expected) in [(0, 2.0), (1, 0.0), (2, 0.0)] {
        let mut busy = Busy::new(2.0);
        busy.join(100, (1, 1), 1.0);
        let resources = ResourceSet::new().with(CPU, 2.0);
        busy.kit.core.on_room_request(Millis(busy.now), PlacementGroupId(1), resources, priority);
        busy.run(4);
        assert_eq!(busy.run(1), [expected, 0.0]);
    }
}

/// A node on which the job 1 runs one long task.
fn with_long_task(cpus: f64) -> (Busy, LeaseId) {
    let mut busy = Busy::new(cpus);
    let number = needed(&busy.kit.demand(0, 100, 1.0, 1))[0];
    busy.kit.core.on_worker(lease(number), process(1, 50), &mut Vec::new());
    (busy, lease(number))
}

#[test]
fn a_job_with_a_blocked_task_gets_its_turns() {
    let (mut busy, long) = with_long_task(1.0);
    busy.kit.core.on_blocked(long);
    busy.join(200, (0, 1), 1.0);
    busy.join(100, (0, 1), 1.0);
    let [with_blocked, other] = busy.run(500);
    assert!(with_blocked > 1.35 && other > 0.35, "{with_blocked} and {other}");
}

#[test]
fn a_reservation_does_not_delay_a_higher_priority() {
    let (mut busy, _) = with_long_task(4.0);
    busy.demand(200, (0, 1), 4.0);
    assert_eq!([0, 200].map(|now| needed(&busy.kit.pass(now)).len()), [0, 0]);
    busy.demand(300, (1, 1), 1.0);
    assert_eq!(needed(&busy.kit.pass(210)).len(), 3);
}

#[test]
fn the_last_task_of_a_job_does_not_yield_to_an_equal_actor() {
    let (Busy { mut kit, .. }, long) = with_long_task(1.0);
    let manager = ProcessId::manager(NodeId(1));
    let spec = spec(1.0, SchedulingStrategy::Default);
    let demand = Demand { class: ClassId(0), spec, want: 1, elsewhere: 0, work: Workload::default(), revision: 1 };
    kit.core.on_demand(Millis(0), manager, &JobCode { job: JobId(2), ..code(manager) }, demand, &mut kit.effects);
    let effects: Vec<_> = (0..20).flat_map(|second| kit.pass(second * 1_000)).collect();
    assert_eq!(effects, [LocalSchedulerEffect::Recall(process(1, 100), long)]);
}

#[test]
fn a_long_task_keeps_no_cpus_idle_for_the_turn_of_a_wide_one() {
    let (mut busy, _) = with_long_task(4.0);
    busy.demand(200, (0, 1), 4.0);
    assert_eq!([0, 200].map(|now| needed(&busy.kit.pass(now)).len()), [0, 0]);
    busy.demand(300, (0, 1), 1.0);
    assert!((3..20).any(|tenth| !needed(&busy.kit.pass(tenth * 100)).is_empty()));
}

#[test]
fn the_share_of_a_job_goes_to_wide_children_before_parents() {
    let mut busy = Busy::new(4.0);
    busy.join(200, (0, 1), 1.0);
    busy.demand(100, (0, 1), 1.0);
    let Busy { mut kit, now: began, .. } = busy;
    let mut parents = 0;
    let mut held = [0.0; 2];
    for now in (began..began + 20_000).step_by(20) {
        let recalled = kit.core.leases.iter().find(|(_, lease)| lease.recalled.is_some() && !lease.lends);
        if let Some(number) = recalled.map(|(number, _)| *number) {
            kit.core.on_return(lease(number), LeaseEnd::Idle, &mut kit.effects);
        }
        for number in needed(&kit.pass(now)) {
            let worker = process(1, 1_000 + number as u32);
            kit.core.on_worker(lease(number), worker, &mut kit.effects);
            if kit.core.leases[&number].key.owner == process(1, 100) {
                // Each parent waits for endless children.
                let spec = spec(2.0, SchedulingStrategy::Default);
                let work = Workload::default();
                let children = Demand { class: ClassId(0), spec, want: 4, elsewhere: 0, work, revision: 1 };
                kit.core.on_demand(Millis(now), worker, &code(process(1, 100)), children, &mut kit.effects);
                kit.core.on_blocked(lease(number));
                parents += 1;
            }
        }
        for lease in kit.core.leases.values().filter(|lease| !lease.lends) {
            held[usize::from(lease.key.owner == process(1, 200))] += lease.cpu_demand.of(CPU).units() / 1_000.0;
        }
    }
    assert!(parents < 16 && held.iter().all(|cpus| *cpus > 1.7), "{parents} parents, {held:?} CPUs");
}

#[test]
fn tasks_that_all_block_leave_the_cpus_to_a_lower_priority() {
    let mut busy = Busy::new(4.0);
    busy.join(200, (0, 1), 1.0);
    busy.demand(100, (1, 1), 1.0);
    let mut blocked = 0.0;
    let mut of_other = 0.0;
    for _ in 0..500 {
        let held = busy.run(1);
        blocked = held[0];
        of_other += held[1] / 500.0;
        let own = busy.kit.core.leases.iter().filter(|(_, lease)| lease.key.owner == process(1, 100));
        let own: Vec<_> = own.map(|(number, _)| lease(*number)).collect();
        for lease in own {
            busy.kit.core.on_blocked(lease);
        }
    }
    assert!(blocked < 50.0 && of_other > 1.0, "{blocked} blocked, {of_other} CPUs for the other job");
}

#[test]
fn short_actors_do_not_starve_a_wide_task_with_priority() {
    let mut busy = Busy::new(2.0);
    let manager = ProcessId::manager(NodeId(1));
    let spec = spec(1.0, SchedulingStrategy::Default);
    let actors = Demand { class: ClassId(0), spec, want: 100, elsewhere: 0, work: Workload::default(), revision: 1 };
    busy.kit.core.on_demand(Millis(0), manager, &code(manager), actors, &mut Vec::new());
    busy.kit.pass(0);
    busy.demand(200, (1, 1), 2.0);
    assert!((1..20).any(|step| {
        let oldest = *busy.kit.core.leases.keys().next().unwrap();
        busy.kit.core.on_return(lease(oldest), LeaseEnd::Idle, &mut Vec::new());
        busy.kit.pass(step * 250);
        busy.kit.core.leases.values().any(|lease| lease.key.owner != manager)
    }));
}

/// A blocked parent holds the only GPU, and a higher priority starves its children.
fn with_starved_parent() -> (Busy, LeaseId, ClassSpec) {
    let gpu = |cpus| ResourceSet::new().with(CPU, cpus).with(GPU, 1.0);
    let mut busy = Busy::new(2.0);
    busy.kit.core = LocalSchedulerCore::new(NodeId(1), NodeResources::new(gpu(2.0)));
    let spec = ClassSpec { demand: gpu(1.0), ..ClassSpec::default() };
    let parent = lease(needed(&busy.kit.ask(0, 100, spec.clone(), 1))[0]);
    busy.kit.core.on_worker(parent, process(1, 150), &mut Vec::new());
    busy.kit.core.on_blocked(parent);
    busy.join(200, (1, 1), 1.0);
    busy.join(150, (0, 1), 1.0);
    assert_eq!(busy.run(10), [1.0, 2.0]);
    (busy, parent, spec)
}

#[test]
fn a_blocked_holder_of_a_gpu_inherits_the_priority_of_a_group() {
    let (mut busy, _, spec) = with_starved_parent();
    assert_eq!(busy.kit.core.load(Millis(0), 0, 0).pinned[0].2, ResourceSet::new().with(GPU, 1.0));
    let job = GroupJob { id: JobId(3), share: JobShare { priority: 2, ..JobShare::default() } };
    busy.kit.core.on_group_waits(Millis(busy.now), PlacementGroupId(1), job, spec.demand, Default::default());
    assert!(busy.run(9)[0] > 1.0);
}

// Guarantee on a cluster: A blocked task or actor inherits the priority of a job that lacks its resources. This applies to the tasks
// and new actors of its job, also on other nodes.
// Also tested by `new_actors_inherit_a_priority_one_after_the_other`, `a_placed_demand_gets_one_lease_by_its_inherited_priority`,
// `the_children_of_a_placed_task_inherit_its_priority`, `a_demand_inherits_the_priority_that_another_node_reports`.
#[test]
fn a_blocked_holder_of_a_gpu_inherits_the_priority_of_a_task() {
    let (mut busy, parent, spec) = with_starved_parent();
    busy.wait_for_gpu(spec);
    let [with_parent, other] = busy.run(200);
    assert!(
        with_parent > 1.7 && other > 0.7 && busy.kit.core.leases[&parent.number].recalled.is_some(),
        "{with_parent}, {other}"
    );
}

#[test]
fn short_actors_leave_whole_gpus_to_a_higher_priority() {
    for (of_actor, of_task) in [(1.0, 2.0), (0.5, 2.0), (0.5, 1.0)] {
        let gpus = |units| ResourceSet::new().with(GPU, units);
        let mut kit = Kit { core: LocalSchedulerCore::new(NodeId(1), NodeResources::new(gpus(2.0))), ..kit(0.0) };
        let mut submit = |owner, priority: i32, units| {
            let spec = ClassSpec { demand: gpus(units), ..ClassSpec::default() };
            let work = Workload::default();
            let demand = Demand { class: ClassId(0), spec, want: 100, elsewhere: 0, work, revision: 1 };
            let share = JobShare { priority, ..JobShare::default() };
            let code = JobCode { job: JobId(priority as u32), share, ..code(owner) };
            kit.core.on_demand(Millis(0), owner, &code, demand, &mut Vec::new());
            needed(&kit.pass(0))
        };
        let mut actors = submit(ProcessId::manager(NodeId(1)), 0, of_actor);
        submit(process(1, 1), 1, of_task);
        // They end on the two GPUs in turn.
        actors.sort_by_key(|number| number % 2);
        let mut owners = SortedSet::new();
        for number in actors {
            let worker = process(1, 50 + number as u32);
            kit.core.on_worker(lease(number), worker, &mut Vec::new());
            kit.core.on_return(lease(number), LeaseEnd::Idle, &mut Vec::new());
            let mut granted = needed(&kit.pass(1));
            kit.core.on_vacated(worker);
            granted.extend(needed(&kit.pass(1)));
            owners.extend(granted.iter().map(|number| kit.core.leases[number].key.owner));
        }
        assert_eq!(owners, [process(1, 1)].into());
    }
}

impl Busy {
    /// A job with the highest priority requests the GPU of [`with_starved_parent`].
    fn wait_for_gpu(&mut self, spec: ClassSpec) {
        let owner = process(1, 300);
        let share = JobShare { priority: 2, ..JobShare::default() };
        let demand = Demand { class: ClassId(0), spec, want: 1, elsewhere: 0, work: Workload::default(), revision: 1 };
        let code = JobCode { job: JobId(3), share, ..code(owner) };
        self.kit.core.on_demand(Millis(self.now), owner, &code, demand, &mut Vec::new());
    }

    /// The number of leases of an owner after each of so many passes.
    fn leases_of(&mut self, owner: ProcessId, passes: u64) -> Vec<usize> {
        let count = |_| {
            self.run(1);
            self.kit.core.leases.values().filter(|lease| lease.key.owner == owner).count()
        };
        (0..passes).map(count).collect()
    }
}

#[test]
fn new_actors_inherit_a_priority_one_after_the_other() {
    let (mut busy, _, gpu) = with_starved_parent();
    let manager = ProcessId::manager(NodeId(1));
    let spec = spec(1.0, SchedulingStrategy::Default);
    let actors = Demand { class: ClassId(0), spec, want: 2, elsewhere: 0, work: Workload::default(), revision: 1 };
    // The parent waits for no task.
    busy.kit.core.wanted.remove_owner(process(1, 150));
    busy.kit.core.on_demand(Millis(busy.now), manager, &code(manager), actors, &mut Vec::new());
    assert_eq!(busy.leases_of(manager, 100).last(), Some(&0));
    busy.wait_for_gpu(gpu);
    let actors = busy.leases_of(manager, 100);
    assert_eq!([actors[20], actors[45], actors[99]], [1, 1, 2]);
}

#[test]
fn spilled_demands_pass_an_inherited_priority_on() {
    let spilled = |busy: &mut Busy| {
        busy.now += 2 * REFRESH_MS;
        let of_children = |effect| match effect {
            LocalSchedulerEffect::Spill(demand) if demand.owner == process(1, 150) => Some(demand.inherited_priority),
            _ => None,
        };
        busy.kit.pass(busy.now).into_iter().find_map(of_children)
    };
    let (mut busy, _, gpu) = with_starved_parent();
    busy.kit.core.on_peer(NodeId(2), ResourceSet::new().with(CPU, 1.0));
    let inherited = |hops_left| Some(InheritedPriority { priority: 5, hops_left });
    for (revision, received, sent) in [(1, inherited(0), None), (2, inherited(1), inherited(0))] {
        let demand = SpilledDemand { inherited_priority: received, ..placed(process(2, 1), 1, revision) };
        busy.kit.core.on_place(Millis(busy.now), demand);
        assert_eq!(spilled(&mut busy), Some(sent));
    }
    assert_eq!(spilled(&mut busy), Some(None), "it expires with its demand");
    busy.wait_for_gpu(gpu);
    assert_eq!(spilled(&mut busy), Some(Some(InheritedPriority::new(2))));
}

#[test]
fn a_placed_demand_gets_one_lease_by_its_inherited_priority() {
    let mut busy = Busy::new(4.0);
    let owner = process(2, 1);
    busy.kit.core.on_peer(NodeId(2), ResourceSet::new().with(CPU, 1.0));
    busy.join(200, (1, 1), 1.0);
    for (revision, inherited_priority, leases) in [(1, None, 0), (2, Some(InheritedPriority::new(2)), 1), (3, None, 0)]
    {
        busy.kit.core.on_place(Millis(busy.now), SpilledDemand { inherited_priority, ..placed(owner, 4, revision) });
        assert_eq!(busy.leases_of(owner, 50).last(), Some(&leases));
    }
}

#[test]
fn the_children_of_a_placed_task_inherit_its_priority() {
    let mut busy = Busy::new(2.0);
    let owner = process(2, 1);
    busy.kit.core.on_peer(NodeId(2), ResourceSet::new().with(CPU, 1.0));
    busy.join(200, (1, 1), 1.0);
    let parent = SpilledDemand { inherited_priority: Some(InheritedPriority::new(2)), ..placed(owner, 1, 1) };
    busy.kit.core.on_place(Millis(busy.now), parent);
    busy.run(20);
    let number = *busy.kit.core.leases.iter().find(|(_, lease)| lease.key.owner == owner).unwrap().0;
    busy.kit.core.on_blocked(lease(number));
    busy.demand(150, (0, 1), 1.0);
    assert_eq!(busy.leases_of(process(1, 150), 50).last(), Some(&1));
}
