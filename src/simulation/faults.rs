//! The faults of a run. They strike at requests and commits, where they do most harm.
//!
//! Each seed has its own kinds, rate and number of faults (Groce et al., *Swarm Testing*, 2012).

use std::{cell::Cell, rc::Rc};

use actinic_actors::entities::{core::directory::Selection, links::SILENCE_MAX};

use super::{
    database, links,
    process::Process,
    world::{Time, World},
};
use crate::{entity::replica::roster::StoredRoster, storage::Role};

const SILENCE: Time = SILENCE_MAX.as_millis() as Time;

#[derive(Clone, Copy)]
enum Kind {
    Crash,
    LoseMachine,
    CrashOthers,
    Pause,
    CutFromReplicas,
    CutFromStorage,
    CutFromAll,
    ResetLinks,
    Outage,
    Stall,
    Slow,
    LoseAnswers,
    Drain,
    Deploy,
}

const KINDS: [Kind; 15] = {
    use Kind::*;
    [
        Crash,
        Crash,
        LoseMachine,
        CrashOthers,
        Pause,
        CutFromReplicas,
        CutFromStorage,
        CutFromAll,
        ResetLinks,
        Outage,
        Stall,
        Slow,
        LoseAnswers,
        Drain,
        Deploy,
    ]
};

/// The ends of the present faults of one replica.
#[derive(Default)]
pub(super) struct Troubles {
    pub(super) paused_until: Cell<Time>,
    pub(super) cut_until: Cell<Time>,
    pub(super) without_storage_until: Cell<Time>,
    pub(super) stalled_until: Cell<Time>,
    pub(super) loses_answers_until: Cell<Time>,
    /// When the storage answers the requests of the running step.
    pub(super) answers_at: Cell<Time>,
}

pub(super) struct Faults {
    kinds: Vec<Kind>,
    /// One of so many opportunities has a fault.
    rarity: u64,
    left: Cell<u32>,
    processes: Cell<u32>,
    release: Cell<u32>,
    /// The delay of each answer of the storage, and when that ends.
    slowness: Cell<(Time, Time)>,
}

impl Faults {
    pub(super) fn new(random: &mut fastrand::Rng) -> Self {
        let mut kinds: Vec<Kind> = KINDS.into_iter().filter(|_| random.bool()).collect();
        kinds.extend(kinds.is_empty().then_some(Kind::Crash));
        let (rarity, left) = ([3, 10, 30, 100][random.usize(..4)], Cell::new(random.u32(1..=10)));
        Self { kinds, rarity, left, processes: Cell::new(0), release: Cell::new(1), slowness: Cell::default() }
    }

    pub(super) fn stop(&self) {
        self.left.set(0);
    }

    pub(super) fn delay_of_storage(&self, now: Time) -> Time {
        let (delay, until) = self.slowness.get();
        if now < until {
            delay
        } else {
            0
        }
    }

    pub(super) fn next_number(&self) -> u32 {
        self.processes.set(self.processes.get() + 1);
        self.processes.get()
    }

    pub(super) fn release(&self) -> String {
        format!("v{}", self.release.get())
    }
}

/// An opportunity for a fault, mostly of this replica.
pub(super) fn tempt(world: &Rc<World>, process: &Rc<Process>) {
    let Faults { kinds, rarity, left, .. } = &world.faults;
    if left.get() == 0 || !world.one_in(*rarity) {
        return;
    }
    let other = world.one_in(4).then(|| world.any_serving()).flatten();
    let victim = other.as_ref().unwrap_or(process);
    if victim.is_alive() {
        left.set(left.get() - 1);
        inject(world, victim, kinds[world.random(0..kinds.len() as u64) as usize]);
    }
}

/// Most are shorter than a lease, or a little longer. Some outlast the patience with a storage.
fn duration(world: &World) -> Time {
    match world.random(0..8) {
        0 => world.random(4_000..15_000),
        1..=4 => world.random(800..4_000),
        _ => world.random(10..800),
    }
}

pub(super) fn slow_down(world: &World, delay: Time, time: Time) {
    world.note(format!("FAULT: the storage answers {delay} ms late for {time} ms"));
    world.faults.slowness.set((delay, world.now() + time));
    world.disturb(time + 10 * delay);
}

fn crash(world: &Rc<World>, victim: &Rc<Process>, silence: Time) {
    let (back_after, is_replaced) = (duration(world), victim.is_serving());
    world.note(format!(
        "FAULT: replica {} {}",
        victim.number,
        if silence > 0 { "loses its machine" } else { "crashes" }
    ));
    victim.kill(world, silence);
    // A drain has its own replacement.
    if is_replaced {
        world.disturb(back_after);
        world.at(world.now() + back_after, Process::start);
    }
}

fn inject(world: &Rc<World>, victim: &Rc<Process>, kind: Kind) {
    let (time, number, troubles) = (duration(world), victim.number, &victim.troubles);
    let extend = |until: &Cell<Time>| until.set(until.get().max(world.now() + time));
    let begin = |what: &str| {
        world.note(format!("FAULT: replica {number} {what} for {time} ms"));
        world.disturb(time);
    };
    let fall_silent = || (time > SILENCE).then(|| links::break_all(world, number, SILENCE));
    match kind {
        Kind::Crash => crash(world, victim, 0),
        Kind::LoseMachine => crash(world, victim, SILENCE),
        Kind::CrashOthers => {
            let others = world.processes().into_iter().filter(|other| other.number != number && other.is_alive());
            others.for_each(|other| crash(world, &other, 0));
        }
        Kind::Pause => {
            begin("pauses");
            extend(&troubles.paused_until);
            fall_silent();
            let victim = victim.clone();
            world.at(world.now() + time, move |_| victim.changed.notify_waiters());
        }
        Kind::CutFromReplicas | Kind::CutFromAll => {
            begin("is cut off from the other replicas");
            extend(&troubles.cut_until);
            fall_silent();
            if matches!(kind, Kind::CutFromAll) {
                begin("is cut off from the storage");
                extend(&troubles.without_storage_until);
            }
        }
        Kind::CutFromStorage => {
            begin("is cut off from the storage");
            extend(&troubles.without_storage_until);
        }
        Kind::ResetLinks => {
            world.note(format!("FAULT: the links of replica {number} are reset"));
            world.disturb(0);
            links::break_all(world, number, 0);
        }
        Kind::Outage => {
            world.note(format!("FAULT: the storage is down for {time} ms"));
            world.disturb(time);
            world.processes().iter().for_each(|process| extend(&process.troubles.without_storage_until));
        }
        Kind::Stall => {
            begin("waits for answers of the storage");
            extend(&troubles.stalled_until);
        }
        Kind::Slow => slow_down(world, world.random(100..1_000), 2 * time),
        Kind::LoseAnswers => {
            begin("loses answers of the storage");
            extend(&troubles.loses_answers_until);
        }
        Kind::Drain | Kind::Deploy if !victim.is_serving() => {}
        Kind::Drain => {
            world.note(format!("FAULT: replica {number} drains"));
            victim.drain(world, Process::start);
        }
        Kind::Deploy => deploy(world, victim, time),
    }
}

/// Replaces a replica by one of the other release, which may be a rollback. After `time`, an operator selects one of the two.
fn deploy(world: &Rc<World>, victim: &Rc<Process>, time: Time) {
    world.faults.release.set(3 - world.faults.release.get());
    world.note(format!("FAULT: release {} replaces replica {}", world.faults.release(), victim.number));
    world.at(world.now(), Process::start);
    victim.drain(world, |_| ());
    world.disturb(time);
    world.at(world.now() + time, |world| {
        let release = format!("v{}", world.random(1..3));
        let percent = [10, 50, 100][world.random(0..3) as usize];
        world.note(format!("an operator selects release {release} with {percent} %"));
        let select = |roster: StoredRoster| {
            roster.update(|directory| directory.selection = Some(Selection { release, percent }))
        };
        drop(StoredRoster::open(&database::url(), "", Role::Driver).and_then(select));
    });
}
