//! Lets a worker end while other processes hold references that the worker has sent: on a draining node, or after its actor has ended.
//!
//! ```text
//!  drained worker                    each process with a reference from it
//!    │ ─────────── Offer ───────────►│ fetches the value, and copies a large one to its own node
//!    │◄───────── TakenOver ───────── │ is the heir from now on
//!    │ exits after the last reply    │
//! ```
//!
//! The [heir](super::inheritance) serves the processes to which it has lent the reference ([`orphans`](super::orphans)), and hands
//! the object on if its own node is drained. The heir copies the value, since a hold on the original bytes would not be enough: copies
//! of those bytes on other nodes end with the owner, and only one process could direct their readers. References within a value are
//! offered in the next round.
//!
//! Invariants:
//!
//! - A process accepts an offer only when it can read the object without the sender and without the sender's node.
//! - The reply precedes the release of the reference.
//! - A process copies one value at a time.

use std::{collections::VecDeque, sync::Arc};

use actinic_actors_base::{
    data::codec::{Encoded, Parts},
    error::{TaskError, TaskErrorKind},
    panics,
};
use actinic_actors_engine::runtime::{references::BorrowedRef, RemoteObject, WireForm};
use actinic_actors_wire::protocol::{ProcessId, WireRef, WorkerToWorker};
use actinic_gcs::ObjectId;
use parking_lot::Mutex;

use super::{orphans::loss_of_owner, Lineage};
use crate::core_worker::{disconnected, serialize::Values, user_code::RunsUserCode};

/// An offered object with its fetched value.
struct Offered {
    from: ProcessId,
    reference: Arc<BorrowedRef>,
    value: Result<WireForm, TaskError>,
}

/// The objects that wait for their takeover. `None` while no thread works on them.
#[derive(Default)]
pub(super) struct Takeovers(Mutex<Option<VecDeque<Offered>>>);

impl Takeovers {
    /// Queues an offered object. Returns whether the caller must start a thread for the queue.
    fn push(&self, offered: Offered) -> bool {
        let mut queue = self.0.lock();
        let is_first = queue.is_none();
        queue.get_or_insert_default().push_back(offered);
        is_first
    }

    /// The next offered object. If there is none, the thread stops.
    fn next(&self) -> Option<Offered> {
        let mut queue = self.0.lock();
        let waiting = queue.as_mut()?;
        let next = waiting.pop_front();
        if next.is_none() {
            *queue = None;
        }
        next
    }
}

/// A retired worker stays for its large objects if they exceed this size, since their copies would take more memory than the process.
const RETIRED_BYTES_MAX: u64 = 64 << 20;

impl Values {
    /// The node has asked this retired worker whether it may exit, and other processes still depend on it.
    pub(in crate::core_worker) fn hand_over_if_cheap(&self) {
        let copied_bytes = self.references.bytes_to_hand_over(self.link.hello.code.driver);
        if copied_bytes.is_some_and(|bytes| bytes <= RETIRED_BYTES_MAX) {
            self.hand_over();
        }
    }

    fn hand_over(&self) {
        self.references.on_drained();
        self.offer();
    }

    fn offer(&self) {
        for (object, child) in self.references.offer(self.link.hello.code.driver) {
            let sent = self.peers.send(child, &WorkerToWorker::Offer(object));
            if sent.is_err() {
                self.references.on_offer_answered((object, child), 0);
            }
        }
        self.peers.poller().flush();
    }
}

impl Lineage {
    /// The node of this worker is draining. The node repeats this notice each time before it asks whether the worker may exit.
    pub(in crate::core_worker) fn on_drained(&self) {
        self.values.hand_over();
    }

    pub(in crate::core_worker) fn on_taken_over(self: &Arc<Self>, from: ProcessId, object: ObjectId, count: u32) {
        let may_offer_more = self.values.references.on_offer_answered((object, from), count);
        if may_offer_more {
            self.on_worker_thread(|lineage| lineage.values.offer());
        }
    }

    /// A worker that has sent a reference to this process is about to leave.
    pub(in crate::core_worker) fn on_offered(self: &Arc<Self>, from: ProcessId, object: ObjectId) {
        let Some(owner) = self.values.references.on_offered(object, from) else {
            self.answer_offer(from, object, false);
            return;
        };
        let reference = BorrowedRef::new(WireRef::new(object, owner), self.values.port.clone());
        let lineage = self.clone();
        reference.clone().fetch(Box::new(move |value| {
            let must_start = lineage.takeovers.push(Offered { from, reference, value });
            if must_start {
                lineage.on_worker_thread(|lineage| lineage.take_over_all());
            }
        }));
    }

    /// Keeps a small value from a checkpoint. This process then serves the value to each process to which it lends the reference.
    pub(in crate::core_worker) fn keep_restored(&self, reference: &BorrowedRef, value: WireForm) {
        if reference.wire().owner != self.link.me() {
            self.inheritance.take_over(reference.wire().id, Ok(value));
        }
    }

    fn take_over_all(&self) {
        while let Some(Offered { from, reference, value }) = self.takeovers.next() {
            panics::contain("a value that was taken over", move || {
                let object = reference.wire().id;
                let taken = self.take_over(object, value);
                if let Err(error) = &taken {
                    tracing::warn!(%object, %from, %error, "cannot take over an object from a worker, which cannot end before that");
                }
                self.answer_offer(from, object, taken.is_ok());
                drop(reference);
            });
        }
    }

    fn take_over(&self, object: ObjectId, value: Result<WireForm, TaskError>) -> Result<(), TaskError> {
        if self.inheritance.is_taken_over(object) {
            return Ok(());
        }
        let value = match value {
            Ok(WireForm::Remote(large)) => match self.copy(object, &large) {
                Ok(copy) => Ok(copy),
                // No later read would succeed, so the error takes the place of the value.
                Err(error) if is_lost(&error) => Err(error),
                Err(error) => return Err(error),
            },
            small_or_failed => small_or_failed,
        };
        // An object with a lost owner is not taken over: the sender cannot serve it either, and this process may still recover it.
        let is_orphan = match &value {
            Ok(_) => false,
            Err(error) => loss_of_owner(error).is_some(),
        };
        if !is_orphan {
            self.inheritance.take_over(object, value);
        }
        Ok(())
    }

    fn copy(&self, object: ObjectId, large: &Arc<RemoteObject>) -> Result<WireForm, TaskError> {
        if large.locator().object != object {
            let message = "it was computed again under another id, by which its readers request it".to_owned();
            return Err(TaskErrorKind::ObjectStore { message }.into());
        }
        let engine = self.link.engine().ok_or_else(disconnected)?;
        let Parts { meta, buffers, refs } = large.parts(&engine, None)?;
        let encoded = Encoded { meta: meta.into(), buffers, refs: refs.to_vec() };
        let stored = self.values.objects.put(&engine, object, encoded)?;
        Ok(stored.into())
    }

    fn answer_offer(&self, to: ProcessId, object: ObjectId, is_taken: bool) {
        let count = if is_taken { self.values.references.received_from(object, to) } else { 0 };
        let _ = self.peers.send_soon(to, &WorkerToWorker::TakenOver { object, count }, true);
    }
}

/// Whether no later read would succeed.
fn is_lost(error: &TaskError) -> bool {
    matches!(error.kind(), TaskErrorKind::ObjectLost { .. } | TaskErrorKind::OwnerDied { .. })
}
