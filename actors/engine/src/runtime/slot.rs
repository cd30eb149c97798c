//! `ResultSlot`: a cell for one value that is written once, together with the waiters for that value.
//!
//! A waiter registers under the slot's lock. The writer stores the value, takes the list under the same lock, and wakes all
//! registered waiters. So a waiter is either woken, or learns at once that the value is ready.
//!
//! Invariant: a slot is filled at most once, and no waiter is added once it has its value.

use std::{sync::Arc, task::Waker, time::Instant};

use actinic_actors_base::{data::codec::Parts, error::TaskError, panics, store::StoredObject};
use slab::Slab;

use super::sync::{
    atomic::{AtomicBool, Ordering},
    BriefMutex, Condvar, Mutex, OnceLock,
};
use crate::runtime::{recursion, RemoteObject};

/// How a value is stored.
pub enum Stored<T> {
    /// A value that is small, or cheap to clone.
    Live(T),
    /// A value over the inline limit, in shared memory or on disk.
    InStore(Arc<StoredObject>),
    /// A value from another process, still encoded.
    Encoded(Arc<Parts>),
    /// A large value of a cluster, in the memory of some node.
    Remote(Arc<RemoteObject>),
}

/// A value or its error.
pub type Outcome<T> = Result<Stored<T>, TaskError>;

/// A waiter that is notified when an object is ready.
pub trait Dependent: Send + Sync {
    /// One of the awaited objects is ready.
    fn dependency_ready(self: Arc<Self>);

    /// One of the awaited objects is ready with an error.
    fn dependency_failed(self: Arc<Self>, _error: TaskError) {
        self.dependency_ready();
    }
    /// Whether the dependent is a waiting thread or future, as opposed to a task that needs the object as an argument.
    fn is_waiting(&self) -> bool {
        false
    }
}

/// A waiter for a slot.
pub enum Waiter {
    /// A sleeping thread. Several objects can share a latch.
    Latch(Arc<Latch>),
    /// A sleeping thread that needs several values. An error releases the latch.
    UntilFailure(Arc<Latch>),
    /// A task that has the object as an argument.
    Dependent(Arc<dyn Dependent>),
    /// An `await`.
    Waker(Waker),
}

impl Waiter {
    fn wake(self, error: Option<&TaskError>) {
        match self {
            Self::UntilFailure(latch) if error.is_some() => latch.release(),
            Self::Latch(latch) | Self::UntilFailure(latch) => latch.notify(),
            // `bounded_wake` limits the recursion, since the wake-up may fail a task, which fails the next task of a long chain.
            Self::Dependent(dependent) => match error.cloned() {
                None => recursion::bounded_wake(|| dependent.dependency_ready()),
                Some(error) => recursion::bounded_wake(|| dependent.dependency_failed(error)),
            },
            Self::Waker(waker) => panics::contain("a waker", || waker.wake()),
        }
    }

    /// Whether it is a thread or a future.
    fn is_waiting(&self) -> bool {
        match self {
            Self::Dependent(dependent) => dependent.is_waiting(),
            Self::Latch(_) | Self::UntilFailure(_) | Self::Waker(_) => true,
        }
    }
}

/// The key of a waiter in the slot's list, for removal in constant time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaiterKey(usize);

#[derive(Default)]
struct WaitList {
    /// The waiters with the lowest keys. Most lists have so few waiters that they need no further allocation.
    inline: [Option<Waiter>; INLINE_WAITERS],
    overflow: Option<Box<Slab<Waiter>>>,
}

const INLINE_WAITERS: usize = 4;

impl WaitList {
    fn remove(&mut self, WaiterKey(key): WaiterKey) -> Option<Waiter> {
        if key < INLINE_WAITERS {
            return self.inline[key].take();
        }
        let overflow = self.overflow.as_mut()?;
        overflow.try_remove(key - INLINE_WAITERS)
    }
}

/// The part of a slot that does not depend on its type. The first waiter allocates the list.
#[derive(Default)]
struct Waiters(BriefMutex<Option<Box<WaitList>>>);

impl Waiters {
    fn insert(&self, waiter: Waiter, is_filled: &dyn Fn() -> bool) -> Option<WaiterKey> {
        let mut locked = self.0.lock();
        if is_filled() {
            return None;
        }
        let list = locked.get_or_insert_default();
        let Some(free) = list.inline.iter().position(Option::is_none) else {
            let key = list.overflow.get_or_insert_default().insert(waiter);
            return Some(WaiterKey(INLINE_WAITERS + key));
        };
        list.inline[free] = Some(waiter);
        Some(WaiterKey(free))
    }

    fn remove(&self, key: WaiterKey) {
        let waiter = self.0.lock().as_mut().and_then(|list| list.remove(key));
        // The waiter is dropped after the lock is released, because dropping a waker runs code of its executor.
        panics::contain_drop(waiter);
    }

    fn wake(&self, error: Option<&TaskError>) {
        let Some(mut list) = self.0.lock().take() else { return };
        for waiter in list.inline.iter_mut().filter_map(Option::take) {
            waiter.wake(error);
        }
        let Some(overflow) = list.overflow else { return };
        for (_, waiter) in *overflow {
            waiter.wake(error);
        }
    }

    fn is_awaited(&self) -> bool {
        let list = self.0.lock();
        let Some(list) = list.as_ref() else { return false };
        if list.inline.iter().flatten().any(Waiter::is_waiting) {
            return true;
        }
        let Some(overflow) = &list.overflow else { return false };
        overflow.iter().any(|(_, waiter)| waiter.is_waiting())
    }
}

pub struct ResultSlot<T> {
    value: OnceLock<Outcome<T>>,
    waiters: Waiters,
}

impl<T> Default for ResultSlot<T> {
    fn default() -> Self {
        Self { value: OnceLock::new(), waiters: Waiters::default() }
    }
}

impl<T> ResultSlot<T> {
    /// Creates a slot that has its value from the start.
    #[must_use]
    pub fn filled(outcome: Outcome<T>) -> Self {
        Self { value: OnceLock::from(outcome), waiters: Waiters::default() }
    }

    /// The value or error, if the slot is filled.
    #[must_use]
    pub fn outcome(&self) -> Option<&Outcome<T>> {
        self.value.get()
    }

    /// The error, if the slot has one. The error then counts as read.
    #[must_use]
    pub fn error(&self) -> Option<TaskError> {
        let outcome = self.outcome()?;
        outcome.as_ref().err().map(TaskError::read)
    }

    /// As [`ResultSlot::error`], but the error does not count as read.
    #[must_use]
    pub fn peek_error(&self) -> Option<TaskError> {
        let outcome = self.outcome()?;
        outcome.as_ref().err().cloned()
    }

    /// Fills the slot and wakes all waiters. If it is filled already, drops `outcome` and returns `false`.
    pub fn fill(&self, outcome: Outcome<T>) -> bool {
        let error = outcome.as_ref().err().cloned();
        let is_first = self.value.set(outcome).is_ok();
        if is_first {
            self.waiters.wake(error.as_ref());
        } else if let Some(error) = &error {
            error.mark_read();
        }
        is_first
    }

    /// Registers `waiter`. Returns `None` if the value is ready.
    pub fn register(&self, waiter: Waiter) -> Option<WaiterKey> {
        self.waiters.insert(waiter, &|| self.value.get().is_some())
    }

    /// Whether a thread or a future waits for the value.
    pub fn is_awaited(&self) -> bool {
        self.waiters.is_awaited()
    }

    /// Removes a waiter.
    pub fn unregister(&self, key: WaiterKey) {
        self.waiters.remove(key);
    }
}

impl<T> Drop for ResultSlot<T> {
    fn drop(&mut self) {
        // A panic is contained, since the last reference may be dropped on any thread, even a thread of another library that holds a waker.
        if std::mem::needs_drop::<T>() {
            // The assignment drops the value.
            panics::contain_drop_by(&mut || self.value = OnceLock::new());
        }
    }
}

/// A sleeper that can be woken to check its condition again.
pub trait Wake: Send + Sync {
    fn wake_up(&self);
}

/// How a wait ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waited {
    /// The count was reached.
    Reached,
    /// The deadline has passed.
    TimedOut,
    /// The wait was stopped.
    Stopped,
}

struct Countdown {
    left: usize,
    /// The sleeper to wake when the count is reached, for a thread that does not sleep on the latch itself.
    wake_up: Option<Arc<dyn Wake>>,
}

/// A counter on which a thread can sleep until the count is zero.
pub struct Latch {
    count: Mutex<Countdown>,
    reached: Condvar,
}

impl Latch {
    /// Creates a latch that is reached after `count` notifications.
    #[must_use]
    pub fn after(count: usize) -> Arc<Self> {
        Arc::new(Self { count: Mutex::new(Countdown { left: count, wake_up: None }), reached: Condvar::new() })
    }

    /// Decrements the counter.
    pub fn notify(&self) {
        self.count_down(1);
    }

    /// Sets the counter to zero.
    pub fn release(&self) {
        self.count_down(usize::MAX);
    }

    fn count_down(&self, by: usize) {
        let mut count = self.count.lock();
        count.left = count.left.saturating_sub(by);
        if count.left == 0 {
            self.reached.notify_all();
            if let Some(wake_up) = &count.wake_up {
                wake_up.wake_up();
            }
        }
    }

    /// Wakes the sleeping thread, so that it checks its condition again.
    pub fn wake_up(&self) {
        let _count = self.count.lock();
        self.reached.notify_all();
    }

    /// Sets what to wake when the count is reached.
    pub fn wake_up_by(&self, wake_up: Option<Arc<dyn Wake>>) {
        self.count.lock().wake_up = wake_up;
    }

    /// Whether the count is reached.
    #[must_use]
    pub fn is_reached(&self) -> bool {
        self.count.lock().left == 0
    }

    /// Sleeps until the count is reached or the deadline has passed. Returns whether it was reached.
    #[must_use]
    pub fn wait_until(&self, deadline: Option<Instant>) -> bool {
        self.wait_unless(deadline, &AtomicBool::new(false)) == Waited::Reached
    }

    /// As [`Latch::wait_until`], but also ends when `stop` is set. The thread that sets `stop` must call [`Latch::wake_up`].
    #[must_use]
    pub fn wait_unless(&self, deadline: Option<Instant>, stop: &AtomicBool) -> Waited {
        let mut count = self.count.lock();
        let mut timed_out = false;
        loop {
            if count.left == 0 {
                return Waited::Reached;
            }
            if stop.load(Ordering::Acquire) {
                return Waited::Stopped;
            }
            if timed_out {
                return Waited::TimedOut;
            }
            match deadline {
                None => self.reached.wait(&mut count),
                Some(at) => timed_out = self.reached.wait_until(&mut count, at).timed_out(),
            }
        }
    }
}
