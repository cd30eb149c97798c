//! `ResultSlot`: the place of one value, which is written once, with the waiters for it.
//!
//! A waiter registers under the slot's lock. The writer stores the value, closes the list under the same lock, and wakes all
//! registered waiters. So a waiter is either woken, or learns at once that the value is ready.
//!
//! Invariant: a slot is filled at most once, and its list is closed exactly when it is filled.

use std::{sync::Arc, task::Waker, time::Instant};

use slab::Slab;

use super::sync::{
    atomic::{AtomicBool, Ordering},
    Condvar, Mutex, OnceLock,
};
use crate::{
    data::codec::Parts,
    error::TaskError,
    panics,
    runtime::{recursion, RemoteObject},
    store::StoredObject,
};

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

/// Notified when an object is ready.
pub trait Dependent: Send + Sync {
    /// One of the awaited objects is ready.
    fn dependency_ready(self: Arc<Self>);

    /// One of them is ready with an error.
    fn dependency_failed(self: Arc<Self>, _error: TaskError) {
        self.dependency_ready();
    }
    /// Whether a thread or a future waits, and not a task that needs the object as an argument.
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
            Self::UntilFailure(signal) if error.is_some() => signal.release(),
            Self::Latch(signal) | Self::UntilFailure(signal) => signal.notify(),
            // This may fail a task, and with it the next one of a long chain.
            Self::Dependent(dependent) => match error.cloned() {
                None => recursion::bounded_wake(|| dependent.dependency_ready()),
                Some(error) => recursion::bounded_wake(|| dependent.dependency_failed(error)),
            },
            Self::Waker(waker) => panics::contain("a waker", || waker.wake()),
        }
    }
}

/// The key of a waiter in the slot's list, for removal in constant time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaiterKey(usize);

enum WaitList {
    Empty,
    /// Most slots have at most one waiter, which needs no allocation. It has the first key.
    One(Waiter),
    Many(Box<Slab<Waiter>>),
    Closed,
}

impl WaitList {
    fn insert(&mut self, waiter: Waiter) -> Option<WaiterKey> {
        let mut all = match std::mem::replace(self, Self::Closed) {
            Self::Closed => return None,
            Self::Empty => {
                *self = Self::One(waiter);
                return Some(WaiterKey(0));
            }
            Self::One(first) => Box::new(Slab::from_iter([(0, first)])),
            Self::Many(all) => all,
        };
        let key = WaiterKey(all.insert(waiter));
        *self = Self::Many(all);
        Some(key)
    }

    fn remove(&mut self, key: WaiterKey) -> Option<Waiter> {
        match self {
            Self::Many(all) => all.try_remove(key.0),
            Self::One(_) => match std::mem::replace(self, Self::Empty) {
                Self::One(waiter) => Some(waiter),
                _ => None,
            },
            Self::Empty | Self::Closed => None,
        }
    }
}

pub struct ResultSlot<T> {
    value: OnceLock<Outcome<T>>,
    waiters: Mutex<WaitList>,
}

impl<T> Default for ResultSlot<T> {
    fn default() -> Self {
        Self { value: OnceLock::new(), waiters: Mutex::new(WaitList::Empty) }
    }
}

impl<T> ResultSlot<T> {
    /// Creates a slot that has its value from the start.
    #[must_use]
    pub fn filled(outcome: Outcome<T>) -> Self {
        Self { value: OnceLock::from(outcome), waiters: Mutex::new(WaitList::Closed) }
    }

    /// The value or error, if the slot is filled.
    #[must_use]
    pub fn outcome(&self) -> Option<&Outcome<T>> {
        self.value.get()
    }

    /// Reads the error, if the slot has one.
    #[must_use]
    pub fn error(&self) -> Option<TaskError> {
        self.outcome()?.as_ref().err().map(TaskError::read)
    }

    /// Fills the slot and wakes all waiters. If it is filled already, drops `outcome` and returns `false`.
    pub fn fill(&self, outcome: Outcome<T>) -> bool {
        let error = outcome.as_ref().err().cloned();
        if self.value.set(outcome).is_err() {
            error.iter().for_each(TaskError::mark_read);
            return false;
        }
        let waiters = std::mem::replace(&mut *self.waiters.lock(), WaitList::Closed);
        match waiters {
            WaitList::One(waiter) => waiter.wake(error.as_ref()),
            WaitList::Many(all) => all.into_iter().for_each(|(_, waiter)| waiter.wake(error.as_ref())),
            WaitList::Empty | WaitList::Closed => {}
        }
        true
    }

    /// Registers `waiter`. Returns `None` if the value is ready.
    pub fn register(&self, waiter: Waiter) -> Option<WaiterKey> {
        self.waiters.lock().insert(waiter)
    }

    /// Whether a thread or a future waits for the value.
    pub fn is_awaited(&self) -> bool {
        let waits = |waiter: &Waiter| match waiter {
            Waiter::Dependent(dependent) => dependent.is_waiting(),
            Waiter::Latch(_) | Waiter::UntilFailure(_) | Waiter::Waker(_) => true,
        };
        match &*self.waiters.lock() {
            WaitList::One(waiter) => waits(waiter),
            WaitList::Many(all) => all.iter().any(|(_, waiter)| waits(waiter)),
            WaitList::Empty | WaitList::Closed => false,
        }
    }

    /// Removes a waiter.
    pub fn unregister(&self, key: WaiterKey) {
        let waiter = self.waiters.lock().remove(key);
        // The lock is released before, because dropping a waker runs code of its executor.
        panics::contain_drop(waiter);
    }
}

impl<T> Drop for ResultSlot<T> {
    fn drop(&mut self) {
        // The last reference may be dropped on any thread, also on one of another library that holds a waker.
        if std::mem::needs_drop::<T>() {
            panics::contain_drop(self.value.take());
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
    /// Notified when the count is reached, for a thread that does not sleep on the latch itself.
    wake_up: Option<Arc<dyn Wake>>,
}

/// A counter on which a thread sleeps until it reaches zero.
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

    /// As [`Latch::wait_until`], but also ends when `stop` is set. The thread that sets it must call [`Latch::wake_up`].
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
