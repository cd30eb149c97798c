//! The port through which every thread of the process reaches the control store.
//!
//! Invariants:
//!
//! - A *record*, a write without an answer, costs its caller one push onto a queue.
//! - At most [`UNANSWERED_MAX`] requests wait for an answer. A further request waits before it is sent.
//! - When the port closes, all waiting threads get an error, and so does every later request.

use std::{
    fmt,
    sync::{
        atomic::{fence, AtomicBool, AtomicU64, Ordering},
        Arc, OnceLock,
    },
    thread::{self, ThreadId},
};

use actinic_actors_base::event_queue::{Doorbell, Due, EventQueue};
use actinic_gcs::{
    shard::{Change, Filter, Request, SubscriptionId},
    spec::ActorSpec,
    tables::{EventRead, IfExists, PageRequest, Read, Reply, Write},
    ActorId, PlacementGroupId,
};
use actix::Recipient;
use crossbeam::utils::CachePadded;
use parking_lot::{Condvar, Mutex};

use super::{actor_states::ActorTransition, GcsError};

/// The callback of a subscription. It runs on the client's thread and must not block.
pub type OnChange = Arc<dyn Fn(Change) + Send + Sync>;

/// Limit of the unanswered requests.
const UNANSWERED_MAX: usize = 4_096;

/// Counts the unanswered requests. Callers and the client write separate cache lines, since they often run at the same time.
struct Unanswered {
    /// The number of requests that can be made without checking `answered`.
    room: CachePadded<Mutex<usize>>,
    answered: CachePadded<Answered>,
}

#[derive(Default)]
struct Answered {
    /// The number of answers that have not been added to `room` yet.
    count: Mutex<usize>,
    has_some: Condvar,
}

impl Default for Unanswered {
    fn default() -> Self {
        Self { room: Mutex::new(UNANSWERED_MAX).into(), answered: CachePadded::default() }
    }
}

impl Unanswered {
    /// Counts a new request. Blocks while the limit of unanswered requests is reached.
    fn add_one(&self) {
        let mut room = self.room.lock();
        if *room == 0 {
            let mut answered = self.answered.count.lock();
            self.answered.has_some.wait_while(&mut answered, |answered| *answered == 0);
            *room = std::mem::take(&mut *answered);
        }
        *room -= 1;
    }

    fn remove_one(&self) {
        *self.answered.count.lock() += 1;
        self.answered.has_some.notify_one();
    }
}

/// The slot for one outcome. A slot is much smaller than a channel.
struct OutcomeSlot {
    outcome: Mutex<Option<Result<Reply, GcsError>>>,
    is_filled: Condvar,
    unanswered: Arc<Unanswered>,
}

impl fmt::Debug for OutcomeSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.outcome.fmt(f)
    }
}

/// Delivers an answer to a waiting thread. If it is dropped unsent, the thread gets [`GcsError::Closed`].
pub(super) struct Answer {
    /// `None` once the slot is filled.
    slot: Option<Arc<OutcomeSlot>>,
}

impl Answer {
    pub(super) fn send(mut self, outcome: Result<Reply, GcsError>) {
        self.fill(outcome);
    }

    fn fill(&mut self, outcome: Result<Reply, GcsError>) {
        let Some(slot) = self.slot.take() else { return };
        slot.unanswered.remove_one();
        *slot.outcome.lock() = Some(outcome);
        slot.is_filled.notify_one();
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        self.fill(Err(GcsError::Closed));
    }
}

/// An answer that has not arrived.
#[derive(Debug)]
#[must_use = "a refusal is lost if the answer is not awaited"]
pub struct Pending(Result<Arc<OutcomeSlot>, GcsError>);

impl Pending {
    /// Waits for the answer.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn wait(self) -> Result<Reply, GcsError> {
        let slot = self.0?;
        let mut outcome = slot.outcome.lock();
        slot.is_filled.wait_while(&mut outcome, |outcome| outcome.is_none());
        outcome.take().expect("invariant: the wait ends with an outcome")
    }
}

pub(super) enum GcsEvent {
    /// A write without a waiting caller.
    Record(Write),
    /// A request, with a waiting thread.
    Ask(Request, Answer),
    /// A new actor without a name.
    Actor(Box<ActorSpec>),
    /// A new actor with a name.
    NamedActor(Box<ActorSpec>, IfExists, Answer),
    /// An actor has changed.
    Happened(ActorId, ActorTransition),
    /// A placement group was removed.
    GroupRemoved(PlacementGroupId),
    Subscribe(SubscriptionId, Filter, OnChange),
    Unsubscribe(SubscriptionId),
    /// Answered once all earlier events are written.
    Flush(Answer),
    /// The port was closed.
    Closed,
}

/// The access to the control store for every thread of the process.
#[derive(Default)]
pub struct GcsPort {
    events: EventQueue<GcsEvent>,
    closed: AtomicBool,
    client_thread: OnceLock<ThreadId>,
    next_subscription: AtomicU64,
    /// How often subscriptions have missed changes.
    missed: AtomicU64,
    unanswered: Arc<Unanswered>,
}

impl GcsPort {
    /// Writes without waiting, regardless of how many requests are unanswered. So an actor can call this. While the control store has no
    /// leader, the records wait in memory. Errors are logged.
    pub fn record(&self, write: impl Into<Write>) {
        self.push(GcsEvent::Record(write.into()));
    }

    /// Writes and waits for the outcome.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn write(&self, write: impl Into<Write>) -> Result<Reply, GcsError> {
        self.wait(|answer| GcsEvent::Ask(Request::Write(write.into()), answer))
    }

    /// Reads and waits for the answer. The answer reflects all earlier writes of this thread.
    ///
    /// # Errors
    /// [`GcsError`].
    pub fn read(&self, read: impl Into<Read>) -> Result<Reply, GcsError> {
        self.wait(|answer| GcsEvent::Ask(Request::Read(read.into()), answer))
    }

    /// Sends a request without waiting for its answer. An actor must not call this, because it blocks while too many requests are
    /// unanswered.
    pub fn submit(&self, request: Request) -> Pending {
        self.ask(|answer| GcsEvent::Ask(request, answer))
    }

    /// Calls `on_change` for each later change that matches `filter`, in order. The callback runs on the client's thread and must
    /// not block. A request to the control store from within the callback fails with [`GcsError::Callback`].
    pub fn subscribe(&self, filter: Filter, on_change: impl Fn(Change) + Send + Sync + 'static) -> SubscriptionId {
        let earlier = self.next_subscription.fetch_add(1, Ordering::Relaxed);
        let subscription = SubscriptionId(earlier + 1);
        self.push(GcsEvent::Subscribe(subscription, filter, Arc::new(on_change)));
        subscription
    }

    /// Ends a subscription. A change in transit may still be delivered.
    pub fn unsubscribe(&self, subscription: SubscriptionId) {
        self.push(GcsEvent::Unsubscribe(subscription));
    }

    /// How often subscriptions have missed changes. After an increase, data that was built from changes must be read again.
    #[must_use]
    pub fn missed(&self) -> u64 {
        self.missed.load(Ordering::Acquire)
    }

    /// Counts that a subscription has missed changes.
    pub(super) fn note_missed(&self) {
        self.missed.fetch_add(1, Ordering::AcqRel);
    }

    /// Waits until everything that this thread has recorded is written or refused.
    ///
    /// # Errors
    /// [`GcsError`], but not for refused records.
    pub fn flush(&self) -> Result<(), GcsError> {
        self.wait(GcsEvent::Flush).map(drop)
    }

    /// A cheap read of every shard.
    pub(super) fn barrier() -> Read {
        EventRead::List(PageRequest { after: None, limit: 1 }).into()
    }

    pub(super) fn push(&self, event: GcsEvent) {
        self.push_due(event, Due::Now);
    }

    /// Passes on the events that are [due soon](Due::Soon).
    pub fn pass_on(&self) {
        self.events.flush();
    }

    pub(super) fn push_due(&self, event: GcsEvent, due: Due) {
        self.events.push_due(event, due);
        // Pairs with the fence in `disconnect`: either the flag is visible here, or the event is visible there.
        fence(Ordering::SeqCst);
        if self.is_closed() {
            self.drop_all();
        }
    }

    pub(super) fn wait(&self, event: impl FnOnce(Answer) -> GcsEvent) -> Result<Reply, GcsError> {
        self.ask(event).wait()
    }

    fn ask(&self, event: impl FnOnce(Answer) -> GcsEvent) -> Pending {
        if self.client_thread.get() == Some(&thread::current().id()) {
            return Pending(Err(GcsError::Callback));
        }
        self.unanswered.add_one();
        let outcome = Mutex::default();
        let is_filled = Condvar::new();
        let unanswered = self.unanswered.clone();
        let slot = Arc::new(OutcomeSlot { outcome, is_filled, unanswered });
        self.push(event(Answer { slot: Some(slot.clone()) }));
        Pending(Ok(slot))
    }

    pub(super) fn connect(&self, client: Recipient<Doorbell>) {
        let _ = self.client_thread.set(thread::current().id());
        self.events.connect(client);
    }

    #[cfg(feature = "rocksdb")]
    pub fn is_client_thread(&self) -> bool {
        self.client_thread.get() == Some(&thread::current().id())
    }

    pub(super) fn drain(&self, each: impl FnMut(GcsEvent)) {
        self.events.drain(each);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    /// Closes the port: the client ends, and all waiting threads get [`GcsError::Closed`].
    pub fn disconnect(&self) {
        self.closed.store(true, Ordering::SeqCst);
        fence(Ordering::SeqCst);
        // Wakes the client, which then reads the flag.
        self.events.push(GcsEvent::Closed);
        self.events.disconnect();
        self.drop_all();
    }

    /// Drops events until the queue is empty.
    fn drop_all(&self) {
        let mut may_have_more = true;
        while may_have_more {
            may_have_more = false;
            self.events.drain(|event| {
                may_have_more = true;
                drop(event);
            });
        }
    }
}

impl fmt::Debug for GcsPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GcsPort").field("closed", &self.is_closed()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::tables::JobWrite;

    use super::*;

    #[test]
    fn answers_make_room_for_as_many_requests() {
        let unanswered = Unanswered::default();
        for _ in 0..UNANSWERED_MAX {
            unanswered.add_one();
        }
        thread::scope(|scope| {
            scope.spawn(|| {
                for _ in 0..3 {
                    unanswered.add_one();
                }
            });
            for _ in 0..3 {
                unanswered.remove_one();
            }
        });
        assert_eq!((*unanswered.room.lock(), *unanswered.answered.count.lock()), (0, 0));
    }

    #[test]
    fn a_record_does_not_wait_for_unanswered_requests() {
        // Nothing answers, like a control store without a leader.
        let port = GcsPort::default();
        let ask = |_| port.submit(Request::Write(JobWrite::NextId.into()));
        let unanswered: Vec<Pending> = (0..UNANSWERED_MAX).map(ask).collect();
        port.record(JobWrite::NextId);
        port.disconnect();
        assert!(unanswered.into_iter().all(|pending| matches!(pending.wait(), Err(GcsError::Closed))));
    }
}
