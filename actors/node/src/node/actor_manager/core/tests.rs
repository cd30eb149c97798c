//! Tests of placement and restarts, with simulated nodes and hosts.

use actinic_gcs::{
    resources::{CPU, GPU},
    spec::{ActorSpec, Limit},
    FunctionId, JobId, ResourceSet, TaskId, WorkerId,
};

use actinic_actors_base::{
    options::{ActorOptions, RestartOptions},
    supervision::Backoff,
};
use actinic_actors_wire::{
    net::frame::FRAME_BYTES_MAX,
    protocol::{
        ExecutableHash, NodeToWorker, SavedAnswer, StateUpdate, WireValue, ANSWERS_BYTES_MAX, ANSWERS_MAX,
        VALUES_BYTES_MAX,
    },
};
use bytes::Bytes;

use super::*;

mod detached;
mod moves;

const HERE: NodeId = NodeId(1);
const THERE: NodeId = NodeId(2);

fn process(node: NodeId, worker: u32) -> ProcessId {
    ProcessId { node, worker: WorkerId(worker) }
}

fn owner() -> ProcessId {
    process(HERE, 7)
}

fn code() -> JobCode {
    JobCode {
        job: JobId(1),
        exe: ExecutableHash([0; 32]),
        exe_bytes: 1,
        namespace: "default".to_owned(),
        driver: owner(),
        cwd: String::new(),
        env: Vec::new(),
        functions: 0,
        share: Default::default(),
    }
}

fn new(id: u128, max_restarts: Option<u32>) -> NewActor {
    let spec = ActorSpec {
        id: ActorId(id),
        class: FunctionId(1),
        class_name: "C".into(),
        creation_task: TaskId(id),
        name: None,
        namespace: "default".into(),
        lifetime: Lifetime::Job(JobId(1)),
        max_restarts: Limit::Unlimited,
        max_task_retries: Limit::AtMost(0),
        max_concurrency: 1,
        max_pending_calls: Limit::Unlimited,
        overflow: Default::default(),
        checkpoint_every: None,
        resources: ResourceSet::new(),
        owner: None,
    };
    let options = ActorOptions {
        restarts: RestartOptions { max: max_restarts, backoff: Backoff::NONE, ..RestartOptions::default() },
        ..ActorOptions::default()
    };
    NewActor { spec, owner: owner(), parent: TaskId(0), options, is_movable: true }
}

struct World {
    core: ActorManagerCore,
    effects: Vec<ActorManagerEffect>,
    leases: u64,
}

impl World {
    fn new() -> Self {
        Self { core: ActorManagerCore::new(HERE), effects: Vec::new(), leases: 0 }
    }

    fn make(&mut self, id: u128, max_restarts: Option<u32>) {
        self.make_with(id, max_restarts, ResourceSet::new());
    }

    fn make_with(&mut self, id: u128, max_restarts: Option<u32>, resources: ResourceSet) {
        let mut new = new(id, max_restarts);
        new.spec.resources = resources;
        self.core.on_declare(owner(), new, code(), &mut self.effects);
        self.core.on_construct(ActorId(id), Vec::new(), &mut self.effects);
        self.core.place(Millis(0), &mut self.effects);
    }

    fn take(&mut self) -> Vec<ActorManagerEffect> {
        self.core.sanity_check();
        std::mem::take(&mut self.effects)
    }

    /// Grants all demands on workers with this number, on the requested node or on this one.
    fn grant(&mut self, worker: u32) -> Vec<LeaseId> {
        let wanted: Vec<Demand> = self
            .take()
            .into_iter()
            .filter_map(|effect| match effect {
                ActorManagerEffect::Demand(_, demand) if demand.want > 0 => Some(demand),
                _ => None,
            })
            .collect();
        let mut granted = Vec::new();
        for demand in wanted {
            let node = match demand.spec.strategy {
                SchedulingStrategy::NodeAffinity { node, .. } => node,
                _ => HERE,
            };
            self.leases += 1;
            let lease = LeaseId { node, number: self.leases };
            let host = process(node, worker);
            self.core.on_granted(demand.class, lease, host, Endpoints::default(), Vec::new(), &mut self.effects);
            granted.push(lease);
        }
        granted
    }
}

fn statuses_for(effects: &[ActorManagerEffect], to: ProcessId) -> Vec<ActorStatus> {
    let request = |effect: &ActorManagerEffect| match effect {
        ActorManagerEffect::Tell(told, _, place) if *told == to => Some(place.clone()),
        _ => None,
    };
    effects.iter().filter_map(request).collect()
}

#[test]
fn an_actor_gets_its_own_lease_and_its_watchers_a_notice() {
    let mut world = World::new();
    world.core.on_watch(Millis(0), ActorId(1), process(THERE, 3), &mut world.effects);
    assert!(world.take().is_empty(), "no message before the actor runs");
    world.make(1, Some(0));
    let leases = world.grant(5);
    assert!(world
        .take()
        .iter()
        .any(|effect| matches!(effect, ActorManagerEffect::Host(host, _) if host.worker.0 == 5)));
    world.core.on_up(ActorId(1), leases[0], &mut world.effects);
    let effects = world.take();
    for watcher in [owner(), process(THERE, 3)] {
        assert!(matches!(&statuses_for(&effects, watcher)[..], [ActorStatus::Alive { .. }]), "{effects:?}");
    }
}

#[test]
fn light_actors_are_spread_over_the_nodes() {
    let mut world = World::new();
    world.core.on_node(THERE);
    for id in 1..=10 {
        world.make(id, Some(0));
    }
    let leases = world.grant(5);
    assert_eq!(leases.iter().filter(|lease| lease.node == HERE).count(), 5);
}

// Guarantee on a cluster: Actors that wait for resources delay no actor with other requirements.
#[test]
fn actors_that_no_node_can_serve_delay_no_others() {
    let mut world = World::new();
    let one = |name| ResourceSet::new().with(name, 1.0);
    let count = PLACING_MAX as u128 + 100;
    for id in 1..=count {
        world.make_with(id, Some(0), one(GPU));
    }
    world.make_with(count + 1, Some(0), one(CPU));
    world.make(count + 2, Some(0));
    let demands: Vec<ResourceSet> = world
        .take()
        .into_iter()
        .filter_map(|effect| match effect {
            ActorManagerEffect::Demand(_, demand) => Some(demand.spec.demand),
            _ => None,
        })
        .collect();
    assert_eq!(demands.iter().filter(|demand| **demand == one(GPU)).count(), PLACING_MAX, "equal actors share a limit");
    assert_eq!(demands[PLACING_MAX..], [one(CPU), ResourceSet::new()]);
}

#[test]
fn a_lost_worker_uses_up_one_restart() {
    let mut world = World::new();
    world.make(1, Some(1));
    world.grant(5);
    world.take();
    world.core.on_process_died(Millis(10), process(HERE, 5), "killed", &mut world.effects);
    assert!(matches!(&statuses_for(&world.take(), owner())[..], [ActorStatus::Unavailable { .. }]));
    world.core.on_time(Millis(20), &mut world.effects);
    let again = world.grant(6);
    assert_eq!(again.len(), 1);
    world.core.on_up(ActorId(1), again[0], &mut world.effects);
    world.take();
    world.core.on_process_died(Millis(30), process(HERE, 6), "killed", &mut world.effects);
    let effects = world.take();
    assert!(matches!(&statuses_for(&effects, owner())[..], [ActorStatus::Dead { .. }]), "{effects:?}");
    assert!(world.core.is_empty());
    world.core.on_watch(Millis(40), ActorId(1), owner(), &mut world.effects);
    assert!(matches!(&statuses_for(&world.take(), owner())[..], [ActorStatus::Dead { .. }]), "its death is remembered");
}

#[test]
fn an_actor_restarts_from_a_checkpoint_of_any_size() {
    let mut world = World::new();
    world.make(1, None);
    let lease = world.grant(5)[0];
    world.take();
    let state = Bytes::from(vec![7; 1 << 20]);
    world.core.on_checkpoint(
        ActorId(1),
        (owner(), lease),
        (1, vec![StateUpdate::Checkpoint(state.clone())]),
        Default::default(),
        &mut world.effects,
    );
    world.core.on_process_died(Millis(10), process(HERE, 5), "killed", &mut world.effects);
    world.core.on_time(Millis(20), &mut world.effects);
    world.grant(6);
    let restarted = world.take().into_iter().find_map(|effect| match effect {
        ActorManagerEffect::Host(_, hosted) => Some(hosted.checkpoint),
        _ => None,
    });
    assert_eq!(restarted, Some(Some(state)));
}

#[test]
fn a_checkpoint_can_exceed_the_frames_of_calls() {
    let mut world = World::new();
    world.core.on_declare(owner(), new(1, None), code(), &mut world.effects);
    let value = WireValue { meta: Bytes::from(vec![1; 1 << 20]), ..WireValue::default() };
    world.core.on_construct(ActorId(1), vec![WireArg::Value(value)], &mut world.effects);
    world.core.place(Millis(0), &mut world.effects);
    let lease = world.grant(5)[0];
    let largest = Bytes::from(vec![7; FRAME_BYTES_MAX]);
    for state in [Bytes::from(vec![8; VALUES_BYTES_MAX]), largest.clone()] {
        world.core.on_checkpoint(
            ActorId(1),
            (owner(), lease),
            (1, vec![StateUpdate::Checkpoint(state)]),
            Default::default(),
            &mut world.effects,
        );
    }
    world.core.on_process_died(Millis(10), process(HERE, 5), "killed", &mut world.effects);
    world.core.on_time(Millis(20), &mut world.effects);
    world.grant(6);
    let hosted = world.take().into_iter().find_map(|effect| match effect {
        ActorManagerEffect::Host(_, hosted) => Some(hosted),
        _ => None,
    });
    let hosted = hosted.expect("the actor restarts");
    assert!(hosted.checkpoint.as_ref() == Some(&largest));
    assert!(
        rmp_serde::to_vec(&NodeToWorker::Host(hosted)).unwrap().len()
            <= actinic_actors_wire::net::frame::NODE_FRAME_BYTES_MAX
    );
}

#[test]
fn watchers_receive_the_failure_of_a_constructor_until_it_succeeds() {
    let mut world = World::new();
    world.make(1, None);
    let lease = world.grant(5)[0];
    world.take();
    let failed = ActorStatus::Unavailable { reason: "no database".to_owned() };
    world.core.on_constructor_failed(ActorId(1), lease, "no database".to_owned(), &mut world.effects);
    let mut statuses = statuses_for(&world.take(), owner());
    world.core.on_watch(Millis(0), ActorId(1), process(THERE, 3), &mut world.effects);
    statuses.extend(statuses_for(&world.take(), process(THERE, 3)));
    assert_eq!(statuses, [failed.clone(), failed]);
    world.core.on_up(ActorId(1), lease, &mut world.effects);
    world.take();
    world.core.on_constructor_failed(ActorId(1), lease, "no database".to_owned(), &mut world.effects);
    assert!(world.take().is_empty(), "calls wait in the worker");
}

#[test]
fn a_stopped_actor_ends_at_the_next_failure_of_its_constructor() {
    let mut world = World::new();
    world.make(1, None);
    let lease = world.grant(5)[0];
    world.core.on_stopping(ActorId(1));
    world.take();
    world.core.on_constructor_failed(ActorId(1), lease, "no database".to_owned(), &mut world.effects);
    assert!(matches!(&statuses_for(&world.take(), owner())[..], [ActorStatus::Dead { exit: Exit::Failed(_), .. }]));
}

#[test]
fn restarts_within_the_worker_count_as_well() {
    let mut world = World::new();
    world.make(1, Some(1));
    let lease = world.grant(5)[0];
    world.core.on_restarting(Millis(5), ActorId(1), lease, &mut world.effects);
    world.core.on_process_died(Millis(10), process(HERE, 5), "killed", &mut world.effects);
    assert!(matches!(&statuses_for(&world.take(), owner())[..], [ActorStatus::Dead { .. }]));
}

// Guarantee: If a constructor ends its worker, each restart waits longer, as after other failures.
#[test]
fn the_back_off_grows_if_a_constructor_ends_its_worker() {
    let mut world = World::new();
    let mut new = new(1, None);
    new.options.restarts.backoff = Backoff::default();
    world.core.on_declare(owner(), new, code(), &mut world.effects);
    world.core.on_construct(ActorId(1), Vec::new(), &mut world.effects);
    world.core.place(Millis(0), &mut world.effects);
    let mut lost_at = 0;
    for _ in 0..12 {
        assert_eq!(world.grant(5).len(), 1);
        lost_at += 100;
        world.core.on_process_died(Millis(lost_at), process(HERE, 5), "it aborted", &mut world.effects);
        world.take();
        world.core.on_time(Millis(lost_at + 500), &mut world.effects);
        if !world.effects.iter().any(|effect| matches!(effect, ActorManagerEffect::Demand(..))) {
            return;
        }
    }
    panic!("the actor always restarts within half a second");
}

#[test]
fn messages_of_a_former_worker_are_ignored() {
    let mut world = World::new();
    world.make(1, None);
    let former = world.grant(5)[0];
    world.core.on_process_died(Millis(10), process(HERE, 5), "killed", &mut world.effects);
    world.core.on_time(Millis(20), &mut world.effects);
    world.grant(6);
    world.take();
    world.core.on_down(ActorId(1), former, ("late", None), Exit::Killed, &mut world.effects);
    world.core.on_up(ActorId(1), former, &mut world.effects);
    assert!(world.take().is_empty());
}

#[test]
fn an_actor_ends_with_its_owner_and_returns_its_lease() {
    let mut world = World::new();
    world.make(1, None);
    let lease = world.grant(5)[0];
    world.take();
    world.core.on_process_died(Millis(10), owner(), "it ended", &mut world.effects);
    assert!(world.take().contains(&ActorManagerEffect::Return(lease)));
    assert!(world.core.is_empty());
}

#[test]
fn a_late_actor_of_an_ended_owner_ends_at_once() {
    let mut world = World::new();
    world.core.on_process_died(Millis(0), owner(), "it ended", &mut world.effects);
    world.make(1, None);
    assert!(world.core.is_empty());
    assert!(world.take().iter().any(|effect| matches!(effect, ActorManagerEffect::Step(_, _, ActorStep::Dead(_)))));
}

#[test]
fn a_killed_actor_cancels_its_demand() {
    let mut world = World::new();
    world.make(1, None);
    world.take();
    world.core.on_end(ActorId(1), "it was killed", false, &mut world.effects);
    let effects = world.take();
    assert!(effects.iter().any(|effect| matches!(effect, ActorManagerEffect::Demand(_, demand) if demand.want == 0)));
}

#[test]
fn the_executable_of_a_detached_actor_is_kept_until_its_end() {
    let mut world = World::new();
    let mut detached = new(1, Some(0));
    detached.spec.lifetime = Lifetime::Detached;
    // A repeated declaration changes nothing.
    for _ in 0..2 {
        world.core.on_declare(owner(), detached.clone(), code(), &mut world.effects);
    }
    let keeps = world.take().into_iter().filter(|effect| matches!(effect, ActorManagerEffect::Keep(_)));
    assert_eq!(keeps.count(), 1);
    world.core.on_end(ActorId(1), "it was killed", false, &mut world.effects);
    assert!(world.take().contains(&ActorManagerEffect::Release(code().exe)));
}

#[test]
fn an_unrequested_lease_is_returned() {
    let mut world = World::new();
    let lease = LeaseId { node: HERE, number: 9 };
    world.core.on_granted(ClassId(4), lease, process(HERE, 5), Endpoints::default(), Vec::new(), &mut world.effects);
    assert_eq!(world.take(), [ActorManagerEffect::Return(lease)]);
}

#[test]
fn a_request_for_an_undeclared_actor_times_out() {
    let mut world = World::new();
    world.core.on_watch(Millis(0), ActorId(1), owner(), &mut world.effects);
    assert!(world.core.waits_for_time());
    world.core.on_time(Millis(UNKNOWN_MS_MAX), &mut world.effects);
    let statuses = statuses_for(&world.take(), owner());
    assert!(matches!(&statuses[..], [ActorStatus::Dead { cause: Some(KnownCause::ForgottenExit), .. }]));
}

#[test]
fn an_actor_moves_if_its_node_is_lost_during_placement() {
    let mut world = World::new();
    world.core.on_node(THERE);
    world.make(1, None);
    world.make(2, None);
    let strategies = |effects: &[ActorManagerEffect]| -> Vec<NodeId> {
        let on = |effect: &ActorManagerEffect| match effect {
            ActorManagerEffect::Demand(_, demand) => match demand.spec.strategy {
                SchedulingStrategy::NodeAffinity { node, .. } => Some(node),
                _ => None,
            },
            _ => None,
        };
        effects.iter().filter_map(on).collect()
    };
    assert_eq!(strategies(&world.take()), [HERE, THERE]);
    world.core.on_node_died(Millis(1), THERE, "cut", &mut world.effects);
    world.core.on_time(Millis(RETELL_MS), &mut world.effects);
    assert!(strategies(&world.take()).iter().all(|node| *node == HERE));
}

#[test]
fn an_actor_with_a_revoked_lease_ends_without_restart() {
    let mut world = World::new();
    world.make(1, None);
    let lease = world.grant(5)[0];
    world.core.on_up(ActorId(1), lease, &mut world.effects);
    world.take();
    world.core.on_recalled(lease, &mut world.effects);
    let effects = world.take();
    assert!(effects.contains(&ActorManagerEffect::Return(lease)), "{effects:?}");
    let end = |effect: &ActorManagerEffect| matches!(effect, ActorManagerEffect::End { reason, drain: false, .. } if reason.contains("placement group"));
    assert!(effects.iter().any(end), "{effects:?}");
    assert!(matches!(&statuses_for(&effects, owner())[..], [ActorStatus::Dead { .. }]));
    assert!(world.core.is_empty());
}

#[test]
fn a_process_that_ends_concerns_only_its_actors() {
    const COUNT: u128 = 10_000;
    let mut world = World::new();
    for id in 1..=COUNT {
        world.make(id, Some(0));
    }
    world.core.on_watch(Millis(0), ActorId(5), process(THERE, 1), &mut world.effects);
    world.take();
    for worker in 1..10_000 {
        world.core.on_process_died(Millis(0), process(THERE, worker), "it ended", &mut world.effects);
    }
    assert!(world.take().is_empty());
    world.core.on_process_died(Millis(0), owner(), "it ended", &mut world.effects);
    world.take();
    assert!(world.core.is_empty());
}

#[test]
fn a_detached_actor_without_arguments_ends_with_its_creator() {
    let mut world = World::new();
    let mut detached = new(1, Some(0));
    detached.spec.lifetime = Lifetime::Detached;
    detached.owner = ProcessId::manager(HERE);
    world.core.on_declare(process(THERE, 9), detached, code(), &mut world.effects);
    world.take();
    world.core.on_process_died(Millis(0), process(THERE, 9), "it was killed", &mut world.effects);
    assert!(world.core.is_empty());
    assert!(world.take().iter().any(|effect| matches!(effect, ActorManagerEffect::Step(_, _, ActorStep::Dead(_)))));
}

#[test]
fn a_dead_actor_leaves_the_control_store_when_it_is_no_longer_remembered() {
    let mut world = World::new();
    for id in 1..=DEAD_MAX as u128 + 1 {
        world.make(id, Some(0));
        world.core.on_end(ActorId(id), "it was killed", false, &mut world.effects);
        let forgotten = world.take().into_iter().any(|effect| effect == ActorManagerEffect::Forget(ActorId(1)));
        assert_eq!(forgotten, id > DEAD_MAX as u128);
    }
}

#[test]
fn the_creator_of_an_actor_learns_that_no_node_can_take_it() {
    let mut world = World::new();
    world.make_with(1, Some(0), ResourceSet::new().with(GPU, 1.0));
    let effects = world.take();
    let demand = effects.iter().find_map(|effect| match effect {
        ActorManagerEffect::Demand(_, demand) => Some(demand.class),
        _ => None,
    });
    world.core.on_unschedulable(demand.unwrap(), "no GPU".to_owned(), &mut world.effects);
    assert_eq!(world.take(), [ActorManagerEffect::Warn(owner(), ActorId(1), "no GPU".to_owned())]);
    world.core.on_time(Millis(RETELL_MS), &mut world.effects);
    world.grant(5);
    assert_eq!(statuses_for(&world.take(), owner()), [ActorStatus::Pending], "the warning no longer holds");
}

#[test]
fn the_next_host_gets_the_results_of_the_latest_calls() {
    let mut world = World::new();
    world.make(1, None);
    let lease = world.grant(5)[0];
    world.take();
    let answer = |call: u128| SavedAnswer { call: TaskId(call), outcomes: Bytes::from(vec![0; 1_000]), stamp: None };
    for call in 0..5_000_u64 {
        let state = (call + 1, vec![StateUpdate::Checkpoint(Bytes::from_static(b"state"))]);
        world.core.on_checkpoint(
            ActorId(1),
            (owner(), lease),
            state,
            [answer(call.into())].into_iter().collect(),
            &mut world.effects,
        );
    }
    let saved = world.take().into_iter().filter(|effect| matches!(effect, ActorManagerEffect::Saved { .. }));
    assert_eq!(saved.count(), 5_000, "the host learns of each checkpoint");
    world.core.on_process_died(Millis(10), process(HERE, 5), "killed", &mut world.effects);
    world.core.on_time(Millis(20), &mut world.effects);
    world.grant(6);
    let answers = world.take().into_iter().find_map(|effect| match effect {
        ActorManagerEffect::Host(_, hosted) => Some(hosted.answers),
        _ => None,
    });
    let answers = answers.unwrap();
    assert_eq!(answers.iter().next_back(), Some(&answer(4_999)));
    assert!(answers.iter().len() == ANSWERS_MAX && answers.bytes() <= ANSWERS_BYTES_MAX);
}

#[test]
fn actors_without_demands_are_spread_on_request_too() {
    let mut world = World::new();
    world.core.on_node(THERE);
    for id in 1..=2 {
        let mut actor = new(id, None);
        actor.options.strategy = SchedulingStrategy::Spread;
        world.core.on_declare(owner(), actor, code(), &mut world.effects);
        world.core.on_construct(ActorId(id), Vec::new(), &mut world.effects);
    }
    world.core.place(Millis(0), &mut world.effects);
    assert_eq!(world.grant(1).iter().map(|lease| lease.node).collect::<Vec<_>>(), [HERE, THERE]);
}
