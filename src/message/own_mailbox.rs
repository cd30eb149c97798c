//! The mailbox behind `ctx.address()` of a plain actor from a value.
//!
//! Each life of such an actor has a [host](super::host) of its own. They share this mailbox, so its messages and addresses survive a restart
//! within the process.

use std::{
    any::Any,
    collections::{BTreeMap, VecDeque},
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use actinic_actors::runtime::{actor::AnyActor, engine::Engine};
use actinic_gcs::ActorId;
use actix::{
    dev::{channel, Envelope},
    Actor,
};
use futures::StreamExt;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::runtime::services::Services;

/// Limit of the messages that one message of the proxy waits for. Their senders may never pause.
const EARLIER_MAX: usize = 65_536;

/// What all lives of one actor share.
pub(super) struct Lasting {
    /// Its [`OwnMailbox`], of any type.
    mailbox: OnceLock<Arc<dyn Any + Send + Sync>>,
    /// Closed by a kill. A response future outlasts its life.
    pub(super) killed: Arc<Semaphore>,
}

pub(super) type MailboxSlot = Arc<Lasting>;

pub(super) struct OwnMailbox<A: Actor> {
    pub(super) receiver: channel::AddressReceiver<A>,
    /// The messages that have arrived before the next one of the proxy.
    pub(super) earlier: VecDeque<Envelope<A>>,
    /// Keeps weak addresses valid.
    _sender: channel::AddressSender<A>,
}

impl<A: Actor> OwnMailbox<A> {
    /// The mailbox in `slot`. The first life creates it.
    pub(super) fn of(slot: &MailboxSlot, capacity: usize) -> Option<Arc<Mutex<Self>>> {
        let mailbox = slot.mailbox.get_or_init(|| {
            let (_sender, receiver) = channel::channel(capacity);
            Arc::new(Mutex::new(Self { receiver, earlier: VecDeque::new(), _sender }))
        });
        mailbox.clone().downcast().ok()
    }

    /// A message of the proxy has arrived.
    pub(super) fn on_delivery(&mut self, cx: &mut Context<'_>) {
        self.earlier.extend(std::iter::from_fn(|| receive(&mut self.receiver, cx)).take(EARLIER_MAX));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.earlier.is_empty() && self.receiver.is_empty()
    }
}

pub(super) fn receive<A: Actor>(
    receiver: &mut channel::AddressReceiver<A>,
    cx: &mut Context<'_>,
) -> Option<Envelope<A>> {
    match receiver.poll_next_unpin(cx) {
        Poll::Ready(message) => message,
        Poll::Pending => None,
    }
}

/// The slots of a runtime's actors.
#[derive(Default)]
pub(crate) struct OwnMailboxes(Mutex<BTreeMap<ActorId, MailboxSlot>>);

impl OwnMailboxes {
    /// The slot of an actor. It is kept until the end of `proxy`.
    pub(super) fn slot(node: &Arc<Engine>, proxy: &Arc<dyn AnyActor>) -> MailboxSlot {
        let (id, weak, weak_proxy) = (proxy.id(), Arc::downgrade(node), Arc::downgrade(proxy));
        let new = Arc::new(Lasting { mailbox: OnceLock::new(), killed: Arc::new(Semaphore::new(0)) });
        let slot = Services::of(node).own_mailboxes.0.lock().entry(id).or_insert_with(|| new.clone()).clone();
        if Arc::ptr_eq(&slot, &new) {
            let killed = new.killed.clone();
            proxy.after_drop(Box::new(move || {
                // Between two lives, the proxy has no state that could do this in its `Drop`.
                if weak_proxy.upgrade().is_some_and(|proxy| proxy.is_killed()) {
                    killed.close();
                }
                let Some(node) = weak.upgrade() else { return };
                let slot = Services::of(&node).own_mailboxes.0.lock().remove(&id);
                node.call_back("the drop of a mailbox", move |_| drop(slot));
            }));
        }
        slot
    }
}
