//! The messages that a [proxy](super::proxy) has passed to a plain actor *from a value*, which is an actor of `spawn_remote_actor`.
//!
//! The messages wait in the mailbox of the host. So after a crash, the next life of the actor receives the remaining messages.
//!
//! Invariants:
//! - A stop waits for such a message, unless the actor fails to start.
//! - If no life takes a message, its sender learns that the message did not run.

use std::{
    any::Any,
    sync::{
        atomic::{AtomicBool, Ordering},
        mpsc, Arc, Weak,
    },
};

use actinic_actors::runtime::actor::AnyActor;
use parking_lot::Mutex;

use super::{
    proxy::{Answer, MessageCodec, Unanswered},
    AskError,
};
use crate::Reply;

/// Decides whether the handler gets the message of a `send`, or a failed start withdraws the message.
#[derive(Clone, Default)]
pub(super) struct Claim(Arc<AtomicBool>);

impl Claim {
    /// Returns `true` only to the first caller.
    pub(super) fn take(&self) -> bool {
        !self.0.swap(true, Ordering::AcqRel)
    }
}

/// Ends the wait of the proxy for a message.
#[derive(PartialEq, Eq)]
pub(super) enum HandlerEvent {
    /// The handler has returned, and has begun a `ctx.wait`.
    Waits,
    /// The present life does nothing more for the message.
    Ended,
}

/// The route by which the answer to one message returns to its sender.
pub(super) struct Delivery {
    codec: MessageCodec,
    pub(super) claim: Option<Claim>,
    events: mpsc::Sender<HandlerEvent>,
    /// `None` after the answer.
    reply: Mutex<Option<Reply<Answer>>>,
    is_taken: AtomicBool,
    /// The proxy whose stop waits for this message. The message counts in the backlog of that proxy.
    delayed_proxy: Mutex<Option<Weak<dyn AnyActor>>>,
}

impl Delivery {
    pub(super) fn new(
        codec: MessageCodec,
        claim: Option<Claim>,
        reply: Reply<Answer>,
        events: mpsc::Sender<HandlerEvent>,
    ) -> Arc<Self> {
        let reply = Mutex::new(Some(reply));
        Arc::new(Self {
            codec,
            claim,
            events,
            reply,
            is_taken: AtomicBool::new(false),
            delayed_proxy: Mutex::default(),
        })
    }

    /// A life has crashed before taking the message. If the crash happened during its start, `failed_start` has the reason.
    pub(super) fn on_crash(&self, failed_start: Option<&str>) {
        if let Some(reason) = failed_start
            && let Some(claim) = &self.claim
        {
            let is_withdrawn = claim.take();
            if is_withdrawn && let Some(reply) = self.take_reply() {
                reply.send(Err(Unanswered::NotStarted(reason.to_owned())));
            }
        }
        let _ = self.events.send(HandlerEvent::Ended);
    }

    /// Marks the message as taken. Returns the reply only to the first caller.
    pub(super) fn take_reply(&self) -> Option<Reply<Answer>> {
        self.on_taken();
        self.reply.lock().take()
    }

    fn on_taken(&self) {
        self.is_taken.store(true, Ordering::Release);
        let proxy = self.delayed_proxy.lock().take().and_then(|proxy| proxy.upgrade());
        if let Some(proxy) = proxy {
            proxy.change_backlog(-1);
        }
    }

    /// Makes a stop of `proxy` wait until a life has taken the message.
    pub(super) fn delay_stop(&self, proxy: Arc<dyn AnyActor>) {
        let mut delayed_proxy = self.delayed_proxy.lock();
        if self.is_taken() {
            return;
        }
        let was_counted = delayed_proxy.replace(Arc::downgrade(&proxy)).is_some();
        if !was_counted {
            proxy.change_backlog(1);
        }
    }

    /// Encodes the result of the handler, and sends it as the answer. The encoding runs user code.
    pub(super) fn answer(&self, answer: Result<impl Any, AskError>) {
        let Some(reply) = self.take_reply() else { return };
        match answer {
            Ok(result) => {
                let encoded = (self.codec.encode_result)(&result);
                drop(result);
                match encoded {
                    Ok(encoded) => reply.send(Ok(encoded)),
                    Err(error) => reply.fail(error),
                }
            }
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
        let unanswered =
            if self.is_taken() { Unanswered::Lost("the actor has ended".to_owned()) } else { Unanswered::Gone };
        if let Some(reply) = self.reply.get_mut().take() {
            reply.send(Err(unanswered));
        }
    }
}

/// A guard that is sent with a message. It is dropped when the handler and its `ctx.wait` have ended, or when the mailbox is dropped.
pub(super) struct Handled(pub(super) Arc<Delivery>);

impl Drop for Handled {
    fn drop(&mut self) {
        let _ = self.0.events.send(HandlerEvent::Ended);
    }
}

impl Handled {
    /// The handler is about to run.
    pub(super) fn on_taken(&self) {
        self.0.on_taken();
    }

    /// The handler has returned, and has begun a `ctx.wait`.
    pub(super) fn on_wait(&self) {
        let _ = self.0.events.send(HandlerEvent::Waits);
    }
}
