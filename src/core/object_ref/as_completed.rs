//! References in the order in which their values become ready.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use actinic_actors::{
    panics,
    runtime::{
        blocking,
        context::{self, PendingAwait},
        slot::{Dependent, Latch, Waiter},
        wait::{self, WaitKind},
    },
};
use futures::Stream;
use parking_lot::Mutex;
use slab::Slab;

use crate::{
    data::Data,
    object_ref::{ObjectRef, Registration},
};

/// The references that are ready but were not returned yet, and the waiting reader.
#[derive(Default)]
struct Ready {
    indices: VecDeque<usize>,
    signal: Option<Arc<Latch>>,
    waker: Option<Waker>,
    /// Whether a [bell](Completions::bell) has rung since the last wait.
    has_rung: bool,
}

/// The waiter of one reference. When the reference is ready, the waiter adds `index` to `ready` and wakes the reader.
struct Completion {
    ready: Arc<Mutex<Ready>>,
    index: usize,
}

impl Dependent for Completion {
    fn is_waiting(&self) -> bool {
        true
    }

    fn dependency_ready(self: Arc<Self>) {
        let mut ready = self.ready.lock();
        ready.indices.push_back(self.index);
        let signal = ready.signal.take();
        let waker = ready.waker.take();
        drop(ready);
        if let Some(signal) = signal {
            signal.notify();
        }
        if let Some(waker) = waker {
            panics::contain("a waker", || waker.wake());
        }
    }
}

/// A reference that was not returned yet.
struct Entry<T, W> {
    object: ObjectRef<T>,
    attached: W,
    _registration: Option<Registration>,
}

/// References, each with an attached value `W`, in the order in which they become ready.
pub(crate) struct Completions<T, W> {
    ready: Arc<Mutex<Ready>>,
    refs: Slab<Entry<T, W>>,
    awaited: PendingAwait,
}

impl<T: Data, W> Completions<T, W> {
    pub(crate) fn new() -> Self {
        Self { ready: Arc::default(), refs: Slab::new(), awaited: PendingAwait::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.refs.len()
    }

    /// The references that were not returned yet.
    pub(crate) fn refs(&self) -> impl Iterator<Item = &ObjectRef<T>> {
        self.refs.iter().map(|(_, entry)| &entry.object)
    }

    /// Whether the next reference is ready.
    pub(crate) fn has_next(&self) -> bool {
        !self.ready.lock().indices.is_empty()
    }

    pub(crate) fn push(&mut self, object: ObjectRef<T>, attached: W) {
        let vacant = self.refs.vacant_entry();
        let completion = Arc::new(Completion { ready: self.ready.clone(), index: vacant.key() });
        let registration = Registration::of(object.as_object(), Waiter::Dependent(completion.clone()));
        if registration.is_none() {
            completion.dependency_ready();
        }
        vacant.insert(Entry { object, attached, _registration: registration });
    }

    fn hand_out(&mut self, index: usize) -> Option<(ObjectRef<T>, W)> {
        self.refs.try_remove(index).map(|entry| (entry.object, entry.attached))
    }

    /// Waits for the next reference. `None` if there are no more.
    pub(crate) fn next(&mut self) -> Option<(ObjectRef<T>, W)> {
        if !self.refs.is_empty() {
            // The bell also ends a wait. The loop then waits again.
            while !self.wait(None) {}
        }
        let index = self.ready.lock().indices.pop_front();
        if let Some(index) = index {
            return self.hand_out(index);
        }
        let (index, _) = self.refs.iter().next_back()?;
        // The task is interrupted. It gets a reference that is not ready, so that its `get` on that reference fails.
        let next = self.hand_out(index);
        self.ready.lock().indices.retain(|other| *other != index);
        next
    }

    /// Waits for a ready reference or the bell, but not after `deadline`. Returns whether [`Completions::next`] returns at once.
    pub(crate) fn wait(&self, deadline: Option<std::time::Instant>) -> bool {
        let mut ready = self.ready.lock();
        if !ready.indices.is_empty() {
            return true;
        }
        if ready.has_rung {
            ready.has_rung = false;
            return false;
        }
        let signal = Latch::after(1);
        ready.signal = Some(signal.clone());
        drop(ready);
        // Listing all references in each wait would make a loop over them quadratic. So the wait names only one reference, and is left out
        // of the search for deadlocks.
        let last_object = || match self.refs.iter().next_back() {
            Some((_, entry)) => vec![entry.object.as_object()],
            None => Vec::new(),
        };
        let slept =
            context::with_thread(|thread| wait::sleep(thread.engine(), WaitKind::Next, last_object, &signal, deadline));
        match slept {
            Ok(Ok(_)) => {}
            Ok(Err(_interrupted)) => return true,
            // Without a runtime every reference is ready, or gets an error when another process ends.
            Err(_no_runtime) => {
                let _ = signal.wait_until(deadline);
            }
        }
        self.has_next()
    }

    pub(crate) fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Option<(ObjectRef<T>, W)>> {
        if self.refs.is_empty() {
            self.awaited.end();
            return Poll::Ready(None);
        }
        let waker = cx.waker().clone();
        let mut ready = self.ready.lock();
        if let Some(index) = ready.indices.pop_front() {
            drop(ready);
            self.awaited.end();
            return Poll::Ready(self.hand_out(index));
        }
        let former_waker = ready.waker.replace(waker);
        drop(ready);
        drop(former_waker);
        let counts_as_first_poll = true;
        blocking::leave_to_others(&mut self.awaited, cx.waker(), counts_as_first_poll);
        Poll::Pending
    }
}

impl<T, W> Completions<T, W> {
    /// A function that ends the current or the next [`Completions::wait`], from any thread.
    pub(crate) fn bell(&self) -> Box<dyn Fn() + Send> {
        let ready = self.ready.clone();
        Box::new(move || {
            let mut ready = ready.lock();
            ready.has_rung = true;
            let signal = ready.signal.take();
            let waker = ready.waker.take();
            drop(ready);
            if let Some(signal) = &signal {
                signal.notify();
            }
            if let Some(waker) = waker {
                waker.wake();
            }
        })
    }

    /// Ready if the bell has rung since the last wait.
    pub(crate) fn poll_bell(&self, cx: &Context<'_>) -> Poll<()> {
        let waker = cx.waker().clone();
        let mut ready = self.ready.lock();
        if std::mem::take(&mut ready.has_rung) {
            return Poll::Ready(());
        }
        let former_waker = ready.waker.replace(waker);
        drop(ready);
        drop(former_waker);
        Poll::Pending
    }

    /// Removes all references. Returns their attached values.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = W> + '_ {
        self.refs.drain().map(|entry| entry.attached)
    }
}

/// An iterator and a `Stream` over references, in the order in which their values become ready. See
/// [`Runtime::as_completed`](crate::Runtime::as_completed).
pub struct AsCompleted<T>(Completions<T, ()>);

impl<T: Data> AsCompleted<T> {
    pub(crate) fn new() -> Self {
        Self(Completions::new())
    }

    /// Adds a reference.
    pub fn push(&mut self, object: ObjectRef<T>) {
        self.0.push(object, ());
    }
}

impl<T: Data> Iterator for AsCompleted<T> {
    type Item = ObjectRef<T>;

    fn next(&mut self) -> Option<ObjectRef<T>> {
        self.0.next().map(|(object, ())| object)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.0.len(), Some(self.0.len()))
    }
}

impl<T: Data> ExactSizeIterator for AsCompleted<T> {}

impl<T: Data> Stream for AsCompleted<T> {
    type Item = ObjectRef<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ObjectRef<T>>> {
        match self.0.poll_next(cx) {
            Poll::Ready(Some((object, ()))) => Poll::Ready(Some(object)),
            Poll::Ready(None) => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        }
    }
}
