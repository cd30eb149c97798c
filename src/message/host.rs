//! The host of a message-style actor: runs its lives one after the other, with one mailbox.
//!
//! The supervisor of Actix does not survive a panic, and cannot replace the state of an actor outside of a handler. So each life
//! has its own Actix context, with the address of the one mailbox, and takes its messages from there.
//!
//! Invariants:
//! - Any panic of the actor (in handlers, response futures, timers, streams or `started`) ends its life.
//! - No code of the actor runs after a crash, except drops.
//! - The next life starts after the back-off, with a state from the factory. The mailbox remains.
//! - After the last life the mailbox is closed, and timers and state are dropped.

use std::{
    cell::RefCell,
    future::Future,
    pin::Pin,
    rc::Rc,
    sync::{
        atomic::{AtomicBool, AtomicU32, Ordering},
        Arc, Weak,
    },
    task::{ready, Context as TaskContext, Poll, Wake, Waker},
    time::Instant,
};

use actinic_actors::{
    panics::{self, Panic},
    runtime::context,
    supervision::{ActorSpec, RestartCounter},
};
use actix::{
    dev::{channel, AsyncContextParts, ContextFut, ContextParts, Mailbox},
    prelude::*,
};
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::time::{sleep, Sleep};

/// The state that the host shares with references and messages.
pub(super) struct Hosting<A> {
    factory: Box<dyn Fn() -> A + Send + Sync>,
    restarts: AtomicU32,
    /// Whether the current life has crashed.
    crashed: AtomicBool,
    /// The number of messages that the current life has taken.
    handled: AtomicU32,
    /// Whether the current life has answered a message.
    answered: AtomicBool,
    /// The last life that crashed, and its panic.
    crash: Mutex<Option<(u32, Panic)>>,
    host: AtomicWaker,
    /// The actor's own thread, while the actor or one of its response futures needs it.
    thread: Weak<OwnThread>,
}

impl<A> Hosting<A> {
    /// The number of restarts, which is also the number of the current life.
    pub(super) fn restarts(&self) -> u32 {
        self.restarts.load(Ordering::Relaxed)
    }

    /// The current life handles a message. Returns its number.
    pub(super) fn on_message(&self) -> u32 {
        self.handled.store(self.handled.load(Ordering::Relaxed).saturating_add(1), Ordering::Relaxed);
        self.restarts()
    }

    /// The life with this number has answered a message.
    pub(super) fn on_answered(&self, life: u32) {
        if life == self.restarts() {
            self.answered.store(true, Ordering::Relaxed);
        }
    }

    /// Ends the life with this number, if it is the current one.
    pub(super) fn crash(&self, life: u32, panic: Panic) {
        let mut crash = self.crash.lock();
        if life == self.restarts() && !self.crashed.swap(true, Ordering::Relaxed) {
            *crash = Some((life, panic));
            drop(crash);
            self.host.wake();
        }
    }

    /// Why the life with this number crashed. `None` if it did not, or a later one has.
    pub(super) fn crash_of(&self, life: u32) -> Option<String> {
        let crash = self.crash.lock();
        let (_, panic) = crash.as_ref().filter(|(of, _)| *of == life)?;
        Some(format!("the actor panicked at {}: {}", panic.location, panic.message))
    }

    /// Keeps the actor's own thread alive, if it has one.
    pub(super) fn keep_thread(&self) -> Option<Arc<OwnThread>> {
        self.thread.upgrade()
    }
}

/// A thread that ends with its actor.
pub(super) struct OwnThread(ArbiterHandle);

impl Drop for OwnThread {
    fn drop(&mut self) {
        // Passes the submitted tasks of this thread to other threads.
        context::detach();
        self.0.stop();
    }
}

/// The arbiter of an actor, and the options of its lives.
pub(super) struct Place {
    pub(super) arbiter: ArbiterHandle,
    /// Whether the arbiter belongs to this actor alone.
    pub(super) own: bool,
    pub(super) mailbox: usize,
    pub(super) spec: ActorSpec,
}

/// Starts the host of an actor.
pub(super) fn start<A>(place: Place, factory: Box<dyn Fn() -> A + Send + Sync>) -> (Addr<A>, Arc<Hosting<A>>)
where
    A: Actor<Context = Context<A>> + Supervised,
{
    let thread = place.own.then(|| Arc::new(OwnThread(place.arbiter.clone())));
    let hosting = Arc::new(Hosting {
        factory,
        restarts: AtomicU32::new(0),
        crashed: AtomicBool::new(false),
        handled: AtomicU32::new(0),
        answered: AtomicBool::new(false),
        crash: Mutex::default(),
        host: AtomicWaker::new(),
        thread: thread.as_ref().map(Arc::downgrade).unwrap_or_default(),
    });
    let (sender, receiver) = channel::channel(place.mailbox);
    let (ours, spec) = (hosting.clone(), place.spec);
    place.arbiter.spawn_fn(move || {
        actix::spawn(Host {
            hosting: ours,
            mailbox: Rc::new(RefCell::new(Mailbox::new(receiver))),
            life: None,
            restart: None,
            counter: RestartCounter::new(spec),
            began: Instant::now(),
            _thread: thread,
        });
    });
    (Addr::new(sender), hosting)
}

struct Host<A: Actor<Context = Context<A>>> {
    hosting: Arc<Hosting<A>>,
    mailbox: Rc<RefCell<Mailbox<A>>>,
    life: Option<Life<A>>,
    /// The wait before the next life.
    restart: Option<Pin<Box<Sleep>>>,
    counter: RestartCounter,
    began: Instant,
    _thread: Option<Arc<OwnThread>>,
}

struct Life<A: Actor<Context = Context<A>>> {
    context: ContextFut<A, Context<A>>,
    /// Dropped with the item that takes messages, which ends when there is no address left.
    taking: std::rc::Weak<()>,
}

impl<A: Actor<Context = Context<A>> + Supervised> Host<A> {
    /// Creates the state and its context.
    fn begin(&self) -> Result<Life<A>, Panic> {
        let mut context = Context::new();
        *context.parts() = ContextParts::new(self.mailbox.borrow().sender_producer());
        let state = panics::catch(|| {
            let mut state = (self.hosting.factory)();
            if self.hosting.restarts() > 0 {
                state.restarting(&mut context);
            }
            state
        })?;
        // The context has a mailbox that is never connected. Messages come from the mailbox of the host.
        let (_, unconnected) = channel::channel(1);
        let context = ContextFut::new(context, state, Mailbox::new(unconnected));
        let mut life = Life { context, taking: std::rc::Weak::new() };
        self.take_messages(&mut life);
        Ok(life)
    }

    fn take_messages(&self, life: &mut Life<A>) {
        let taking = Rc::new(());
        life.taking = Rc::downgrade(&taking);
        life.context.ctx().spawn(TakeMessages { mailbox: self.mailbox.clone(), _taking: taking });
    }

    /// Polls the current life. A panic is a crash.
    fn poll_life(&mut self, cx: &mut TaskContext<'_>) -> Result<Poll<()>, Panic> {
        if self.life.is_none() {
            self.life = Some(self.begin()?);
        }
        let Some(mut life) = self.life.take() else { return Ok(Poll::Ready(())) };
        let polled = panics::catch(|| loop {
            if self.hosting.crashed.load(Ordering::Relaxed) {
                return Poll::Pending;
            }
            if Pin::new(&mut life.context).poll(cx).is_ready() {
                return Poll::Ready(());
            }
            // The actor may have created an address of itself after the last one was dropped.
            if life.taking.strong_count() > 0 || !self.mailbox.borrow().connected() {
                return Poll::Pending;
            }
            self.take_messages(&mut life);
        });
        self.life = Some(life);
        polled
    }

    /// Drops a crashed life and plans the next one. Returns `false` if there is none.
    fn on_crash(&mut self, panic: Option<Panic>) -> bool {
        let actor = std::any::type_name::<A>();
        if let Some(panic) = panic {
            self.hosting.crash(self.hosting.restarts(), panic);
        }
        if let Some(mut life) = self.life.take() {
            // Otherwise the drop would call `stopping` and `stopped` on a broken state.
            life.context.ctx().terminate();
            if let Err(panic) = panics::catch(|| drop(life)) {
                tracing::warn!(actor, at = %panic.location, message = %panic.message, "the drop of an actor's state panicked");
            }
        }
        let reason = self.hosting.crash_of(self.hosting.restarts()).unwrap_or_default();
        let now = self.began.elapsed();
        // Without an address, messages may still be waiting. Each life that handles one makes progress.
        let handled = self.hosting.handled.swap(0, Ordering::Relaxed);
        let is_needed = self.mailbox.borrow().connected() || handled > 0;
        // With a backlog, a handler can panic before any response future of the earlier handlers is polled.
        if self.hosting.answered.swap(false, Ordering::Relaxed) || handled > 1 {
            self.counter.on_served();
        }
        let Some(due) = self.counter.on_crash(now).filter(|_| is_needed) else {
            tracing::error!(actor, %reason, "an actor crashed and has ended: it has exceeded its restart limit, or has no address");
            return false;
        };
        tracing::warn!(actor, %reason, "an actor crashed and restarts");
        let _number_and_flag = self.hosting.crash.lock();
        self.hosting.restarts.fetch_add(1, Ordering::Relaxed);
        self.hosting.crashed.store(false, Ordering::Relaxed);
        self.restart = (due > now).then(|| Box::pin(sleep(due - now)));
        true
    }
}

impl<A: Actor<Context = Context<A>> + Supervised> Future for Host<A> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<()> {
        let this = self.get_mut();
        loop {
            if let Some(wait) = &mut this.restart {
                ready!(wait.as_mut().poll(cx));
                this.restart = None;
            }
            this.hosting.host.register(cx.waker());
            let crash = match this.poll_life(cx) {
                Ok(Poll::Ready(())) => return Poll::Ready(()),
                Ok(Poll::Pending) if !this.hosting.crashed.load(Ordering::Relaxed) => return Poll::Pending,
                Ok(Poll::Pending) => None,
                Err(panic) => Some(panic),
            };
            if !this.on_crash(crash) {
                return Poll::Ready(());
            }
        }
    }
}

/// Remembers that a waker was used.
struct Woken(AtomicBool, Waker);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
        self.1.wake_by_ref();
    }
}

/// Takes messages from the mailbox of the host, within the context of a life.
struct TakeMessages<A: Actor<Context = Context<A>>> {
    mailbox: Rc<RefCell<Mailbox<A>>>,
    _taking: Rc<()>,
}

impl<A: Actor<Context = Context<A>>> ActorFuture<A> for TakeMessages<A> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, state: &mut A, ctx: &mut Context<A>, cx: &mut TaskContext<'_>) -> Poll<()> {
        let mut mailbox = self.mailbox.borrow_mut();
        loop {
            // Read first, so that messages from before the last address was dropped are taken below.
            if !mailbox.connected() {
                // A mailbox with many messages is not emptied at once. It wakes its task then.
                let woken = Arc::new(Woken(AtomicBool::new(false), cx.waker().clone()));
                mailbox.poll(state, ctx, &mut TaskContext::from_waker(&woken.clone().into()));
                let is_empty = !ctx.waiting() && !woken.0.load(Ordering::Relaxed);
                return if is_empty { Poll::Ready(()) } else { Poll::Pending };
            }
            mailbox.poll(state, ctx, cx);
            if ctx.waiting() {
                return Poll::Pending;
            }
            // If the last address is dropped after this, it wakes the task. An address that was dropped while a message was handled
            // may not have.
            if mailbox.connected() {
                return Poll::Pending;
            }
        }
    }
}
