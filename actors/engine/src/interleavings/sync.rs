//! The items of `actinic_actors_base::sync`, built on `loom`.
//!
//! The queues are models. Elements arrive in order. A thread may find a queue empty although another thread has filled it, unless the
//! orderings and fences of the code under test rule that out.

use std::{
    collections::VecDeque,
    ops::{Deref, DerefMut},
    sync::{Arc, PoisonError},
    time::Instant,
};

use loom::sync as model;
pub(crate) use loom::sync::atomic;

use self::atomic::{AtomicBool, AtomicUsize, Ordering};

pub(crate) type BriefMutex<T> = Mutex<T>;

/// `parking_lot::Mutex`.
#[derive(Default)]
pub(crate) struct Mutex<T>(model::Mutex<T>);

impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(model::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        MutexGuard(Some(self.0.lock().unwrap_or_else(PoisonError::into_inner)))
    }
}

/// The guard; empty only while its thread waits in [`Condvar::wait`].
pub(crate) struct MutexGuard<'a, T>(Option<model::MutexGuard<'a, T>>);

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("invariant: the thread does not wait")
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().expect("invariant: the thread does not wait")
    }
}

/// `parking_lot::RwLock`.
#[derive(Default)]
pub(crate) struct RwLock<T>(model::RwLock<T>);

impl<T> RwLock<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(model::RwLock::new(value))
    }

    pub(crate) fn read(&self) -> model::RwLockReadGuard<'_, T> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write(&self) -> model::RwLockWriteGuard<'_, T> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// `parking_lot::Condvar`, except that a deadline never expires.
#[derive(Default)]
pub(crate) struct Condvar(model::Condvar);

pub(crate) struct WaitTimeoutResult;

impl WaitTimeoutResult {
    pub(crate) fn timed_out(&self) -> bool {
        false
    }
}

impl Condvar {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    pub(crate) fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        let held = guard.0.take().expect("invariant: the thread does not wait");
        guard.0 = Some(self.0.wait(held).unwrap_or_else(PoisonError::into_inner));
    }

    pub(crate) fn wait_until<T>(&self, guard: &mut MutexGuard<'_, T>, _deadline: Instant) -> WaitTimeoutResult {
        self.wait(guard);
        WaitTimeoutResult
    }

    pub(crate) fn notify_all(&self) {
        self.0.notify_all();
    }
}

/// `std::sync::OnceLock`.
pub(crate) struct OnceLock<T> {
    is_set: AtomicBool,
    value: std::sync::OnceLock<T>,
}

impl<T> OnceLock<T> {
    pub(crate) fn new() -> Self {
        Self { is_set: AtomicBool::new(false), value: std::sync::OnceLock::new() }
    }

    pub(crate) fn get(&self) -> Option<&T> {
        if !self.is_set.load(Ordering::Acquire) {
            return None;
        }
        self.value.get()
    }

    pub(crate) fn set(&self, value: T) -> Result<(), T> {
        // `loom` switches threads only at its own operations, so the `swap` and the `set` below are one step.
        let was_set = self.is_set.swap(true, Ordering::AcqRel);
        if was_set {
            return Err(value);
        }
        self.value.set(value)
    }

    pub(crate) fn take(&mut self) -> Option<T> {
        self.value.take()
    }
}

impl<T> From<T> for OnceLock<T> {
    fn from(value: T) -> Self {
        Self { is_set: AtomicBool::new(true), value: value.into() }
    }
}

/// `std::thread`. `loom`'s own `unpark` also wakes a thread that waits for a lock, so parking is modelled here with a flag.
pub(crate) mod thread {
    use super::{Arc, Condvar, Mutex};

    #[derive(Clone, Default)]
    pub(crate) struct Thread(Arc<(Mutex<bool>, Condvar)>);

    loom::thread_local! {
        static CURRENT: Thread = Thread::default();
    }

    impl Thread {
        pub(crate) fn unpark(&self) {
            let (unparked, changed) = &*self.0;
            *unparked.lock() = true;
            changed.notify_all();
        }
    }

    pub(crate) fn current() -> Thread {
        CURRENT.with(Thread::clone)
    }

    pub(crate) fn park() {
        let Thread(token) = current();
        let (unparked, changed) = &*token;
        let mut unparked = unparked.lock();
        while !*unparked {
            changed.wait(&mut unparked);
        }
        *unparked = false;
    }
}

/// All queues of `crossbeam` that are used: first in, first out.
pub(crate) struct Queue<T>(Arc<Shared<T>>);

struct Shared<T> {
    /// The numbers of elements pushed and removed so far. `loom` tracks only these two.
    pushed: AtomicUsize,
    removed: AtomicUsize,
    elements: std::sync::Mutex<VecDeque<T>>,
}

impl<T> Queue<T> {
    pub(crate) fn new() -> Self {
        let pushed = AtomicUsize::new(0);
        let removed = AtomicUsize::new(0);
        Self(Arc::new(Shared { pushed, removed, elements: std::sync::Mutex::default() }))
    }

    pub(crate) fn push(&self, element: T) {
        self.0.pushed.fetch_add(1, Ordering::AcqRel);
        self.0.elements.lock().unwrap_or_else(PoisonError::into_inner).push_back(element);
    }

    /// Removes up to `max` of the elements that this thread sees.
    fn take(&self, max: usize) -> VecDeque<T> {
        loop {
            let removed = self.0.removed.load(Ordering::Relaxed);
            let pushed = self.0.pushed.load(Ordering::Acquire);
            let count = pushed.saturating_sub(removed).min(max);
            if count == 0 {
                return VecDeque::new();
            }
            let next = removed + count;
            let claimed = self.0.removed.compare_exchange(removed, next, Ordering::AcqRel, Ordering::Relaxed);
            if claimed.is_ok() {
                return self.0.elements.lock().unwrap_or_else(PoisonError::into_inner).drain(..count).collect();
            }
        }
    }

    pub(crate) fn pop(&self) -> Option<T> {
        self.take(1).pop_front()
    }

    pub(crate) fn len(&self) -> usize {
        let pushed = self.0.pushed.load(Ordering::Relaxed);
        let removed = self.0.removed.load(Ordering::Relaxed);
        pushed.saturating_sub(removed)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn new_fifo() -> Self {
        Self::new()
    }

    pub(crate) fn stealer(&self) -> Self {
        Self(self.0.clone())
    }

    pub(crate) fn steal(&self) -> deque::Steal<T> {
        self.pop().map_or(deque::Steal::Empty, deque::Steal::Success)
    }

    /// While the batch moves between the two queues, it is in neither of them, as in `crossbeam`.
    pub(crate) fn steal_batch_and_pop(&self, destination: &Self) -> deque::Steal<T> {
        let mut batch = self.take(2);
        let first = batch.pop_front();
        for element in batch {
            destination.push(element);
        }
        first.map_or(deque::Steal::Empty, deque::Steal::Success)
    }
}

pub(crate) use self::Queue as SegQueue;

pub(crate) mod deque {
    pub(crate) use crossbeam::deque::Steal;

    pub(crate) use super::{Queue as Injector, Queue as Stealer, Queue as Worker};
}

/// `actix::Recipient`, and the mailbox behind it.
pub(crate) struct Recipient<M>(Arc<(Mutex<VecDeque<M>>, Condvar)>);

impl<M> Clone for Recipient<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<M> Default for Recipient<M> {
    fn default() -> Self {
        Self(Arc::new((Mutex::new(VecDeque::new()), Condvar::new())))
    }
}

impl<M> Recipient<M> {
    pub(crate) fn do_send(&self, message: M) {
        let (mailbox, arrival) = &*self.0;
        mailbox.lock().push_back(message);
        arrival.notify_all();
    }

    /// Waits for the next message, as the actor does.
    pub(crate) fn next(&self) -> M {
        let (mailbox, arrival) = &*self.0;
        let mut mailbox = mailbox.lock();
        loop {
            match mailbox.pop_front() {
                Some(message) => return message,
                None => arrival.wait(&mut mailbox),
            }
        }
    }
}
