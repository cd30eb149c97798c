//! The runtime's side of a [`Host`]: `ProxyKeeper` relays the decisions of the [proxy](super::proxy), and `KeptHost` polls the host.
//!
//! Invariant: during a drain, the timers of an idle actor have [pauses](super::pauses).

use std::{
    cell::RefCell,
    future::Future,
    pin::Pin,
    rc::Rc,
    sync::{atomic::Ordering, Arc, Weak},
    task::{Context, Poll},
};

use actinic_actors::{
    panics, report,
    runtime::{actor::AnyActor, context, engine::Engine},
};
use actinic_supervise::host::{Admission, Crash, Host, Keeper, Panic, Plan, Wanted};
use actix::Actor;

use super::{
    backlog::Backlog,
    faults,
    host::{Hosting, OwnThread},
    lives::{located, Lives},
    open_responses::OpenResponses,
    paused_clock::ClockHold,
    pauses::Pauses,
};
use crate::runtime::accepted_work::continue_work;

/// The owner of the thread on which a host runs.
pub(super) enum Home {
    Program(Arc<Engine>),
    Runtime { thread: Option<Arc<OwnThread>>, is_from_value: bool },
}

/// Reports the end of a host when dropped. So the end is also reported if the host's arbiter is stopped.
pub(super) struct End {
    lives: Arc<Lives>,
    /// Keeps the `Hosting` alive, since a lookup by name and a weak reference need it.
    _hosting: Arc<dyn Send + Sync>,
}

impl End {
    pub(super) fn of<A: 'static>(hosting: &Arc<Hosting<A>>) -> Self {
        Self { lives: hosting.lives.clone(), _hosting: hosting.clone() }
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.lives.on_ended();
    }
}

struct ProxyKeeper {
    lives: Arc<Lives>,
    /// The engine, if the thread belongs to the program.
    program_engine: Option<Arc<Engine>>,
    /// Whether the actor is from `spawn_remote_actor`.
    is_from_value: bool,
    /// The proxy of the present life.
    proxy: RefCell<Option<Weak<dyn AnyActor>>>,
    /// A strong reference to `proxy`, held while the life takes messages.
    held_proxy: RefCell<Option<Arc<dyn AnyActor>>>,
    responses: Rc<OpenResponses>,
    backlog: RefCell<Backlog>,
}

impl ProxyKeeper {
    fn draining_engine(&self) -> Option<Arc<Engine>> {
        match &self.program_engine {
            Some(engine) if engine.actors.port.is_draining() => Some(engine.clone()),
            Some(_) => None,
            None => self.lives.engine.upgrade().filter(|engine| engine.actors.port.is_draining()),
        }
    }
}

impl Keeper for ProxyKeeper {
    /// The context is unused, since [`KeptHost`] has already registered the waker of its task.
    fn wanted(&self, _cx: &mut Context<'_>) -> Wanted {
        self.lives.wanted()
    }

    fn admission(&self, life: u32) -> Admission {
        // The proxy is marked as taken down at once. The permit changes only later, and that change wakes the host.
        // `Lives::is_taken_down` can also revoke the first life.
        let is_taken_down = self.held_proxy.borrow().as_ref().is_some_and(|proxy| self.lives.is_taken_down(&**proxy));
        if is_taken_down || !self.lives.is_permitted(life) {
            Admission::Over
        } else if self.lives.is_closing() {
            Admission::Closing
        } else {
            Admission::Open
        }
    }

    fn on_crash(&self, crash: Crash) {
        self.lives.on_crash(crash);
    }

    fn on_life_begun(&self) {
        self.lives.set_has_life(true);
        self.proxy.replace(self.lives.proxy().as_ref().map(Arc::downgrade));
    }

    fn on_life_over(&self) {
        self.lives.set_has_life(false);
    }

    fn run(&self, code: &mut dyn FnMut()) -> Result<(), Panic> {
        let run_caught = || {
            let gpus = self.lives.gpus.get().cloned();
            context::with_gpus(gpus, || panics::catch(code))
        };
        let result = match &self.program_engine {
            // A drain refuses calls from the program's threads, but must accept calls from the actors on those threads.
            Some(engine) => continue_work(engine, run_caught),
            None => run_caught(),
        };
        self.held_proxy.replace(None);
        result.map_err(located)
    }

    fn take_messages(&self, take: &mut dyn FnMut()) {
        // An actor from a value is closed only after its proxy has ended, and must then handle its messages to itself without a proxy.
        let has_outlived_proxy = self.is_from_value && self.lives.is_closing();
        let proxy = if has_outlived_proxy { None } else { self.proxy.borrow().as_ref().and_then(Weak::upgrade) };
        self.held_proxy.replace(proxy);
        let _entered = self.responses.enter();
        take();
    }

    fn run_handler(&self, handle: &mut dyn FnMut()) {
        // A message from an `ActorRef` or a proxy gets its faults in its envelope. The envelope is not visible here, so the
        // origin is inferred.
        let is_from_address = || !self.is_from_value && self.lives.waiting() == 0;
        faults::around_plain_handler(self.lives.type_name, is_from_address, handle);
    }

    fn is_closing(&self) -> bool {
        self.lives.is_closing()
    }

    fn is_watching(&self) -> bool {
        self.lives.is_probed.load(Ordering::SeqCst) || self.lives.is_closing() || self.draining_engine().is_some()
    }

    fn has_open_answers(&self) -> bool {
        !self.responses.are_over() || self.lives.has_unanswered()
    }

    fn confirm_no_address(&self) -> bool {
        self.lives.confirm_no_address()
    }

    fn on_message(&self, is_last: bool) {
        self.backlog.borrow_mut().on_message(is_last, self.lives.type_name);
        // Only the host's thread writes this counter, so the increment need not be atomic.
        let taken = self.lives.taken.load(Ordering::Relaxed);
        self.lives.taken.store(taken + 1, Ordering::Release);
    }

    fn on_dead_letters(&self, count: usize) {
        self.lives.on_dead_letters(count);
    }

    fn warn(&self, text: &str) {
        report::warn(text);
    }
}

/// A host under a runtime. Its fields are dropped in this order.
pub(super) struct KeptHost {
    host: Host,
    keeper: Rc<ProxyKeeper>,
    /// Set during a drain.
    pauses: Option<Pauses>,
    /// Set during a restart, if a test has paused the clock.
    clock_hold: Option<ClockHold>,
    _end: End,
    thread: Option<Arc<OwnThread>>,
}

impl KeptHost {
    /// Must run on the thread of the actor.
    pub(super) fn new<A: Actor<Context = actix::Context<A>>>(plan: Plan<A>, home: Home, end: End) -> Self {
        let lives = end.lives.clone();
        lives.on_started();
        let (program_engine, thread, is_from_value) = match home {
            Home::Program(engine) => (Some(engine), None, false),
            Home::Runtime { thread, is_from_value } => (None, thread, is_from_value),
        };
        let keeper = Rc::new(ProxyKeeper {
            lives: lives.clone(),
            program_engine,
            is_from_value,
            proxy: RefCell::default(),
            held_proxy: RefCell::default(),
            responses: OpenResponses::new(lives.clone()),
            backlog: RefCell::default(),
        });
        let mut host = plan.into_host(lives.record.clone(), keeper.clone());
        if keeper.program_engine.is_some() {
            host.prepare();
        }
        Self { host, keeper, pauses: None, clock_hold: None, _end: end, thread }
    }

    pub(super) fn lives(&self) -> &Arc<Lives> {
        &self.keeper.lives
    }

    /// Polls the host. During a pause of a drain, a poll is skipped if only timers have caused it.
    fn poll_unless_paused(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(engine) = self.keeper.draining_engine() else { return Pin::new(&mut self.host).poll(cx) };
        // A pause applies only to a host that needs polls for nothing but its timers and sockets.
        let pause_ends = engine.actors.port.pause_ends().filter(|_| self.host.is_at_rest());
        let pauses = self.pauses.get_or_insert_with(|| Pauses::new(self.keeper.lives.clone()));
        match pauses.waker_for_poll(pause_ends, cx) {
            Some(waker) => Pin::new(&mut self.host).poll(&mut Context::from_waker(&waker)),
            None => Poll::Pending,
        }
    }

    /// Holds a paused test clock, since the proxy restarts in real time. A failed start releases the clock: the actor may never come back.
    fn hold_clock_during_restart(&mut self) {
        let runs_in_real_time = self.keeper.program_engine.as_ref().is_some_and(|engine| !engine.threads.are_simulated);
        let needs_hold = runs_in_real_time && !self.host.has_life() && self.keeper.lives.start_failure().is_none();
        if !needs_hold {
            self.clock_hold = None;
        } else if self.clock_hold.is_none() {
            self.clock_hold = ClockHold::if_paused();
        }
    }
}

impl Future for KeptHost {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        this.keeper.lives.host.register(cx.waker());
        // The flag is read before the poll, so that the poll sees all that has happened before the probe.
        let is_probed = this.keeper.lives.is_probed.load(Ordering::SeqCst);
        let has_ended = this.poll_unless_paused(cx).is_ready();
        let lives = &this.keeper.lives;
        let is_ending = has_ended || (lives.is_closing() && !this.host.has_messages());
        if is_ending && lives.wanted() != Wanted::End {
            this.keeper.responses.begin_wait(this.thread.clone());
        }
        if has_ended {
            // Fails the proxy directly, since the proxy's stop could otherwise overtake the report of the crash.
            if !this.keeper.is_from_value && lives.is_closing() && this.host.has_failed() {
                lives.fail_proxy();
            }
            return Poll::Ready(());
        }
        lives.on_continued();
        if is_probed && this.host.is_idle() {
            lives.is_probed.store(false, Ordering::SeqCst);
        }
        this.hold_clock_during_restart();
        Poll::Pending
    }
}
