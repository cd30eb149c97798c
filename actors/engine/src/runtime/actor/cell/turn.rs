//! Turns. A turn runs the calls that the [mailbox](crate::runtime::actor::mailbox) starts. It runs on a worker thread, or on the thread
//! of a caller that waits for its own call.
//!
//! The functions that run an exclusive call are always inlined. Otherwise they would copy their arguments to each other for each message.

use std::{
    any::Any,
    sync::{atomic::Ordering, Arc},
};

use actinic_actors_base::{error::TaskErrorKind, panics::Panic, sync::BriefGuard};
use actinic_gcs::resources::CPU;

use super::{post, ActorCell, AnyActor, Call, Inner, Ran, StateRef, TURN_BATCH, TURN_BUDGET};
use crate::runtime::{
    actor::{
        inflight::{End, Inflight},
        mailbox::{Access, BlockedBy, Place, Start},
    },
    blocking,
    context::{self, Cpu, Frame},
    engine::Engine,
    run_queue::Turn,
    task::{CallsBefore, Grant, Task, TaskHead, TaskState},
};

/// The index of the concurrency group of an actor that has only one.
const ONLY_GROUP: usize = 0;

/// A caller runs a turn only if its thread has fewer nested tasks than this.
const HELP_DEPTH_MAX: usize = 64;

/// Whether `call` has started. A caller that runs a turn for `call` can then stop, although the answer may follow later.
fn has_started(call: &TaskHead) -> bool {
    !matches!(call.state(), TaskState::Waiting | TaskState::Queued)
}

/// A call that has panicked.
type Crash = (Arc<dyn Call>, Box<Panic>);

impl ActorCell {
    /// Runs a turn of this actor on the calling thread, if possible, until `call` has started. Returns `true` if `call` has then ended.
    pub fn help_call(self: &Arc<Self>, call: &TaskHead) -> bool {
        if context::depth() >= HELP_DEPTH_MAX || self.arbiter().is_some() || context::is_in_executor(&self.engine) {
            return false;
        }
        let mut inner = self.inner.lock();
        if !inner.core.begin_help() {
            return false;
        }
        let _ = context::with_thread(|thread| thread.lifo_slot.reclaim_turn(Arc::as_ptr(self).cast()));
        // `reclaim_turn` may have removed the queued turn from the LIFO slot.
        inner.core.forget_queued_turn();
        drop(inner);
        // The other calls of the actor may take long, and may need this CPU.
        let drive = || context::with_io(&self.engine, || self.drive(self.inner.lock(), Some(call)));
        blocking::without_cpu(&self.engine, || blocking::with_stack(drive));
        call.state() == TaskState::Done
    }

    /// The running calls for which `call` waits.
    #[must_use]
    pub fn calls_before(&self, call: &dyn Call) -> CallsBefore {
        let group = self.group_of(call.method());
        let Place { access, sequence, .. } = self.place_of(call);
        let inner = self.inner.lock();
        match inner.core.blocked_by(group, access, sequence) {
            BlockedBy::EachCall => CallsBefore::Each(self.running.ids()),
            BlockedBy::AnyOfGroup => CallsBefore::Any(self.running.of_group(group)),
            BlockedBy::Serial => CallsBefore::Each(self.running.only_with(Access::Serial).into_iter().collect()),
            // A reader is run by the turn itself, so the turn continues only after the reader.
            BlockedBy::Turn => CallsBefore::Each(self.running.only_with(Access::Reader).into_iter().collect()),
            BlockedBy::Nothing => CallsBefore::Each(Vec::new()),
        }
    }

    /// Runs a turn that has begun. If a waiting caller runs the turn, `until` is its call, and the turn ends once that call has started.
    ///
    /// The end of one step and the start of the next share one lock of the mailbox.
    #[inline(always)] // A worker's turn then has no checks of `until`.
    pub(super) fn drive<'a>(self: &'a Arc<Self>, mut inner: BriefGuard<'a, Inner>, until: Option<&TaskHead>) {
        let mut steps = 0;
        loop {
            inner = match inner.core.start_exclusive() {
                Some(call) => self.run_batch(inner, call, ONLY_GROUP, until),
                None => {
                    let Some(start) = inner.core.start_next() else { break };
                    let Some(inner) = self.run_step(inner, start, until) else { return };
                    inner
                }
            };
            steps += 1;
            let must_stop = match until {
                Some(call) => has_started(call),
                None => steps >= TURN_BUDGET,
            };
            if must_stop {
                break;
            }
        }
        self.end_turn(inner);
        self.end_if_drained();
    }

    /// Runs any step. Returns the locked mailbox, unless the turn has ended.
    #[inline(never)]
    pub(super) fn run_step<'a>(
        self: &'a Arc<Self>,
        mut inner: BriefGuard<'a, Inner>,
        start: Start<Arc<dyn Call>>,
        until: Option<&TaskHead>,
    ) -> Option<BriefGuard<'a, Inner>> {
        let (call, access, group) = match start {
            Start::Call(call, access, group) => (call, access, group),
            Start::Create => {
                drop(inner);
                self.create();
                return Some(self.inner.lock());
            }
            Start::Discard => {
                drop(inner);
                self.discard();
                return Some(self.inner.lock());
            }
        };
        if access == Access::Exclusive {
            return Some(self.run_batch(inner, call, group, until));
        }
        // The turn runs a reader itself, since only one reader runs at a time.
        let leaves_turn = !call.method().is_async && access != Access::Reader;
        if leaves_turn && until.is_some_and(|until| until.id != call.head().id) {
            // A caller that waits for another call must not run this call, which may take longer or wait for this thread. A worker
            // thread continues the turn. The actor is alive, since the call has started under this lock.
            let place = self.place_of(&*call);
            // The call has not run. `done` only releases the access that its start has taken.
            inner.core.done(access, group);
            let _ = inner.core.put_back(call, group, place);
            self.end_turn(inner);
            return None;
        }
        post::list(&call);
        self.running.add(call.head().id, access, group);
        if leaves_turn {
            self.end_turn(inner);
        } else {
            drop(inner);
        }
        if call.method().is_async {
            self.start_async(call, access, group);
        } else {
            self.run_shared(call, access, group);
        }
        let mut inner = self.inner.lock();
        if leaves_turn {
            let has_turn_again = inner.core.begin_help();
            if !has_turn_again {
                return None;
            }
        }
        Some(inner)
    }

    #[inline(always)]
    pub(super) fn end_turn(self: &Arc<Self>, mut inner: BriefGuard<'_, Inner>) {
        let wake = inner.core.end_turn();
        drop(inner);
        if wake {
            self.queue_turn(None);
        }
    }

    /// Runs an exclusive call and the calls directly after it, without a request to the mailbox for each call.
    #[inline(always)]
    fn run_batch<'a>(
        self: &'a Arc<Self>,
        mut inner: BriefGuard<'a, Inner>,
        first: Arc<dyn Call>,
        group: usize,
        until: Option<&TaskHead>,
    ) -> BriefGuard<'a, Inner> {
        inner.first = Some(Arc::downgrade(&first));
        // A caller that runs its own call stops after that call, so it takes no batch.
        if inner.core.pending() > 0 && until.is_none_or(|until| until.id != first.head().id) {
            return self.run_several(inner, first, group, until);
        }
        drop(inner);
        let crash = self.run_and_release(first, self.state.slot().write().state_mut());
        self.end_batch(self.inner.lock(), crash, group)
    }

    /// Runs the calls of a batch until one crashes or the turn must stop. The remaining calls return to the mailbox.
    #[inline(never)]
    fn run_several<'a>(
        self: &'a Arc<Self>,
        mut inner: BriefGuard<'a, Inner>,
        mut call: Arc<dyn Call>,
        group: usize,
        until: Option<&TaskHead>,
    ) -> BriefGuard<'a, Inner> {
        let batch = self.running.batch.get_or_init(Box::default);
        inner.core.start_more(group, TURN_BATCH, &mut batch.lock().waiting);
        self.running.set_begun(0);
        drop(inner);
        let mut slot = self.state.slot().write();
        let mut state = slot.state_mut();
        let (crash, is_complete) = loop {
            let crash = self.run_and_release(call, state.as_deref_mut());
            let must_stop = crash.is_some() || until.is_some_and(has_started) || self.signals.is_taken_down();
            let mut batch = batch.lock();
            let next = if must_stop { None } else { batch.waiting.pop_front() };
            batch.running = next.as_ref().map(Arc::downgrade);
            let Some(next) = next else { break (crash, batch.waiting.is_empty()) };
            call = next;
            self.running.set_begun(self.running.begun() + 1);
        };
        drop(slot);
        let mut inner = self.inner.lock();
        inner.core.on_begun(self.running.begun());
        if is_complete {
            return self.end_batch(inner, crash, group);
        }
        let mut rest = std::mem::take(&mut batch.lock().waiting);
        inner.core.give_back(group, &mut rest, |call| self.place_of(call.as_ref()));
        // Calls remain in `rest` only if the actor is dead.
        for call in &rest {
            post::list(call);
        }
        let reason = inner.died_of().map(str::to_owned);
        drop(inner);
        for call in rest {
            if call.head().claim() {
                self.fail_dead(&*call, reason.as_deref().unwrap_or_default());
            }
        }
        self.end_batch(self.inner.lock(), crash, group)
    }

    #[inline(always)]
    fn end_batch<'a>(
        self: &'a Arc<Self>,
        mut inner: BriefGuard<'a, Inner>,
        crash: Option<Crash>,
        group: usize,
    ) -> BriefGuard<'a, Inner> {
        self.running.clear_only();
        inner.first = None;
        let Some((call, panic)) = crash else {
            inner.core.done(Access::Exclusive, group);
            return inner;
        };
        drop(inner);
        self.on_crash(&call, &panic, Access::Exclusive, group);
        drop(call);
        self.inner.lock()
    }

    /// Runs a call of a batch, and lists the call if it has crashed or is still referenced.
    #[inline(always)]
    fn run_and_release(&self, call: Arc<dyn Call>, state: Option<&mut dyn Any>) -> Option<Crash> {
        let ran = self.run_exclusive(&call, state);
        if matches!(ran, Ran::Crashed(_)) || Arc::strong_count(&call) > 1 {
            post::list(&call);
        }
        let Ran::Crashed(panic) = ran else { return None };
        Some((call, panic))
    }

    #[inline(always)]
    fn run_exclusive(&self, call: &Arc<dyn Call>, state: Option<&mut dyn Any>) -> Ran {
        let head = call.head();
        if !head.claim() {
            return Ran::Done;
        }
        self.running.set_only(head.id);
        let Some(state) = state else {
            self.fail_dead(call.as_ref(), "it ended when the call started");
            return Ran::Done;
        };
        if self.checkpoints.is_some() {
            self.log_start(call);
        }
        let is_in_batch = true;
        let ran = self.framed(head, is_in_batch, call.clone(), || call.run(call, StateRef::Exclusive(state)));
        if matches!(ran, Ran::Done) && self.checkpoints.is_some() {
            self.count_and_checkpoint(head, Some(state));
        }
        ran
    }

    fn run_shared(self: &Arc<Self>, call: Arc<dyn Call>, access: Access, group: usize) {
        let mut ran = Ran::Done;
        if call.head().claim() {
            if let Some(state) = self.state.slot().read().state() {
                self.log_start(&call);
                let is_in_batch = false;
                ran = self.framed(call.head(), is_in_batch, call.clone(), || call.run(&call, StateRef::Shared(state)));
                if matches!(ran, Ran::Done) {
                    self.count_and_checkpoint(call.head(), Some(state));
                }
            } else {
                self.fail_dead(call.as_ref(), "it ended when the call started");
            }
        }
        match ran {
            Ran::Crashed(panic) => self.on_crash(&call, &panic, access, group),
            Ran::Done => self.end_call(&mut self.inner.lock(), &call, access, group),
        }
    }

    /// Records the end of a call that is not part of a batch.
    pub(super) fn end_call(&self, inner: &mut Inner, call: &Arc<dyn Call>, access: Access, group: usize) {
        inner.core.done(access, group);
        self.running.remove(call.head().id);
    }

    #[inline(always)]
    pub(super) fn framed<R>(
        &self,
        head: &TaskHead,
        is_in_batch: bool,
        task: Arc<dyn Task>,
        f: impl FnOnce() -> R,
    ) -> R {
        self.engine.observer.on_start(head);
        let (cpu, gpus) = if self.head.was_granted() { (self.cpu(), self.gpus()) } else { (Cpu::None, None) };
        context::begin_run(head, is_in_batch, task, gpus);
        let keeps_no_cpu = cpu == Cpu::None && context::has_no_cpu();
        let result = if keeps_no_cpu { f() } else { self.engine.scheduler.run_on(cpu, f) };
        context::end_task();
        result
    }

    /// Runs `drop_state`, which must not panic, with the resources of the actor. Like a method, the drop lends the CPUs while it waits.
    pub(super) fn with_resources(&self, drop_state: impl FnOnce()) {
        context::with_gpus(self.gpus(), || {
            let cpu = self.cpu();
            if cpu == Cpu::None {
                drop_state();
                return;
            }
            self.engine.actors.drops_with_cpus.fetch_add(1, Ordering::SeqCst);
            self.engine.scheduler.run_on(cpu, drop_state);
            self.engine.actors.drops_with_cpus.fetch_sub(1, Ordering::SeqCst);
        });
    }

    /// The CPUs that the actor has for its life. A method lends them while it waits.
    #[inline(never)]
    pub(super) fn cpu(&self) -> Cpu {
        let Some(grant) = self.head.grant() else { return Cpu::None };
        let has_cpus = grant.id == Grant::ELSEWHERE || !self.options.demand.of(CPU).is_zero();
        if has_cpus {
            Cpu::Granted(grant.id)
        } else {
            Cpu::None
        }
    }

    #[inline(never)]
    pub(super) fn gpus(&self) -> Option<Arc<[u32]>> {
        self.head.grant().map(|grant| grant.gpus.clone())
    }

    pub(super) fn start_async(self: &Arc<Self>, call: Arc<dyn Call>, access: Access, group: usize) {
        if !call.head().claim() {
            self.end_call(&mut self.inner.lock(), &call, access, group);
            return;
        }
        self.log_start(&call);
        self.engine.observer.on_start(call.head());
        let future = call.clone().start(self.state.clone());
        let actor = self.clone();
        let ended = call.clone();
        let on_end = Box::new(move |end: End| actor.async_ended(&ended, end, access, group));
        let frame = Frame::of(call.clone(), self.gpus());
        let inflight = Inflight::new(self.engine.clone(), frame, future, on_end, Some(self.cpu()));
        if let Some(arbiter) = self.arbiter() {
            inflight.bind(arbiter);
        }
        call.head().keep_future(inflight.clone());
        self.running.add_future(&inflight);
        // The life may have ended between the start of the call and `add_future` above.
        if let Some(reason) = self.abandons() {
            inflight.abandon(&reason);
        }
        inflight.poll_claimed();
    }

    pub(super) fn async_ended(self: &Arc<Self>, call: &Arc<dyn Call>, end: End, access: Access, group: usize) {
        // The call is completed before the next call starts. Otherwise the next call would wait for the lock, or run on a broken state.
        if matches!(end, End::Completed) {
            let state = self.state.slot().try_read();
            self.count_and_checkpoint(call.head(), state.as_ref().and_then(|slot| slot.state()));
        } else {
            self.discard_prepared(call.head());
        }
        if let End::Panicked(panic) = &end {
            self.on_crash(call, panic, access, group);
        }
        let mut inner = self.inner.lock();
        if !matches!(end, End::Panicked(_)) {
            self.end_call(&mut inner, call, access, group);
        }
        let is_retried = match end {
            End::Abandoned(_) => self.try_again(&mut inner, call, group),
            _ => false,
        };
        let wake = inner.core.wants_turn();
        drop(inner);
        if wake {
            self.queue_turn(None);
        }
        match end {
            End::Completed | End::Panicked(_) => {}
            End::Abandoned(_) if is_retried => {}
            End::Cancelled => call.fail(call.head().cancelled_error()),
            // The drop of a cancelled call can restart its actor, as it does for a durable entity.
            End::Abandoned(_) if call.head().is_cancelled() => call.fail(call.head().cancelled_error()),
            End::Abandoned(reason) => call.fail(
                TaskErrorKind::ActorUnavailable {
                    actor: self.label().to_owned(),
                    method: call.method().name.to_owned(),
                    reason,
                }
                .into(),
            ),
        }
        self.end_if_drained();
    }
}

impl Turn for ActorCell {
    fn run(self: Arc<Self>, _engine: &Arc<Engine>) {
        let mut inner = self.inner.lock();
        if inner.core.begin_turn() {
            self.drive(inner, None);
        }
    }
}
