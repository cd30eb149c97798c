//! The body of an actor with one life. The context owns the mailbox, so the actor runs exactly as after `Actor::start`.
//!
//! Actix does not expose that mailbox. While the keeper watches, the body infers from two facts that the mailbox is empty: the context
//! has polled its spawned futures, which come after the messages, and the context has not requested another poll.

use std::{
    cell::Cell,
    future::Future,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context as TaskContext, Poll},
};

use actix::{dev::ContextParts, prelude::*};

use super::{
    context::{self, Running},
    waker::RelayWaker,
    Body, Keeper, Record,
};

/// After this many polls with work, a closed actor counts as idle. Its addresses and streams could keep it busy for ever.
const CLOSING_POLLS_MAX: u32 = 200;

/// Creates new parts for a context, with the same mailbox.
pub(super) type BlankParts<A> = Box<dyn FnOnce() -> ContextParts<A>>;

pub(super) struct Single<A: Actor<Context = Context<A>>> {
    running: Option<Box<Running<A>>>,
    blank: Option<BlankParts<A>>,
    record: Arc<Record>,
    keeper: Rc<dyn Keeper>,
    /// Set if the keeper has watched the last poll.
    watch: Option<Watch>,
}

#[derive(Default)]
struct Watch {
    waker: RelayWaker,
    /// Whether a marker future waits in the context for its first poll.
    has_marker: Rc<Cell<bool>>,
    /// Whether the context has requested another poll during the last poll.
    is_busy: bool,
    closing_polls: u32,
}

impl Watch {
    fn has_polls_left(&self) -> bool {
        self.closing_polls < CLOSING_POLLS_MAX
    }
}

impl<A: Actor<Context = Context<A>>> Single<A> {
    pub(super) fn new(
        running: Box<Running<A>>,
        blank: BlankParts<A>,
        record: Arc<Record>,
        keeper: Rc<dyn Keeper>,
    ) -> Self {
        Self { running: Some(running), blank: Some(blank), record, keeper, watch: None }
    }
}

impl<A: Actor<Context = Context<A>>> Body for Single<A> {
    fn begin(&mut self, _is_restart: bool) {}

    fn poll(&mut self, cx: &mut TaskContext<'_>) -> Poll<()> {
        let Some(running) = &mut self.running else { return Poll::Ready(()) };
        self.record.on_started();
        if !self.keeper.is_watching() {
            self.watch = None;
            return Pin::new(&mut **running).poll(cx);
        }
        let watch = self.watch.get_or_insert_default();
        if watch.waker.is_woken() {
            // The real number of messages is unknown, so a wake-up counts as one message that empties the mailbox.
            let is_last = true;
            self.keeper.on_message(is_last);
            if self.keeper.is_closing() {
                watch.closing_polls += 1;
            }
        }
        let cx = &mut TaskContext::from_waker(watch.waker.for_poll(cx));
        // The first poll does the work. The second poll reaches the marker future, unless that work has left a `ctx.wait`.
        if Pin::new(&mut **running).poll(cx).is_ready() {
            return Poll::Ready(());
        }
        if !watch.has_marker.get() {
            watch.has_marker.set(true);
            let has_marker = watch.has_marker.clone();
            running.ctx().spawn(fut::ready(()).map(move |(), _, _| has_marker.set(false)));
        }
        let polled = Pin::new(&mut **running).poll(cx);
        watch.is_busy = watch.waker.is_woken();
        polled
    }

    fn resume(&mut self) -> bool {
        false
    }

    fn request_stop(&mut self) {
        if let Some(running) = &mut self.running {
            running.ctx().stop();
        }
    }

    fn run_last_hooks(&mut self) {
        let blank = self.blank.take();
        if let Some(running) = &mut self.running
            && let Some(blank) = blank
        {
            context::run_last_hooks(running, blank());
        }
    }

    fn discard(&mut self) {
        if let Some(running) = self.running.take() {
            context::discard(*running);
        }
    }

    fn abandon(&mut self) {
        self.running = None;
    }

    fn refuse_messages(&mut self, _cx: &mut TaskContext<'_>) -> usize {
        0
    }

    /// Always `false`: no life follows anyway, so each panic is reported to the keeper as a failure.
    fn is_stopping(&mut self) -> bool {
        false
    }

    /// Always `true`: Actix itself ends an actor without an address, so the host need not.
    fn has_address(&self) -> bool {
        true
    }

    fn has_messages(&self) -> bool {
        self.running.is_some() && self.watch.as_ref().is_none_or(|watch| watch.is_busy && watch.has_polls_left())
    }

    fn is_blocked(&self) -> bool {
        self.running.is_some()
            && self.watch.as_ref().is_some_and(|watch| watch.has_marker.get() && watch.has_polls_left())
    }
}
