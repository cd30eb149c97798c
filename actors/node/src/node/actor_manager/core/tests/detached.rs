//! Tests of the records of detached actors, and of their takeover.

use std::collections::VecDeque;

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::spec::{ActorInfo, ActorState};
use proptest::prelude::*;

use super::*;

const ACTOR: ActorId = ActorId(1);

/// The record in the control store, and the writes that it has not applied.
#[derive(Default)]
struct Stored {
    root: Option<Bytes>,
    parts: SortedMap<u64, Bytes>,
    pending: VecDeque<RecordChange>,
}

impl Stored {
    /// Takes the effects, and queues their writes.
    fn take(&mut self, world: &mut World) -> Vec<ActorManagerEffect> {
        let effects = world.take();
        for effect in &effects {
            if let ActorManagerEffect::Save(_, writes) = effect {
                assert!(self.pending.is_empty(), "one save is under way at a time");
                self.pending.extend(writes.iter().cloned());
            }
        }
        effects
    }

    /// Applies one write. Returns the effects that follow.
    fn apply(&mut self, world: &mut World) -> Vec<ActorManagerEffect> {
        let Some(RecordChange { root, parts }) = self.pending.pop_front() else { return Vec::new() };
        self.root = root.or(self.root.take());
        for (number, part) in parts {
            self.parts.remove(&number);
            self.parts.extend(part.map(|part| (number, part)));
        }
        if self.pending.is_empty() {
            world.core.on_saved(ACTOR, &mut world.effects);
        }
        self.take(world)
    }

    fn load(&self) -> LoadedActor {
        LoadedActor::new(Root::decode(self.root.as_ref().unwrap()).unwrap(), &self.parts).unwrap()
    }

    /// The managing node is lost, and `node` takes over.
    fn take_over(&mut self, node: NodeId) -> World {
        self.pending.clear();
        let mut world = World { core: ActorManagerCore::new(node), ..World::new() };
        world.core.on_taken_over(Millis(0), &alive_row(), self.load(), &mut world.effects);
        world
    }
}

fn alive_row() -> ActorInfo {
    let spec = new(1, None).spec;
    let state = ActorState::Alive;
    ActorInfo { spec, state, incarnation: 0, location: None, death: None, since: Millis(0) }
}

/// A detached actor that is up in a worker of [`HERE`].
fn started(max_restarts: Option<u32>) -> (World, Stored, LeaseId) {
    let mut world = World::new();
    let mut stored = Stored::default();
    let mut actor = new(1, max_restarts);
    actor.spec.lifetime = Lifetime::Detached;
    world.core.on_declare(owner(), actor, code(), &mut world.effects);
    world.core.on_construct(ACTOR, Vec::new(), &mut world.effects);
    stored.take(&mut world);
    world.core.place(Millis(0), &mut world.effects);
    let lease = world.grant(1)[0];
    world.core.on_up(ACTOR, lease, &mut world.effects);
    assert_eq!(statuses_for(&stored.take(&mut world), owner()), []);
    assert_eq!(statuses_for(&stored.apply(&mut world), owner()), [], "the record does not name the host yet");
    assert!(matches!(statuses_for(&stored.apply(&mut world), owner())[..], [ActorStatus::Alive { .. }]));
    (world, stored, lease)
}

#[test]
fn the_node_of_the_host_takes_over_without_a_restart() {
    let (_, mut stored, lease) = started(Some(0));
    let effects = stored.take_over(HERE).take();
    assert!(effects.contains(&ActorManagerEffect::TakeOver { host: process(HERE, 1), actor: ACTOR, lease }));
    assert!(!effects.iter().any(|effect| matches!(effect, ActorManagerEffect::Step(..))));
}

#[test]
fn another_node_restarts_the_actor_within_its_limit() {
    let restarts = ActorManagerEffect::Step(ACTOR, 0, ActorStep::Restarting);
    assert!(started(Some(1)).1.take_over(THERE).take().contains(&restarts));
    assert!(started(Some(0)).1.take_over(THERE).core.is_empty());
}

#[test]
fn a_kill_that_arrives_during_a_takeover_ends_the_actor() {
    let (_, stored, lease) = started(None);
    let mut world = World::new();
    world.core.on_end(ACTOR, "it was killed", false, &mut world.effects);
    world.core.on_taken_over(Millis(0), &alive_row(), stored.load(), &mut world.effects);
    assert!(world.take().contains(&ActorManagerEffect::Return(lease)) && world.core.is_empty());
}

/// A manager that has taken over an actor of protocol 35, which has had its turn to be placed.
fn outdated(early_build: Option<JobCode>) -> (World, Stored) {
    let (_, stored, _) = started(None);
    let mut loaded = stored.load();
    loaded.root.protocol = 35;
    let mut world = World { core: ActorManagerCore::new(THERE), ..World::new() };
    let mut stored = Stored { pending: VecDeque::new(), ..stored };
    if let Some(code) = early_build {
        world.core.on_new_build(ACTOR, code, &mut world.effects);
    }
    world.core.on_taken_over(Millis(0), &alive_row(), loaded, &mut world.effects);
    stored.take(&mut world);
    stored.apply(&mut world);
    world.core.on_time(Millis(60_000), &mut world.effects);
    (world, stored)
}

fn new_build() -> JobCode {
    JobCode { exe: ExecutableHash([9; 32]), ..code() }
}

#[test]
fn an_outdated_actor_waits_for_a_build_that_loads_it() {
    let (mut world, mut stored) = outdated(None);
    assert!(!world.take().iter().any(|effect| matches!(effect, ActorManagerEffect::Demand(..))));
    assert!(!world.core.waits_for_time());
    world.core.on_new_build(ACTOR, JobCode { namespace: "other".to_owned(), ..new_build() }, &mut world.effects);
    assert!(world.core.missing_builds()[0].1.contains("version 35"));

    world.core.on_new_build(ACTOR, new_build(), &mut world.effects);
    world.core.place(Millis(60_000), &mut world.effects);
    let lease = world.grant(2)[0];
    world.core.on_down(ACTOR, lease, ("no field `tax`", None), Exit::Failed(String::new()), &mut world.effects);
    assert!(stored.take(&mut world).contains(&ActorManagerEffect::Return(lease)));
    assert!(world.core.missing_builds()[0].1.ends_with("has failed: no field `tax`"));
    assert!(stored.load().root.is_outdated());

    world.core.on_new_build(ACTOR, new_build(), &mut world.effects);
    world.core.place(Millis(60_000), &mut world.effects);
    let lease = world.grant(3)[0];
    world.core.on_up(ACTOR, lease, &mut world.effects);
    stored.take(&mut world);
    assert!(stored.apply(&mut world).contains(&ActorManagerEffect::Announce));
    let root = stored.load().root;
    assert_eq!((root.is_outdated(), root.code.exe), (false, new_build().exe));
}

#[test]
fn a_build_that_arrives_during_the_takeover_starts_an_outdated_actor() {
    let (mut world, _) = outdated(Some(new_build()));
    let is_for_build = |effect: &_| matches!(effect, ActorManagerEffect::Demand(code, _) if **code == new_build());
    assert!(world.take().iter().any(is_for_build));
}

#[test]
fn an_outdated_actor_can_be_killed() {
    let (mut world, _) = outdated(None);
    world.core.on_end(ACTOR, "it was killed", false, &mut world.effects);
    assert!(world.core.is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_record_keeps_each_acknowledged_checkpoint(
        steps in prop::collection::vec((0..8_u8, 0..1_200_000_usize), 0..30),
    ) {
        let (mut world, mut stored, lease) = started(None);
        let (mut calls, mut acknowledged) = (0_u8, 0);
        for (step, bytes) in steps {
            let effects = match step {
                0..=2 => {
                    calls += 1;
                    let answer = SavedAnswer { call: TaskId(calls.into()), outcomes: vec![0; bytes / 4].into(), stamp: None };
                    let state = (calls.into(), vec![StateUpdate::Checkpoint(vec![calls; bytes + 1].into())]);
                    world.core.on_checkpoint(ACTOR, (owner(), lease), state, [answer].into_iter().collect(), &mut world.effects);
                    stored.take(&mut world)
                }
                3 => {
                    world = stored.take_over(HERE);
                    stored.take(&mut world)
                }
                _ => stored.apply(&mut world),
            };
            for effect in effects {
                if let ActorManagerEffect::Saved { calls, .. } = effect {
                    acknowledged = calls;
                }
            }
            let SavedState { checkpoint, answers, .. } = stored.load().saved;
            let state = checkpoint.unwrap_or_default();
            let saved = state.first().copied().unwrap_or(0);
            prop_assert!(u64::from(saved) >= acknowledged && state.last().is_none_or(|last| *last == saved));
            prop_assert_eq!(answers.iter().last().map_or(0, |answer| answer.call.0), u128::from(saved));
        }
    }

    #[test]
    fn a_record_keeps_each_acknowledged_call_once(steps in prop::collection::vec(0..10_u8, 0..60)) {
        let (mut world, mut stored, lease) = started(None);
        // The host: its number of calls, the length of its log, and what it repeats after a takeover.
        let (mut calls, mut position, mut unsaved, mut acknowledged) = (0_u8, 0, Vec::<(u8, StateUpdate)>::new(), 0);
        for step in steps {
            if step == 5 {
                world = stored.take_over(HERE);
            } else if step < 5 {
                calls += 1;
                let call = Bytes::from(vec![calls]);
                if step == 0 {
                    (position, unsaved) = (0, vec![(calls, StateUpdate::Checkpoint(call))]);
                } else {
                    unsaved.push((calls, StateUpdate::Call { position, call }));
                    position += 1;
                }
            }
            let first = if step == 5 { 0 } else { unsaved.len().saturating_sub(1) };
            if step <= 5 && !unsaved.is_empty() {
                let updates = unsaved[first..].iter().map(|(_, update)| update.clone()).collect();
                world.core.on_checkpoint(ACTOR, (owner(), lease), (calls.into(), updates), Default::default(), &mut world.effects);
            }
            for effect in if step <= 5 { stored.take(&mut world) } else { stored.apply(&mut world) } {
                if let ActorManagerEffect::Saved { calls, .. } = effect {
                    acknowledged = calls as u8;
                    unsaved.retain(|(number, _)| *number > acknowledged);
                }
            }
            let SavedState { checkpoint, log, .. } = stored.load().saved;
            let first = checkpoint.map_or(0, |state| state[0]);
            prop_assert!(log.iter().map(|call| call[0]).eq(first + 1..=first + log.len() as u8));
            prop_assert!(first + log.len() as u8 >= acknowledged);
        }
    }
}
