//! Counts the response futures of a plain actor, so that a stop and a drain wait for them.
//!
//! The messages of an `Addr` or a `Recipient` have no [envelope](super::Guarded). So `#[remote_message]` passes the result of each handler
//! through [`track`].

use std::{
    any::Any,
    cell::{Cell, RefCell},
    future::poll_fn,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use actinic_actors::runtime::context;
use actix::prelude::*;
use futures::FutureExt;
use tokio::sync::Notify;

use super::lives::Lives;

/// The longest wait for open responses. An actor may have sent itself a message whose response never ends.
const WAIT_MAX: Duration = Duration::from_secs(10);

thread_local! {
    /// The open responses of the actor that takes messages on this thread.
    static CURRENT: RefCell<Option<Rc<OpenResponses>>> = const { RefCell::new(None) };
}

pub(super) struct OpenResponses {
    count: Cell<usize>,
    all_ended: Notify,
    /// Whether the wait for the responses is under way.
    is_awaited: Cell<bool>,
    /// Whether that wait has timed out.
    is_overdue: Cell<bool>,
    lives: Arc<Lives>,
}

impl OpenResponses {
    pub(super) fn new(lives: Arc<Lives>) -> Rc<Self> {
        Rc::new(Self {
            count: Cell::new(0),
            all_ended: Notify::new(),
            is_awaited: Cell::new(false),
            is_overdue: Cell::new(false),
            lives,
        })
    }

    /// Counts the responses of this thread's handlers until the returned guard is dropped.
    pub(super) fn enter(self: &Rc<Self>) -> impl Sized + use<> {
        struct Leave;
        impl Drop for Leave {
            fn drop(&mut self) {
                let _ = CURRENT.try_with(RefCell::take);
            }
        }
        // `try_with`, since a thread that is ending drops its actors, and they can still handle messages then.
        let _ = CURRENT.try_with(|current| current.replace(Some(self.clone())));
        Leave
    }

    /// Whether all responses have ended or are overdue, so that they do not delay the end of the actor.
    pub(super) fn are_over(&self) -> bool {
        self.count.get() == 0 || self.is_overdue.get()
    }

    /// The actor is about to end. Keeps its `thread` until the responses are over.
    pub(super) fn begin_wait(self: &Rc<Self>, thread: impl Sized + 'static) {
        if self.are_over() || self.is_awaited.get() {
            return;
        }
        self.is_awaited.set(true);
        let this = self.clone();
        let side_work = self.lives.engine.upgrade().map(|engine| engine.actors.port.begin_side_work());
        actix::spawn(async move {
            let all_ended = async {
                while !this.are_over() {
                    this.all_ended.notified().await;
                }
            };
            let is_overdue = tokio::time::timeout(WAIT_MAX, all_ended).await.is_err();
            this.is_overdue.set(is_overdue);
            this.is_awaited.set(false);
            this.lives.host.wake();
            drop(thread);
            drop(side_work);
        });
    }
}

/// Counts one response as open until this guard is dropped.
struct OpenResponse(Rc<OpenResponses>);

impl OpenResponse {
    /// Counts a response of the actor that takes messages on this thread. Returns `None` if there is no such actor.
    fn begin() -> Option<Self> {
        let responses = CURRENT.with_borrow(Clone::clone)?;
        responses.count.set(responses.count.get() + 1);
        Some(Self(responses))
    }
}

impl Drop for OpenResponse {
    fn drop(&mut self) {
        let Self(responses) = self;
        let left = responses.count.get() - 1;
        responses.count.set(left);
        if left == 0 {
            responses.all_ended.notify_one();
            responses.lives.on_answered_all();
        }
    }
}

/// Runs a handler, and counts its response if that is a `ResponseFuture` or a `ResponseActFuture`.
#[inline]
pub fn track<A: Actor, M: Message, R: 'static>(handler: impl FnOnce() -> R) -> R {
    // The `Option` lets a downcast move the future out.
    let mut response = Some(handler());
    let any: &mut dyn Any = &mut response;
    if let Some(slot) = any.downcast_mut::<Option<ResponseFuture<M::Result>>>()
        && let Some(mut future) = slot.take()
    {
        let open = OpenResponse::begin();
        let gpus = open.as_ref().and_then(|OpenResponse(responses)| responses.lives.gpus.get().cloned());
        let with_gpus = poll_fn(move |cx| context::with_gpus(gpus.clone(), || future.poll_unpin(cx)));
        *slot = Some(Box::pin(with_gpus.inspect(|_| drop(open))));
    } else if let Some(slot) = any.downcast_mut::<Option<ResponseActFuture<A, M::Result>>>()
        && let Some(future) = slot.take()
    {
        let open = OpenResponse::begin();
        let end_response = |value, _: &mut A, _: &mut A::Context| {
            drop(open);
            value
        };
        *slot = Some(Box::pin(ActorFutureExt::map(future, end_response)));
    }
    response.expect("invariant: a future is replaced by another one")
}
