//! The host of a message-style actor: runs its lives one after the other, with one mailbox.
//!
//! The supervisor of Actix does not survive a panic, and cannot replace the state of an actor outside of a handler. So each life
//! has its own Actix context, with the address of the one mailbox, and takes its messages from there.
//!
//! Invariants:
//! - Any panic of the actor (in handlers, response futures, timers, streams or `started`) ends its life.
//! - No code of the actor runs after a crash, except drops.
//! - The next life starts when the [proxy](super::proxy) has restarted, with a state from the factory. The mailbox remains.
//! - An actor of [`supervise`](super::supervise) that stops its context continues the same life, as under the supervisor of Actix.
//! - During a drain, the timers of an idle actor have [pauses](super::pauses).
//! - After the last life the mailbox is closed, and timers and state are dropped.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    future::Future,
    marker::PhantomData,
    pin::Pin,
    rc::Rc,
    sync::{
        atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering},
        Arc, Weak,
    },
    task::{Context as TaskContext, Poll},
    time::Duration,
};

use actinic_actors::{
    error::TaskErrorKind,
    panics::{self, Panic},
    report,
    runtime::{actor::AnyActor, context, engine::Engine},
    type_names::type_name,
};
use actix::{
    dev::{channel, AsyncContextParts, ContextFut, ContextParts, Envelope, EnvelopeProxy, Mailbox},
    prelude::*,
};
use futures::StreamExt;
use parking_lot::Mutex;

use super::{
    backlog::Backlog,
    lives::{LifeStage, Lives, Wanted, IN_START},
    open_responses::OpenResponses,
    pauses::Pauses,
};
use crate::{
    error::Result,
    runtime::{accepted_work::continue_work, running},
};

/// The default capacity of a mailbox in Actix.
const MAILBOX_DEFAULT: usize = 16;
/// The number of messages after which a host lets the other actors of its arbiter run.
const MESSAGES_PER_POLL: usize = 256;
/// The most messages that an ended actor counts. Senders could keep it counting for ever.
const DEAD_LETTERS_MAX: usize = 100_000;
/// How long the hook `stopping` can delay a stop with `Running::Continue`.
const CONTINUE_MAX: Duration = Duration::from_secs(3);

/// The state that the host shares with references and messages.
pub(super) struct Hosting<A> {
    actor: PhantomData<fn() -> A>,
    restarts: AtomicU32,
    /// Whether the current life has crashed.
    crashed: AtomicBool,
    /// Whether the current life has looked for a message.
    has_started: AtomicBool,
    /// The number of messages that the current life has taken.
    handled: AtomicU32,
    /// Whether the current life has answered a message.
    answered: AtomicBool,
    /// The last life that crashed, and its panic.
    crash: Mutex<Option<(u32, Panic)>>,
    /// The number of messages that were taken and have no answer yet.
    unanswered: AtomicUsize,
    /// Each waiting message from an `ActorRef` has a clone. Actix does not tell the length of a mailbox.
    pub(super) waiting: Arc<()>,
    pub(super) lives: Arc<Lives>,
    /// The actor's own thread, while the actor or one of its response futures needs it.
    thread: Weak<OwnThread>,
}

impl<A> Hosting<A> {
    fn new(node: Weak<Engine>, mailbox: &channel::AddressReceiver<A>, thread: Weak<OwnThread>) -> Arc<Self>
    where
        A: Actor,
    {
        let waiting = Arc::new(());
        let senders = mailbox.sender_producer();
        Arc::new(Self {
            actor: PhantomData,
            restarts: AtomicU32::new(0),
            crashed: AtomicBool::new(false),
            has_started: AtomicBool::new(false),
            handled: AtomicU32::new(0),
            answered: AtomicBool::new(false),
            crash: Mutex::default(),
            unanswered: AtomicUsize::new(0),
            lives: Lives::new(type_name::<A>(), node, Arc::downgrade(&waiting), move || senders.connected()),
            waiting,
            thread,
        })
    }

    /// The number of restarts, which is also the number of the current life.
    pub(super) fn restarts(&self) -> u32 {
        self.restarts.load(Ordering::Relaxed)
    }

    /// The current life takes a message, also from an `Addr` or a `Recipient`.
    fn on_message(&self) {
        self.handled.store(self.handled.load(Ordering::Relaxed).saturating_add(1), Ordering::Relaxed);
        self.lives.taken.store(self.lives.taken.load(Ordering::Relaxed) + 1, Ordering::Release);
    }

    /// A handler has returned, and its answer follows.
    pub(super) fn on_answer_begun(&self) {
        self.unanswered.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn on_answer_ended(&self) {
        if self.unanswered.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.lives.on_answered_all();
        }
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
            let stage = match self.handled.load(Ordering::Relaxed) {
                _ if !self.has_started.load(Ordering::Relaxed) => LifeStage::Starting,
                0 => LifeStage::Started,
                // With `supervise`, a row of bad messages must not delay the good ones by a growing back-off.
                1 if !self.answered.load(Ordering::Relaxed) && !self.lives.is_in_program() => LifeStage::InFirstMessage,
                // With a backlog, a handler can panic before any response future of the earlier handlers is polled.
                _ => LifeStage::HasServed,
            };
            let when = if stage == LifeStage::Starting { IN_START } else { "" };
            let reason = format!("`{}` panicked{when} at {}: {}", self.lives.type_name, panic.location, panic.message);
            *crash = Some((life, panic));
            drop(crash);
            self.lives.on_crash(life, reason, stage);
            self.lives.host.wake();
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

/// The arbiter of an actor, and the options of its host.
pub(super) struct Place {
    pub(super) node: Weak<Engine>,
    pub(super) arbiter: ArbiterHandle,
    /// Whether the arbiter belongs to this actor alone.
    pub(super) own: bool,
    pub(super) mailbox: usize,
    /// Whether the proxy passes the messages on. It then closes the host only at its own end.
    pub(super) is_from_value: bool,
}

impl Place {
    pub(super) fn new(node: &Arc<Engine>, own: bool, mailbox: Option<usize>) -> Result<Self> {
        let running = running(node).ok_or_else(|| TaskErrorKind::NoRuntime { hint: "it was shut down".to_owned() })?;
        let (arbiter, mailbox) = (running.message_arbiter(own)?, mailbox.unwrap_or(MAILBOX_DEFAULT));
        Ok(Self { node: Arc::downgrade(node), arbiter, own, mailbox, is_from_value: false })
    }
}

/// Starts the host of an actor. Its first life waits for a permit.
pub(super) fn start<A>(place: Place, factory: Box<dyn Fn() -> A + Send + Sync>) -> (Addr<A>, Arc<Hosting<A>>)
where
    A: Actor<Context = Context<A>> + Supervised,
{
    let thread = place.own.then(|| Arc::new(OwnThread(place.arbiter.clone())));
    let (sender, receiver) = channel::channel(place.mailbox);
    let hosting = Hosting::new(place.node, &receiver, thread.as_ref().map(Arc::downgrade).unwrap_or_default());
    let (ours, is_from_value) = (hosting.clone(), place.is_from_value);
    let end = End(hosting.lives.clone());
    place.arbiter.spawn_fn(move || {
        let host = Host::new(ours, receiver, Box::new(move |_| factory()), end);
        actix::spawn(Host { is_from_value, thread, ..host });
    });
    (Addr::new(sender), hosting)
}

/// Creates the state of each life.
pub(super) type Factory<A> = Box<dyn FnMut(&mut Context<A>) -> A>;

/// As [`start`], on the arbiter of the caller. The returned function creates the first state, and runs the host.
pub(super) fn start_here<A>(
    node: &Arc<Engine>,
    mailbox: Option<usize>,
    factory: Factory<A>,
) -> (Addr<A>, Arc<Hosting<A>>, impl FnOnce())
where
    A: Actor<Context = Context<A>> + Supervised,
{
    let (sender, receiver) = channel::channel(mailbox.unwrap_or(MAILBOX_DEFAULT));
    let hosting = Hosting::new(Arc::downgrade(node), &receiver, Weak::new());
    hosting.lives.set_in_program();
    let mut host = Host::new(hosting.clone(), receiver, factory, End(hosting.lives.clone()));
    let node = node.clone();
    let run = move || {
        host.first_life = Some(host.begin());
        // A drain refuses the calls of the program's threads, but not those of handlers.
        super::caller_thread::spawn(Box::pin(std::future::poll_fn(move |cx| {
            continue_work(&node, || Pin::new(&mut host).poll(cx))
        })));
    };
    (Addr::new(sender), hosting, run)
}

/// Reports the end of a host, also if its arbiter is stopped.
struct End(Arc<Lives>);

impl Drop for End {
    fn drop(&mut self) {
        self.0.on_ended();
    }
}

struct Host<A: Actor<Context = Context<A>>> {
    hosting: Arc<Hosting<A>>,
    mailbox: Rc<RefCell<Inbox<A>>>,
    factory: Factory<A>,
    /// Created before the first poll, so that the settings of its factory apply at once.
    first_life: Option<Result<Life<A>, Panic>>,
    life: Option<Life<A>>,
    responses: Rc<OpenResponses>,
    /// The time limit of a life that was requested to stop.
    grace: Option<Pin<Box<tokio::time::Sleep>>>,
    /// Set during a drain.
    pauses: Option<Pauses>,
    /// The lowest number of a life that has not begun.
    next_life: u32,
    is_from_value: bool,
    /// Dropped after the life and the mailbox.
    _end: End,
    thread: Option<Arc<OwnThread>>,
}

struct Life<A: Actor<Context = Context<A>>> {
    context: ContextFut<A, Context<A>>,
    /// Dropped with the item that takes messages, which ends when there is no address left. Set if the last poll has found no message,
    /// which it cannot during a `ctx.wait`.
    taking: std::rc::Weak<Cell<bool>>,
}

impl<A: Actor<Context = Context<A>> + Supervised> Host<A> {
    /// Must run on the thread of the actor.
    fn new(hosting: Arc<Hosting<A>>, receiver: channel::AddressReceiver<A>, factory: Factory<A>, end: End) -> Self {
        hosting.lives.on_started();
        let inbox = Inbox {
            receiver,
            put_back: None,
            accepted: None,
            budget: 0,
            backlog: Backlog::default(),
            lives: hosting.lives.clone(),
        };
        Self {
            responses: OpenResponses::new(hosting.lives.clone()),
            hosting,
            mailbox: Rc::new(RefCell::new(inbox)),
            factory,
            first_life: None,
            life: None,
            grace: None,
            pauses: None,
            next_life: 0,
            is_from_value: false,
            _end: end,
            thread: None,
        }
    }

    /// The context has stopped. Starts it again with the same state if Actix's supervisor would, and returns whether it has.
    fn resume(&self, life: &mut Life<A>) -> bool {
        let lives = &self.hosting.lives;
        if !lives.is_in_program() || lives.is_closing() || !self.mailbox.borrow().receiver.connected() {
            return false;
        }
        // Actix restarts a context only if its own mailbox is connected.
        let _connected = life.context.address();
        life.context.restart()
    }

    /// Creates the state and its context.
    fn begin(&mut self) -> Result<Life<A>, Panic> {
        let mut context = Context::new();
        *context.parts() = ContextParts::new(self.mailbox.borrow().receiver.sender_producer());
        let state = panics::catch(|| {
            let mut state = (self.factory)(&mut context);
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
        let taking = Rc::new(Cell::new(false));
        life.taking = Rc::downgrade(&taking);
        life.context.ctx().spawn(TakeMessages {
            mailbox: self.mailbox.clone(),
            hosting: self.hosting.clone(),
            life: self.hosting.restarts(),
            proxy: self.hosting.lives.proxy().as_ref().map(Arc::downgrade),
            responses: self.responses.clone(),
            is_from_value: self.is_from_value,
            is_empty: taking,
        });
    }

    /// Polls the current life. A panic is a crash.
    fn poll_life(&mut self, cx: &mut TaskContext<'_>) -> Result<Poll<()>, Panic> {
        if self.life.is_none() {
            self.life = Some(self.first_life.take().unwrap_or_else(|| self.begin())?);
        }
        let Some(mut life) = self.life.take() else { return Ok(Poll::Ready(())) };
        let polled = panics::catch(|| loop {
            if self.hosting.crashed.load(Ordering::Relaxed) {
                return Poll::Pending;
            }
            if life.taking.strong_count() == 0 && !self.hosting.lives.confirm_no_address() {
                self.take_messages(&mut life);
            }
            life.taking.upgrade().inspect(|is_empty| is_empty.set(false));
            // An actor from a value handles its notifications before each message.
            let budgets: &[usize] = if self.is_from_value { &[0, 1] } else { &[MESSAGES_PER_POLL] };
            for budget in budgets {
                self.mailbox.borrow_mut().budget = *budget;
                if Pin::new(&mut life.context).poll(cx).is_ready() {
                    if !self.resume(&mut life) {
                        return Poll::Ready(());
                    }
                    self.take_messages(&mut life);
                    // An actor that stops in `started` must not keep its thread.
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                if self.hosting.crashed.load(Ordering::Relaxed) {
                    return Poll::Pending;
                }
            }
            if self.mailbox.borrow().budget == 0 {
                cx.waker().wake_by_ref();
            }
            // The actor may have created an address of itself after the last one was dropped.
            if life.taking.strong_count() > 0 || !self.mailbox.borrow().receiver.connected() {
                return Poll::Pending;
            }
        });
        self.life = Some(life);
        polled
    }

    /// Drops a crashed life. Returns `false` if no other one is needed.
    fn on_crash(&mut self, panic: Option<Panic>) -> bool {
        let actor = type_name::<A>();
        if let Some(panic) = panic {
            self.hosting.crash(self.hosting.restarts(), panic);
        }
        if let Some(mut life) = self.life.take() {
            // Otherwise the drop would call `stopping` and `stopped` on a broken state.
            life.context.ctx().terminate();
            if let Err(panic) = panics::catch(|| drop(life)) {
                report::warn(&format!("the drop of `{actor}` panicked at {}: {}", panic.location, panic.message));
            }
        }
        let reason = self.hosting.crash_of(self.hosting.restarts()).unwrap_or_default();
        report::warn(&format!("`{actor}` has crashed: {reason}"));
        self.hosting.lives.set_has_life(false);
        // If no further message can arrive, some may still be waiting. Each life that handles one makes progress.
        let is_open = self.mailbox.borrow().receiver.connected() && !self.hosting.lives.is_closing();
        is_open || self.hosting.handled.load(Ordering::Relaxed) > 0
    }

    /// Ends the current life, which has not crashed, with its hooks `stopping` and `stopped`.
    fn stop_life(&mut self, cx: &mut TaskContext<'_>) {
        let Some(mut life) = self.life.take() else { return };
        let stop = || {
            life.context.ctx().stop();
            // The hook `stopping` cannot keep the actor running.
            if Pin::new(&mut life.context).poll(cx).is_pending() {
                life.context.ctx().wait(fut::ready(()).map(|(), _, ctx: &mut Context<A>| ctx.terminate()));
                let _ = Pin::new(&mut life.context).poll(cx);
            }
        };
        context::with_gpus(self.hosting.lives.gpus.get().cloned(), || panics::contain("the end of an actor", stop));
        life.context.ctx().terminate();
        panics::contain_drop(life);
        self.hosting.lives.set_has_life(false);
    }

    /// Whether the actor has no message, and has answered all.
    fn is_idle(&self) -> bool {
        let is_waiting =
            self.life.as_ref().and_then(|life| life.taking.upgrade()).is_some_and(|is_empty| !is_empty.get());
        !is_waiting
            && self.responses.are_over()
            && self.mailbox.borrow().is_empty()
            && self.hosting.unanswered.load(Ordering::Relaxed) == 0
    }

    /// As [`Host::run`]. During a drain, it skips the polls that only timers have caused.
    fn run_unless_paused(&mut self, cx: &mut TaskContext<'_>) -> Poll<()> {
        let (lives, mailbox) = (&self.hosting.lives, self.mailbox.borrow());
        let has_no_message = mailbox.receiver.is_empty() && mailbox.receiver.connected();
        drop(mailbox);
        let node = has_no_message.then(|| lives.node.upgrade()).flatten().filter(|node| node.actors.port.is_draining());
        if self.pauses.is_none() && node.is_some() {
            self.pauses = Some(Pauses::new(lives.clone()));
        }
        let continues = || {
            let has_crashed = self.hosting.crashed.load(Ordering::Relaxed);
            self.life.is_some() && lives.is_permitted(self.hosting.restarts()) && !lives.is_closing() && !has_crashed
        };
        let pause_ends = node.and_then(|node| node.actors.port.pause_ends()).filter(|_| continues() && self.is_idle());
        match self.pauses.as_mut().map(|pauses| pauses.waker_for_poll(pause_ends, cx)) {
            None => self.run(cx),
            Some(Some(waker)) => self.run(&mut TaskContext::from_waker(&waker)),
            Some(None) => Poll::Pending,
        }
    }

    fn prepare_life(&mut self, number: u32) {
        let _number_and_flag = self.hosting.crash.lock();
        self.next_life = number + 1;
        self.hosting.lives.set_has_life(true);
        self.hosting.has_started.store(false, Ordering::Relaxed);
        self.hosting.restarts.store(number, Ordering::Relaxed);
        self.hosting.crashed.store(false, Ordering::Relaxed);
        self.hosting.handled.store(0, Ordering::Relaxed);
        self.hosting.answered.store(false, Ordering::Relaxed);
    }

    /// Runs the lives that the proxy permits. Ready when the actor has ended.
    fn run(&mut self, cx: &mut TaskContext<'_>) -> Poll<()> {
        loop {
            let wanted = self.hosting.lives.wanted();
            let has_crashed = self.hosting.crashed.load(Ordering::Relaxed);
            if wanted != Wanted::Life(self.hosting.restarts()) && !has_crashed {
                self.stop_life(cx);
            }
            match wanted {
                _ if self.life.is_some() => {}
                Wanted::Life(number) if number >= self.next_life => self.prepare_life(number),
                // Its proxy has ended, and permits no further life.
                _ if self.is_from_value && self.hosting.lives.is_closing() => return Poll::Ready(()),
                // It needs no further life, so it does not wait for the end of the back-off.
                _ if has_crashed && self.hosting.lives.is_closing() && self.mailbox.borrow().is_empty() => {
                    return Poll::Ready(())
                }
                Wanted::Life(_) | Wanted::Wait => return Poll::Pending,
                Wanted::End => return Poll::Ready(()),
            }
            let crash = match context::with_gpus(self.hosting.lives.gpus.get().cloned(), || self.poll_life(cx)) {
                Ok(Poll::Ready(())) => return Poll::Ready(()),
                Ok(Poll::Pending) if self.hosting.crashed.load(Ordering::Relaxed) => None,
                Ok(Poll::Pending) if self.grace.is_none() && self.hosting.lives.is_closing() && self.is_idle() => {
                    self.life.iter_mut().for_each(|life| life.context.ctx().stop());
                    self.grace = Some(Box::pin(tokio::time::sleep(CONTINUE_MAX)));
                    continue;
                }
                Ok(Poll::Pending) if self.grace.as_mut().is_some_and(|end| end.as_mut().poll(cx).is_ready()) => {
                    let actor = type_name::<A>();
                    tracing::warn!(
                        actor,
                        "an actor was ended {CONTINUE_MAX:?} after `stopping` returned `Running::Continue`"
                    );
                    self.stop_life(cx);
                    return Poll::Ready(());
                }
                Ok(Poll::Pending) => return Poll::Pending,
                Err(panic) => Some(panic),
            };
            if self.grace.is_some() {
                self.life.iter_mut().for_each(|life| life.context.ctx().terminate());
                panics::contain_drop(self.life.take());
                let message = crash.map(|panic| panic.message).unwrap_or_default();
                report::warn(&format!("`{}` panicked while it was stopping: {message}", type_name::<A>()));
                return Poll::Ready(());
            }
            if !self.on_crash(crash) {
                return Poll::Ready(());
            }
        }
    }
}

impl<A: Actor<Context = Context<A>> + Supervised> Future for Host<A> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<()> {
        let this = self.get_mut();
        this.hosting.lives.host.register(cx.waker());
        // Read first, so that this poll sees all that has happened before the probe.
        let is_probed = this.hosting.lives.is_probed.load(Ordering::SeqCst);
        let has_ended = this.run_unless_paused(cx).is_ready();
        let is_ending = has_ended || (this.hosting.lives.is_closing() && this.mailbox.borrow().is_empty());
        if is_ending && this.hosting.lives.wanted() != Wanted::End {
            this.responses.begin_wait(this.thread.clone());
        }
        if has_ended {
            // Otherwise the stop of the proxy could overtake the report of the crash.
            let is_stopped = !this.is_from_value && this.hosting.lives.is_closing();
            if is_stopped && this.grace.is_none() && this.hosting.crashed.load(Ordering::Relaxed) {
                this.hosting.lives.fail_proxy();
            }
            return Poll::Ready(());
        }
        this.hosting.lives.on_continued();
        if is_probed && this.is_idle() {
            this.hosting.lives.is_probed.store(false, Ordering::SeqCst);
        }
        Poll::Pending
    }
}

/// The messages of all lives of an actor.
struct Inbox<A: Actor> {
    receiver: channel::AddressReceiver<A>,
    put_back: Option<Envelope<A>>,
    /// Once the actor is closed: the messages that it has accepted before. Later ones are dropped.
    accepted: Option<VecDeque<Envelope<A>>>,
    /// The number of messages that the current poll of the context may still take.
    budget: usize,
    backlog: Backlog,
    lives: Arc<Lives>,
}

impl<A: Actor> Drop for Inbox<A> {
    fn drop(&mut self) {
        let cx = &mut TaskContext::from_waker(std::task::Waker::noop());
        let left = std::iter::from_fn(|| self.receive(cx)).take(DEAD_LETTERS_MAX).count();
        self.lives.on_dead_letters(left + self.accepted.as_ref().map_or(0, VecDeque::len));
    }
}

impl<A: Actor> Inbox<A> {
    fn receive(&mut self, cx: &mut TaskContext<'_>) -> Option<Envelope<A>> {
        self.put_back.take().or_else(|| match self.receiver.poll_next_unpin(cx) {
            Poll::Ready(message) => message,
            Poll::Pending => None,
        })
    }

    fn next(&mut self, is_closing: bool, cx: &mut TaskContext<'_>) -> Option<Envelope<A>> {
        if !is_closing {
            return self.receive(cx);
        }
        let limit = if self.accepted.is_some() { MESSAGES_PER_POLL } else { usize::MAX };
        let received: VecDeque<_> = std::iter::from_fn(|| self.receive(cx)).take(limit).collect();
        if received.len() == limit {
            cx.waker().wake_by_ref();
        }
        self.accepted.get_or_insert(received).pop_front()
    }

    /// Keeps the message from [`Inbox::next`] for the next life.
    fn put_back(&mut self, message: Envelope<A>) {
        match &mut self.accepted {
            Some(accepted) => accepted.push_front(message),
            None => self.put_back = Some(message),
        }
    }

    fn is_empty(&self) -> bool {
        let has_none = || self.receiver.is_empty() && self.put_back.is_none();
        self.accepted.as_ref().map_or_else(has_none, VecDeque::is_empty)
    }
}

/// Takes messages from the mailbox of the host, within the context of a life.
struct TakeMessages<A: Actor<Context = Context<A>>> {
    mailbox: Rc<RefCell<Inbox<A>>>,
    hosting: Arc<Hosting<A>>,
    life: u32,
    proxy: Option<Weak<dyn AnyActor>>,
    responses: Rc<OpenResponses>,
    is_from_value: bool,
    is_empty: Rc<Cell<bool>>,
}

impl<A: Actor<Context = Context<A>>> ActorFuture<A> for TakeMessages<A> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, state: &mut A, ctx: &mut Context<A>, cx: &mut TaskContext<'_>) -> Poll<()> {
        let (mut mailbox, proxy) = (self.mailbox.borrow_mut(), self.proxy.as_ref().and_then(Weak::upgrade));
        // An actor from a value is closed after the end of its proxy, and then handles its own messages.
        let proxy = proxy.filter(|_| !self.is_from_value || !self.hosting.lives.is_closing());
        let _entered = self.responses.enter();
        self.is_empty.set(false);
        self.hosting.has_started.store(true, Ordering::Relaxed);
        // The proxy is taken down at once. The change of its permit follows, and wakes the host.
        let is_over =
            || proxy.as_ref().is_some_and(|proxy| proxy.is_taken_down()) || !self.hosting.lives.is_permitted(self.life);
        while mailbox.budget > 0 {
            if ctx.waiting() || is_over() {
                return Poll::Pending;
            }
            // Read first, so that messages from before the last address was dropped are taken below.
            let (is_connected, is_closing) = (
                mailbox.receiver.connected() || !self.hosting.lives.confirm_no_address(),
                self.hosting.lives.is_closing(),
            );
            match mailbox.next(is_closing, cx) {
                // A kill or a restart, and then this message, can have followed the check above.
                Some(message) if is_over() => {
                    mailbox.put_back(message);
                    return Poll::Pending;
                }
                Some(mut message) => {
                    mailbox.budget -= 1;
                    let is_last = mailbox.is_empty();
                    mailbox.backlog.on_message(is_last, self.hosting.lives.type_name);
                    self.hosting.on_message();
                    message.handle(state, ctx);
                }
                // Without this item the context would stop before the answers of a closed actor are complete.
                None if !is_connected && !is_closing => return Poll::Ready(()),
                // An address that was dropped before the receiver had the waker has not woken it.
                None if is_connected == mailbox.receiver.connected() => {
                    self.is_empty.set(true);
                    return Poll::Pending;
                }
                None => {}
            }
        }
        Poll::Pending
    }
}
