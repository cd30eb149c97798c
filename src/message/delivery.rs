//! The messages that a [proxy](super::proxy) has passed to a plain actor from a value.
//!
//! A life of the actor can end before it takes such a message, for example by a panic in a timer. The next life then receives it.
//!
//! Invariants:
//! - A message is passed on again only if no life has taken it.
//! - A stop waits for such a message, unless the actor fails to start.
//! - The sender of a message that no life takes learns that it did not run.

use std::{
    any::Any,
    collections::{BTreeMap, VecDeque},
    sync::{
        atomic::{AtomicBool, Ordering},
        mpsc, Arc, Weak,
    },
};

use actinic_actors::runtime::{actor::AnyActor, engine::Engine};
use actinic_gcs::ActorId;
use parking_lot::Mutex;

use super::{
    proxy::{Answer, MessageCodec, Unanswered},
    AskError,
};
use crate::{object_ref::opaque::Opaque, runtime::services::Services, Reply};

/// An encoded message with its reply.
pub(super) struct Delivery {
    pub(super) codec: MessageCodec,
    pub(super) message: Opaque,
    /// `None` after the answer.
    reply: Mutex<Option<Reply<Answer>>>,
    is_taken: AtomicBool,
    /// The proxy that counts this message in its backlog.
    delayed: Mutex<Option<Weak<dyn AnyActor>>>,
}

impl Delivery {
    pub(super) fn new(codec: MessageCodec, message: Opaque, reply: Reply<Answer>) -> Arc<Self> {
        Arc::new(Self {
            codec,
            message,
            reply: Mutex::new(Some(reply)),
            is_taken: AtomicBool::new(false),
            delayed: Mutex::default(),
        })
    }

    /// Returns the reply once. The message is not passed on again.
    pub(super) fn take_reply(&self) -> Option<Reply<Answer>> {
        self.on_taken();
        self.reply.lock().take()
    }

    fn on_taken(&self) {
        self.is_taken.store(true, Ordering::Release);
        let proxy = self.delayed.lock().take().and_then(|proxy| proxy.upgrade());
        proxy.into_iter().for_each(|proxy| proxy.change_backlog(-1));
    }

    /// Makes a stop of `proxy` wait until a life has taken the message.
    pub(super) fn delay_stop(&self, proxy: Arc<dyn AnyActor>) {
        let mut delayed = self.delayed.lock();
        if !self.is_taken() && delayed.replace(Arc::downgrade(&proxy)).is_none() {
            proxy.change_backlog(1);
        }
    }

    /// Encodes the result of the handler, which runs user code, and answers with it.
    pub(super) fn answer(&self, answer: Result<impl Any, AskError>) {
        let Some(reply) = self.take_reply() else { return };
        match answer.map(|result| (self.codec.encode_result)(&result)) {
            Ok(Ok(result)) => reply.send(Ok(result)),
            Ok(Err(error)) => reply.fail(error),
            Err(AskError::Panicked { text, location, .. }) => reply.send(Err(Unanswered::Panicked { text, location })),
            Err(AskError::Lost { reason, .. }) => reply.send(Err(Unanswered::Lost(reason))),
            Err(_) => reply.send(Err(Unanswered::Gone)),
        }
    }

    pub(super) fn is_taken(&self) -> bool {
        self.is_taken.load(Ordering::Acquire)
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        let unanswered = match self.is_taken() {
            true => Unanswered::Lost("the actor has ended".to_owned()),
            false => Unanswered::Gone,
        };
        self.reply.get_mut().take().into_iter().for_each(|reply| reply.send(Err(unanswered.clone())));
    }
}

/// Travels with a message. It is dropped when the handler and its `ctx.wait` have ended, or with the mailbox.
pub(super) struct Handled {
    delivery: Arc<Delivery>,
    alive: mpsc::Sender<()>,
}

impl Handled {
    /// The receiver disconnects at the drop.
    pub(super) fn of(delivery: &Arc<Delivery>) -> (Self, mpsc::Receiver<()>) {
        let (alive, dropped) = mpsc::channel();
        (Self { delivery: delivery.clone(), alive }, dropped)
    }

    /// The handler is about to run.
    pub(super) fn on_taken(&self) {
        self.delivery.on_taken();
    }

    /// The handler has returned, and has begun a `ctx.wait`.
    pub(super) fn on_wait(&self) {
        let _ = self.alive.send(());
    }

    pub(super) fn delivery(&self) -> &Arc<Delivery> {
        &self.delivery
    }
}

/// Messages in their order.
pub(super) type Backlog = VecDeque<Arc<Delivery>>;

/// The messages that wait for the next life of their actor.
#[derive(Default)]
pub(crate) struct Backlogs(Mutex<BTreeMap<ActorId, Backlog>>);

impl Backlogs {
    /// Keeps messages until the next life of `proxy`, or its end.
    pub(super) fn keep(node: &Arc<Engine>, proxy: &dyn AnyActor, backlog: Backlog) {
        let (id, weak) = (proxy.id(), Arc::downgrade(node));
        if Services::of(node).backlogs.0.lock().insert(id, backlog).is_none() {
            proxy.after_drop(Box::new(move || {
                // Dropped without the lock, since that answers the messages.
                drop(weak.upgrade().and_then(|node| Services::of(&node).backlogs.0.lock().remove(&id)));
            }));
        }
    }

    /// Removes the messages of an actor.
    pub(super) fn take(&self, actor: ActorId) -> Backlog {
        self.0.lock().get_mut(&actor).map(std::mem::take).unwrap_or_default()
    }
}
