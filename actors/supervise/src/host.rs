//! The host of a plain Actix actor: the future that runs its lives one after the other. Internal to Actinic.
//!
//! A *life* is one state of the actor with its Actix context. A host has three parts:
//!
//! | part | job |
//! |---|---|
//! | [`Host`] | begins, polls and ends the lives, and catches their panics |
//! | [`Keeper`] | decides which life may run: a counter of restarts, a supervisor, or the runtime of `actinic` |
//! | `Body` | has the types of the actor: its state, context and mailbox |
//!
//! There are two bodies, because an Actix context closes its mailbox when the context is dropped. An actor without a factory has one
//! life, so `single` gives the mailbox to Actix. For an actor with a factory, `repeated` keeps the mailbox, and feeds each life from it.
//!
//! Invariants:
//! - Any panic of the actor ends its life: in the factory, a hook, a handler, a timer or a stream. That is a *crash*.
//! - A crashed state gets no further message, and is dropped before the factory runs again.
//! - After the last life, the mailbox is closed.

mod context;
mod inbox;
mod keeper;
mod plan;
mod record;
mod repeated;
mod single;
mod stops;
mod waker;

use std::{
    future::Future,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::{sleep, Instant, Sleep};

pub(crate) use self::keeper::{catch, warn};
use self::stops::Stops;
pub use self::{
    keeper::{Admission, Keeper, Panic, Wanted},
    plan::{new_service, AfterStop, Mailbox, Plan, Rules},
    record::{Crash, LifeStage, Record},
};

/// How long the hook `stopping` can delay a requested stop with `Running::Continue`.
const CONTINUE_MAX: Duration = Duration::from_secs(3);

/// What a host needs of an actor, with the actor's type erased. A method that runs code of the actor may panic.
trait Body {
    /// Creates the state and its context.
    fn begin(&mut self, is_restart: bool);
    /// Polls the context. Ready when it has stopped.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()>;
    /// Prepares a stopped context to start again with its state, unless the actor has no address. Returns whether the context restarts.
    fn resume(&mut self) -> bool;
    /// Asks the context to stop, as `ctx.stop()` does.
    fn request_stop(&mut self);
    /// Runs `stopping` and `stopped`, unless the context has stopped.
    fn run_last_hooks(&mut self);
    /// Drops the state and its context, without a hook.
    fn discard(&mut self);
    /// Drops the state and its context as Actix does when its arbiter stops.
    fn abandon(&mut self);
    /// Drops the waiting messages, and returns their number. `cx` is woken by the next message.
    fn refuse_messages(&mut self, cx: &mut Context<'_>) -> usize;
    /// Whether the actor has begun to end, so that it needs no further life.
    fn is_stopping(&mut self) -> bool;
    fn has_address(&self) -> bool;
    fn has_messages(&self) -> bool;
    /// Whether a `ctx.wait` keeps the actor from reading its mailbox.
    fn is_blocked(&self) -> bool;
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// There is no state.
    Down,
    /// The first state exists, and waits for the permit of the keeper.
    Prepared,
    Living,
}

type Timer = Pin<Box<Sleep>>;

fn is_over(timer: &mut Timer, cx: &mut Context<'_>) -> bool {
    timer.as_mut().poll(cx).is_ready()
}

/// Runs the lives of one actor. This future is ready when the actor has ended.
pub struct Host {
    body: Box<dyn Body>,
    record: Arc<Record>,
    rules: Rules,
    phase: Phase,
    /// The panic of a factory that has run before the first poll.
    early_panic: Option<Panic>,
    /// The lowest number of a life that has not begun.
    next_life: u32,
    /// The time limit of a requested stop. It is set when that stop begins.
    grace: Option<Timer>,
    /// The time limit for waiting messages. It runs while every start of the actor fails.
    patience: Option<Timer>,
    stops: Stops,
    /// The back-off after `ctx.stop()`.
    pause: Option<Timer>,
    /// The last field, so that it is dropped after the state and the mailbox.
    keeper: Rc<dyn Keeper>,
}

impl Host {
    fn new(body: Box<dyn Body>, record: Arc<Record>, rules: Rules, keeper: Rc<dyn Keeper>) -> Self {
        let stops = Stops::new(Arc::as_ptr(&record).addr() as u128);
        Self {
            body,
            record,
            rules,
            phase: Phase::Down,
            early_panic: None,
            next_life: 0,
            grace: None,
            patience: None,
            stops,
            pause: None,
            keeper,
        }
    }

    /// Runs the factory before the first poll, so that the settings that the factory makes apply to the first messages.
    pub fn prepare(&mut self) {
        self.early_panic = self.keeper.run(&mut || self.body.begin(false)).err();
        self.phase = Phase::Prepared;
    }

    /// Whether no message is waiting, and the actor has answered every message that it has taken.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        // The context is not polled during a back-off, so the body then reports it as blocked.
        let is_blocked = self.body.is_blocked() && self.pause.is_none();
        !is_blocked && !self.body.has_messages() && !self.keeper.has_open_answers()
    }

    /// Whether a life is running and needs a poll only for its timers and sockets.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        let is_serving = self.has_life() && !self.record.has_crashed();
        let may_continue = self.keeper.admission(self.record.life()) == Admission::Open;
        is_serving && may_continue && self.body.has_address() && self.is_idle()
    }

    /// Whether a life has begun, and has not ended.
    #[must_use]
    pub fn has_life(&self) -> bool {
        self.phase == Phase::Living
    }

    /// Whether messages are waiting.
    #[must_use]
    pub fn has_messages(&self) -> bool {
        self.body.has_messages()
    }

    /// Whether the last life has crashed, other than during a requested stop.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.record.has_crashed() && self.grace.is_none()
    }

    fn run(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            let wanted = self.keeper.wanted(cx);
            let is_permitted = wanted == Wanted::Life(self.record.life());
            if self.phase == Phase::Living && !is_permitted && !self.record.has_crashed() {
                self.end_life_with_hooks();
            }
            let polled = if self.phase == Phase::Living {
                self.poll_life(cx)
            } else if let Wanted::Life(number) = wanted
                && number >= self.next_life
            {
                self.begin_life(number).and_then(|()| self.poll_life(cx))
            } else if wanted == Wanted::End || self.needs_no_further_life() {
                return Poll::Ready(());
            } else {
                self.refuse_overdue_messages(cx);
                return Poll::Pending;
            };
            let panic = match polled {
                Ok(Poll::Ready(())) => return Poll::Ready(()),
                // A response future has panicked outside of the context.
                Ok(Poll::Pending) if self.record.has_crashed() => None,
                Ok(Poll::Pending) => {
                    let has_begun_stop = self.begin_requested_stop();
                    if has_begun_stop {
                        continue;
                    }
                    return self.end_if_overdue(cx);
                }
                Err(panic) => Some(panic),
            };
            let may_need_life = self.on_crash(panic);
            if !may_need_life {
                return Poll::Ready(());
            }
        }
    }

    fn begin_life(&mut self, number: u32) -> Result<(), Panic> {
        let is_prepared = self.phase == Phase::Prepared;
        self.phase = Phase::Living;
        self.next_life = number + 1;
        self.stops.on_life_begun();
        self.keeper.on_life_begun();
        self.record.begin(number);
        if is_prepared {
            return match self.early_panic.take() {
                Some(panic) => Err(panic),
                None => Ok(()),
            };
        }
        self.keeper.run(&mut || self.body.begin(number > 0))
    }

    /// Ready when the actor has ended by itself.
    fn poll_life(&mut self, cx: &mut Context<'_>) -> Result<Poll<()>, Panic> {
        let is_paused = self.pause.as_mut().is_some_and(|pause| !is_over(pause, cx));
        if self.record.has_crashed() {
            return Ok(Poll::Pending);
        }
        if is_paused && !self.keeper.is_closing() {
            return Ok(Poll::Pending);
        }
        self.pause = None;
        let mut polled = Poll::Pending;
        self.keeper.run(&mut || polled = self.body.poll(cx))?;
        if polled.is_pending() {
            return Ok(Poll::Pending);
        }
        let has_resumed = self.resume()?;
        if has_resumed {
            // Yield instead of looping, so that an actor that stops in `started` cannot occupy its thread.
            cx.waker().wake_by_ref();
            return Ok(Poll::Pending);
        }
        Ok(Poll::Ready(()))
    }

    /// The context has stopped. Returns whether it starts again.
    fn resume(&mut self) -> Result<bool, Panic> {
        let AfterStop::Resume { backoff, limit } = self.rules.after_stop else { return Ok(false) };
        if self.keeper.is_closing() {
            return Ok(false);
        }
        if self.record.on_resumed() {
            self.patience = None;
            self.stops.on_started();
        } else if !self.stops.allow_failed_start(limit) {
            self.warn("stops in each start, and has reached its limit of restarts");
            return Ok(false);
        }
        let mut has_resumed = false;
        self.keeper.run(&mut || has_resumed = self.body.resume())?;
        if has_resumed {
            self.pause = self.stops.pause(self.record.taken(), backoff).map(|pause| Box::pin(sleep(pause)));
        }
        Ok(has_resumed)
    }

    /// Stops the context of a closed actor, once the actor has answered its messages. Returns whether this call has begun the stop.
    fn begin_requested_stop(&mut self) -> bool {
        let is_due = self.grace.is_none() && self.keeper.is_closing() && self.is_idle();
        if is_due {
            self.body.request_stop();
            self.grace = Some(Box::pin(sleep(CONTINUE_MAX)));
        }
        is_due
    }

    fn end_if_overdue(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let is_overdue = self.grace.as_mut().is_some_and(|grace| is_over(grace, cx));
        if !is_overdue {
            return Poll::Pending;
        }
        self.warn(&format!("was ended {CONTINUE_MAX:?} after `stopping` returned `Running::Continue`"));
        self.end_life_with_hooks();
        Poll::Ready(())
    }

    /// Ends the crashed life. Returns whether another life may be needed.
    fn on_crash(&mut self, panic: Option<Panic>) -> bool {
        let ends_at_stop = self.rules.runs_hooks_after_panic && matches!(self.rules.after_stop, AfterStop::End);
        let is_stop_requested = self.grace.is_some();
        if is_stop_requested || (ends_at_stop && self.body.is_stopping()) {
            self.warn(&format!("panicked while it was stopping: {}", panic.unwrap_or_default().message));
            if is_stop_requested {
                self.end_life_without_hooks();
            } else {
                self.end_life_with_hooks();
            }
            return false;
        }
        let life = self.record.life();
        if let Some(panic) = panic
            && let Some(crash) = self.record.crash(life, panic)
        {
            self.keeper.on_crash(crash);
        }
        self.warn(&format!("has crashed: the actor {}", self.record.panic_of(life).unwrap_or_default()));
        if self.rules.runs_hooks_after_panic {
            self.end_life_with_hooks();
        } else {
            self.end_life_without_hooks();
        }
        if !self.record.has_started() && self.patience.is_none() {
            self.patience = self.rules.patience.map(|patience| Box::pin(sleep(patience)));
        }
        let is_needed = self.rules.restarts_without_address || self.body.has_address();
        let awaits_messages = is_needed && !self.keeper.is_closing();
        // Even without an address, messages may still be waiting. Restarts continue as long as each life takes a message.
        awaits_messages || self.record.taken() > 0
    }

    fn end_life_with_hooks(&mut self) {
        // A context that waits in its back-off has already run `stopping` and `stopped`.
        let is_paused = self.pause.take().is_some();
        if !is_paused {
            self.contain("in `stopping` or `stopped`", |body| body.run_last_hooks());
        }
        self.end_life_without_hooks();
    }

    fn end_life_without_hooks(&mut self) {
        self.pause = None;
        self.contain("in its `Drop`", |body| body.discard());
        self.phase = Phase::Down;
        if self.record.has_started() {
            self.patience = None;
        }
        self.keeper.on_life_over();
    }

    /// Whether an actor without a state can end without waiting for the end of its back-off.
    fn needs_no_further_life(&self) -> bool {
        let has_nothing_to_do = self.record.has_crashed() && !self.body.has_messages();
        self.keeper.is_closing() && (has_nothing_to_do || self.rules.is_relayed)
    }

    fn refuse_overdue_messages(&mut self, cx: &mut Context<'_>) {
        let Some(patience) = &mut self.patience else { return };
        // The clock is read first, since the timer can fire some time after its deadline.
        let is_overdue = patience.deadline() <= Instant::now() || is_over(patience, cx);
        if !is_overdue {
            return;
        }
        let count = self.body.refuse_messages(cx);
        if count > 0 {
            self.warn(&format!("panics in each start, so {count} of its messages are dropped"));
            self.keeper.on_dead_letters(count);
        }
    }

    /// Runs code of the actor, and only logs a panic, since the state is dropped afterwards anyway.
    fn contain(&mut self, place: &str, code: fn(&mut dyn Body)) {
        if let Err(panic) = self.keeper.run(&mut || code(&mut *self.body)) {
            self.warn(&format!("{panic} ({place})"));
        }
    }

    fn warn(&self, event: &str) {
        self.keeper.warn(&format!("`{}` {event}", self.record.actor()));
    }
}

impl Future for Host {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.get_mut().run(cx)
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        match self.phase {
            Phase::Down => {}
            Phase::Living if self.pause.is_some() => self.contain("in its `Drop`", |body| body.discard()),
            Phase::Prepared | Phase::Living => self.contain("at its end", |body| body.abandon()),
        }
        let count = self.body.refuse_messages(&mut Context::from_waker(std::task::Waker::noop()));
        if count > 0 {
            let actor = self.record.actor();
            self.keeper
                .warn(&format!("dead letters: `{actor}` has ended, and has not handled {count} of its messages"));
            self.keeper.on_dead_letters(count);
        }
    }
}
