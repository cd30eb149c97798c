//! Turns: run the calls that the [mailbox](crate::runtime::actor::mailbox) starts, on a worker thread or on the thread of a caller
//! that waits for its own call.

use std::{
    collections::VecDeque,
    sync::{atomic::Ordering, Arc},
};

use actinic_gcs::resources::CPU;
use parking_lot::MutexGuard;

use super::{ActorCell, AnyActor, Call, Inner, Ran, TURN_BATCH, TURN_BUDGET};
use crate::{
    error::TaskErrorKind,
    panics::Panic,
    runtime::{
        actor::{
            inflight::{End, Inflight},
            mailbox::{Access, BlockedBy, Place, Start},
        },
        blocking,
        context::{self, Cpu, Frame},
        engine::Engine,
        run_queue::Turn,
        task::{CallsBefore, Grant, Task, TaskHead, TaskState},
    },
};

/// Whether a caller that runs a turn for this call can stop. The answer may follow later.
fn has_started(call: &TaskHead) -> bool {
    !matches!(call.state(), TaskState::Waiting | TaskState::Queued)
}

impl<A: Send + Sync + 'static> ActorCell<A> {
    /// Runs a turn of this actor on the calling thread until `call` has ended. Returns `false` if that is not possible.
    pub fn help_call(self: &Arc<Self>, call: &TaskHead) -> bool {
        if context::depth() >= 64 || self.arbiter().is_some() || context::is_in_executor(&self.node) {
            return false;
        }
        let mut inner = self.inner.lock();
        if !inner.core.begin_help() {
            return false;
        }
        let _ = context::with_thread(|thread| thread.lifo_slot.reclaim_turn(Arc::as_ptr(self).cast()));
        // The queued turn may have been removed from the LIFO slot just before.
        inner.core.forget_queued_turn();
        let start = self.start_next(&mut inner);
        drop(inner);
        // The other calls of the actor may take long, and may need this CPU.
        let drive = || context::with_io(&self.node, || self.drive_until(start, call));
        blocking::without_cpu(&self.node, || blocking::with_stack(drive));
        call.state() == TaskState::Done
    }

    #[inline]
    pub(super) fn drive_until(self: &Arc<Self>, start: Option<Start<Arc<dyn Call<A>>>>, until: &TaskHead) {
        match start {
            Some(Start::Call(call, Access::Exclusive, group)) if call.head().id == until.id => {
                match self.run_one(&call) {
                    Ran::Done => self.end_turn_of_one(None, group),
                    Ran::Crashed(panic) => self.end_turn_of_one(Some((&call, &panic)), group),
                }
            }
            start => self.drive_from(start, Some(until)),
        }
    }

    /// Ends a turn with one exclusive call. It locks the mailbox once.
    #[inline]
    pub(super) fn end_turn_of_one(self: &Arc<Self>, crash: Option<(&Arc<dyn Call<A>>, &Panic)>, group: usize) {
        self.running.clear_only();
        if let Some((call, panic)) = crash {
            self.on_crash(call, panic, Access::Exclusive, group);
        }
        let mut inner = self.inner.lock();
        if crash.is_none() {
            inner.core.done(Access::Exclusive, group);
        }
        let wake = inner.core.end_turn();
        drop(inner);
        if wake {
            self.queue_turn(None);
        }
        self.end_if_drained();
    }

    /// The running calls for which `call` waits.
    #[must_use]
    pub fn calls_before(&self, call: &dyn Call<A>) -> CallsBefore {
        let (group, Place { access, sequence, .. }) = (self.group_of(call.method()), self.place_of(call));
        let inner = self.inner.lock();
        match inner.core.blocked_by(group, access, sequence) {
            BlockedBy::EachCall => CallsBefore::Each(self.running.ids()),
            BlockedBy::AnyOfGroup => CallsBefore::Any(self.running.of_group(group)),
            BlockedBy::Serial => CallsBefore::Each(self.running.only_with(Access::Serial).into_iter().collect()),
            // The turn itself runs a reader.
            BlockedBy::Turn => CallsBefore::Each(self.running.only_with(Access::Reader).into_iter().collect()),
            BlockedBy::Nothing => CallsBefore::Each(Vec::new()),
        }
    }

    /// The next step of the mailbox.
    fn start_next(&self, inner: &mut Inner<A>) -> Option<Start<Arc<dyn Call<A>>>> {
        let start = inner.core.start_next();
        if let Some(Start::Call(call, access, group)) = &start {
            if *access != Access::Exclusive {
                self.running.add(call.head().id, *access, *group);
            }
        }
        start
    }

    pub(super) fn drive(self: &Arc<Self>) {
        let start = self.start_next(&mut self.inner.lock());
        self.drive_from(start, None);
    }

    fn drive_from(self: &Arc<Self>, mut start: Option<Start<Arc<dyn Call<A>>>>, until: Option<&TaskHead>) {
        for handled in 0.. {
            start = match start {
                None => break,
                Some(Start::Create) => {
                    self.create();
                    self.start_next(&mut self.inner.lock())
                }
                Some(Start::Discard) => {
                    self.discard();
                    self.start_next(&mut self.inner.lock())
                }
                Some(Start::Call(call, access, group)) if call.method().is_async => {
                    self.start_async(call, access, group);
                    self.start_next(&mut self.inner.lock())
                }
                Some(Start::Call(call, access, group)) if access.is_exclusive() => {
                    self.run_exclusive(call, group, until)
                }
                // The turn runs it itself, since there is one reader at a time.
                Some(Start::Call(call, Access::Reader, group)) => {
                    self.start_next(&mut self.run_shared(&call, Access::Reader, group))
                }
                // A caller that waits for another call must not run this one: it may take longer, or wait for this thread. A worker
                // thread continues the turn.
                Some(Start::Call(call, access, group)) if until.is_some_and(|until| until.id != call.head().id) => {
                    self.give_back(Start::Call(call, access, group));
                    break;
                }
                Some(Start::Call(call, access, group)) => {
                    self.end_turn();
                    let mut inner = self.run_shared(&call, access, group);
                    if !inner.core.begin_help() {
                        return;
                    }
                    self.start_next(&mut inner)
                }
            };
            let enough = until.map_or(handled >= TURN_BUDGET, has_started);
            if enough {
                if let Some(start) = start {
                    self.give_back(start);
                }
                break;
            }
        }
        self.end_turn();
        self.end_if_drained();
    }

    pub(super) fn give_back(&self, start: Start<Arc<dyn Call<A>>>) {
        let mut inner = self.inner.lock();
        match start {
            Start::Create | Start::Discard => inner.core.undo_start(),
            Start::Call(call, running, group) => {
                self.end_call(&mut inner, &call, running, group);
                let place = self.place_of(call.as_ref());
                if let Err(call) = inner.core.put_back(call, group, place) {
                    let reason = inner.died_of().unwrap_or_default().to_owned();
                    drop(inner);
                    self.fail_dead(call.as_ref(), &reason);
                }
            }
        }
    }

    pub(super) fn end_turn(self: &Arc<Self>) {
        if self.inner.lock().core.end_turn() {
            self.queue_turn(None);
        }
    }

    /// Runs an exclusive call and those directly after it, without a request to the mailbox for each.
    pub(super) fn run_exclusive(
        self: &Arc<Self>,
        first: Arc<dyn Call<A>>,
        group: usize,
        until: Option<&TaskHead>,
    ) -> Option<Start<Arc<dyn Call<A>>>> {
        let mut calls = VecDeque::new();
        // A caller that runs its own call stops after it.
        if until.is_none_or(|until| until.id != first.head().id) {
            let mut inner = self.inner.lock();
            inner.core.start_more(group, TURN_BATCH, &mut calls);

            self.running.set_begun(0);
        }
        let (mut next, mut begun, mut crash) = (Some(first), 0, None);
        while let Some(call) = next.take() {
            if let Ran::Crashed(panic) = self.run_one(&call) {
                crash = Some((call, panic));
                break;
            }
            if until.is_some_and(has_started) || self.signals.is_taken_down() {
                break;
            }
            next = calls.pop_front();
            begun += usize::from(next.is_some());
            self.running.set_begun(begun);
        }
        self.running.clear_only();
        let mut inner = self.inner.lock();
        inner.core.on_begun(begun);

        inner.core.give_back(group, &mut calls, |call| self.place_of(call.as_ref()));
        if let Some((call, panic)) = crash {
            drop(inner);
            self.on_crash(&call, &panic, Access::Exclusive, group);
            inner = self.inner.lock();
        } else {
            inner.core.done(Access::Exclusive, group);
        }
        let reason = if calls.is_empty() { None } else { Some(inner.died_of().unwrap_or_default().to_owned()) };
        let start = self.start_next(&mut inner);
        drop(inner);
        for call in calls {
            self.fail_dead(call.as_ref(), reason.as_deref().unwrap_or_default());
        }
        start
    }

    /// Runs an exclusive call.
    pub(super) fn run_one(self: &Arc<Self>, call: &Arc<dyn Call<A>>) -> Ran {
        let head = call.head();
        if !head.claim() {
            return Ran::Done;
        }
        self.running.set_only(head.id);
        let mut state = self.state.write();
        let Some(state) = state.as_mut() else {
            self.fail_dead(call.as_ref(), "it ended when the call started");
            return Ran::Done;
        };
        self.log_start(call);
        let ran = self.framed(call.clone(), || call.clone().run(state));
        if matches!(ran, Ran::Done) && self.checkpoints.is_some() {
            self.count_and_checkpoint(head, Some(state));
        }
        ran
    }

    /// Returns the locked mailbox for the next step.
    fn run_shared<'a>(
        self: &'a Arc<Self>,
        call: &Arc<dyn Call<A>>,
        access: Access,
        group: usize,
    ) -> MutexGuard<'a, Inner<A>> {
        let mut ran = Ran::Done;
        if call.head().claim() {
            let state = self.state.read();
            if let Some(state) = state.as_ref() {
                self.log_start(call);
                ran = self.framed(call.clone(), || call.clone().run_shared(state));
                if matches!(ran, Ran::Done) {
                    self.count_and_checkpoint(call.head(), Some(state));
                }
            } else {
                self.fail_dead(call.as_ref(), "it ended when the call started");
            }
        }
        if let Ran::Crashed(panic) = ran {
            self.on_crash(call, &panic, access, group);
            return self.inner.lock();
        }
        let mut inner = self.inner.lock();
        self.end_call(&mut inner, call, access, group);
        inner
    }

    /// A call that is not part of a batch has ended.
    pub(super) fn end_call(&self, inner: &mut Inner<A>, call: &Arc<dyn Call<A>>, access: Access, group: usize) {
        inner.core.done(access, group);
        self.running.remove(call.head().id);
    }

    #[inline]
    pub(super) fn framed<R>(&self, task: Arc<dyn Task>, f: impl FnOnce() -> R) -> R {
        self.node.observer.on_start(task.head());
        context::begin_task(task, self.gpus());
        let result = self.node.scheduler.run_on(self.cpu(), f);
        context::end_task();
        result
    }

    /// Runs the drop of the state, which must not panic, with the resources of the actor. Like a method, it lends the CPUs while it waits.
    pub(super) fn with_resources(&self, drop_state: impl FnOnce()) {
        context::with_gpus(self.gpus(), || {
            let cpu = self.cpu();
            if cpu == Cpu::None {
                return drop_state();
            }
            self.node.actors.drops_with_cpus.fetch_add(1, Ordering::SeqCst);
            self.node.scheduler.run_on(cpu, drop_state);
            self.node.actors.drops_with_cpus.fetch_sub(1, Ordering::SeqCst);
        });
    }

    /// The CPUs that the actor has for its life. A method lends them while it waits.
    #[inline]
    pub(super) fn cpu(&self) -> Cpu {
        let with_cpus =
            self.head.grant().filter(|grant| grant.id == Grant::ELSEWHERE || !self.options.demand.of(CPU).is_zero());
        with_cpus.map_or(Cpu::None, |grant| Cpu::Granted(grant.id))
    }

    #[inline]
    pub(super) fn gpus(&self) -> Option<Arc<[u32]>> {
        self.head.grant().map(|grant| grant.gpus.clone())
    }

    pub(super) fn start_async(self: &Arc<Self>, call: Arc<dyn Call<A>>, access: Access, group: usize) {
        if !call.head().claim() {
            return self.end_call(&mut self.inner.lock(), &call, access, group);
        }
        self.log_start(&call);
        self.node.observer.on_start(call.head());
        let future = call.clone().start(self.state.clone());
        let actor = self.clone();
        let ended = call.clone();
        let on_end = Box::new(move |end: End| actor.async_ended(&ended, end, access, group));
        let frame = Frame::of(call.clone(), self.gpus());
        let inflight = Inflight::new(self.node.clone(), frame, future, on_end, Some(self.cpu()));
        self.arbiter().into_iter().for_each(|arbiter| inflight.bind(arbiter));
        call.keep(inflight.clone());
        self.running.add_future(&inflight);
        if !access.is_exclusive() {
            self.watch_reads();
        }
        // The life may have ended between the start of the call and its entry above.
        if let Some(reason) = self.abandons() {
            inflight.abandon(&reason);
        }
        inflight.poll_claimed();
    }

    pub(super) fn async_ended(self: &Arc<Self>, call: &Arc<dyn Call<A>>, end: End, access: Access, group: usize) {
        // The call ends before the next one starts, which would otherwise wait for the lock, or run on a broken state.
        if matches!(end, End::Completed) {
            let state = self.state.try_read();
            self.count_and_checkpoint(call.head(), state.as_ref().and_then(|state| state.as_ref()));
        }
        if let End::Panicked(panic) = &end {
            self.on_crash(call, panic, access, group);
        }
        let (again, wake) = {
            let mut inner = self.inner.lock();
            if !matches!(end, End::Panicked(_)) {
                self.end_call(&mut inner, call, access, group);
            }
            let again = matches!(end, End::Abandoned(_)) && self.try_again(&mut inner, call, group);
            (again, inner.core.wants_turn())
        };
        if wake {
            self.queue_turn(None);
        }
        match end {
            End::Completed | End::Panicked(_) => {}
            End::Abandoned(_) if again => {}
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

impl<A: Send + Sync + 'static> Turn for ActorCell<A> {
    fn run(self: Arc<Self>, _node: &Arc<Engine>) {
        if self.inner.lock().core.begin_turn() {
            self.drive();
        }
    }
}
