//! Tests of the reservation that precedes a move.

use super::*;

const ACTOR: ActorId = ActorId(1);
const TARGET: LeaseId = LeaseId { node: THERE, number: 9 };

/// An actor with a GPU on a drained node, after the grant of its target. Returns its lease, too.
fn reserved() -> (World, LeaseId) {
    let mut world = World::new();
    world.make_with(1, Some(0), ResourceSet::new().with(GPU, 1.0));
    let lease = world.grant(1)[0];
    world.core.on_up(ACTOR, lease, &mut Vec::new());
    world.take();
    world.core.on_vacate(Millis(0), lease, &mut world.effects);
    let effects = world.take();
    let [ActorManagerEffect::Demand(_, demand), ActorManagerEffect::Stays(..), ActorManagerEffect::Notify(..)] =
        &effects[..]
    else {
        panic!("the callers must not pause yet: {effects:?}")
    };
    world.core.on_granted(demand.class, TARGET, process(THERE, 1), Endpoints::default(), vec![0], &mut Vec::new());
    (world, lease)
}

/// The same actor after its state has left the node.
fn moved() -> World {
    let (mut world, lease) = reserved();
    world.core.on_vacate(Millis(100), lease, &mut world.effects);
    let [ActorStatus::Moving { round, .. }] = statuses_for(&world.take(), owner())[..] else { panic!("no pause") };
    world.core.on_paused(ACTOR, round, owner(), &mut world.effects);
    world.core.on_state_saved(Millis(100), (ACTOR, round), process(HERE, 1), Ok(Bytes::new()), &mut world.effects);
    world
}

// Guarantee: An actor with resources or labels keeps running until another node has reserved a worker for it.
// Also tested by `a_reservation_ends_with_its_move`.
#[test]
fn an_actor_moves_only_to_a_reserved_host() {
    let mut world = moved();
    world.core.on_up(ACTOR, TARGET, &mut world.effects);
    let is_hosted = |effect: &_| matches!(effect, ActorManagerEffect::Host(_, hosted) if hosted.lease == TARGET);
    assert!(world.take().iter().any(is_hosted) && !world.core.waits_for_time());
}

#[test]
fn a_reservation_ends_with_its_move() {
    let ends: [fn(&mut ActorManagerCore, &mut Vec<ActorManagerEffect>); 5] = [
        |core, effects| core.on_time(Millis(5_000), effects),
        |core, effects| core.on_end(ACTOR, "killed", false, effects),
        |core, effects| core.on_process_died(Millis(0), process(HERE, 1), "lost", effects),
        |core, effects| core.on_node_died(Millis(0), THERE, "lost", effects),
        |core, effects| core.on_vacate(Millis(0), TARGET, effects),
    ];
    for end in ends {
        let (mut world, _) = reserved();
        end(&mut world.core, &mut world.effects);
        assert!(world.take().contains(&ActorManagerEffect::Return(TARGET)) && !world.core.waits_for_time());
    }
}

#[test]
fn a_restart_during_a_move_waits_for_the_moved_state() {
    let failure = actinic_actors_wire::protocol::Failure { origin: ActorId(2), life: 0 };
    for (request, notice) in [
        (ActorRequest::Restart(ACTOR, String::new()), ActorNotice::Crash(String::new())),
        (
            ActorRequest::Supervise(ACTOR, actinic_actors_wire::protocol::SupervisorCommand::Stop),
            ActorNotice::Stop(ACTOR),
        ),
        (ActorRequest::LinkFailed(ACTOR, failure), ActorNotice::Stop(failure.origin)),
    ] {
        let mut world = moved();
        world.take();
        world.core.on_request(Millis(100), owner(), request, || None, &mut world.effects);
        assert_eq!(world.take(), []);
        world.core.on_up(ACTOR, TARGET, &mut world.effects);
        assert!(world.take().contains(&ActorManagerEffect::Notify(process(THERE, 1), ACTOR, notice)));
    }
}

#[test]
fn the_host_resumes_its_timers_after_a_late_state() {
    let (mut world, lease) = reserved();
    world.core.on_vacate(Millis(100), lease, &mut world.effects);
    let [ActorStatus::Moving { round, .. }] = statuses_for(&world.take(), owner())[..] else { panic!("no pause") };
    world.core.on_paused(ACTOR, round, owner(), &mut Vec::new());
    world.core.on_time(Millis(1_100), &mut Vec::new());
    world.core.on_state_saved(Millis(1_200), (ACTOR, round), process(HERE, 1), Ok(Bytes::new()), &mut world.effects);
    assert_eq!(world.take(), [ActorManagerEffect::Notify(process(HERE, 1), ACTOR, ActorNotice::Stay { round })]);
}
