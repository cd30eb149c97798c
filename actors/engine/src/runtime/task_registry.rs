//! The registry of living tasks and `put` objects. A task or object lives while it has references.
//!
//! The registry consists of weak references, which serve the task graph, `explain` and recursive `cancel`. An entry is created
//! when a task is submitted, and removed when its last reference is dropped. Most calls to actors of this process are *unlisted*: they
//! are in their actor's mailbox, and get an entry only on demand (`actor/cell/post.rs`).
//!
//! The registry is sharded. Each thread uses a few shards in turn, so it rarely contends with the worker that drops its recent
//! tasks.
//!
//! The memory of a task is freed with its entry. While tasks are being submitted, a shard passes that memory back to the submitting thread,
//! which frees it. Otherwise that thread and the worker would contend for one lock in the `malloc` of glibc.
//!
//! Invariant: an entry is removed by the drop of the task that it refers to.

use std::{
    cell::Cell,
    sync::{
        atomic::{AtomicU64, AtomicUsize, Ordering},
        Arc, LazyLock, Weak,
    },
};

use actinic_actors_base::{recent::push_pruned, sorted::SortedSet};
use actinic_gcs::TaskId;
use crossbeam::utils::CachePadded;
use parking_lot::Mutex;
use slab::Slab;

use crate::runtime::task::{Task, TaskState};

const SHARDS: usize = 128;
/// The number of shards that a thread uses in turn.
const SHARDS_PER_THREAD: usize = 8;
/// The number of entries that a thread adds to a shard before it uses the next shard.
const ENTRIES_PER_TURN: usize = 64;
/// The maximum number of dropped tasks that a shard keeps for its submitting thread.
const SPENT_MAX: usize = 4 * ENTRIES_PER_TURN;
/// The maximum number of slots that an empty shard keeps.
const IDLE_SLOTS_MAX: usize = 256;
/// The key of a task that belongs to no engine yet.
const UNREGISTERED: u64 = u64::MAX;
/// A [`LiveKey`] has the key within its shard in the lowest bits, then the shard, and then the engine's number. The first two parts
/// together are the *place* of the entry.
const SHARD_SHIFT: u32 = 32;
const ENGINE_SHIFT: u32 = 40;
const PLACE_MASK: u64 = (1 << ENGINE_SHIFT) - 1;

/// The highest number of an engine that fits into a key.
pub(super) const ENGINE_MAX: u32 = (UNREGISTERED >> ENGINE_SHIFT) as u32 - 1;

struct Entry {
    engine: u32,
    task: Weak<dyn Task>,
}

#[derive(Default)]
struct Shard {
    entries: Slab<Entry>,
    /// The memory of dropped tasks. Each new entry frees one such task. `None` if there was no new entry since [`release_spent`].
    spent: Option<Vec<Weak<dyn Task>>>,
}

static LIVE: LazyLock<Vec<CachePadded<Mutex<Shard>>>> =
    LazyLock::new(|| (0..SHARDS).map(|_| CachePadded::default()).collect());
static NEXT_SHARD: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static FIRST_SHARD: usize = (NEXT_SHARD.fetch_add(1, Ordering::Relaxed) * SHARDS_PER_THREAD) % SHARDS;
    static INSERTIONS: Cell<usize> = const { Cell::new(0) };
}

/// The key of a task in the registry. Dropping it removes the entry.
pub struct LiveKey(AtomicU64);

impl Default for LiveKey {
    fn default() -> Self {
        Self(AtomicU64::new(UNREGISTERED))
    }
}

impl Drop for LiveKey {
    #[inline]
    fn drop(&mut self) {
        let packed = *self.0.get_mut();
        if has_place(packed) {
            remove(packed);
        }
    }
}

/// Whether a key names an entry. In a key without an entry, all bits of the place are set.
#[inline]
fn has_place(packed: u64) -> bool {
    (packed & PLACE_MASK) != PLACE_MASK
}

fn remove(packed: u64) {
    let (index, key) = unpack(packed);
    let is_shard_of_this_thread = FIRST_SHARD.with(|&first| (first..first + SHARDS_PER_THREAD).contains(&index));
    // The weak reference can be dropped under the lock, since its drop runs no other code.
    let mut shard = LIVE[index].lock();
    let entry = shard.entries.remove(key);
    if let Some(spent) = &mut shard.spent
        && !is_shard_of_this_thread
        && spent.len() < SPENT_MAX
    {
        spent.push(entry.task);
    }
}

impl LiveKey {
    /// Records that the call belongs to the engine with the number `engine`, and has no entry.
    #[inline]
    pub(crate) fn set_unlisted(&self, engine: u32) {
        self.0.store((u64::from(engine) << ENGINE_SHIFT) | PLACE_MASK, Ordering::Relaxed);
    }

    pub(super) fn is_unlisted(&self) -> bool {
        !has_place(self.0.load(Ordering::Acquire))
    }

    /// Whether the task is registered with an engine other than `engine`. This takes no lock.
    #[inline]
    pub(super) fn is_foreign_to(&self, engine: u32) -> bool {
        let packed = self.0.load(Ordering::Relaxed);
        let engine_bits = u64::from(engine) << ENGINE_SHIFT;
        let is_of_engine = (packed & !PLACE_MASK) == engine_bits;
        !is_of_engine && packed != UNREGISTERED
    }

    /// The number of the engine with which the task is registered.
    pub(super) fn engine(&self) -> Option<u32> {
        let packed = self.0.load(Ordering::Relaxed);
        if packed == UNREGISTERED {
            return None;
        }
        Some((packed >> ENGINE_SHIFT) as u32)
    }
}

/// The maximum number of tasks that [`Children::latest`] returns.
const LATEST_CHILDREN: usize = 64;

/// The living children of a task: their keys in the registry.
#[derive(Default)]
pub struct Children(Mutex<Vec<u64>>);

impl Clone for Children {
    fn clone(&self) -> Self {
        Self(Mutex::new(self.0.lock().clone()))
    }
}

impl Children {
    /// Adds a child that was just registered.
    pub fn add(&self, child: &LiveKey) {
        let mut places = self.0.lock();
        let place = child.0.load(Ordering::Relaxed) & PLACE_MASK;
        push_pruned(&mut places, place, forget_dropped);
    }

    /// Whether no task was added.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Moves all children into a new list, and leaves this one empty.
    #[must_use]
    pub fn take(&self) -> Self {
        Self(Mutex::new(std::mem::take(&mut self.0.lock())))
    }

    /// Moves the children of an earlier attempt into this list, and leaves `earlier` empty.
    pub fn append(&self, earlier: &Self) {
        let places = std::mem::take(&mut *earlier.0.lock());
        self.0.lock().extend(places);
    }

    /// The latest children that are still alive. Tasks of other parents can be among them. Drop the tasks without holding a lock, since
    /// the drop can run user code.
    #[must_use]
    pub fn latest(&self) -> Vec<Arc<dyn Task>> {
        let latest: Vec<u64> = self.0.lock().iter().rev().take(LATEST_CHILDREN).copied().collect();
        latest.into_iter().filter_map(living_task_at).collect()
    }

    /// The living children of the task `parent`.
    #[must_use]
    pub fn of(&self, parent: TaskId) -> Vec<Arc<dyn Task>> {
        let mut places = self.0.lock().clone();
        places.sort_unstable();
        places.dedup();
        let alive = places.into_iter().filter_map(living_task_at);
        alive.filter(|task| task.head().parent == parent && task.head().id != parent).collect()
    }
}

/// Removes the places of tasks that were dropped.
fn forget_dropped(places: &mut Vec<u64>) {
    // Several children may have had the same key, one after the other.
    places.sort_unstable();
    places.dedup();
    places.retain(|place| task_at(*place).is_some_and(|task| task.strong_count() > 0));
}

fn living_task_at(place: u64) -> Option<Arc<dyn Task>> {
    task_at(place)?.upgrade()
}

fn task_at(place: u64) -> Option<Weak<dyn Task>> {
    let (index, key) = unpack(place);
    let shard = LIVE.get(index)?;
    shard.lock().entries.get(key).map(|entry| entry.task.clone())
}

fn pack(engine: u32, shard: usize, key: usize) -> u64 {
    (u64::from(engine) << ENGINE_SHIFT) | ((shard as u64) << SHARD_SHIFT) | key as u64
}

fn unpack(place: u64) -> (usize, usize) {
    let shard = (place & PLACE_MASK) >> SHARD_SHIFT;
    let key = place & ((1 << SHARD_SHIFT) - 1);
    (shard as usize, key as usize)
}

/// Registers `task`, which belongs to the engine with the number `engine`. `live` is its key.
pub fn enter(engine: u32, live: &LiveKey, task: Weak<dyn Task>) {
    insert(engine, task, |packed| {
        live.0.store(packed, Ordering::Relaxed);
        true
    });
}

/// Registers a call if it is unlisted. Several threads may do so at once.
#[inline]
pub(super) fn list(live: &LiveKey, call: impl FnOnce() -> Weak<dyn Task>) {
    let former = live.0.load(Ordering::Acquire);
    if !has_place(former) && former != UNREGISTERED {
        let engine = (former >> ENGINE_SHIFT) as u32;
        let set_key = |packed| live.0.compare_exchange(former, packed, Ordering::AcqRel, Ordering::Acquire).is_ok();
        insert(engine, call(), set_key);
    }
}

/// Adds an entry if `set_key` accepts its key.
fn insert(engine: u32, task: Weak<dyn Task>, set_key: impl FnOnce(u64) -> bool) {
    let insertions = INSERTIONS.get();
    INSERTIONS.set(insertions.wrapping_add(1));
    let turn = insertions / ENTRIES_PER_TURN;
    let index = FIRST_SHARD.with(|first| (first + turn % SHARDS_PER_THREAD) % SHARDS);
    let mut shard = LIVE[index].lock();
    let is_accepted = set_key(pack(engine, index, shard.entries.vacant_key()));
    if is_accepted {
        shard.entries.insert(Entry { engine, task });
    }
    // Once `spent` is `Some`, `remove` keeps the memory of dropped tasks in it.
    let spent = shard.spent.get_or_insert_default();
    let _freed_after_the_lock = spent.pop();
    drop(shard);
}

/// Frees the memory of all dropped tasks. An engine calls this function when it becomes idle.
pub(crate) fn release_spent() {
    for shard in LIVE.iter() {
        let mut shard = shard.lock();
        if shard.entries.is_empty() && shard.entries.capacity() > IDLE_SLOTS_MAX {
            shard.entries = Slab::new();
        }
        shard.spent = None;
    }
}

/// All living tasks of the engine with the number `engine`.
#[must_use]
pub fn snapshot(engine: u32) -> Vec<Arc<dyn Task>> {
    // The constructor of each actor has an entry. Its `list_calls` gives the actor's unlisted calls an entry, too.
    for task in listed(engine) {
        task.list_calls();
    }
    listed(engine)
}

/// As [`snapshot`], without the unlisted calls.
pub(super) fn listed(engine: u32) -> Vec<Arc<dyn Task>> {
    let mut tasks = Vec::new();
    for shard in LIVE.iter() {
        // Strong references are kept until the lock is free: dropping the last one would lock this shard again.
        let shard = shard.lock();
        for (_, entry) in &shard.entries {
            if entry.engine == engine
                && let Some(task) = entry.task.upgrade()
            {
                tasks.push(task);
            }
        }
    }
    tasks
}

/// Whether the engine has an unfinished task that is neither among `tasks` nor one of their descendants.
pub fn has_work_beside(engine: u32, tasks: &[Arc<dyn Task>]) -> bool {
    // The snapshot is taken first, so that a child that is submitted later does not count as other work.
    let living = snapshot(engine);
    let mut family = SortedSet::new();
    let mut parents = tasks.to_vec();
    while let Some(task) = parents.pop() {
        let head = task.head();
        let is_new = family.insert(head.id);
        if is_new && let Some(children) = head.children() {
            parents.extend(children.of(head.id));
        }
    }
    living.iter().any(|task| task.head().state() != TaskState::Done && !family.contains(&task.head().id))
}

/// The number of entries, over all engines of the process.
#[must_use]
pub fn count() -> usize {
    LIVE.iter().map(|shard| shard.lock().entries.len()).sum()
}
