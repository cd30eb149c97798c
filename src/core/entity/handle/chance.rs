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

/// A source of random values that are the same in each repetition.
#[derive(Clone, Copy)]
#[cfg_attr(not(all(feature = "web", feature = "workflows")), allow(dead_code))]
pub(crate) enum Chance {
    /// Each value is the hash of the one before it.
    Chain(u128),
    /// No value reveals anything about another value.
    Secret(u128),
}

/// The time and random values for code that must repeat exactly: a workflow's function outside of its steps, or the handler of a request.
#[derive(Clone, Copy)]
pub(crate) struct Script {
    task: Option<TaskId>,
    /// Zero if no time was stored.
    pub(crate) time_ms: u64,
    chance: Chance,
    /// The number of random values so far.
    pub(crate) draws: u32,
}

impl Script {
    /// The script applies to the task that runs now. If no task runs, it applies to code outside of tasks.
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
                let mut bits = [0; 16];
                bits.copy_from_slice(&digest.finalize()[..16]);
                u128::from_be_bytes(bits)
            }
        }
    }
}

thread_local! {
    pub(crate) static SCRIPT: Cell<Option<Script>> = const { Cell::new(None) };
}

/// The script of the running code. If there is none, a replay would get other values. This function then makes the running call store a
/// snapshot instead of an event.
fn script_or_force_snapshot() -> Option<Script> {
    let running_task = || context::current_task().map(|task| task.head().id);
    let script = SCRIPT.get().filter(|script| script.task == running_task());
    if let Some((activation, call)) = Activation::current()
        && script.is_none()
    {
        activation.with_effects(call, |effects| effects.write = Some(StateWrite::Snapshot));
    }
    script
}

pub(crate) fn bits() -> u128 {
    if let Some(mut script) = script_or_force_snapshot() {
        let bits = script.draw();
        SCRIPT.set(Some(script));
        return bits;
    }
    pace::random_bits()
}

/// The current time: the system's time, or the virtual time of a simulation.
///
/// Use it in place of `SystemTime::now`, so that a simulated test can advance the time. Reminders follow this clock.
///
/// # Examples
/// ```
/// use std::time::Duration;
///
/// let expires = actinic::now() + Duration::from_secs(3_600);
/// assert!(actinic::now() < expires);
/// ```
///
/// # In code that runs again
///
/// - An `event` method that calls `now` stores its whole state, since a replay would get another time.
/// - In a workflow, outside of steps, `now` returns the time at which the latest step ended.
/// - The handler of a request with an `Idempotency-Key` gets the time at which that request first arrived.
#[must_use]
pub fn now() -> SystemTime {
    match script_or_force_snapshot() {
        Some(script) if script.time_ms > 0 => SystemTime::UNIX_EPOCH + Duration::from_millis(script.time_ms),
        _ => pace::wall(),
    }
}

/// A random number within `range`, from the operating system or from the seed of a simulation.
///
/// Use it in place of another generator, so that a simulated test repeats exactly.
///
/// # Examples
/// ```
/// let die = actinic::random(1..7);
/// assert!((1..=6).contains(&die));
/// ```
///
/// # Panics
/// If the range is empty.
///
/// # In code that runs again
///
/// - An `event` method that calls `random` stores its whole state, since a replay would get another number.
/// - In a workflow, outside of steps, each replay gets the same numbers. Do not use these numbers as secrets.
#[must_use]
pub fn random(range: Range<u64>) -> u64 {
    assert!(!range.is_empty(), "the range {range:?} has no number");
    let offset = bits() % u128::from(range.end - range.start);
    range.start + offset as u64
}

/// A new UUID of version 4 as text, such as for the key of a new entity. It has the same source and rules as [`random`].
///
/// # Examples
/// ```
/// let order = actinic::new_id();
/// assert_eq!(order.len(), 36);
/// assert_ne!(order, actinic::new_id());
/// ```
#[must_use]
pub fn new_id() -> String {
    // Version and variant, as in RFC 9562, section 5.4.
    const FIXED_BITS: u128 = 0xf << 76 | 3 << 62;
    const VERSION: u128 = 4 << 76;
    const VARIANT: u128 = 2 << 62;
    let random_bits = bits() & !FIXED_BITS;
    let digits = format!("{:032x}", random_bits | VERSION | VARIANT);
    [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &digits[part]).join("-")
}

/// The id of the running call of a durable entity, as 32 hexadecimal digits. Give it to an outside service as the idempotency key.
///
/// All attempts of a message have the same id, also after a crash. So do all calls with the same [key](crate::Entity::idempotent). The
/// outside service can therefore recognise a repetition.
///
/// Returns `None` outside of the methods of a durable entity, and in the replay of an event.
///
/// # Examples
/// ```rust,standalone_crate
/// use std::sync::Mutex;
///
/// use actinic::{entity::call_id, prelude::*};
///
/// static REQUESTS: Mutex<Vec<String>> = Mutex::new(Vec::new());
///
/// /// Stands for a payment provider. Its first answer is lost.
/// fn charge(idempotency_key: String) -> Result<(), String> {
///     let mut requests = REQUESTS.lock().unwrap();
///     requests.push(idempotency_key);
///     if requests.len() == 1 { Err("no answer".to_owned()) } else { Ok(()) }
/// }
///
/// #[remote(durable)]
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Order {
///     is_paid: bool,
/// }
///
/// #[remote]
/// impl Order {
///     fn new(_number: u64) -> Self {
///         Self { is_paid: false }
///     }
///
///     fn pay(&mut self) -> Result<(), String> {
///         charge(call_id().expect("this is a durable call"))?;
///         self.is_paid = true;
///         Ok(())
///     }
/// }
///
/// let rt = Runtime::builder().storage("control-store").init()?;
/// assert!(rt.get(Order::of(7).idempotent("checkout-1").pay()).is_err());
/// rt.get(Order::of(7).idempotent("checkout-1").pay())?;
///
/// let requests = REQUESTS.lock().unwrap();
/// assert_eq!(requests[0], requests[1]); // so the provider charges once
/// # Ok::<(), actinic::Error>(())
/// ```
#[must_use]
pub fn call_id() -> Option<String> {
    static PROCESS_SALT: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(std::process::id()));
    let (activation, call) = Activation::current()?;
    let given_id = activation.with_effects(call, |effects| effects.id)?;
    let engine = activation.host.engine()?;
    let id_hash = match given_id {
        Some(id) => hash(&[engine.config.kv_namespace.as_bytes(), &id.shown.to_be_bytes()]),
        None => hash(&[&PROCESS_SALT.to_be_bytes(), &engine.tag.to_be_bytes(), &call.0.to_be_bytes()]),
    };
    Some(format!("{id_hash:032x}"))
}
