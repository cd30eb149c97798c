//! Tests of the pending actor states against the tables.

use actinic_gcs::{
    spec::{ActorDeath, ActorState},
    tables::HistoryRead,
    NodeId,
};
use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::gcs::client::actor_states::{ActorTransition, PendingActorStates, DEAD_LEN_MAX};

fn happening(kind: u8) -> ActorTransition {
    match kind {
        0 => ActorTransition::Pending,
        1 | 2 => ActorTransition::Alive,
        3 | 4 => ActorTransition::Restarting,
        5 => ActorTransition::Checkpoint(u64::from(kind), Bytes::from_static(b"state")),
        _ => ActorTransition::Dead(ActorDeath::Killed),
    }
}

proptest! {
    #[test]
    fn actor_states_written_at_any_time_agree_with_the_tables(
        events in proptest::collection::vec((0..3_u64, 0..7_u8, 0..5_u8), 0..60),
    ) {
        let mut tables = Tables::new();
        let mut ledger = PendingActorStates::new(NodeId(1));
        let mut writes = Vec::new();
        let named = spec(1, Some("named"));
        tables.register(&named);
        ledger.add_registered(&named);
        ledger.add(Box::new(spec(0, None)));
        ledger.add(Box::new(spec(2, None)));
        let mut expected = [(ActorState::DependenciesUnready, 0_u32); 3];
        for (number, kind, look) in events {
            let what = happening(kind);
            let (state, incarnation) = &mut expected[number as usize];
            if *state != ActorState::Dead {
                *state = match what {
                    ActorTransition::Pending if *state == ActorState::DependenciesUnready => ActorState::PendingCreation,
                    ActorTransition::Alive => ActorState::Alive,
                    ActorTransition::Restarting => ActorState::Restarting,
                    ActorTransition::Dead(_) => ActorState::Dead,
                    _ => *state,
                };
                *incarnation += u32::from(matches!(what, ActorTransition::Restarting));
            }
            ledger.on(spec(number, None).id, what, &mut writes);
            match look {
                0 => ledger.take_all(&mut writes),
                1 => drop(ledger.take_later(1, &mut writes)),
                2 => ledger.take_writes(spec(number, None).id, &mut writes),
                _ => ledger.take_prompt(&mut writes),
            }
            tables.take(&mut writes);
        }
        ledger.take_all(&mut writes);
        tables.take(&mut writes);
        for (number, expected) in expected.into_iter().enumerate() {
            let info = tables.actor(spec(number as u64, None).id).unwrap();
            prop_assert_eq!((info.state, info.incarnation), expected);
        }
        ledger.take_all(&mut writes);
        prop_assert!(writes.is_empty());
    }
}

#[test]
fn a_short_lived_unnamed_actor_is_written_only_on_request() {
    let mut ledger = PendingActorStates::new(NodeId(1));
    let mut writes = Vec::new();
    let spec = spec(1, None);
    ledger.add(Box::new(spec.clone()));
    ledger.on(spec.id, ActorTransition::Alive, &mut writes);
    ledger.on(spec.id, ActorTransition::Dead(ActorDeath::Exited), &mut writes);
    ledger.take_prompt(&mut writes);
    assert!(!ledger.take_later(100, &mut writes));
    assert!(writes.is_empty());
    ledger.take_all(&mut writes);
    let mut tables = Tables::new();
    tables.take(&mut writes);
    assert_eq!(tables.actor(spec.id).unwrap().death, Some(ActorDeath::Exited));
}

#[test]
fn dead_actors_beyond_the_bound_are_removed_everywhere() {
    let mut tables = Tables::new();
    let mut ledger = PendingActorStates::new(NodeId(1));
    let mut writes = Vec::new();
    let count = DEAD_LEN_MAX as u64 + 100;
    for number in 0..count {
        let actor = spec(number, None).id;
        ledger.add(Box::new(spec(number, None)));
        ledger.on(actor, ActorTransition::Alive, &mut writes);
        ledger.on(actor, ActorTransition::Checkpoint(1, Bytes::from_static(b"state")), &mut writes);
        if number % 2 == 0 {
            ledger.take_all(&mut writes);
        }
        ledger.on(actor, ActorTransition::Dead(ActorDeath::Killed), &mut writes);
        tables.take(&mut writes);
    }
    ledger.take_all(&mut writes);
    tables.take(&mut writes);
    assert_eq!(ledger.len(), DEAD_LEN_MAX);
    let rows = |column| tables.0.store().rows(column);
    assert_eq!(rows(actinic_gcs::store::Column::Actors), DEAD_LEN_MAX);
    assert!(rows(actinic_gcs::store::Column::Checkpoints) <= DEAD_LEN_MAX);
    assert_eq!(tables.actor(spec(0, None).id), None);
}

#[test]
fn a_restart_beyond_the_bound_is_ignored_and_death_is_written() {
    let mut tables = Tables::new();
    let mut ledger = PendingActorStates::new(NodeId(1));
    let mut writes = Vec::new();
    let spec = ActorSpec { max_restarts: Limit::AtMost(1), ..spec(1, None) };
    ledger.add(Box::new(spec.clone()));
    for _ in 0..3 {
        ledger.on(spec.id, ActorTransition::Alive, &mut writes);
        ledger.on(spec.id, ActorTransition::Restarting, &mut writes);
    }
    ledger.on(spec.id, ActorTransition::Dead(ActorDeath::Killed), &mut writes);
    ledger.take_all(&mut writes);
    tables.take(&mut writes);
    let info = tables.actor(spec.id).unwrap();
    assert_eq!((info.state, info.incarnation), (ActorState::Dead, 1));
}

#[test]
fn only_the_newest_checkpoint_is_written() {
    let mut tables = Tables::new();
    let mut ledger = PendingActorStates::new(NodeId(1));
    let mut writes = Vec::new();
    let spec = spec(1, None);
    ledger.add(Box::new(spec.clone()));
    for (calls, state) in [(10, &b"ten"[..]), (30, b"thirty"), (20, b"twenty")] {
        ledger.on(spec.id, ActorTransition::Checkpoint(calls, Bytes::from_static(state)), &mut writes);
    }
    ledger.take_all(&mut writes);
    tables.take(&mut writes);
    let Ok(Reply::Checkpoint(Some(saved))) = tables.ask(Read::from(HistoryRead::Checkpoint(spec.id))) else {
        panic!("no checkpoint")
    };
    assert_eq!(saved.state, actinic_gcs::spec::CheckpointState::Inline(Bytes::from_static(b"thirty")));
}
