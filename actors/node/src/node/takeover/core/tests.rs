//! Tests of takeovers, orphaned leases and waiting requests, in virtual time.

#[path = "../../../../../../tests/support/actor_spec.rs"]
mod actor_spec;

use actinic_gcs::{spec::ActorLocation, JobId, WorkerId};

use super::*;

const EXE: ExecutableHash = ExecutableHash([0; 32]);
const ACTOR: ActorId = ActorId(7);

fn host(node: u128) -> (ProcessId, LeaseId) {
    (ProcessId { node: NodeId(node), worker: WorkerId(1) }, LeaseId { node: NodeId(node), number: 1 })
}

fn actor(manager: u128, host_node: u128) -> ListedActor {
    let namespace = String::new();
    let cwd = String::new();
    let env = Vec::new();
    let driver = host(1).0;
    let code = JobCode {
        job: JobId(1),
        exe: EXE,
        exe_bytes: 1,
        namespace,
        driver,
        cwd,
        env,
        functions: 0,
        share: Default::default(),
    };
    ListedActor { id: ACTOR, manager: NodeId(manager), host: Some(host(host_node)), code }
}

fn row(manager: u128, death: Option<ActorDeath>) -> ActorInfo {
    let mut spec = actor_spec::spec(1, None);
    spec.owner = Some(ActorLocation { node: NodeId(manager), worker: WorkerId(0) });
    let state = if death.is_some() { ActorState::Dead } else { ActorState::Alive };
    ActorInfo { spec, state, incarnation: 0, location: None, death, since: Millis(0) }
}

/// Starts the next pass at its deadline.
fn begin(core: &mut TakeoverCore) -> Pass {
    core.begin_pass(core.deadline().unwrap()).unwrap()
}

fn answer_list(core: &mut TakeoverCore, actors: &[ListedActor], alive: &[u128]) -> Vec<TakeoverEffect> {
    let alive: Vec<_> = alive.iter().copied().map(NodeId).collect();
    let mut effects = Vec::new();
    core.on_list(actors, &alive, &mut effects);
    core.end_pass(Millis(0));
    effects
}

/// A whole pass with a list. Returns the effects, and whether another pass follows.
fn list(core: &mut TakeoverCore, actors: &[ListedActor], alive: &[u128]) -> (Vec<TakeoverEffect>, bool) {
    core.on_nodes_changed();
    assert!(begin(core).lists);
    (answer_list(core, actors, alive), core.deadline().is_some())
}

#[test]
fn exactly_one_node_takes_over_and_prefers_the_host() {
    let successors = |host_node| -> Vec<u128> {
        let takes = |node: &u128| {
            let mut core = TakeoverCore::new(NodeId(*node));
            list(&mut core, &[actor(1, host_node)], &[2, 3, 4]);
            begin(&mut core).takeovers == [(ACTOR, NodeId(1))]
        };
        (2..=4).filter(takes).collect()
    };
    assert_eq!((successors(2), successors(4), successors(1).len()), (vec![2], vec![4], 1));
}

#[test]
fn a_failed_pass_is_repeated_after_a_pause() {
    let mut core = TakeoverCore::new(NodeId(2));
    list(&mut core, &[actor(1, 2)], &[2]);
    let failed = core.begin_pass(Millis(0)).expect("a takeover starts at once");
    assert_eq!(core.deadline(), None);
    core.end_pass(Millis(5));
    assert_eq!(core.begin_pass(Millis(4 + PAUSE_MS)), None);
    assert_eq!(core.begin_pass(Millis(5 + PAUSE_MS)), Some(failed));
    core.on_settled(ACTOR);
    answer_list(&mut core, &[actor(2, 2)], &[2]);
    assert_eq!(core.deadline(), None);
}

#[test]
fn an_orphaned_lease_ends_when_its_record_names_another() {
    let mut core = TakeoverCore::new(NodeId(4));
    let alive = [1, 2, 3, 4];
    let (worker, lease) = host(4);
    assert!(matches!(list(&mut core, &[actor(1, 4)], &alive).0[..], [TakeoverEffect::Keep(_)]));
    core.on_orphaned(lease, worker);
    assert_eq!(list(&mut core, &[actor(1, 4)], &alive), (vec![], true));
    assert_eq!(list(&mut core, &[actor(1, 2)], &alive), (vec![TakeoverEffect::Abandon(worker, lease)], false));
    core.on_orphaned(lease, worker);
    assert_eq!(list(&mut core, &[actor(4, 4)], &alive), (vec![], false), "this node has taken it over");
}

#[test]
fn a_list_does_not_end_a_lease_that_was_orphaned_later() {
    let mut core = TakeoverCore::new(NodeId(4));
    let (worker, lease) = host(4);
    core.on_nodes_changed();
    begin(&mut core);
    core.on_orphaned(lease, worker);
    assert_eq!(answer_list(&mut core, &[], &[4]), []);
    assert_eq!(list(&mut core, &[], &[4]).0, [TakeoverEffect::Abandon(worker, lease)]);
}

#[test]
fn every_node_keeps_each_executable_once() {
    let mut core = TakeoverCore::new(NodeId(2));
    let actors = [actor(1, 1), actor(1, 2)];
    assert!(matches!(list(&mut core, &actors, &[1, 3, 4, 2]).0[..], [TakeoverEffect::Keep(_)]));
    assert_eq!(list(&mut core, &actors[..1], &[1, 3, 4, 2]).0, []);
    assert_eq!(list(&mut core, &[], &[1, 3, 4, 2]).0, [TakeoverEffect::Release(EXE)]);
}

#[test]
fn the_pause_grows_with_the_length_of_the_list() {
    let mut core = TakeoverCore::new(NodeId(1));
    let actors = (0..10_000).map(|_| actor(1, 1)).collect::<Vec<_>>();
    list(&mut core, &actors, &[1]);
    core.on_actors_changed(&[NodeId(1)]);
    assert_eq!(core.deadline(), Some(Millis(1_000)));
}

#[test]
fn requests_wait_for_a_connected_managing_node() {
    let mut core = TakeoverCore::new(NodeId(3));
    let from = host(3).0;
    let mut effects = Vec::new();
    core.on_request(Millis(0), from, ACTOR, ActorRequest::Watch(ACTOR));
    assert_eq!(begin(&mut core).rows, [ACTOR]);
    for found in [None, Some(row(1, None)), Some(row(2, None))] {
        assert_eq!(effects, []);
        core.on_row(Millis(0), ACTOR, found.as_ref(), |node| node == NodeId(2), &mut effects);
    }
    assert_eq!(effects, [TakeoverEffect::Forward { to: NodeId(2), from, request: ActorRequest::Watch(ACTOR) }]);
}

#[test]
fn a_kill_reaches_the_manager_although_the_row_is_dead() {
    let mut core = TakeoverCore::new(NodeId(3));
    let from = host(3).0;
    let mut effects = Vec::new();
    let end = || ActorRequest::End { actor: ACTOR, reason: String::new(), drain: false };
    core.on_request(Millis(0), from, ACTOR, end());
    core.on_row(Millis(0), ACTOR, Some(&row(2, Some(ActorDeath::Killed))), |_| true, &mut effects);
    let told = TakeoverEffect::Tell(from, ACTOR, dead(Some(&ActorDeath::Killed)));
    assert_eq!(effects, [TakeoverEffect::Forward { to: NodeId(2), from, request: end() }, told]);
}
