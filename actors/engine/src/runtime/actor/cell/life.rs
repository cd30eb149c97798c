//! Changes in the life of an actor: creation, crash, restart and death. Every call gets an answer.

use std::{
    any::Any,
    sync::{atomic::Ordering, Arc, LazyLock},
    time::{Duration, Instant},
};

use actinic_actors_base::{
    error::{KnownCause, TaskError, TaskErrorKind},
    event_queue::Due,
    log_rate::LogRateLimit,
    options::{ActorOptions, Lifetime},
    panics::{self, Contained, Panic},
    supervision::Exit,
    text::{shortened, REASON_BYTES_MAX},
};
use actinic_gcs::{ActorId, TaskId};

use super::{call_log, post, ActorCell, AnyActor, Call, Companion, Inner, OnChildDeath, OnGone, STOPPED};
use crate::runtime::{
    actor::{
        mailbox::{Access, ActorPhase, Place},
        names,
        timer::{self, Tick, TimerOwner, TimerTarget},
        user_actor::Crashed,
        TimerHandle,
    },
    context,
    engine::Engine,
    task::{Object, Task, TaskHead, TaskState},
    wait,
};

/// The reason in the errors of calls that a restart interrupts.
const RESTARTING: &str = "it is being restarted";

/// A bit in the constructor's count of attempts, set while calls are replayed.
const REPLAY_BIT: u32 = 1 << 30;

/// A bit in the constructor's count of attempts, set while the hook `started` runs.
const STARTED_BIT: u32 = 1 << 29;

/// The number of earlier runs of a task. A constructor, its replay and the hook `started` count as one run.
#[must_use]
pub fn life_of(head: &TaskHead) -> u32 {
    head.attempts() & !(REPLAY_BIT | STARTED_BIT)
}

/// The minimum time between two log lines about constructors that fail.
const FAILURE_LINE_EVERY: Duration = Duration::from_secs(10);

impl ActorCell {
    pub(super) fn create(self: &Arc<Self>) {
        self.drop_state();
        {
            let mut inner = self.inner.lock();
            // The list of refused methods is cleared first, since a caller may see the constructor's effects while the constructor runs.
            if let Some(life_end) = &mut inner.life_end {
                life_end.admission.refused = None;
                life_end.known_cause = None;
            }
            self.signals.is_restarted.store(false, Ordering::SeqCst);
            // The supervisor may have stopped the actor again.
            let is_taken_down = inner.core.phase() != ActorPhase::Creating || inner.core.is_killed();
            self.signals.set_taken_down(is_taken_down);
        }
        let is_restart = self.signals.has_begun.swap(true, Ordering::Relaxed);
        if is_restart {
            // A new attempt number gives the tasks and objects that the constructor creates different ids in each life.
            self.head.set_attempts(self.head.attempts() + 1);
            // The constructor runs again, so its task must not count as ended.
            self.head.unclaim();
        }
        self.head.mark_queued();
        let _ = self.head.claim();
        self.engine.wait_for_predecessor(&self.options);
        let has_checkpoint = self.checkpoints.as_ref().is_some_and(|checkpoints| checkpoints.has_saved());
        self.engine.actors.timers.end(TimerOwner::Life(self.address()));
        let built = self.build();
        // Whether another attempt would load the same checkpoint, or replay the same calls.
        let would_restore_again = has_checkpoint || built.is_ok();
        let restored = built.and_then(|()| self.replay());
        let would_fail_again = restored.is_err() && would_restore_again;
        let failure = match restored {
            Ok(()) => self.run_started().err(),
            Err(reason) => Some(reason),
        };
        let failure = failure.map(|reason| shortened(&reason, REASON_BYTES_MAX));
        if failure.is_some()
            && let Some(arbiter) = self.arbiter()
        {
            arbiter.end_life();
        }
        let has_companion = self.has_companion();
        if self.is_built_once() && !has_companion && self.checkpoints.is_none() {
            panics::contain_drop(self.constructor.take());
        }
        self.engine.observer.on_constructed(&self.head, &self.engine.name, failure.as_deref());
        self.head.finish();
        // This report is sent before the mailbox is alive, so that the report of a stop or a crash cannot overtake it.
        if failure.is_none() && self.inner.lock().core.awaits_constructor() {
            self.engine.supervisor.alive(self.id(), self.engine.urgency_of(&self.options, is_restart));
        }
        let mut inner = self.inner.lock();
        inner.on_constructed(failure.as_deref());
        // A stopped actor gets no further attempt, since attempts could delay its end for ever.
        let is_stopped = inner.core.refuses_calls();
        let is_current_life = inner.core.created(failure.is_none());
        drop(inner);
        if is_current_life {
            let is_final = would_fail_again || has_companion || is_stopped;
            match failure {
                None => self.report_built(is_restart),
                Some(reason) => self.report_failed_start(reason, is_final),
            }
        } else if self.phase() == ActorPhase::Dead {
            // The actor has died during its start. The timers that were set after its death are still running.
            self.end_timers();
        }
        self.engine.run_queue.announce();
        self.return_resources();
    }

    fn has_companion(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| extras.companion.is_some())
    }

    /// Runs `f` as a part of the constructor's task.
    fn in_constructor_frame<R>(self: &Arc<Self>, f: impl FnOnce() -> R) -> R {
        let is_in_batch = false;
        self.framed(&self.head, is_in_batch, self.clone(), f)
    }

    fn report_built(&self, is_restart: bool) {
        match self.engine.managing_worker(self.id()) {
            Some(cluster) => cluster.hosted_up(self.id()),
            None => self.engine.gcs.actor_built(self.id(), self.engine.urgency_of(&self.options, is_restart)),
        }
    }

    /// If `is_final` is set, the actor ends regardless of its restart policy.
    fn report_failed_start(&self, reason: String, is_final: bool) {
        self.report_constructor_failure();
        if is_final {
            self.engine.supervisor.cannot_start(self.id(), reason);
        } else {
            self.report_exit(reason);
        }
    }

    fn timer_owners(&self) -> [TimerOwner; 3] {
        let address = self.address();
        [TimerOwner::Local(address), TimerOwner::Constructor(address), TimerOwner::Life(address)]
    }

    /// Whether the actor has timers that the hook `started` would not set again.
    #[must_use]
    pub fn has_timers_beyond_life(&self) -> bool {
        let [local, constructor, life] = self.timer_owners();
        self.engine.actors.timers.has(constructor) || self.engine.actors.timers.has_others_than(local, life)
    }

    /// Whether the actor has a pending one-shot timer that the hook `started` would not set again.
    #[must_use]
    pub fn has_single_timer(&self) -> bool {
        let [local, _, life] = self.timer_owners();
        self.engine.actors.timers.has_single_timer(local, life)
    }

    fn end_timers(&self) {
        for owner in self.timer_owners() {
            self.engine.actors.timers.end(owner);
        }
    }

    /// Builds the state from the last checkpoint, or else by the constructor. Returns the reason if that fails.
    fn build(self: &Arc<Self>) -> Result<(), String> {
        if self.arbiter().is_some_and(|arbiter| !arbiter.is_current()) {
            return Err(
                "its arbiter cannot start; check the limits on threads and open files (ulimit -u, -n)".to_owned()
            );
        }
        // The constructor is recorded as running, because calls wait for it, and it may in turn wait for those calls.
        self.running.set_only(self.head.id);
        let built = self.in_constructor_frame(|| panics::catch(|| self.load_or_construct()));
        self.running.clear_only();
        let state = match built {
            Ok(Ok(state)) => state,
            Ok(Err(error)) => return Err(format!("its constructor failed: {error}")),
            Err(Panic { message, location, .. }) => {
                return Err(format!("its constructor panicked at {location}: {message}"));
            }
        };
        self.state.slot().write().put(state);
        Ok(())
    }

    /// Loads the state from the last checkpoint, or else runs the constructor. Both run user code.
    fn load_or_construct(&self) -> Result<Box<dyn Any>, TaskError> {
        if let Some(checkpoints) = &self.checkpoints
            && let Some(loaded) = checkpoints.load()
        {
            return loaded.map_err(|message| {
                TaskErrorKind::Codec { type_name: self.state.class_name().to_owned(), message }.into()
            });
        }
        // A companion may load the state instead of constructing it, so the companion ends the constructor's timers itself.
        if self.companion().is_none() {
            self.end_constructor_timers();
        }
        self.constructor.run(self.state.class_name())
    }

    /// Replays the calls since the last checkpoint, if calls are logged.
    fn replay(self: &Arc<Self>) -> Result<(), String> {
        let Some(checkpoints) = &self.checkpoints else { return Ok(()) };
        if !self.options.replay_calls {
            return Ok(());
        }
        self.running.set_only(self.head.id);
        // The bit is flipped on for the replay, so that its tasks and objects get different ids from those of the constructor.
        self.head.set_attempts(self.head.attempts() ^ REPLAY_BIT);
        let replay = || call_log::replaying(self.head.id, || checkpoints.replay(&self.state));
        let replayed = self.in_constructor_frame(replay);
        self.head.set_attempts(self.head.attempts() ^ REPLAY_BIT);
        self.running.clear_only();
        // The next life might not replay these calls, so their timers outlast this life. Only the duplicates of timers that have survived
        // from an earlier life end with this life.
        let has_lived_here = checkpoints.on_replayed();
        self.engine.actors.timers.disown(TimerOwner::Life(self.address()), has_lived_here);
        replayed.map_err(|reason| format!("a logged call cannot be replayed: {reason}"))
    }

    /// Runs the hook `started`. If it panics, the state is dropped.
    fn run_started(self: &Arc<Self>) -> Result<(), String> {
        self.signals.skips_stopping.store(false, Ordering::Relaxed);
        let Some(started) = self.extras.as_ref().and_then(|extras| extras.hooks.started) else { return Ok(()) };
        if let Some(checkpoints) = &self.checkpoints {
            checkpoints.on_unlogged_change();
        }
        self.running.set_only(self.head.id);
        // The bit is flipped on for the hook, so that its tasks and objects get different ids from those of the constructor.
        self.head.set_attempts(self.head.attempts() ^ STARTED_BIT);
        let run_hook = || {
            if let Some(state) = self.state.slot().write().state_mut() {
                started(state);
            }
        };
        let ran = self.in_constructor_frame(|| panics::catch(run_hook));
        self.head.set_attempts(self.head.attempts() ^ STARTED_BIT);
        self.running.clear_only();
        if let Err(panic) = ran {
            self.signals.skips_stopping.store(true, Ordering::Relaxed);
            self.drop_state();
            return Err(format!("its hook `started` panicked at {}: {}", panic.location, panic.message));
        }
        Ok(())
    }

    /// Reports why the actor does not start. Without this report, an actor that restarts without limit would fail unnoticed by its callers.
    fn report_constructor_failure(&self) {
        static LINES: LazyLock<LogRateLimit> = LazyLock::new(|| LogRateLimit::new(1, FAILURE_LINE_EVERY));
        let Some(failure) = self.constructor_failure() else { return };
        if self.is_built_once() {
            return;
        }
        let omitted = LINES.on_event(Instant::now());
        if let Some(omitted) = omitted {
            tracing::warn!(actor = %self.label(), failure, omitted, "an actor cannot start");
        }
        if let Some(cluster) = self.engine.managing_worker(self.id()) {
            if omitted.is_some() {
                // A worker has no `tracing` subscriber, but its error output appears at the driver.
                eprintln!("actinic: {} cannot start: {failure}", self.label());
            }
            cluster.hosted_constructor_failed(self.id(), &failure);
        }
    }

    /// Once none of a dead actor's user code runs, returns the actor's resources and drops the data that only restarts need.
    fn return_resources(&self) {
        let mut inner = self.inner.lock();
        if !inner.core.is_over() {
            return;
        }
        let mut on_gone = None;
        let mut after_drop = Vec::new();
        if let Some(life_end) = &mut inner.life_end {
            on_gone = life_end.on_gone.take();
            after_drop = std::mem::take(&mut life_end.after_drop);
        }
        drop(inner);
        self.engine.task_done(&self.head);
        if let Some(arbiter) = self.arbiter() {
            arbiter.end();
        }
        if let Some(companion) = self.companion() {
            companion.on_gone();
        }
        if let Some(checkpoints) = &self.checkpoints
            && let Some(saved) = checkpoints.clear()
            && !saved.refs.is_empty()
        {
            let saved = Contained::new(saved);
            self.engine.call_back("the drop of a checkpoint", move |_| drop(saved));
        }
        // The drop is handed off, because this may be the supervisor's thread, and the `Drop` of an argument is user code.
        if let Some(constructor) = self.constructor.take() {
            let constructor = Contained::new(constructor);
            self.engine.call_back("the drop of a constructor", move |_| drop(constructor));
        }
        if let Some(on_gone) = on_gone {
            on_gone();
        }
        for callback in after_drop {
            callback();
        }
    }

    /// Drops the state, if there is one. The caller ensures that no call runs.
    pub(super) fn drop_state(&self) {
        let Some(mut state) = self.state.slot().write().remove() else { return };
        let mut companion = self.companion_for_stopping();
        if let Some(companion) = &companion {
            panics::contain("the last snapshot of an actor", || companion.before_stopping(&*state));
        }
        let stopping = self.stopping_hook();
        let has_successor = self.has_companion();
        let stop_and_drop = || {
            if let Some(stopping) = stopping {
                let ran = panics::catch(|| stopping(&mut *state));
                self.engine.actors.ended_hooks.fetch_add(1, Ordering::Relaxed);
                if let Err(Panic { message, location, .. }) = ran {
                    companion = None;
                    tracing::error!(actor = %self.label(), message, location, "the hook `stopping` panicked");
                    // The error is also printed, because no caller gets it, and a worker has no `tracing` subscriber.
                    if !tracing::dispatcher::has_been_set() {
                        eprintln!("actinic: the hook `stopping` of {} panicked at {location}: {message}", self.label());
                    }
                }
            }
            if let Some(companion) = companion {
                panics::contain("the encoding of a state that moves", || companion.after_stopping(&*state));
            }
            panics::contain_drop(state);
            if let Some(arbiter) = self.arbiter() {
                arbiter.end_life();
            }
        };
        self.with_resources(|| names::dropping(self.id(), has_successor, stop_and_drop));
    }

    /// The companion, if it is allowed to see the state before the state is dropped.
    fn companion_for_stopping(&self) -> Option<Arc<dyn Companion>> {
        let companion = self.companion()?;
        if self.signals.skips_stopping.load(Ordering::Relaxed) {
            return None;
        }
        Some(companion)
    }

    /// The hook `stopping`, if it may run now.
    fn stopping_hook(&self) -> Option<fn(&mut dyn Any)> {
        let extras = self.extras.as_ref()?;
        let stopping = extras.hooks.stopping?;
        if self.signals.skips_stopping.load(Ordering::Relaxed) {
            return None;
        }
        if let Some(companion) = self.companion()
            && !companion.allows_stopping()
        {
            return None;
        }
        Some(stopping)
    }

    pub(super) fn discard(&self) {
        self.drop_state();
        self.inner.lock().core.discarded();
        self.return_resources();
    }

    /// Ends the current life after a call has panicked. The call is retried or fails.
    pub(super) fn on_crash(self: &Arc<Self>, call: &Arc<dyn Call>, panic: &Panic, access: Access, group: usize) {
        let method = call.method().name;
        self.discard_prepared(call.head());
        let mut inner = self.inner.lock();
        let was_alive = self.end_life(&mut inner);
        self.end_call(&mut inner, call, access, group);
        let is_retried = self.try_again(&mut inner, call, group);
        drop(inner);
        let Panic { message, location, is_loss } = panic.clone();
        if was_alive && is_loss {
            self.report_crash(&message);
        } else if was_alive {
            self.report_crash(&format!("`{method}` panicked at {location}: {message}"));
        }
        if !is_retried {
            let actor = self.label().to_owned();
            let method = method.to_owned();
            let kind = if is_loss {
                TaskErrorKind::ActorUnavailable { actor, method, reason: message }
            } else {
                TaskErrorKind::Panicked { task: method, node: self.engine.name.clone(), message, location }
            };
            call.fail(kind.into());
        }
    }

    /// Whether the actor never restarts.
    fn is_built_once(&self) -> bool {
        self.options.restarts.max == Some(0) && self.options.supervisor.is_none()
    }

    /// Puts an interrupted call back into the mailbox, if it may run again. Returns whether it may.
    pub(super) fn try_again(&self, inner: &mut Inner, call: &Arc<dyn Call>, group: usize) -> bool {
        let head = call.head();
        let may_retry = head.attempts() < call.max_task_retries()
            && !self.is_built_once()
            && !head.is_cancelled()
            && !head.is_asked_to_end()
            && inner.core.phase() != ActorPhase::Dead;
        if may_retry {
            self.engine.observer.on_call_retried(head);
            head.mark_requeued();
            // This cannot fail, since `may_retry` implies that the actor is not dead.
            let _ = inner.core.put_back(call.clone(), group, self.place_of(call.as_ref()));
        }
        may_retry
    }

    /// How a call uses the state, and its place in the order of calls.
    pub(super) fn place_of(&self, call: &dyn Call) -> Place {
        // A cancelled call does not run, so it needs no exclusive access.
        let access =
            if call.head().state() == TaskState::Done { Access::Shared } else { self.rules.access_of(call.method()) };
        let sequence = call.head().sequence.load(Ordering::Relaxed);
        Place { access, sequence, is_essential: call.head().is_essential() }
    }

    /// Ends the current life by a crash. Returns `false` if it was over already.
    fn end_life(&self, inner: &mut Inner) -> bool {
        let was_alive = inner.core.crashed();
        // The hook `stopping` is also skipped if the actor is already being ended, since a call may have panicked meanwhile.
        if was_alive || inner.core.is_serving() {
            self.signals.skips_stopping.store(true, Ordering::Relaxed);
        }
        if was_alive {
            self.signals.set_taken_down(true);
        }
        was_alive
    }

    fn report_crash(&self, reason: &str) {
        let reason = shortened(reason, REASON_BYTES_MAX);
        // Callers must see the crash as the reason, and not the restart that follows.
        self.running.abandon(&format!("it crashed: {reason}"));
        self.report_exit(reason);
    }

    /// Reports the end of a life to the `UserActor`. A dead actor has no `UserActor`.
    fn report_exit(&self, reason: String) {
        if let Some(address) = self.engine.actors.address(self.id()) {
            let has_served = self.inner.lock().core.has_served();
            address.do_send(Crashed { reason, has_served });
        }
    }

    /// The reason why a new `async` call must end at once, if there is one.
    pub(super) fn abandons(&self) -> Option<String> {
        if !self.signals.is_taken_down() {
            return None;
        }
        let inner = self.inner.lock();
        Some(inner.died_of().unwrap_or(RESTARTING).to_owned())
    }

    #[inline]
    pub(super) fn end_if_drained(self: &Arc<Self>) {
        if !self.signals.is_held() {
            self.end_unheld_if_drained();
        }
    }

    fn end_unheld_if_drained(&self) {
        let mut inner = self.inner.lock();
        let is_stopped = inner.core.refuses_calls();
        if !inner.core.end_if_drained() {
            return;
        }
        drop(inner);
        if is_stopped {
            self.engine.supervisor.end_unheld(self.id(), STOPPED, Due::Now);
        } else {
            let is_restart = false;
            let due = self.engine.urgency_of(&self.options, is_restart);
            self.engine.supervisor.end_unheld(self.id(), "no handle to it was left", due);
            self.engine.run_queue.announce();
        }
    }

    /// Adds a handle. Returns `false` if the actor has ended, or is ending because no handle was left. Unless `revived` is set, also
    /// returns `false` if the actor has no handle at present.
    #[must_use]
    pub fn hold(&self, revived: bool) -> bool {
        let mut inner = self.inner.lock();
        let held = inner.core.hold(revived);
        if held && self.options.lifetime == Lifetime::Detached {
            // The handle is not counted, because a detached actor lives without handles, or its managing node counts them.
            inner.core.release_holder();
        }
        self.signals.set_held(inner.core.is_held());
        held
    }
}

impl Task for ActorCell {
    fn head(&self) -> &TaskHead {
        &self.head
    }

    fn execute(self: Arc<Self>, _engine: &Arc<Engine>) {
        // In a worker, an argument's error does not end the actor here: a large argument may be missing only in this process.
        let is_managed_here = self.engine.managing_worker(self.id()).is_none();
        if is_managed_here {
            let argument_error = self.constructor.dependencies().iter().find_map(|object| object.error());
            if let Some(error) = argument_error {
                self.engine.supervisor.cannot_start(self.id(), format!("its constructor failed: {error}"));
                return;
            }
        }
        // Arguments and resources are available. The constructor runs in a turn, since it may block.
        self.constructor.take_dependencies();
        let wake = self.inner.lock().core.allow_creation();
        if wake {
            self.queue_turn(None);
        }
    }

    fn fail(&self, error: TaskError) {
        if let Some(cell) = self.myself.upgrade() {
            // The supervisor notifies the actor's watchers and releases its name.
            self.engine.supervisor.kill(self.id(), &error.to_string());
            cell.die(&error.to_string());
        }
    }

    fn each_dependency(&self, visit: &mut dyn FnMut(Arc<dyn Object>)) {
        for object in self.constructor.dependencies() {
            visit(object);
        }
    }

    fn list_calls(&self) {
        self.list_all_calls();
    }

    fn is_abandoned(&self) -> bool {
        self.is_taken_down() && self.is_ending()
    }

    fn local_actor(&self) -> Option<Arc<dyn AnyActor>> {
        let cell = self.myself.upgrade()?;
        Some(cell)
    }

    fn help(self: Arc<Self>, _engine: &Arc<Engine>) -> bool {
        false
    }
}

impl AnyActor for ActorCell {
    #[inline]
    fn id(&self) -> ActorId {
        self.head.actor()
    }

    fn label(&self) -> &str {
        self.label.as_deref().map_or(self.head.function(), String::as_str)
    }

    fn options(&self) -> &ActorOptions {
        &self.options
    }

    fn phase(&self) -> ActorPhase {
        self.inner.lock().core.phase()
    }

    fn into_cell(self: Arc<Self>) -> Arc<Self> {
        self
    }

    fn blocked_write(&self) -> Option<super::BlockedWrite> {
        self.find_blocked_write()
    }

    fn awaits_all_calls(&self) -> bool {
        self.inner.lock().core.awaits_all_calls()
    }

    fn latest_call(&self) -> u64 {
        self.inner.lock().core.next_sequence() - 1
    }

    fn load(&self) -> (usize, usize) {
        let mut inner = self.inner.lock();
        inner.core.on_begun(self.running.begun());
        (inner.core.pending(), inner.core.running())
    }

    fn cycle_through_mailbox(&self) -> Option<Vec<String>> {
        let frames = context::frames();
        let blocking_at = self.runs_alone_in(&frames)?;
        let (_, blocking_name) = frames[blocking_at];
        let tasks = frames[blocking_at..].iter().map(|(_, name)| (*name).to_owned());
        let mailbox = format!("the full mailbox of {}", self.label());
        Some(tasks.chain([mailbox, blocking_name.to_owned()]).collect())
    }

    fn runs_alone_in(&self, frames: &[(TaskId, &'static str)]) -> Option<usize> {
        let alone = self.running.alone();
        frames.iter().position(|(id, _)| alone.contains(id))
    }

    fn creation(self: Arc<Self>) -> Arc<dyn Task> {
        self
    }

    fn running_start(&self) -> TimerOwner {
        let is_after_constructor = self.head.attempts() & (REPLAY_BIT | STARTED_BIT) != 0;
        if is_after_constructor || call_log::is_replaying() {
            TimerOwner::Life(self.address())
        } else {
            TimerOwner::Constructor(self.address())
        }
    }

    fn timers_of_life(&self) -> Vec<TimerHandle> {
        self.engine.actors.timers.of(TimerOwner::Life(self.address()))
    }

    fn on_moved(&self) {
        self.signals.skips_stopping.store(true, Ordering::Relaxed);
    }

    fn end_constructor_timers(&self) {
        self.engine.actors.timers.end(TimerOwner::Constructor(self.address()));
    }

    fn constructor_failure(&self) -> Option<String> {
        let inner = self.inner.lock();
        let life_end = inner.life_end.as_ref()?;
        let (times, reason) = life_end.constructor_failures.as_ref()?;
        Some(format!("{reason} (failure {times} in a row)"))
    }

    fn set_cause_of_end(&self, cause: Option<KnownCause>) {
        let mut inner = self.inner.lock();
        if cause.is_some() || inner.life_end.is_some() {
            inner.life_end().known_cause = cause;
        }
    }

    fn cause_of_end(&self) -> Option<KnownCause> {
        self.inner.lock().life_end.as_ref()?.known_cause.clone()
    }

    fn set_exit(&self, exit: Exit) {
        self.inner.lock().life_end().exit = Some(exit);
    }

    fn exit(&self) -> Option<Exit> {
        self.inner.lock().life_end.as_ref()?.exit.clone()
    }

    fn rebuild(self: Arc<Self>) {
        // The turn of a failed constructor also checks whether the actor has drained. Without a back-off, a restart could come before
        // that check every time.
        self.end_if_drained();
        let wake = {
            let mut inner = self.inner.lock();
            let wake = inner.core.restart();
            self.signals.set_taken_down(true);
            wake
        };
        self.running.abandon(RESTARTING);
        if wake {
            self.queue_turn(None);
        }
    }

    fn take_down(self: Arc<Self>) -> bool {
        let mut inner = self.inner.lock();
        let ended = inner.core.stop();
        self.signals.set_taken_down(true);
        let wake = inner.core.wants_turn();
        let reason = if inner.core.is_killed() {
            "it was killed"
        } else if inner.core.is_ending() {
            "it is being ended"
        } else {
            RESTARTING
        };
        drop(inner);
        self.running.abandon(reason);
        if wake {
            self.queue_turn(None);
        }
        ended
    }

    fn crash(&self, reason: String) {
        let mut inner = self.inner.lock();
        // A crash does not affect a life that is still starting: that life continues, and keeps its hook `stopping`.
        let is_starting = inner.core.phase() == ActorPhase::Creating;
        let was_alive = if is_starting { false } else { self.end_life(&mut inner) };
        self.signals.is_restarted.fetch_or(was_alive, Ordering::SeqCst);
        let wake = inner.core.wants_turn();
        drop(inner);
        if was_alive {
            self.report_crash(&reason);
            wait::interrupt(&self.engine, || self.running.ids());
        }
        if wake && let Some(cell) = self.myself.upgrade() {
            cell.queue_turn(None);
        }
    }

    fn has_served(&self) -> bool {
        self.inner.lock().core.has_served()
    }

    fn on_served(&self) {
        self.inner.lock().core.on_served();
    }

    fn die(self: Arc<Self>, reason: &str) {
        let mut inner = self.inner.lock();
        self.signals.set_taken_down(true);
        inner.life_end().died_of.get_or_insert_with(|| reason.into());
        for call in inner.core.calls() {
            post::list(call);
        }
        let mut batch = self.batch(&inner);
        let calls = inner.core.die();
        drop(inner);
        // Unstarted calls of the batch fail now, since the running call before them may take any amount of time. For a hosted actor, the
        // core worker answers them instead.
        let is_managed_here = self.engine.managing_worker(self.id()).is_none();
        if is_managed_here {
            batch.retain(|call| call.head().end_unstarted());
        } else {
            batch.clear();
        }
        for call in batch.into_iter().chain(calls) {
            self.fail_dead(call.as_ref(), reason);
        }
        self.running.abandon(reason);
        wait::interrupt(&self.engine, || self.running.ids());
        // The constructor counts as cancelled, so resources that are granted after the death are returned.
        self.head.request_cancel();
        self.head.finish();
        if self.head.options.is_some() && self.head.grant().is_none() {
            self.engine.scheduler.cancelled();
        }
        self.return_resources();
    }

    fn clear(self: Arc<Self>, here: bool) {
        if here {
            self.end_timers();
        } else {
            for owner in self.timer_owners() {
                self.engine.actors.timers.end_on_workers(owner, &self.engine);
            }
        }
        if here && self.arbiter().is_none() {
            let mut inner = self.inner.lock();
            if inner.core.begin_help() {
                self.drive(inner, None);
            }
        } else if self.inner.lock().core.wants_turn() {
            self.queue_turn(None);
        }
    }

    fn when_gone(&self, on_gone: OnGone) {
        let mut inner = self.inner.lock();
        if !inner.core.is_over() && !inner.core.is_serving() {
            inner.life_end().on_gone = Some(on_gone);
            return;
        }
        drop(inner);
        on_gone();
    }

    fn after_drop(&self, after_drop: OnGone) {
        let mut inner = self.inner.lock();
        if !inner.core.is_over() {
            inner.life_end().after_drop.push(after_drop);
            return;
        }
        drop(inner);
        after_drop();
    }

    fn is_held(&self) -> bool {
        self.inner.lock().core.is_held()
    }

    fn is_ending(&self) -> bool {
        let inner = self.inner.lock();
        inner.core.is_ending() || (self.is_built_once() && inner.core.phase() == ActorPhase::Crashed)
    }

    fn is_killed(&self) -> bool {
        self.inner.lock().core.is_killed()
    }

    fn ends_in_order(&self) -> bool {
        self.inner.lock().core.ends_in_order()
    }

    fn is_taken_down(&self) -> bool {
        self.signals.is_taken_down()
    }

    fn is_restarted(&self) -> bool {
        self.signals.is_restarted.load(Ordering::SeqCst)
    }

    fn running_calls(&self) -> Vec<TaskId> {
        self.running.ids()
    }

    fn refuse_calls(&self) {
        let mut inner = self.inner.lock();
        inner.core.kill();
        // Stops a batch of calls that has left the mailbox.
        self.signals.set_taken_down(true);
    }

    fn kill(&self, reason: &str) {
        self.refuse_calls();
        self.engine.supervisor.kill(self.id(), reason);
    }

    fn handle_gone(self: Arc<Self>) {
        {
            let mut inner = self.inner.lock();
            inner.core.release_holder();
            self.signals.set_held(inner.core.is_held());
        }
        self.end_if_drained();
    }

    fn stop(self: Arc<Self>) {
        if let Some(cluster) = self.engine.managing_worker(self.id()) {
            cluster.hosted_stopping(self.id());
        }
        {
            let mut inner = self.inner.lock();
            inner.core.close();
            self.signals.set_held(false);
        }
        if !self.engine.threads.are_simulated {
            self.engine.actors.stopped.lock().push(self.id());
        }
        self.end_if_drained();
    }

    fn close_if_idle(&self) -> bool {
        self.inner.lock().core.close_if_idle()
    }

    fn change_backlog(self: Arc<Self>, change: i32) {
        self.inner.lock().core.change_backlog(change);
        self.end_if_drained();
    }

    fn abandon_backlog(self: Arc<Self>) {
        self.inner.lock().core.abandon_backlog();
        self.end_if_drained();
    }

    fn child_watcher(self: Arc<Self>) -> Option<OnChildDeath> {
        let extras = self.extras.as_ref()?;
        let watcher = extras.hooks.on_child_death?;
        Some(watcher(self))
    }

    fn companion(&self) -> Option<Arc<dyn Companion>> {
        let extras = self.extras.as_ref()?;
        extras.companion.as_ref()?.upgrade()
    }

    fn start_timer(self: Arc<Self>, period: Duration, repeat: bool, tick: Tick) -> TimerHandle {
        let id = self.id();
        let cell = Arc::downgrade(&self);
        let target = TimerTarget {
            owner: TimerOwner::Local(self.address()),
            has_id: Box::new(move |other| other == id),
            remote_concurrency: None,
            crash: Box::new(move |reason| {
                if let Some(cell) = cell.upgrade() {
                    cell.crash(reason);
                }
            }),
        };
        let handle = timer::start(&self.engine, target, (period, repeat), tick);
        // The phase is checked after the timer is added, since the actor's death ends only the timers that exist at that moment.
        if self.phase() == ActorPhase::Dead {
            handle.cancel();
        }
        handle
    }

    fn run_own_tick(&self, must_end: bool, tick: &dyn Fn() -> bool) -> bool {
        // A skipped tick does not end its timer.
        let Some(_ticking) = self.begin_own_tick(must_end) else { return true };
        tick()
    }
}
