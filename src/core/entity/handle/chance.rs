//! The clock, the random numbers and the ids of a program: real ones, or those of a simulation or a workflow.

use std::{
    cell::Cell,
    hash::{BuildHasher, RandomState},
    ops::Range,
    sync::LazyLock,
    time::{Duration, SystemTime},
};

use actinic_actors::runtime::context;
use actinic_gcs::ids::TaskId;
use sha2::{Digest, Sha256};

use crate::entity::{
    host::activation::{Activation, StateWrite},
    pace,
    record::identity::hash,
};

/// The source of random values that repeat.
#[derive(Clone, Copy)]
#[cfg_attr(not(all(feature = "web", feature = "workflows")), allow(dead_code))]
pub(crate) enum Chance {
    /// Each value is the hash of the one before it.
    Chain(u128),
    /// No value tells anything about another one.
    Secret(u128),
}

/// Time and chance for code that must repeat exactly: the function of a workflow outside of its steps, or the handler of a request.
#[derive(Clone, Copy)]
pub(crate) struct Script {
    task: Option<TaskId>,
    /// Zero if it was not stored.
    pub(crate) time_ms: u64,
    chance: Chance,
    /// The number of random values so far.
    pub(crate) draws: u32,
}

impl Script {
    /// It applies to the task that runs now, or to no task.
    #[cfg(any(feature = "web", feature = "workflows"))]
    pub(crate) fn new(time_ms: u64, chance: Chance) -> Self {
        Self { task: context::current_task().map(|task| task.head().id), time_ms, chance, draws: 0 }
    }

    fn draw(&mut self) -> u128 {
        self.draws = self.draws.wrapping_add(1);
        match &mut self.chance {
            Chance::Chain(last) => {
                *last = hash(&[&last.to_be_bytes()]);
                *last
            }
            Chance::Secret(seed) => {
                let digest = Sha256::new().chain_update(seed.to_be_bytes()).chain_update(self.draws.to_be_bytes());
                digest.finalize()[..16].iter().fold(0, |bits, byte| bits << 8 | u128::from(*byte))
            }
        }
    }
}

thread_local! {
    pub(crate) static SCRIPT: Cell<Option<Script>> = const { Cell::new(None) };
}

/// The script of the running code. Without one, a replay would get other values, so an `event` method stores its whole state.
fn script() -> Option<Script> {
    let script = SCRIPT.get().filter(|script| script.task == context::current_task().map(|task| task.head().id));
    if let Some((activation, call)) = Activation::current().filter(|_| script.is_none()) {
        activation.with_effects(call, |effects| effects.write = Some(StateWrite::Snapshot));
    }
    script
}

pub(crate) fn bits() -> u128 {
    if let Some(mut script) = script() {
        let bits = script.draw();
        SCRIPT.set(Some(script));
        return bits;
    }
    pace::random_bits()
}

/// The current time: that of the system, or the virtual one of a simulation. Reminders follow this clock.
///
/// An `event` method that uses it stores its whole state. In a workflow, outside of steps, it is the end of the latest step. With
/// `Requests::first_responses`, a handler gets the time at which its request first came.
#[must_use]
pub fn now() -> SystemTime {
    let script = script().filter(|script| script.time_ms > 0);
    script.map_or_else(pace::wall, |script| SystemTime::UNIX_EPOCH + Duration::from_millis(script.time_ms))
}

/// A random number from the operating system, or from the seed of a simulation.
///
/// An `event` method that uses it stores its whole state. In a workflow, outside of steps, each replay gets the same numbers, and they
/// are no secrets.
///
/// # Panics
/// If the range is empty.
#[must_use]
pub fn random(range: Range<u64>) -> u64 {
    assert!(!range.is_empty(), "the range {range:?} has no number");
    range.start + (bits() % u128::from(range.end - range.start)) as u64
}

/// A UUID of version 4 as text, from the same source as [`random`].
#[must_use]
pub fn new_id() -> String {
    // Version and variant, as in RFC 9562, section 5.4.
    let digits = format!("{:032x}", bits() & !(0xf << 76 | 3 << 62) | 4 << 76 | 2 << 62);
    [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &digits[part]).join("-")
}

/// Within a method of a durable entity: 32 hexadecimal digits that name this call. Give them to an outside service as the
/// idempotency key. `None` anywhere else, also in the replay of an event.
///
/// Each attempt of a message has the same id, also after a crash. So has each call with one [key](crate::Entity::idempotent).
#[must_use]
pub fn call_id() -> Option<String> {
    static PROCESS: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(std::process::id()));
    let (activation, call) = Activation::current()?;
    let (id, engine) = (activation.with_effects(call, |effects| effects.id)?, activation.host.engine()?);
    let local = || hash(&[&PROCESS.to_be_bytes(), &engine.tag.to_be_bytes(), &call.0.to_be_bytes()]);
    let id = id.map_or_else(local, |id| hash(&[engine.config.kv_namespace.as_bytes(), &id.shown.to_be_bytes()]));
    Some(format!("{id:032x}"))
}
