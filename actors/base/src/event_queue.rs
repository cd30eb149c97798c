//! `EventQueue`: a queue of events that an actor empties in batches.
//!
//! A sender wakes the actor with a [`Doorbell`] message only if no other sender has done so since the last batch. So a burst of a
//! thousand events costs one Actix message.
//!
//! Invariants: an event is seen by every drain that starts after its push. Once the actor has ended, events are dropped, so that the
//! sender of a request learns that there is no answer.

use actix::Message;

use super::sync::{
    atomic::{fence, AtomicBool, Ordering},
    Recipient, RwLock, SegQueue,
};

/// Tells an actor that its queue has events.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "()")]
pub struct Doorbell;

/// The maximum number of events in a batch. If there are more, the actor sends itself another doorbell, so that other actors can
/// run in between.
const BATCH: usize = 1_024;

/// When the actor must see an event. This choice does not affect the order of the events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    Now,
    /// The actor sees the event with the next event that is due now, or after the next [`EventQueue::flush`]. This saves a wake-up.
    Soon,
}

pub struct EventQueue<E> {
    queue: SegQueue<E>,
    /// Whether a doorbell is on its way. Every write is a swap, so that a drain synchronizes with each push that sent no doorbell,
    /// and sees the event of that push.
    rung: AtomicBool,
    closed: AtomicBool,
    doorbell: RwLock<Option<Recipient<Doorbell>>>,
}

impl<E> Default for EventQueue<E> {
    fn default() -> Self {
        let rung = AtomicBool::new(false);
        let closed = AtomicBool::new(false);
        Self { queue: SegQueue::new(), rung, closed, doorbell: RwLock::new(None) }
    }
}

impl<E> EventQueue<E> {
    /// Sets the actor that receives the doorbells, and notifies it of the events that were pushed earlier.
    pub fn connect(&self, doorbell: Recipient<Doorbell>) {
        *self.doorbell.write() = Some(doorbell);
        self.ring();
    }

    /// Closes the queue after the actor has ended. Earlier events remain until they are drained.
    pub fn disconnect(&self) {
        self.closed.store(true, Ordering::SeqCst);
        fence(Ordering::SeqCst);
        *self.doorbell.write() = None;
    }

    /// Drops all events.
    pub fn drop_all(&self) {
        while let Some(event) = self.queue.pop() {
            drop(event);
        }
    }

    pub fn push(&self, event: E) {
        self.push_due(event, Due::Now);
    }

    pub fn push_due(&self, event: E, due: Due) {
        self.queue.push(event);
        // Pairs with the fence in `disconnect`: either this thread sees the flag, or a later drain sees the event.
        fence(Ordering::SeqCst);
        if self.closed.load(Ordering::Relaxed) {
            self.drop_all();
            return;
        }
        if due == Due::Now {
            self.ring_unless_rung();
        }
    }

    fn ring_unless_rung(&self) {
        let was_rung = self.rung.swap(true, Ordering::AcqRel);
        if !was_rung {
            self.ring();
        }
    }

    fn ring(&self) {
        // Both branches hold the lock, so that `connect` cannot set the recipient before `rung` has changed.
        let recipient = self.doorbell.read();
        if let Some(recipient) = &*recipient {
            self.rung.swap(true, Ordering::AcqRel);
            recipient.do_send(Doorbell);
        } else {
            self.rung.swap(false, Ordering::AcqRel);
        }
    }

    /// Removes a batch of events. The actor calls this for each doorbell.
    pub fn drain(&self, each: impl FnMut(E)) {
        self.drain_batch(BATCH, each);
    }

    /// As [`EventQueue::drain`], with a batch of `max` events.
    pub(crate) fn drain_batch(&self, max: usize, mut each: impl FnMut(E)) {
        self.rung.swap(false, Ordering::AcqRel);
        for _ in 0..max {
            match self.queue.pop() {
                Some(event) => each(event),
                None => return,
            }
        }
        self.flush();
    }

    /// Notifies the actor if events are waiting.
    pub fn flush(&self) {
        if !self.queue.is_empty() {
            self.ring_unless_rung();
        }
    }
}
