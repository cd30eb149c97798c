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

/// The silence after which a link counts as broken.
const SILENCE: Time = SILENCE_MAX.as_millis() as Time;
/// Stands in for `SILENCE` if the other replicas notice a fault at once.
const NO_SILENCE: Time = 0;

const HOUR: Time = 3_600_000;

/// The values from which a seed picks its `rarity`.
const RARITIES: [u64; 4] = [3, 10, 30, 100];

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

/// The kinds from which a seed picks the faults of its replicas. `Crash` is listed twice to make it more likely.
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
    /// The number of faults that can still strike.
    left: Cell<u32>,
    pub(super) script: Script,
    kinds_of_clients: Vec<Kind>,
    /// Whether code has looked up a mock since the last poll of the program.
    has_used_mock: Cell<bool>,
    /// By how many milliseconds the wall clock has stepped.
    pub(super) clock_offset: Cell<i64>,
    latest_process_number: Cell<u32>,
    release: Cell<u32>,
    slowness: Cell<Slowness>,
}

/// A period in which the storage answers late.
#[derive(Clone, Copy, Default)]
struct Slowness {
    /// The delay of each answer.
    delay: Time,
    until: Time,
}

/// The fault that the seed has chosen for an opportunity.
struct Choice {
    kind: Kind,
    hits_other: bool,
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
        let rarity = RARITIES[random.usize(..RARITIES.len())];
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
            latest_process_number: Cell::new(0),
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
        let Slowness { delay, until } = self.slowness.get();
        if now < until {
            delay
        } else {
            0
        }
    }

    pub(super) fn next_number(&self) -> u32 {
        let number = self.latest_process_number.get() + 1;
        self.latest_process_number.set(number);
        number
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

/// Counts an opportunity for a fault, and returns the fault that strikes at it, if any.
fn next_strike(world: &World, suits: impl Fn(Kind) -> bool, choose: impl FnOnce() -> Option<Choice>) -> Option<Strike> {
    let Faults { left, script, .. } = &world.faults;
    if left.get() == 0 {
        return None;
    }
    let moment = script.on_opportunity();
    let chosen = match choose() {
        Some(Choice { kind, hits_other }) => {
            let seed = world.random(0..u64::MAX);
            Some(Strike { moment, kind, hits_other, seed })
        }
        None => None,
    };
    let strike = script.decide(moment, chosen, suits)?;
    left.set(left.get() - 1);
    Some(strike)
}

/// Offers an opportunity for a fault. The fault usually hits `process`, and sometimes a random replica.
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
        Some(Choice { kind, hits_other })
    };
    if let Some(strike) = next_strike(world, |kind| !kind.strikes_client(), choose) {
        world.with_seed(strike.seed, || {
            let other = if strike.hits_other { world.any_serving() } else { None };
            let victim = other.as_ref().unwrap_or(process);
            inject(world, victim, strike.kind);
        });
    }
}

/// Offers an opportunity for a fault after a poll of a handler, a plain actor or a spawned future. Does nothing unless the test is strict
/// or starts a program.
pub(super) fn tempt_after_poll(world: &Rc<World>, process: &Rc<Process>) {
    let is_wanted = world.settings.is_strict || !world.programs.borrow().is_empty();
    if !is_wanted {
        return;
    }
    let has_used_mock = world.faults.has_used_mock.take();
    // Only every third seed also strikes after polls that have used no mock, since a frequent timer then attracts all faults of the run.
    let strikes_any_poll = world.settings.seed % 3 == 2;
    if has_used_mock || strikes_any_poll {
        tempt(world, process);
    }
}

/// Offers an opportunity for a fault of a client. A client has fewer opportunities than a replica, so its `rarity` is at most 5.
fn tempt_client(world: &World, kind: Kind) -> Option<Strike> {
    let Faults { kinds_of_clients, rarity, .. } = &world.faults;
    let choose = || {
        let strikes = kinds_of_clients.contains(&kind) && world.one_in(u64::min(*rarity, 5));
        if strikes {
            Some(Choice { kind, hits_other: false })
        } else {
            None
        }
    };
    next_strike(world, |given| given == kind, choose)
}

/// Offers an opportunity for a fault before a request or its repetition. Returns for how long the client is away, if the fault strikes.
pub(super) fn absence_of_client(world: &World) -> Option<Time> {
    let strike = tempt_client(world, Kind::ClientIsAway)?;
    let hours = world.with_seed(strike.seed, || {
        let hours_max = pick(world, &[6, 30, 8 * 24]);
        world.random(1..hours_max)
    });
    world.note_fault(format!("a client is away for {hours} h"));
    Some(hours * HOUR)
}

/// Offers an opportunity for a fault after a request. Returns whether the client's answer is lost.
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
    world.faults.slowness.set(Slowness { delay, until: world.now() + time });
    world.disturb(time + 10 * delay);
}

fn crash(world: &Rc<World>, victim: &Rc<Process>, silence: Time) {
    let back_after = duration(world);
    // A replica that is draining gets its replacement from the drain.
    let needs_replacement = victim.is_serving();
    let what = if silence > 0 { "loses its machine" } else { "crashes" };
    world.note_fault(format!("replica {} {what}", victim.number));
    victim.kill(world, silence);
    if needs_replacement {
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
        Kind::Crash => crash(world, victim, NO_SILENCE),
        Kind::LoseMachine => crash(world, victim, SILENCE),
        Kind::CrashOthers => {
            let others = world.processes().into_iter().filter(|other| other.number != number && other.is_alive());
            for other in others {
                crash(world, &other, NO_SILENCE);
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
            links::break_all(world, number, NO_SILENCE);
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
        Kind::Slow => {
            let delay = world.random(100..1_000);
            slow_down(world, delay, 2 * time);
        }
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
