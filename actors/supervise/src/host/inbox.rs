//! `Inbox`: the mailbox of an actor with a factory. It outlasts the actor's lives. `TakeMessages` reads it within the context of a life.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context as TaskContext, Poll},
};

use actix::{
    dev::{channel::AddressReceiver, ContextParts, Envelope, EnvelopeProxy},
    prelude::*,
};

use super::{Admission, Keeper, Record};

/// The number of messages after which Actix lets the other actors of its arbiter run.
pub(super) const MESSAGES_PER_POLL: usize = 256;

/// The most messages that are dropped at once. Without a limit, senders could keep the loop running for ever.
const REFUSED_MAX: usize = 100_000;

pub(super) struct Inbox<A: Actor> {
    queue: RefCell<Queue<A>>,
    /// The number of messages that the present poll of the context may still take.
    pub(super) budget: Cell<usize>,
    /// Whether [`TakeMessages`] ends in the present poll, unless the actor is in use again.
    pub(super) is_leaving: Cell<bool>,
    pub(super) record: Arc<Record>,
    pub(super) keeper: Rc<dyn Keeper>,
}

struct Queue<A: Actor> {
    receiver: AddressReceiver<A>,
    /// A message that an ending life has left for the next life.
    put_back: Option<Envelope<A>>,
    /// Set once the actor is closed: the messages that it had accepted until then. Later messages are dropped.
    accepted: Option<VecDeque<Envelope<A>>>,
}

impl<A: Actor> Queue<A> {
    fn receive(&mut self, cx: &mut TaskContext<'_>) -> Option<Envelope<A>> {
        if self.put_back.is_some() {
            return self.put_back.take();
        }
        match Pin::new(&mut self.receiver).poll_next(cx) {
            Poll::Ready(message) => message,
            Poll::Pending => None,
        }
    }

    /// Receives up to `limit` messages. If more may follow, `cx` is woken.
    fn receive_many(&mut self, limit: usize, cx: &mut TaskContext<'_>) -> VecDeque<Envelope<A>> {
        let received: VecDeque<_> = std::iter::from_fn(|| self.receive(cx)).take(limit).collect();
        if received.len() == limit {
            cx.waker().wake_by_ref();
        }
        received
    }

    /// The next message of a closed actor. The first call accepts all waiting messages. Later calls drop the messages that have arrived.
    fn next_accepted(&mut self, cx: &mut TaskContext<'_>) -> Option<Envelope<A>> {
        if self.accepted.is_none() {
            self.accepted = Some(self.receive_many(usize::MAX, cx));
        } else {
            drop(self.receive_many(MESSAGES_PER_POLL, cx));
        }
        self.accepted.as_mut()?.pop_front()
    }

    fn put_back(&mut self, message: Envelope<A>) {
        match &mut self.accepted {
            Some(accepted) => accepted.push_front(message),
            None => self.put_back = Some(message),
        }
    }

    fn is_empty(&self) -> bool {
        match &self.accepted {
            Some(accepted) => accepted.is_empty(),
            None => self.receiver.is_empty() && self.put_back.is_none(),
        }
    }
}

impl<A: Actor<Context = Context<A>>> Inbox<A> {
    pub(super) fn new(receiver: AddressReceiver<A>, record: Arc<Record>, keeper: Rc<dyn Keeper>) -> Rc<Self> {
        let queue = RefCell::new(Queue { receiver, put_back: None, accepted: None });
        Rc::new(Self { queue, budget: Cell::new(0), is_leaving: Cell::new(false), record, keeper })
    }

    /// The parts of a new context. Its `address()` leads to this mailbox.
    pub(super) fn context_parts(&self) -> ContextParts<A> {
        ContextParts::new(self.queue.borrow().receiver.sender_producer())
    }

    pub(super) fn has_address(&self) -> bool {
        self.queue.borrow().receiver.connected()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.borrow().is_empty()
    }

    /// Whether the actor has no address and no message, so that only its own futures need it. `false` for a closed actor, since its futures
    /// may still be answering messages.
    pub(super) fn is_unused(&self) -> bool {
        // The address is checked first, since a sender adds its message before it drops its address.
        !self.has_address() && self.is_empty() && !self.keeper.is_closing()
    }

    /// Handles messages for as long as the life is allowed to. Returns whether the mailbox was found empty.
    fn handle_messages(&self, state: &mut A, ctx: &mut Context<A>, cx: &mut TaskContext<'_>) -> bool {
        let life = self.record.life();
        while self.budget.get() > 0 && !ctx.waiting() {
            let mut queue = self.queue.borrow_mut();
            let next = match self.keeper.admission(life) {
                Admission::Open => queue.receive(cx),
                Admission::Closing => queue.next_accepted(cx),
                Admission::Over => return false,
            };
            let Some(mut message) = next else { return true };
            // Check again, since a kill or a restart may have occurred after the first check and before this message was sent.
            if self.keeper.admission(life) == Admission::Over {
                queue.put_back(message);
                return false;
            }
            self.budget.set(self.budget.get() - 1);
            self.record.on_message();
            self.keeper.on_message(queue.is_empty());
            drop(queue);
            self.keeper.run_handler(&mut || message.handle(state, ctx));
        }
        false
    }

    /// Registers `cx` to be woken at the next message, or at the drop of the last address. A message that is waiting stays in the inbox.
    pub(super) fn listen(&self, cx: &mut TaskContext<'_>) {
        let mut queue = self.queue.borrow_mut();
        // No message is overwritten, since `receive` takes the one in `put_back` first.
        queue.put_back = queue.receive(cx);
    }

    /// Drops the waiting messages, and returns their number.
    pub(super) fn refuse(&self, cx: &mut TaskContext<'_>) -> usize {
        let mut queue = self.queue.borrow_mut();
        let accepted = match &mut queue.accepted {
            Some(accepted) => std::mem::take(accepted),
            None => VecDeque::new(),
        };
        let received = queue.receive_many(REFUSED_MAX, cx);
        accepted.len() + received.len()
    }
}

/// The first future of each context. Actix polls this future where it would poll its own mailbox: after the waits, before timers and
/// streams.
pub(super) struct TakeMessages<A: Actor> {
    inbox: Rc<Inbox<A>>,
    /// The flag tells whether the last poll has found no message. A future that has passed the flag to its successor has `None`.
    found_none: Option<Rc<Cell<bool>>>,
}

impl<A: Actor> TakeMessages<A> {
    pub(super) fn new(inbox: Rc<Inbox<A>>, found_none: Rc<Cell<bool>>) -> Self {
        Self { inbox, found_none: Some(found_none) }
    }
}

impl<A: Actor<Context = Context<A>>> ActorFuture<A> for TakeMessages<A> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, state: &mut A, ctx: &mut Context<A>, cx: &mut TaskContext<'_>) -> Poll<()> {
        let Self { inbox, found_none } = self.get_mut();
        let Some(is_drained) = found_none else { return Poll::Ready(()) };
        is_drained.set(false);
        inbox.record.on_started();
        inbox.keeper.take_messages(&mut || {
            let is_empty = inbox.handle_messages(state, ctx, cx);
            is_drained.set(is_empty);
        });
        if is_drained.get() && inbox.is_leaving.get() && inbox.is_unused() {
            return Poll::Ready(());
        }
        if ctx.waiting() && ctx.state() == ActorState::Running {
            // Actix swaps a future that has begun a wait with the last future of the context. So a successor that is spawned now becomes
            // the first future.
            let successor = Self { inbox: inbox.clone(), found_none: found_none.take() };
            ctx.spawn(successor);
        }
        Poll::Pending
    }
}
