//! `Lives`: the link between the [host](super::host) of a plain Actix actor and its [proxy](super::proxy), which decides about restarts.
//!
//! A *life* lasts from one start of an actor to its next restart or its end. Each life of the proxy *permits* one life of the plain actor.

use std::{
    any::Any,
    sync::{
        atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering},
        Arc, OnceLock, Weak,
    },
    thread::{self, ThreadId},
    time::Duration,
};

use actinic_actors::error::KnownCause;
use actinic_actors::{
    panics,
    runtime::{
        actor::{mailbox::ActorPhase, AnyActor},
        blocking, context,
        engine::Engine,
        shutdown::wait_until,
    },
    supervision::{DeadLetter, DeadLetterReason},
};
use actinic_supervise::host::{self, LifeStage, Panic, Record, Wanted};
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::{watch, Semaphore};

use super::{delivery::Delivery, proxy::ActixActorHandle};
use crate::runtime::simulator;

/// The longest time that a spawn or a lookup waits for the end of the actor that holds the requested name.
const END_WAIT_MAX: Duration = Duration::from_secs(10);

/// Converts a panic to the type that the host uses.
pub(super) fn located(panic: panics::Panic) -> Panic {
    Panic { message: panic.message, location: Some(panic.location) }
}

/// A crash that has not been reported to the proxy yet.
struct Crash {
    life: u32,
    reason: String,
    has_served: bool,
    is_in_start: bool,
}

#[derive(Default)]
struct State {
    /// The number of lives of the proxy so far. The first life of the plain actor does not wait for the proxy's first life.
    permits: u32,
    is_permitted: bool,
    must_end: bool,
    has_ended: bool,
    /// Whether the host holds an instance of the actor.
    has_life: bool,
    /// Whether the permitted life has crashed before its first message.
    has_crashed_early: bool,
    /// The messages that the proxy has passed on, and that may not have been taken yet.
    passed: Vec<Weak<Delivery>>,
    /// See `Hosting::waiting`.
    waiting: Weak<()>,
    /// The reason of the latest crash.
    failure: String,
    /// The thread of the host.
    thread: Option<ThreadId>,
    /// Whether the thread of the host belongs to the program. A drain or a shutdown may block such a thread.
    is_in_program: bool,
    /// Whether a drain stops this actor together with the other actors of its type. See [`local_actors`](super::local_actors).
    stops_with_type: bool,
    proxy: Option<Weak<dyn AnyActor>>,
    /// Keeps the proxy alive as long as the host runs.
    handle: Option<ActixActorHandle>,
    /// For a lookup by name: a function that returns the reference to the actor.
    lookup: Option<Arc<dyn Any + Send + Sync>>,
}

impl State {
    /// The number of the latest life, counted from 0.
    fn latest_life(&self) -> u32 {
        self.permits.saturating_sub(1)
    }

    fn wanted(&self) -> Wanted {
        if self.must_end {
            Wanted::End
        } else if self.is_permitted {
            Wanted::Life(self.latest_life())
        } else {
            Wanted::Wait
        }
    }
}

/// The value of `Lives::permitted` while no life may run.
const NO_LIFE: u32 = u32::MAX;

pub struct Lives {
    pub(super) type_name: &'static str,
    pub(super) record: Arc<Record>,
    /// The number of messages from an `ActorRef` that were taken and have no answer yet.
    unanswered: AtomicUsize,
    pub(super) engine: Weak<Engine>,
    state: Mutex<State>,
    /// The crash that is not reported yet. The lock is held during the report.
    crash: Mutex<Option<Crash>>,
    /// Whether the actor refuses new messages, and ends after the accepted ones.
    is_closing: AtomicBool,
    /// The number of the life that `state` permits, for a check before each message.
    permitted: AtomicU32,
    /// Whether the runtime is being drained.
    is_draining: AtomicBool,
    /// Set by a *probe*, with which a drain or a spawn that needs the name asks whether the actor is idle. The host clears the flag once
    /// it has taken and answered all messages.
    pub(super) is_probed: AtomicBool,
    /// The number of messages that all lives have taken.
    pub(super) taken: AtomicU64,
    /// The number of polls during a drain that were not caused by a timer, a socket or a probe.
    pub(super) polls_with_work: AtomicU64,
    /// Wakes the task of the host.
    pub(super) host: AtomicWaker,
    /// Whether an address of the mailbox exists.
    has_address: Box<dyn Fn() -> bool + Send + Sync>,
    /// Set during a poll that has found no address. The actor may end in such a poll.
    may_end: AtomicBool,
    /// Closed by a kill, which drops the response futures.
    pub(super) killed: Semaphore,
    /// The latest life that has panicked in its start, and the reason.
    pub(super) failed_start: watch::Sender<Option<(u32, String)>>,
    /// The GPUs of the actor, if it has any.
    pub(super) gpus: OnceLock<Arc<[u32]>>,
}

impl Lives {
    pub(super) fn new(
        record: Arc<Record>,
        engine: Weak<Engine>,
        waiting: Weak<()>,
        has_address: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            type_name: record.actor(),
            record,
            unanswered: AtomicUsize::new(0),
            engine,
            state: Mutex::new(State { waiting, ..State::default() }),
            crash: Mutex::default(),
            is_closing: AtomicBool::new(false),
            permitted: AtomicU32::new(NO_LIFE),
            is_draining: AtomicBool::new(false),
            is_probed: AtomicBool::new(false),
            taken: AtomicU64::new(0),
            polls_with_work: AtomicU64::new(0),
            host: AtomicWaker::new(),
            has_address: Box::new(has_address),
            may_end: AtomicBool::new(false),
            killed: Semaphore::new(0),
            failed_start: watch::Sender::new(None),
            gpus: OnceLock::new(),
        })
    }

    /// Changes the state, and wakes the host if it has something to do. The wake-up happens under the lock, before the host can see the
    /// change. While a wake-up from another thread is pending, timers cannot wake the host, and a [paused clock](super::paused_clock)
    /// would jump past them.
    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        let before = state.wanted();
        change(&mut state);
        let wanted = state.wanted();
        let permitted = if let Wanted::Life(life) = wanted { life } else { NO_LIFE };
        self.permitted.store(permitted, Ordering::Release);
        if wanted != before {
            self.host.wake();
        }
    }

    /// Records the new proxy. The first life can begin at once; with `waits_for_constructor`, only after the proxy's constructor.
    pub(super) fn begin(&self, proxy: &Arc<dyn AnyActor>, handle: ActixActorHandle, waits_for_constructor: bool) {
        // If the host has ended, the handle stays in this variable, and is dropped only after the stop below.
        let mut handle = Some(handle);
        let mut has_host_ended = false;
        self.change(|state| {
            state.proxy = Some(Arc::downgrade(proxy));
            if state.permits == 0 && !waits_for_constructor {
                state.is_permitted = true;
            }
            has_host_ended = state.has_ended;
            state.handle = if has_host_ended { None } else { handle.take() };
        });
        if has_host_ended {
            proxy.clone().stop();
        }
    }

    pub(super) fn set_lookup(&self, lookup: Arc<dyn Any + Send + Sync>) {
        self.state.lock().lookup = Some(lookup);
    }

    pub(super) fn lookup(&self) -> Option<Arc<dyn Any + Send + Sync>> {
        self.state.lock().lookup.clone()
    }

    /// The host starts on this thread.
    pub(super) fn on_started(&self) {
        self.state.lock().thread = Some(thread::current().id());
    }

    pub(super) fn set_in_program(&self, stops_with_type: bool) {
        let mut state = self.state.lock();
        state.is_in_program = true;
        state.stops_with_type = stops_with_type;
    }

    pub(super) fn stops_with_type(&self) -> bool {
        self.state.lock().stops_with_type
    }

    /// Refuses further messages from the threads of the program.
    pub(super) fn begin_drain(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_in_program(&self) -> bool {
        self.state.lock().is_in_program
    }

    pub(super) fn is_on_this_thread(&self) -> bool {
        self.state.lock().thread == Some(thread::current().id())
    }

    /// Ends an actor of the thread that a drain blocks, and runs its hooks. The actor cannot wait for a timer or a socket there.
    pub(super) fn end_on_this_thread(&self) {
        self.close();
        super::caller_thread::poll_host(self);
        if !self.has_ended() {
            self.end();
            super::caller_thread::poll_host(self);
        }
    }

    /// Whether the host runs on the current thread of the program, or on a program thread that may be waiting for the runtime to end.
    pub(super) fn may_be_blocked(&self) -> bool {
        if !self.is_in_program() {
            return false;
        }
        if self.is_on_this_thread() {
            return true;
        }
        let Some(engine) = self.engine.upgrade() else { return true };
        engine.actors.port.is_ending() || engine.actors.port.is_draining()
    }

    /// Reports `count` messages that the host has dropped as dead letters.
    pub(super) fn on_dead_letters(&self, count: usize) {
        let Some(engine) = self.engine.upgrade() else { return };
        let Some(proxy) = self.proxy() else { return };
        let message = format!("a message to `{}`", self.type_name);
        let letter =
            DeadLetter { actor: proxy.id(), message, caller: String::new(), reason: DeadLetterReason::ActorDead };
        for _ in 0..count {
            engine.supervisor.keep_dead_letter(letter.clone());
        }
    }

    /// A life of the proxy begins.
    pub(super) fn permit(&self, proxy: &Arc<dyn AnyActor>) {
        self.change(|state| {
            state.permits += 1;
            state.is_permitted = true;
            state.has_crashed_early = false;
            state.proxy = Some(Arc::downgrade(proxy));
        });
    }

    /// A life of the proxy has ended.
    pub(super) fn revoke(&self) {
        self.change(|state| state.is_permitted = false);
    }

    /// Whether `proxy` is between two lives or has ended, so that the present life of the plain actor is over.
    /// If the proxy is taken down before its first life, this function also revokes the first life of the plain actor.
    pub(super) fn is_taken_down(&self, proxy: &dyn AnyActor) -> bool {
        if !proxy.is_taken_down() {
            return false;
        }
        let mut is_taken_down = false;
        self.change(|state| {
            // Under the lock, so that a permit for the next life cannot come between this check and the change.
            is_taken_down = proxy.is_taken_down();
            // Normally the drop of the proxy's state revokes a life. Before the first constructor there is no such state, so revoke here.
            if is_taken_down && state.is_permitted && state.permits == 0 {
                // The revoked life counts as life 0, so the next permit is for life 1.
                state.permits = 1;
                state.is_permitted = false;
            }
        });
        is_taken_down
    }

    /// The proxy is dead.
    pub(super) fn end(&self) {
        self.change(|state| state.must_end = true);
    }

    pub(super) fn close(&self) {
        self.is_closing.store(true, Ordering::SeqCst);
        self.host.wake();
    }

    pub(super) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Acquire)
    }

    /// Whether the actor accepts a message from this thread.
    pub(super) fn is_open(&self) -> bool {
        if self.is_draining.load(Ordering::Relaxed) {
            let is_refused =
                context::with_thread(|thread| thread.is_refused_by_drain(context::current_id(thread.engine())));
            // A thread without a runtime is refused, too.
            if is_refused.unwrap_or(true) {
                return false;
            }
        }
        !self.is_closing()
    }

    pub(super) fn wanted(&self) -> Wanted {
        self.state.lock().wanted()
    }

    pub(super) fn is_permitted(&self, life: u32) -> bool {
        self.permitted.load(Ordering::Acquire) == life
    }

    pub(super) fn proxy(&self) -> Option<Arc<dyn AnyActor>> {
        self.state.lock().proxy.as_ref().and_then(Weak::upgrade)
    }

    /// The number of waiting messages from an `ActorRef`. Each holds a reference to the counter, and `Hosting` holds one more.
    pub(super) fn waiting(&self) -> usize {
        self.state.lock().waiting.strong_count().saturating_sub(1)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state.lock().has_ended
    }

    /// Records that the host has found no address, so that a lookup waits for the end of this poll. Returns whether there still is none.
    pub(super) fn confirm_no_address(&self) -> bool {
        self.may_end.store(true, Ordering::SeqCst);
        !(self.has_address)()
    }

    /// A handler has returned, and its answer follows.
    pub(super) fn on_answer_begun(&self) {
        self.unanswered.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn on_answer_ended(&self) {
        let unanswered_before = self.unanswered.fetch_sub(1, Ordering::Relaxed);
        if unanswered_before == 1 {
            self.on_answered_all();
        }
    }

    pub(super) fn has_unanswered(&self) -> bool {
        self.unanswered.load(Ordering::Relaxed) > 0
    }

    /// The last response future has ended.
    pub(super) fn on_answered_all(&self) {
        if self.is_closing() || self.is_probed.load(Ordering::SeqCst) {
            self.host.wake();
        }
    }

    /// A poll of the host is over, and the actor continues.
    pub(super) fn on_continued(&self) {
        self.may_end.store(false, Ordering::Release);
    }

    /// Returns whether the address that a lookup has just created keeps the actor alive.
    /// If the actor may end in the current poll of the host, this function first waits until that poll is over.
    pub(super) fn is_kept(&self) -> bool {
        self.wait_for_end_or(|| !self.may_end.load(Ordering::SeqCst));
        !self.has_ended()
    }

    /// Waits until the name is free, unless the actor has an address or stays alive without one.
    pub(super) fn wait_if_unreferenced(&self) {
        if !(self.has_address)() {
            self.probe();
            self.wait_for_end_or(|| !self.is_probed.load(Ordering::SeqCst));
        }
    }

    pub(super) fn probe(&self) {
        self.is_probed.store(true, Ordering::SeqCst);
        self.host.wake();
    }

    /// Whether the host has ended, and its proxy is gone, ending or without a handle.
    fn has_ended_with_proxy(&self) -> bool {
        self.has_ended() && self.proxy().is_none_or(|proxy| !proxy.is_held() || proxy.is_ending())
    }

    /// Waits until the actor has ended. Returns at once on the thread of the host.
    pub(super) fn wait_for_end(&self) {
        self.wait_for_end_or(|| false);
    }

    /// Waits until the actor has ended or `continues` holds. Returns at once on the thread of the host.
    pub(super) fn wait_for_end_or(&self, continues: impl Fn() -> bool) {
        let is_decided = || continues() || self.has_ended_with_proxy();
        if !is_decided() && !self.is_on_this_thread() {
            crate::block_in_place(|| wait_until(blocking::deadline_after(END_WAIT_MAX), is_decided));
        }
    }

    /// Whether the latest life has crashed before its first message.
    pub(super) fn has_crashed_early(&self) -> bool {
        self.state.lock().has_crashed_early
    }

    /// The reason, if the latest life has panicked in its start.
    pub(super) fn start_failure(&self) -> Option<String> {
        let latest = self.state.lock().latest_life();
        match &*self.failed_start.borrow() {
            Some((life, reason)) if *life == latest => Some(reason.clone()),
            _ => None,
        }
    }

    /// Waits until `earliest_life` or a later life has panicked in its start. Returns the reason.
    pub(super) async fn wait_for_failed_start(&self, earliest_life: u32) -> Option<String> {
        let mut changes = self.failed_start.subscribe();
        let is_relevant = |failed: &Option<(u32, String)>| matches!(failed, Some((life, _)) if *life >= earliest_life);
        let failed = changes.wait_for(is_relevant).await.ok()?;
        failed.as_ref().map(|(_, reason)| reason.clone())
    }

    pub(super) fn set_has_life(&self, has_life: bool) {
        self.state.lock().has_life = has_life;
    }

    /// Whether the host has dropped the actor's state. If the host must end, the life is over only when the host has ended.
    pub(super) fn is_life_over(&self) -> bool {
        let state = self.state.lock();
        let is_between_lives = !state.has_life && !state.must_end;
        state.has_ended || is_between_lives
    }

    fn untaken(&self) -> Vec<Arc<Delivery>> {
        // The deliveries are upgraded outside of the lock, since dropping a delivery answers its message.
        let passed = self.state.lock().passed.clone();
        passed.iter().filter_map(Weak::upgrade).filter(|delivery| !delivery.is_taken()).collect()
    }

    /// The proxy passes a message to the mailbox.
    pub(super) fn on_passed(&self, delivery: &Arc<Delivery>) {
        let mut untaken = self.untaken();
        untaken.push(delivery.clone());
        self.state.lock().passed = untaken.iter().map(Arc::downgrade).collect();
        if let Some(reason) = self.start_failure() {
            delivery.on_crash(Some(&reason));
        }
    }

    /// The host has ended. Stops the proxy, too.
    pub(super) fn on_ended(&self) {
        let mut state = self.state.lock();
        let proxy = if state.must_end { None } else { state.proxy.as_ref().and_then(Weak::upgrade) };
        state.has_ended = true;
        let handle = state.handle.take();
        drop(state);
        if let Some(proxy) = proxy {
            proxy.clone().abandon_backlog();
            proxy.stop();
        }
        drop(handle);
    }

    /// Ends the life with this number, if it is the current one.
    pub(super) fn crash(self: &Arc<Self>, life: u32, panic: panics::Panic) {
        if let Some(crash) = self.record.crash(life, located(panic)) {
            self.on_crash(crash);
            self.host.wake();
        }
    }

    /// A life has crashed. A worker thread reports the crash to the proxy.
    pub(super) fn on_crash(self: &Arc<Self>, host::Crash { life, stage, panic }: host::Crash) {
        let is_in_start = stage == LifeStage::Starting;
        let start_mark = if is_in_start { " in its start" } else { "" };
        let location = panic.location.unwrap_or_default();
        let reason = format!("`{}` panicked{start_mark} at {location}: {}", self.type_name, panic.message);
        // Answers to an `Addr` are not visible, so for an actor on a program thread, a crash in the first message counts as served.
        // Otherwise a series of bad messages would delay the good ones by a growing back-off.
        let has_served = stage == LifeStage::HasServed || (stage == LifeStage::InFirstMessage && self.is_in_program());
        let start_failure = if is_in_start { Some(reason.clone()) } else { None };
        let mut state = self.state.lock();
        state.failure.clone_from(&reason);
        state.has_crashed_early = matches!(stage, LifeStage::Starting | LifeStage::Started);
        drop(state);
        // `failed_start` and `crash` both change under this lock, so a proxy that sees one change also sees the other.
        let mut crash = self.crash.lock();
        if is_in_start {
            self.failed_start.send_replace(Some((life, reason.clone())));
        }
        *crash = Some(Crash { life, reason, has_served, is_in_start });
        drop(crash);
        for delivery in &self.untaken() {
            delivery.on_crash(start_failure.as_deref());
        }
        if let Some(engine) = self.engine.upgrade() {
            let lives = self.clone();
            engine.call_back("the crash of an actor", move |_| lives.report_crash());
        }
    }

    /// Ends the proxy with the latest failure, since no life follows the crashed life.
    pub(super) fn fail_proxy(&self) {
        if let Some(engine) = self.engine.upgrade()
            && let Some(proxy) = self.proxy()
        {
            proxy.set_cause_of_end(self.start_failure().map(|_| KnownCause::PanicInStart));
            let failure = self.state.lock().failure.clone();
            engine.supervisor.cannot_start(proxy.id(), failure);
        }
    }

    /// Reports a pending crash to the proxy. The report ends the proxy's life, if that life has permitted the crashed one.
    pub(super) fn report_crash(&self) {
        let mut crash = self.crash.lock();
        let Some(Crash { life, reason, has_served, is_in_start }) = crash.take() else { return };
        let Some(proxy) = self.proxy() else { return };
        proxy.set_cause_of_end(is_in_start.then_some(KnownCause::PanicInStart));
        // A proxy that is taken down ends the wait below: its restart waits for its running method, which may wait for this report.
        let is_current = || !self.is_taken_down(&*proxy) && self.wanted() == Wanted::Life(life);
        // The constructor of the proxy may not have returned yet.
        simulator::wait_until(|| !is_current() || proxy.phase() == ActorPhase::Alive);
        if is_current() {
            if has_served {
                proxy.on_served();
            }
            proxy.crash(reason);
        }
    }
}
