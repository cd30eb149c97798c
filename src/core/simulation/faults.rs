//! The faults of a run. They strike at requests, commits and uses of mocks, where they do most harm.
//!
//! Each seed has its own kinds, rate and number of faults (Groce et al., *Swarm Testing*, 2012).

use std::{cell::Cell, rc::Rc};

use actinic_actors::entities::{core::directory::Selection, links::SILENCE_MAX};

use super::{
    database, links,
    process::Process,
    script::{Script, Strike},
    world::{Time, World},
};
use crate::{entity::route::replica::roster::StoredRoster, storage::Role};

const SILENCE: Time = SILENCE_MAX.as_millis() as Time;

const HOUR: Time = 3_600_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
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
    StepClock,
    ClientIsAway,
    ClientRepeats,
}

impl Kind {
    fn strikes_client(self) -> bool {
        matches!(self, Self::ClientIsAway | Self::ClientRepeats)
    }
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

/// The times at which the current faults of one replica end.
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
    /// On average, one in `rarity` opportunities has a fault.
    rarity: u64,
    left: Cell<u32>,
    pub(super) script: Script,
    kinds_of_clients: Vec<Kind>,
    /// Whether code has looked up a mock since the last poll of the program.
    has_used_mock: Cell<bool>,
    /// By how many milliseconds the wall clock has stepped.
    pub(super) clock_offset: Cell<i64>,
    processes: Cell<u32>,
    release: Cell<u32>,
    /// The delay of each answer of the storage, and the time at which the slowness ends.
    slowness: Cell<(Time, Time)>,
}

impl Faults {
    pub(super) fn new(random: &mut fastrand::Rng, ordinary_days: bool, script: Script) -> Self {
        let mut kinds = Vec::new();
        for kind in KINDS {
            if random.bool() {
                kinds.push(kind);
            }
        }
        if kinds.is_empty() {
            kinds.push(Kind::Crash);
        }
        if ordinary_days && random.bool() {
            kinds.push(Kind::StepClock);
        }
        let rarity = [3, 10, 30, 100][random.usize(..4)];
        let count = random.u32(1..=10);
        let mut kinds_of_clients = Vec::new();
        for kind in [Kind::ClientIsAway, Kind::ClientRepeats] {
            if ordinary_days && random.bool() {
                kinds_of_clients.push(kind);
            }
        }
        Self {
            kinds,
            rarity,
            left: Cell::new(count),
            script,
            kinds_of_clients,
            has_used_mock: Cell::new(false),
            clock_offset: Cell::new(0),
            processes: Cell::new(0),
            release: Cell::new(1),
            slowness: Cell::default(),
        }
    }

    pub(super) fn on_use_of_mock(&self) {
        self.has_used_mock.set(true);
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

/// Picks one of `choices`. The seed decides which.
fn pick<T: Copy>(world: &World, choices: &[T]) -> T {
    let index = world.random(0..choices.len() as u64);
    choices[index as usize]
}

/// Returns the fault for an opportunity, if any. `choose` lets the seed decide the fault's kind, and whether it hits another replica.
fn next_strike(
    world: &World,
    suits: impl Fn(Kind) -> bool,
    choose: impl FnOnce() -> Option<(Kind, bool)>,
) -> Option<Strike> {
    let Faults { left, script, .. } = &world.faults;
    if left.get() == 0 {
        return None;
    }
    let moment = script.on_opportunity();
    let chosen =
        choose().map(|(kind, hits_other)| Strike { moment, kind, hits_other, seed: world.random(0..u64::MAX) });
    let strike = script.decide(moment, chosen, suits)?;
    left.set(left.get() - 1);
    Some(strike)
}

/// An opportunity for a fault, which usually hits this replica.
pub(super) fn tempt(world: &Rc<World>, process: &Rc<Process>) {
    let Faults { kinds, rarity, .. } = &world.faults;
    if !process.is_alive() {
        return;
    }
    let choose = || {
        if !world.one_in(*rarity) {
            return None;
        }
        let kind = pick(world, kinds);
        let hits_other = world.one_in(4);
        Some((kind, hits_other))
    };
    if let Some(strike) = next_strike(world, |kind| !kind.strikes_client(), choose) {
        world.with_seed(strike.seed, || {
            let other = if strike.hits_other { world.any_serving() } else { None };
            inject(world, other.as_ref().unwrap_or(process), strike.kind);
        });
    }
}

/// An opportunity for a fault after a poll of a handler, a plain actor or a spawned future. It exists only in tests that are strict
/// or start a program.
pub(super) fn tempt_after_poll(world: &Rc<World>, process: &Rc<Process>) {
    let is_wanted = world.settings.is_strict || !world.programs.borrow().is_empty();
    if !is_wanted {
        return;
    }
    let has_used_mock = world.faults.has_used_mock.take();
    // Only every third seed strikes at any poll, since a frequent timer then attracts all faults of the run.
    let strikes_any_poll = world.settings.seed % 3 == 2;
    if has_used_mock || strikes_any_poll {
        tempt(world, process);
    }
}

/// A client has fewer opportunities than a replica, so a larger share of the client's opportunities has a fault.
fn tempt_client(world: &World, kind: Kind) -> Option<Strike> {
    let Faults { kinds_of_clients, rarity, .. } = &world.faults;
    let choose = || {
        let strikes = kinds_of_clients.contains(&kind) && world.one_in(u64::min(*rarity, 5));
        if strikes {
            Some((kind, false))
        } else {
            None
        }
    };
    next_strike(world, |given| given == kind, choose)
}

/// An opportunity for a fault before a request or its repetition.
pub(super) fn absence_of_client(world: &World) -> Option<Time> {
    let strike = tempt_client(world, Kind::ClientIsAway)?;
    let hours = world.with_seed(strike.seed, || {
        let hours_max = pick(world, &[6, 30, 8 * 24]);
        world.random(1..hours_max)
    });
    world.note_fault(format!("a client is away for {hours} h"));
    Some(hours * HOUR)
}

/// An opportunity for a fault after a request.
pub(super) fn loses_answer_to_client(world: &World) -> bool {
    let is_lost = tempt_client(world, Kind::ClientRepeats).is_some();
    if is_lost {
        world.note_fault("a client repeats an answered request".to_owned());
    }
    is_lost
}

fn step_clock(world: &World) {
    let size_max = pick(world, &[1_000, 60_000, HOUR]);
    let size = world.random(1..size_max) as i64;
    let step = if world.one_in(2) { size } else { -size };
    world.note_fault(format!("the wall clock steps by {step} ms"));
    world.faults.clock_offset.set(world.faults.clock_offset.get() + step);
    world.disturb(0);
}

/// The duration of a fault. Most are shorter than a lease, or a little longer. Some last longer than a replica waits for its storage.
fn duration(world: &World) -> Time {
    match world.random(0..8) {
        0 => world.random(4_000..15_000),
        1..=4 => world.random(800..4_000),
        _ => world.random(10..800),
    }
}

pub(super) fn slow_down(world: &World, delay: Time, time: Time) {
    world.note_fault(format!("the storage answers {delay} ms late for {time} ms"));
    world.faults.slowness.set((delay, world.now() + time));
    world.disturb(time + 10 * delay);
}

fn crash(world: &Rc<World>, victim: &Rc<Process>, silence: Time) {
    let back_after = duration(world);
    let is_replaced = victim.is_serving();
    let what = if silence > 0 { "loses its machine" } else { "crashes" };
    world.note_fault(format!("replica {} {what}", victim.number));
    victim.kill(world, silence);
    // A replica that is draining gets its replacement from the drain.
    if is_replaced {
        world.disturb(back_after);
        world.at(world.now() + back_after, Process::start);
    }
}

fn inject(world: &Rc<World>, victim: &Rc<Process>, kind: Kind) {
    let time = duration(world);
    let number = victim.number;
    let troubles = &victim.troubles;
    let extend = |until: &Cell<Time>| until.set(until.get().max(world.now() + time));
    let begin = |what: &str| {
        world.note_fault(format!("replica {number} {what} for {time} ms"));
        world.disturb(time);
    };
    let fall_silent = || {
        if time > SILENCE {
            links::break_all(world, number, SILENCE);
        }
    };
    match kind {
        Kind::Crash => crash(world, victim, 0),
        Kind::LoseMachine => crash(world, victim, SILENCE),
        Kind::CrashOthers => {
            let others = world.processes().into_iter().filter(|other| other.number != number && other.is_alive());
            for other in others {
                crash(world, &other, 0);
            }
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
            world.note_fault(format!("the links of replica {number} are reset"));
            world.disturb(0);
            links::break_all(world, number, 0);
        }
        Kind::Outage => {
            world.note_fault(format!("the storage is down for {time} ms"));
            world.disturb(time);
            for process in &world.processes() {
                extend(&process.troubles.without_storage_until);
            }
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
            world.note_fault(format!("replica {number} drains"));
            victim.drain(world, Process::start);
        }
        Kind::Deploy => deploy(world, victim, time),
        Kind::StepClock => step_clock(world),
        Kind::ClientIsAway | Kind::ClientRepeats => unreachable!("invariant: a replica gets no fault of a client"),
    }
}

/// Replaces a replica with a replica of the other release, which may be a rollback. After `time`, an operator selects one of the releases.
fn deploy(world: &Rc<World>, victim: &Rc<Process>, time: Time) {
    let other_release = if world.faults.release.get() == 1 { 2 } else { 1 };
    world.faults.release.set(other_release);
    world.note_fault(format!("release {} replaces replica {}", world.faults.release(), victim.number));
    world.at(world.now(), Process::start);
    victim.drain(world, |_| ());
    world.disturb(time);
    world.at(world.now() + time, |world| {
        let release = format!("v{}", world.random(1..3));
        let percent = pick(world, &[10, 50, 100]);
        world.note(format!("an operator selects release {release} with {percent} %"));
        if let Ok(roster) = StoredRoster::open(&database::url(), "", Role::Driver) {
            let _ = roster.update(|directory| directory.selection = Some(Selection { release, percent }));
        }
    });
}
