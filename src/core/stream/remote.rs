//! The two ends of a stream whose task runs in another process. The core worker carries items and credits between the ends.
//! A *credit* tells the task how many items it may deliver in total.

use std::{any::type_name, sync::Arc, task::Poll};

use actinic_actors::{
    error::{TaskError, TaskErrorKind},
    protocol::StreamCredit,
    runtime::{
        slot::Stored,
        task::{Object, RemoteStream, SendCredit, SendItem},
        WireForm,
    },
};
use actinic_gcs::ObjectId;
use futures::future::poll_fn;

use super::{wake, Inner, Streaming};
use crate::{
    data::{local::Local, Data},
    object_ref::borrowed::came,
    object_ref::{decode, ObjectCell, ObjectRef},
};

/// The end in the process of the consumer.
pub(super) struct ConsumerEnd {
    send: SendCredit,
    room: u32,
    /// The limit in the latest credit.
    limit: u32,
}

/// The end in the worker.
pub(super) struct ProducerEnd {
    /// `None` before the first credit.
    send: Option<SendItem>,
    pub(super) limit: u32,
    /// The result of the task for its owner: the number of items.
    done: Arc<ObjectCell<u32>>,
}

/// A credit that is to be sent after the stream's lock is released.
#[must_use]
pub(super) struct DueCredit(Option<(SendCredit, StreamCredit)>);

impl DueCredit {
    pub(super) fn send(self) {
        if let Some((send, credit)) = self.0 {
            send(credit);
        }
    }
}

impl<T> Inner<T> {
    /// Returns a credit if one is due, and records its limit as the latest.
    /// A credit is due if the stream is over, if the task may be waiting for one, or if half of the room has become free.
    pub(super) fn due_credit(&mut self) -> DueCredit {
        let delivered = self.delivered;
        let is_over = self.is_over();
        if self.closed {
            return DueCredit(None);
        }
        let Some(end) = &mut self.consumer_end else { return DueCredit(None) };
        let consumed = delivered.saturating_sub(self.items.len() as u32);
        let limit = consumed.saturating_add(end.room);
        let freed = limit.saturating_sub(end.limit);
        let task_may_wait = delivered >= end.limit;
        let is_worth_sending = freed > 0 && (task_may_wait || freed >= end.room / 2);
        if !is_over && !is_worth_sending {
            return DueCredit(None);
        }
        end.limit = limit;
        DueCredit(Some((end.send.clone(), StreamCredit { delivered, limit, is_over, digest: self.digest })))
    }
}

impl<T: Data> Streaming<T> {
    /// Makes this stream the end in the worker. Returns the result of the task.
    pub(super) fn serve(&self) -> Arc<dyn Object> {
        let done = ObjectCell::pending(ObjectId::of_return(self.producer, 0));
        self.inner.lock().producer_end = Some(ProducerEnd { send: None, limit: 0, done: done.clone() });
        done
    }

    /// In a worker, waits for the first credit.
    pub(super) async fn connected(&self) {
        let lacks_credit = || self.inner.lock().producer_end.as_ref().is_some_and(|end| end.send.is_none());
        // This wait needs no waker of its own: `on_credit` wakes the task through `Inner::producer`.
        poll_fn(|_| if lacks_credit() { Poll::Pending } else { Poll::Ready(()) }).await;
    }

    /// Sends an item to the owner. Does nothing if the consumer has ended.
    pub(super) fn send(&self, item: &ObjectRef<T>, hash: u64) -> Result<(), TaskError> {
        let mut inner = self.inner.lock();
        if inner.is_over() {
            return Ok(());
        }
        let Some(send) = inner.producer_end.as_ref().and_then(|end| end.send.clone()) else { return Ok(()) };
        let index = inner.delivered;
        inner.count_delivered(hash);
        drop(inner);
        send(index, item.as_object(), hash)
    }

    /// In a worker, reports the end of the task to its owner.
    pub(super) fn finish(&self, result: Result<(), TaskError>) {
        let done = self.inner.lock().producer_end.as_ref().map(|end| end.done.clone());
        if let Some(done) = done {
            let count = self.inner.lock().delivered;
            done.fill(result.map(|()| Stored::Live(count)));
        }
    }

    /// Fails unless all items have arrived. A repeated call can get a saved answer that comes without the items.
    pub(super) fn check_count(&self, results: &[WireForm]) -> Result<(), TaskError> {
        let delivered = self.inner.lock().delivered;
        if let [WireForm::Inline(count)] = results {
            let count = decode::<u32>(count)?;
            if count == delivered {
                return Ok(());
            }
        }
        if self.inner.lock().is_over() {
            return Ok(());
        }
        let reason = format!("the items after the first {delivered} were lost with it");
        Err(TaskErrorKind::WorkerLost { task: "a stream".to_owned(), node: String::new(), reason }.into())
    }
}

impl<T: Data> RemoteStream for Streaming<T> {
    fn on_sent(&self, send: SendCredit) {
        let mut inner = self.inner.lock();
        let room = u32::try_from(self.room).unwrap_or(u32::MAX);
        let delivered = inner.delivered;
        let consumed = delivered.saturating_sub(inner.items.len() as u32);
        let limit = consumed.saturating_add(room);
        inner.consumer_end = Some(ConsumerEnd { send: send.clone(), room, limit });
        // The credit is sent under the lock, since the first credit determines where this attempt continues.
        send(StreamCredit { delivered, limit, is_over: inner.is_over(), digest: inner.digest });
    }

    fn mark_local(&self) {
        self.inner.lock().is_local = true;
    }

    fn is_local(&self) -> bool {
        if self.inner.lock().is_local {
            return true;
        }
        // If the type's name shows a `Local` or a `LocalOnce`, the stream is known to be local without an attempt on a worker.
        let local_name = type_name::<Local<()>>().trim_end_matches("<()>");
        type_name::<T>().contains(local_name)
    }

    fn on_item(&self, index: u32, value: WireForm, hash: u64) {
        let id = ObjectId::of_return(self.producer, index);
        let item = ObjectRef::of(ObjectCell::filled(id, Ok(came(value))));
        let mut inner = self.inner.lock();
        if inner.is_over() || index != inner.delivered {
            drop(inner);
            return;
        }
        inner.items.push_back(item);
        inner.count_delivered(hash);
        inner.is_paused = inner.items.len() >= self.room;
        let reader = inner.take_reader();
        let credit = inner.due_credit();
        drop(inner);
        credit.send();
        reader.wake();
    }

    fn on_credit(&self, credit: StreamCredit, send: SendItem) {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        let Some(end) = &mut inner.producer_end else { return };
        let is_first_credit = end.send.is_none();
        end.send = Some(send);
        if is_first_credit {
            inner.delivered = credit.delivered;
            inner.digest = credit.digest;
        }
        end.limit = end.limit.max(credit.limit);
        inner.abandoned |= credit.is_over;
        let producer = inner.producer.take();
        drop(guard);
        wake(producer);
    }
}
