//! The arguments of the tasks and calls that wait in this process.
//!
//! A producer can be faster than its consumer by any factor, so the arguments between them are counted in bytes:
//!
//! 1. Only an encoding shows the size of a value, and a consumer of the same process needs none. So a thread measures the arguments of
//!    a function or method only while that consumer [is behind](is_behind). Arguments for other processes are always measured.
//! 2. A measured argument that stays on the heap has a [`Charge`], which counts its bytes until it is read or dropped.
//! 3. Beyond `BUDGET_BYTES`, a large argument waits in the object store, which spills. Small ones stay, and are [reported](report).
//!
//! The count belongs to the process, as the heap does.

use std::{
    cell::Cell,
    collections::VecDeque,
    sync::{
        atomic::{AtomicUsize, Ordering::Relaxed},
        Arc, Weak,
    },
};

use actinic_actors_base::{
    data::codec::{self, Encodable, Encoded, Measured},
    panics,
};
use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    engine::Engine,
    task::{Task, TaskHead},
};

/// The total size up to which waiting arguments of any size stay on the heap.
const BUDGET_BYTES: usize = 64 << 20;
/// Smaller arguments are not counted. They take less memory than their task.
pub const COUNTED_BYTES_MIN: usize = 256;

static WAITING_BYTES: AtomicUsize = AtomicUsize::new(0);
/// The size of the backlog at which the next warning is due.
static REPORTED_AT_BYTES: AtomicUsize = AtomicUsize::new(4 * BUDGET_BYTES);

/// Counts the bytes of one argument as long as it exists.
pub struct Charge {
    bytes: usize,
    /// Set for an argument that has exceeded the budget.
    recent: Option<Arc<RecentBuffers>>,
}

impl Charge {
    /// Counts `bytes`. `None` if they are too few to count.
    #[must_use]
    #[inline]
    pub fn of(bytes: usize) -> Option<Self> {
        (bytes >= COUNTED_BYTES_MIN).then(|| Self::new(bytes, None))
    }

    fn new(bytes: usize, recent: Option<Arc<RecentBuffers>>) -> Self {
        WAITING_BYTES.fetch_add(bytes, Relaxed);
        Self { bytes, recent }
    }
}

impl Clone for Charge {
    fn clone(&self) -> Self {
        Self::new(self.bytes, self.recent.clone())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        WAITING_BYTES.fetch_sub(self.bytes, Relaxed);
    }
}

/// Whether the waiting arguments have used up their budget.
#[must_use]
pub fn is_over_budget() -> bool {
    WAITING_BYTES.load(Relaxed) >= BUDGET_BYTES
}

/// Warns if the backlog is large, and again each time that it has doubled. `latest` is the task that has just joined it.
#[inline]
pub fn report(latest: &TaskHead) {
    #[cold]
    fn warn(latest: &TaskHead, bytes: usize) {
        let was_due = REPORTED_AT_BYTES.fetch_max(bytes.saturating_mul(2), Relaxed) <= bytes;
        if was_due {
            let mebibytes = bytes >> 20;
            let name = latest.name();
            actinic_actors_base::report::warn(&format!(
                "the arguments of waiting tasks and calls take {mebibytes} MiB in this process, the latest for `{name}`; \
                 await results before you submit more, or set `max_pending_calls`"
            ));
        }
    }
    let bytes = WAITING_BYTES.load(Relaxed);
    if bytes >= REPORTED_AT_BYTES.load(Relaxed) {
        warn(latest, bytes);
    }
}

// --- whether a consumer is behind --------------------------------------------------------------------------------------

/// A recent task of one thread for one function or method.
struct Probe {
    task: Cell<Option<Weak<dyn Task>>>,
    /// The number of further tasks until `task` is checked.
    countdown: Cell<u8>,
}

/// Functions share a probe if the addresses of their names are equal modulo this prime.
const PROBES_LEN: usize = 13;
/// A probe is checked after this many further tasks, and up to as many again. The number varies, since a fixed one could always miss the
/// slow one among several actors that are called in turn.
const PROBE_DISTANCE: u8 = 6;

thread_local! {
    static PROBES: [Probe; PROBES_LEN] =
        const { [const { Probe { task: Cell::new(None), countdown: Cell::new(0) } }; PROBES_LEN] };
}

/// Whether this thread has submitted a task of the same function several tasks before `new`, and that task has not started.
#[inline]
pub fn is_behind(new: &TaskHead, downgrade: &dyn Fn() -> Weak<dyn Task>) -> bool {
    let index = std::ptr::from_ref(new.function()).addr() % PROBES_LEN;
    let checked = PROBES.try_with(|probes| {
        let probe = &probes[index];
        let Some(countdown) = probe.countdown.get().checked_sub(1) else { return probe.check(new, downgrade) };
        probe.countdown.set(countdown);
        false
    });
    checked.unwrap_or(false)
}

impl Probe {
    /// Returns whether the task still waits. Otherwise `new` takes its place.
    #[inline(never)]
    fn check(&self, new: &TaskHead, downgrade: &dyn Fn() -> Weak<dyn Task>) -> bool {
        let probed = self.task.take();
        let still_waits = probed.as_ref().and_then(Weak::upgrade).is_some_and(|task| !task.head().has_begun());
        if still_waits {
            self.task.set(probed);
        } else {
            self.task.set(Some(downgrade()));
            self.countdown.set(PROBE_DISTANCE + new.id.0 as u8 % PROBE_DISTANCE);
        }
        still_waits
    }
}

// --- where an argument waits -------------------------------------------------------------------------------------------

/// Where an argument is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consumer {
    /// In this process, by a consumer that is behind.
    Behind,
    /// Probably in another process, which reads a large argument from the object store in any case.
    Remote,
}

/// Where an argument waits.
#[derive(Default)]
pub struct Placed {
    /// The encoding for the object store. `None` if the value stays on the heap.
    pub for_store: Option<Encoded>,
    /// Must live as long as the argument waits.
    pub charge: Option<Charge>,
}

/// Measures an argument, which runs user code. A value that cannot be encoded stays as it is; its task fails only if it must be sent.
#[must_use]
pub fn place(engine: &Engine, value: &dyn Encodable, consumer: Consumer) -> Placed {
    let room_bytes = match consumer {
        Consumer::Behind => BUDGET_BYTES.saturating_sub(WAITING_BYTES.load(Relaxed)),
        Consumer::Remote => 0,
    };
    let heap_bytes_max = room_bytes.max(engine.config.inline_bytes_max);
    let Ok(Ok(measured)) = panics::catch(|| codec::encode_if_larger(value, heap_bytes_max)) else {
        return Placed::default();
    };
    match measured {
        Measured::Small(bytes) => Placed { for_store: None, charge: Charge::of(bytes) },
        Measured::Large(encoded) if consumer == Consumer::Remote => Placed { for_store: Some(encoded), charge: None },
        Measured::Large(encoded) => {
            let recent = RecentBuffers::current();
            let shared_bytes = recent.add(&encoded.buffers);
            let own_bytes = encoded.size_bytes() - shared_bytes;
            if own_bytes > shared_bytes {
                Placed { for_store: Some(encoded), charge: Some(Charge::new(0, Some(recent))) }
            } else {
                Placed { for_store: None, charge: Some(Charge::new(own_bytes, Some(recent))) }
            }
        }
    }
}

/// The buffers of the latest arguments beyond the budget. It exists as long as one of these arguments waits.
///
/// All clones of a `Tensor` or of `Bytes` share one buffer. Storing each clone would multiply the memory, so an argument stays on the heap if
/// most of it is in these buffers. They are held, so that no other buffer gets one of their addresses.
#[derive(Default)]
struct RecentBuffers(Mutex<VecDeque<Bytes>>);

/// The size of the recent buffers, except those of the latest argument.
const RECENT_BYTES_MAX: usize = BUDGET_BYTES / 2;
/// Smaller buffers are not compared, so that the search stays short.
const RECENT_BYTES_MIN: usize = 64 << 10;

impl RecentBuffers {
    fn current() -> Arc<Self> {
        static CURRENT: Mutex<Weak<RecentBuffers>> = Mutex::new(Weak::new());
        let mut current = CURRENT.lock();
        let recent = current.upgrade().unwrap_or_default();
        *current = Arc::downgrade(&recent);
        recent
    }

    /// Adds the buffers of an argument. Returns the size of those that were recent already.
    fn add(&self, buffers: &[Bytes]) -> usize {
        // A unique buffer is a copy that the encoding has made.
        let candidates = buffers.iter().filter(|buffer| buffer.len() >= RECENT_BYTES_MIN && !buffer.is_unique());
        let mut recent = self.0.lock();
        let is_recent = |buffer: &&Bytes| recent.iter().any(|known| std::ptr::eq(&known[..], &buffer[..]));
        let (shared, new): (Vec<&Bytes>, Vec<&Bytes>) = candidates.partition(is_recent);
        let mut forgotten = Vec::new();
        if !new.is_empty() {
            let mut bytes: usize = recent.iter().map(Bytes::len).sum();
            while let Some(oldest) = recent.pop_front_if(|_| bytes > RECENT_BYTES_MAX) {
                bytes -= oldest.len();
                forgotten.push(oldest);
            }
            recent.extend(new.into_iter().cloned());
        }
        // The owner of a buffer can have any destructor, so the lock is released first.
        drop(recent);
        drop(forgotten);
        shared.into_iter().map(Bytes::len).sum()
    }
}
