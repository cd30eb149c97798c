//! The body of an actor with a factory. Each life has a new context, and takes its messages from the one [`Inbox`].
//!
//! Actix needs a mailbox in each context, and stops a context that has neither a future nor an address of that mailbox. So each life
//! has an empty *stand-in* mailbox. The life holds an address of the stand-in, and drops it only to let Actix end an unused actor.

use std::{
    cell::Cell,
    future::Future,
    pin::Pin,
    rc::{Rc, Weak},
    task::{Context as TaskContext, Poll},
};

use actix::{dev::AsyncContextParts, prelude::*};

use super::{
    context::{self, Running},
    inbox::{Inbox, TakeMessages, MESSAGES_PER_POLL},
    waker::{drop_quietly, RelayWaker},
    Body,
};

/// Creates the state of each life.
pub(super) type Factory<A> = Box<dyn FnMut(&mut Context<A>) -> A>;

/// The functions that exist only for an actor that implements `Supervised`.
pub(super) struct SupervisedHooks<A: Actor<Context = Context<A>>> {
    pub(super) restarting: fn(&mut A, &mut Context<A>),
    pub(super) restart_context: fn(&mut Running<A>) -> bool,
}

pub(super) struct Repeated<A: Actor<Context = Context<A>>> {
    life: Option<Life<A>>,
    inbox: Rc<Inbox<A>>,
    factory: Factory<A>,
    hooks: Option<SupervisedHooks<A>>,
    /// One poll of the host polls the context once for each entry. An entry is the number of messages that the context may then take.
    budgets: &'static [usize],
    waker: RelayWaker,
}

struct Life<A: Actor<Context = Context<A>>> {
    running: Box<Running<A>>,
    stand_in: Option<Addr<A>>,
    /// Whether the last poll of the context's [`TakeMessages`] has found no message. The flag is dropped when that future ends.
    found_none: Weak<Cell<bool>>,
}

/// Spawns a `TakeMessages` in the context, and returns its flag `found_none`.
fn spawn_take_messages<A: Actor<Context = Context<A>>>(inbox: &Rc<Inbox<A>>, ctx: &mut Context<A>) -> Weak<Cell<bool>> {
    let found_none = Rc::new(Cell::new(false));
    ctx.spawn(TakeMessages::new(inbox.clone(), found_none.clone()));
    Rc::downgrade(&found_none)
}

impl<A: Actor<Context = Context<A>>> Life<A> {
    fn takes_messages(&self) -> bool {
        self.found_none.strong_count() > 0
    }

    fn poll_context(&mut self, cx: &mut TaskContext<'_>) -> Poll<()> {
        Pin::new(&mut *self.running).poll(cx)
    }

    /// Called when the actor has no address and no message. Lets Actix stop the actor if it has no future either.
    fn end_if_done(&mut self, inbox: &Inbox<A>, cx: &mut TaskContext<'_>) -> Poll<()> {
        // When a future ends, Actix moves the last future to its place. So `TakeMessages` ends in an extra poll, after the other futures
        // were polled in their order.
        if self.takes_messages() {
            inbox.is_leaving.set(true);
            if self.poll_context(cx).is_ready() {
                return Poll::Ready(());
            }
        }
        // A weak address, or the context, can still create a new address.
        inbox.listen(cx);
        drop_quietly(self.stand_in.take());
        let is_done = !self.running.alive() && inbox.is_unused() && inbox.keeper.confirm_no_address();
        let polled = if is_done { self.poll_context(cx) } else { Poll::Pending };
        self.stand_in = Some(self.running.address());
        polled
    }

    fn poll(&mut self, inbox: &Rc<Inbox<A>>, budgets: &[usize], cx: &mut TaskContext<'_>) -> Poll<()> {
        inbox.is_leaving.set(false);
        if !self.takes_messages() && !inbox.is_unused() {
            self.found_none = spawn_take_messages(inbox, self.running.ctx());
        }
        if let Some(found_none) = self.found_none.upgrade() {
            found_none.set(false);
        }
        for budget in budgets {
            inbox.budget.set(*budget);
            if self.poll_context(cx).is_ready() {
                return Poll::Ready(());
            }
            if inbox.record.has_crashed() {
                return Poll::Pending;
            }
        }
        let has_budget = inbox.budget.get() > 0;
        if has_budget && inbox.is_unused() {
            let has_ended = self.end_if_done(inbox, cx).is_ready();
            if has_ended {
                return Poll::Ready(());
            }
        }
        // The actor may have created a new address of itself after its last address was dropped.
        let has_new_address = !self.takes_messages() && !inbox.is_unused();
        if has_new_address || inbox.budget.get() == 0 {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl<A: Actor<Context = Context<A>>> Repeated<A> {
    pub(super) fn new(
        inbox: Rc<Inbox<A>>,
        factory: Factory<A>,
        hooks: Option<SupervisedHooks<A>>,
        is_relayed: bool,
    ) -> Self {
        // In a relayed actor, a first poll without a message runs the pending notifications. A second poll takes one message.
        let budgets: &[usize] = if is_relayed { &[0, 1] } else { &[MESSAGES_PER_POLL] };
        Self { life: None, inbox, factory, hooks, budgets, waker: RelayWaker::default() }
    }
}

impl<A: Actor<Context = Context<A>>> Body for Repeated<A> {
    fn begin(&mut self, is_restart: bool) {
        let mut ctx = Context::new();
        *ctx.parts() = self.inbox.context_parts();
        let found_none = spawn_take_messages(&self.inbox, &mut ctx);
        let mut state = (self.factory)(&mut ctx);
        if is_restart && let Some(hooks) = &self.hooks {
            (hooks.restarting)(&mut state, &mut ctx);
        }
        let running = Box::new(ctx.into_future(state));
        self.life = Some(Life { stand_in: Some(running.address()), running, found_none });
    }

    fn poll(&mut self, cx: &mut TaskContext<'_>) -> Poll<()> {
        let Some(life) = &mut self.life else { return Poll::Ready(()) };
        let waker = self.waker.for_poll(cx);
        life.poll(&self.inbox, self.budgets, &mut TaskContext::from_waker(waker))
    }

    fn resume(&mut self) -> bool {
        let Some(life) = &mut self.life else { return false };
        let Some(hooks) = &self.hooks else { return false };
        if !self.inbox.has_address() {
            return false;
        }
        let has_restarted = (hooks.restart_context)(&mut life.running);
        if !has_restarted {
            return false;
        }
        life.found_none = spawn_take_messages(&self.inbox, life.running.ctx());
        true
    }

    fn request_stop(&mut self) {
        if let Some(life) = &mut self.life {
            life.running.ctx().stop();
        }
    }

    fn run_last_hooks(&mut self) {
        if let Some(life) = &mut self.life {
            context::run_last_hooks(&mut life.running, self.inbox.context_parts());
        }
    }

    fn discard(&mut self) {
        if let Some(life) = self.life.take() {
            context::discard(*life.running);
        }
    }

    fn abandon(&mut self) {
        self.life = None;
    }

    fn refuse_messages(&mut self, cx: &mut TaskContext<'_>) -> usize {
        self.inbox.refuse(cx)
    }

    fn is_stopping(&mut self) -> bool {
        let Some(life) = &mut self.life else { return false };
        // A life lacks its stand-in address only while Actix is ending that life.
        life.stand_in.is_none() || life.running.ctx().state().stopping()
    }

    fn has_address(&self) -> bool {
        self.inbox.has_address()
    }

    fn has_messages(&self) -> bool {
        !self.inbox.is_empty()
    }

    fn is_blocked(&self) -> bool {
        let found_none = self.life.as_ref().and_then(|life| life.found_none.upgrade());
        found_none.is_some_and(|found_none| !found_none.get())
    }
}
