//! Tests of the leases of one node.

use actinic_actors_base::options::SchedulingStrategy;
use actinic_actors_wire::protocol::{placement_groups::GroupJob, workload::InputBytes, ExecutableHash};
use actinic_gcs::{resources::CPU, JobId, WorkerId};

use super::*;

mod blocked;
mod bundles;
mod competing_jobs;
mod elsewhere;
mod expiry;
mod fair_share;
mod lasting_work;
mod nested;
mod start_failures;

fn process(node: u128, worker: u32) -> ProcessId {
    ProcessId { node: NodeId(node), worker: WorkerId(worker) }
}

fn code(owner: ProcessId) -> JobCode {
    JobCode {
        job: JobId(1),
        exe: ExecutableHash([0; 32]),
        exe_bytes: 1,
        namespace: "default".to_owned(),
        driver: owner,
        cwd: String::new(),
        env: Vec::new(),
        functions: 0,
        share: Default::default(),
    }
}

fn group_job() -> GroupJob {
    GroupJob { id: JobId(1), share: Default::default() }
}

fn spec(cpus: f64, strategy: SchedulingStrategy) -> ClassSpec {
    ClassSpec { demand: ResourceSet::new().with(CPU, cpus), strategy, retriable: true, ..ClassSpec::default() }
}

struct Kit {
    core: LocalSchedulerCore,
    elsewhere: u32,
    work: Workload,
    effects: Vec<LocalSchedulerEffect>,
    revision: u64,
}

fn kit(cpus: f64) -> Kit {
    let resources = NodeResources::new(ResourceSet::new().with(CPU, cpus));
    let core = LocalSchedulerCore::new(NodeId(1), resources);
    Kit { core, elsewhere: 0, work: Workload::default(), effects: Vec::new(), revision: 0 }
}

impl Kit {
    fn demand(&mut self, now: u64, owner: u32, cpus: f64, want: u32) -> Vec<LocalSchedulerEffect> {
        self.ask(now, owner, spec(cpus, SchedulingStrategy::Default), want)
    }

    fn ask(&mut self, now: u64, owner: u32, spec: ClassSpec, want: u32) -> Vec<LocalSchedulerEffect> {
        self.revision += 1;
        let owner = process(1, owner);
        let revision = self.revision;
        let elsewhere = self.elsewhere;
        let work = self.work.clone();
        let demand = Demand { class: ClassId(0), spec, want, elsewhere, work, revision };
        self.core.on_demand(Millis(now), owner, &code(owner), demand, &mut self.effects);
        self.pass(now)
    }

    /// Connects another node with eight CPUs.
    fn peer(&mut self, node: u128) {
        self.core.on_peer(NodeId(node), ResourceSet::new().with(CPU, 8.0));
    }

    fn pass(&mut self, now: u64) -> Vec<LocalSchedulerEffect> {
        self.core.dispatch(Millis(now), &mut self.effects);
        self.core.sanity_check();
        std::mem::take(&mut self.effects)
    }
}

fn needed(effects: &[LocalSchedulerEffect]) -> Vec<u64> {
    let need = |effect: &LocalSchedulerEffect| match effect {
        LocalSchedulerEffect::NeedWorker { lease, .. } => Some(lease.number),
        _ => None,
    };
    effects.iter().filter_map(need).collect()
}

fn lease(number: u64) -> LeaseId {
    LeaseId { node: NodeId(1), number }
}

#[test]
fn leases_never_exceed_the_free_resources() {
    let mut kit = kit(2.0);
    let effects = kit.demand(0, 1, 1.0, 5);
    let needed = needed(&effects);
    assert_eq!(needed.len(), 2);
    kit.core.on_worker(lease(needed[0]), process(1, 50), &mut kit.effects);
    let granted = kit.pass(0);
    assert!(matches!(granted[..], [LocalSchedulerEffect::Grant { worker, .. }] if worker == process(1, 50)));
}

// Guarantee on a cluster: Lent CPUs go first to the tasks of their lender, if these have no worker. So a recursion with demands needs
// about one process for each level and CPU.
#[test]
fn a_lent_cpu_goes_to_the_demand_of_its_lender_first() {
    let mut kit = kit(1.0);
    let first = needed(&kit.demand(0, 1, 1.0, 1))[0];
    kit.core.on_worker(lease(first), process(1, 50), &mut kit.effects);
    kit.demand(0, 2, 1.0, 1);
    kit.demand(1, 50, 1.0, 1);
    kit.core.on_blocked(lease(first));
    let second = needed(&kit.pass(2))[0];
    assert_eq!(kit.core.leases[&second].key.owner, process(1, 50));
}

#[test]
fn two_owners_share_the_resources() {
    let mut kit = kit(4.0);
    kit.demand(0, 1, 1.0, 1);
    let first = needed(&kit.demand(0, 2, 1.0, 10));
    assert_eq!(first.len(), 3);
    kit.core.on_return(lease(first[0]), LeaseEnd::Idle, &mut kit.effects);
    let before = kit.pass(0);
    assert_eq!(needed(&before).len(), 1, "all CPUs while there is no other demand");
    kit.demand(0, 1, 1.0, 10);
    kit.core.on_return(lease(first[1]), LeaseEnd::Idle, &mut kit.effects);
    kit.pass(0);
    let held = |owner| {
        kit.core.wanted.iter().filter(|(key, _)| key.owner == process(1, owner)).map(|(_, wanted)| wanted.held).sum()
    };
    assert_eq!((held(1), held(2)), (2_u32, 2_u32));
}

#[test]
fn a_late_message_is_ignored() {
    let mut kit = kit(1.0);
    kit.demand(0, 1, 1.0, 0);
    let owner = process(1, 1);
    let class = ClassId(0);
    let spec = spec(1.0, SchedulingStrategy::Default);
    let work = Workload::default();
    let late = Demand { class, spec, want: 1, elsewhere: 0, work, revision: 9 };
    let older = Demand { want: 0, revision: 8, ..late.clone() };
    kit.core.on_demand(Millis(0), owner, &code(owner), late, &mut kit.effects);
    kit.core.on_demand(Millis(0), owner, &code(owner), older, &mut kit.effects);
    assert_eq!(needed(&kit.pass(0)).len(), 1);
}

#[test]
fn an_unmet_demand_spills_once_other_nodes_exist() {
    let mut kit = kit(1.0);
    kit.demand(0, 1, 1.0, 3);
    assert_eq!(kit.pass(SPILL_AFTER_MS), []);
    kit.peer(2);
    let effects = kit.pass(SPILL_AFTER_MS);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Spill(spilled)] if spilled.want == 2));
    assert_eq!(kit.pass(SPILL_AFTER_MS + 1), []);
    let again = kit.pass(SPILL_AFTER_MS + REFRESH_MS);
    assert!(matches!(&again[..], [LocalSchedulerEffect::Spill(spilled)] if spilled.want == 2));
    let fewer = kit.demand(SPILL_AFTER_MS + REFRESH_MS, 1, 1.0, 1);
    assert!(matches!(&fewer[..], [LocalSchedulerEffect::Spill(spilled)] if spilled.want == 0));
}

#[test]
fn a_demand_beyond_its_node_spills_at_once() {
    let mut kit = kit(1.0);
    kit.peer(2);
    let effects = kit.demand(0, 1, 4.0, 1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Spill(spilled)] if spilled.want == 1));
    assert!(kit.core.waiting()[0].contains("{CPU: 4}; not on this node"), "{:?}", kit.core.waiting());
}

#[test]
fn a_spread_demand_is_placed_by_the_global_scheduler_only() {
    let mut kit = kit(4.0);
    kit.peer(2);
    let effects = kit.ask(0, 1, spec(1.0, SchedulingStrategy::Spread), 4);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Spill(spilled)] if spilled.want == 4));
}

#[test]
fn hard_affinity_goes_to_its_node_only() {
    let mut kit = kit(4.0);
    kit.peer(2);
    let to = |node, soft| spec(1.0, SchedulingStrategy::NodeAffinity { node: NodeId(node), soft });
    let effects = kit.ask(0, 1, to(2, false), 1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Place(NodeId(2), _)]));
    kit.core.on_declared_dead([NodeId(3)].into());
    let effects = kit.ask(0, 2, to(3, false), 1);
    assert!(matches!(&effects[..], [LocalSchedulerEffect::Infeasible(..)]));
    let effects = kit.ask(0, 3, to(3, true), 1);
    assert_eq!(needed(&effects).len(), 1);
}

// Guarantee on a cluster: A demand that the global scheduler has placed on a node expires unless it is renewed. Then the node grants no
// further leases for it.
// Also tested by `an_expired_demand_with_leases_gets_no_further_ones`.
#[test]
fn a_placed_demand_expires_unless_it_is_renewed() {
    let mut kit = kit(0.0);
    kit.peer(2);
    kit.core.on_place(Millis(0), placed(process(2, 1), 1, 1));
    kit.pass(PLACED_MS_MAX - 1);
    assert_eq!(kit.core.load(Millis(0), 0, 0).waiting, 1);
    kit.pass(PLACED_MS_MAX);
    assert_eq!(kit.core.load(Millis(0), 0, 0).waiting, 0);
}

#[test]
fn an_expired_demand_with_leases_gets_no_further_ones() {
    let mut kit = kit(1.0);
    kit.peer(2);
    kit.core.on_place(Millis(0), placed(process(2, 1), 3, 1));
    let first = needed(&kit.pass(0));
    assert_eq!(first.len(), 1);
    kit.pass(PLACED_MS_MAX);
    kit.core.on_return(lease(first[0]), LeaseEnd::Idle, &mut kit.effects);
    assert!(needed(&kit.pass(PLACED_MS_MAX + 1)).is_empty());
    assert_eq!(kit.core.wanted.iter().count(), 0);
}

#[test]
fn a_resource_shortage_is_reported_once_to_an_owner() {
    let mut kit = kit(2.0);
    let first = needed(&kit.demand(0, 1, 1.0, 2));
    for number in &first {
        kit.core.on_worker(lease(*number), process(1, 50), &mut kit.effects);
    }
    kit.pass(0);
    let owner = process(1, 1);
    let code = code(process(1, 1));
    let other = |kit: &mut Kit, now, want, revision| {
        let spec = ClassSpec { demand: ResourceSet::new().with(CPU, 0.5), ..ClassSpec::default() };
        let class = ClassId(7);
        let work = Workload::default();
        let demand = Demand { class, spec, want, elsewhere: 0, work, revision };
        kit.core.on_demand(Millis(now), owner, &code, demand, &mut kit.effects);
        let short = |effect: &LocalSchedulerEffect| matches!(effect, LocalSchedulerEffect::ResourceShortage(to, ClassId(7), _) if *to == owner);
        kit.pass(now).iter().filter(|effect| short(effect)).count()
    };
    assert_eq!(other(&mut kit, 1, 1, 100), 1);
    assert_eq!(other(&mut kit, 2, 2, 101), 0, "the owner was notified already");
    kit.core.on_return(lease(first[0]), LeaseEnd::Idle, &mut kit.effects);
    assert_eq!(other(&mut kit, 3, 2, 102), 0);
    // An owner without leases on this node has nothing to return.
    kit.demand(4, 2, 1.0, 1);
    assert!(!kit.pass(4).iter().any(|effect| matches!(effect, LocalSchedulerEffect::ResourceShortage(..))));
}

#[test]
fn an_owner_is_notified_of_a_node_too_full_for_its_spread_tasks() {
    let mut kit = kit(1.0);
    kit.peer(2);
    kit.demand(0, 1, 1.0, 1);
    let to_spread = |owner, revision| {
        let mut placed = placed(process(2, owner), 1, revision);
        placed.spec.strategy = SchedulingStrategy::Spread;
        placed
    };
    kit.core.on_place(Millis(0), to_spread(1, 1));
    let owner = process(2, 1);
    let lacking = ResourceSet::new().with(CPU, 1.0);
    assert_eq!(kit.pass(0), [LocalSchedulerEffect::ResourceShortage(owner, ClassId(0), lacking)]);
}

#[test]
fn an_owner_that_returns_a_lease_is_served_last() {
    let mut kit = kit(1.0);
    kit.peer(2);
    // Placed demands: the reduced demand of the first owner arrives later, by way of other nodes.
    kit.core.on_place(Millis(0), placed(process(2, 1), 1, 1));
    let first = needed(&kit.pass(0));
    kit.core.on_place(Millis(1), placed(process(2, 2), 1, 1));
    assert!(needed(&kit.pass(1)).is_empty());
    kit.core.on_return(lease(first[0]), LeaseEnd::Idle, &mut kit.effects);
    let second = needed(&kit.pass(2));
    kit.core.on_worker(lease(second[0]), process(1, 50), &mut kit.effects);
    let granted = kit.pass(2);
    assert!(
        matches!(granted[..], [LocalSchedulerEffect::Grant { owner, .. }] if owner == process(2, 2)),
        "{granted:?}"
    );
}

// Guarantee on a cluster: If a driver or actor waits for a CPU, the node recalls a lease from the owner with the most leases. If that
// lease is not returned within 500 ms, the node recalls another one.
#[test]
fn a_starving_owner_gets_a_lease_of_the_largest_holder() {
    let mut kit = kit(2.0);
    let first = needed(&kit.demand(0, 1, 1.0, 2));
    for number in &first {
        kit.core.on_worker(lease(*number), process(1, 50), &mut kit.effects);
    }
    kit.pass(0);
    kit.demand(0, 2, 1.0, 1);
    let effects = kit.pass(RECALL_AFTER_MS);
    assert!(matches!(effects[..], [LocalSchedulerEffect::Recall(owner, _)] if owner == process(1, 1)));
    assert_eq!(kit.pass(RECALL_AFTER_MS + 1), [], "one recall at a time");
    // The first lease may have a long task.
    let again = RECALL_AFTER_MS + RECALL_AGAIN_MS;
    assert_eq!(kit.pass(actinic_actors_base::placement::starvation::STARVING_MS), []);
    assert_eq!(kit.core.deadline(), Some(Millis(again)));
    assert_eq!(kit.pass(again), [LocalSchedulerEffect::Recall(process(1, 1), lease(first[1]))]);
    assert_eq!(kit.pass(again + RECALL_AGAIN_MS), [], "each lease is recalled once");
    kit.core.on_return(lease(first[1]), LeaseEnd::Idle, &mut kit.effects);
    assert_eq!(needed(&kit.pass(again + RECALL_AGAIN_MS)).len(), 1);
}

#[test]
fn an_ended_owner_has_no_leases_and_no_demands() {
    let mut kit = kit(2.0);
    let first = needed(&kit.demand(0, 1, 1.0, 5));
    kit.core.on_process_died(process(1, 1), &mut kit.effects);
    let effects = kit.pass(0);
    assert_eq!(effects.len(), first.len());
    assert_eq!(kit.core.load(Millis(0), 0, 0).free.of(CPU).units(), 2.0);
}

#[test]
fn the_worker_of_a_lost_owner_is_not_reused() {
    let mut kit = kit(4.0);
    let owner = process(1, 1);
    let worker = |number: u64| process(1, 50 + number as u32);
    let leases = needed(&kit.demand(0, 1, 1.0, 4));
    for number in &leases[..3] {
        kit.core.on_worker(lease(*number), worker(*number), &mut kit.effects);
    }
    kit.pass(0);
    let ended = |number: usize| LocalSchedulerEffect::Ended(lease(leases[number]), LeaseEnd::Idle);
    let abandoned = |number: usize| LocalSchedulerEffect::Ended(lease(leases[number]), LeaseEnd::Abandoned);
    kit.core.on_process_died(worker(leases[0]), &mut kit.effects);
    assert_eq!(std::mem::take(&mut kit.effects), [ended(0)], "the worker itself has ended");
    kit.core.on_return(lease(leases[1]), LeaseEnd::Abandoned, &mut kit.effects);
    assert_eq!(std::mem::take(&mut kit.effects), [abandoned(1)], "the owner has lost the connection to it");
    kit.core.on_process_died(owner, &mut kit.effects);
    assert_eq!(std::mem::take(&mut kit.effects), [abandoned(2), ended(3)], "the last lease has no worker yet");
}

fn placed(owner: ProcessId, want: u32, revision: u64) -> SpilledDemand {
    let spec = spec(1.0, SchedulingStrategy::Default);
    SpilledDemand {
        owner,
        code: code(owner),
        class: ClassId(0),
        spec,
        want,
        elsewhere: 0,
        work: Workload::default(),
        revision,
        inherited_priority: None,
    }
}

#[test]
fn a_late_demand_of_an_ended_owner_is_ignored() {
    let mut kit = kit(2.0);
    kit.peer(2);
    let remote = process(2, 1);
    let local = process(1, 1);
    kit.core.on_process_died(remote, &mut kit.effects);
    kit.core.on_place(Millis(0), placed(remote, 1, 9));
    assert_eq!(kit.pass(0), []);
    kit.core.on_process_died(local, &mut kit.effects);
    assert_eq!(kit.demand(0, 1, 1.0, 1), []);
}

#[test]
fn no_lease_is_granted_to_an_owner_on_a_lost_node() {
    let mut kit = kit(2.0);
    kit.peer(2);
    kit.core.on_peer_died(Millis(0), NodeId(2), &mut kit.effects);
    kit.core.on_place(Millis(0), placed(process(2, 1), 1, 9));
    assert_eq!(kit.pass(0), []);
    kit.peer(2);
    kit.core.on_place(Millis(0), placed(process(2, 1), 1, 10));
    assert_eq!(needed(&kit.pass(0)).len(), 1, "granted after the node has connected again");
}

#[test]
fn an_affinity_demand_is_renewed_and_moves_if_its_node_is_lost() {
    let mut kit = kit(4.0);
    kit.peer(2);
    let to = |node, soft| spec(1.0, SchedulingStrategy::NodeAffinity { node: NodeId(node), soft });
    kit.ask(0, 1, to(2, true), 1);
    kit.ask(0, 2, to(2, false), 1);
    let again = kit.pass(REFRESH_MS);
    assert!(
        matches!(&again[..], [LocalSchedulerEffect::Place(NodeId(2), _), LocalSchedulerEffect::Place(NodeId(2), _)]),
        "{again:?}"
    );
    kit.core.on_peer_died(Millis(REFRESH_MS), NodeId(2), &mut kit.effects);
    let effects = kit.pass(REFRESH_MS + 1);
    assert_eq!(needed(&effects).len(), 1, "the demand with soft affinity");
    let closed_connections = |effects: &[LocalSchedulerEffect]| {
        effects
            .iter()
            .any(|effect| matches!(effect, LocalSchedulerEffect::Infeasible(owner, ..) if *owner == process(1, 2)))
    };
    assert!(!closed_connections(&effects), "the node may only be disconnected");
    assert!(kit.core.deadline().is_some_and(|due| due.0 <= REFRESH_MS + LOST_MS_MAX));
    assert!(closed_connections(&kit.pass(REFRESH_MS + LOST_MS_MAX)));
}

#[test]
fn leases_are_counted_after_a_start_has_failed() {
    let mut kit = kit(2.0);
    let numbers = needed(&kit.demand(0, 1, 1.0, 2));
    kit.core.on_worker(lease(numbers[0]), process(1, 50), &mut kit.effects);
    kit.core.on_no_worker(lease(numbers[1]), "its process ended", &mut kit.effects);
    kit.pass(0);
    assert_eq!(kit.demand(1, 1, 1.0, 1).len(), 0, "the owner already holds one lease");
    kit.core.on_return(lease(numbers[0]), LeaseEnd::Idle, &mut kit.effects);
    assert_eq!(needed(&kit.pass(1)).len(), 1);
}

#[test]
fn demand_changes_are_sent_periodically_and_the_end_at_once() {
    let mut kit = kit(1.0);
    kit.peer(2);
    kit.demand(0, 1, 1.0, 100);
    let spills = |effects: &[LocalSchedulerEffect]| {
        effects.iter().filter(|e| matches!(e, LocalSchedulerEffect::Spill(_))).count()
    };
    let told: usize = (1..=100).map(|now| spills(&kit.demand(SPILL_AFTER_MS + now, 1, 1.0, 200 - now as u32))).sum();
    assert_eq!(told, 1 + 99 / TELL_EVERY_MS as usize);
    assert_eq!(spills(&kit.demand(SPILL_AFTER_MS + 101, 1, 1.0, 1)), 1);
}

#[test]
fn a_demand_without_cpus_has_few_leases_without_a_worker() {
    let mut kit = kit(2.0);
    let first = needed(&kit.demand(0, 1, 0.0, 10_000));
    assert_eq!(first.len() as u64, 2 * AWAITED_MAX);
    assert_eq!(needed(&kit.demand(0, 2, 0.0, 1)).len(), 1, "an equal demand does not wait for it");
    kit.core.on_worker(lease(first[0]), process(1, 50), &mut kit.effects);
    assert_eq!(needed(&kit.pass(0)).len(), 1);
}

#[test]
fn a_long_pause_for_lent_cpus_ends_if_no_lease_continues() {
    let mut loans = CpuLoans::default();
    loans.set_machine_busy(true);
    for lease in 0..100 {
        loans.on_lent(lease, Quantity::ONE);
    }
    loans.on_grant(Millis(0), JobId(1), Quantity::ONE);
    assert_eq!(loans.next_grant(), Millis(STILL_MS));
    loans.on_unblocked(0, Some(Quantity::ONE));
    loans.on_pass(Millis(900));
    assert_eq!(loans.next_grant(), Millis(MOVING_PAUSE_MS_MAX));
}
