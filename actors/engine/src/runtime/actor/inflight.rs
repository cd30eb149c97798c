//! A started `async` task or method: its future, and its context between polls.
//!
//! A woken method is queued as a turn, and a woken task goes into the run queue. The future holds a CPU only while it is polled.
//!
//! The task of an iterator is suspended while its stream has no room. It then continues in a turn even if no CPU is free, like a
//! thread that has blocked. Otherwise a task that occupies the CPU could keep the consumer waiting for ever.

use std::{
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, OnceLock,
    },
    task::{Poll, Wake, Waker},
};

use actinic_actors_base::panics::{self, Panic};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::arbiter::OwnArbiter;
use crate::runtime::{
    context::{self, Cpu, Frame},
    engine::Engine,
    run_queue::Turn,
    task::{Grant, Task},
};

/// How an `async` call ended.
pub enum End {
    /// It has filled its result slot.
    Completed,
    Panicked(Panic),
    /// It was cancelled at an `await`.
    Cancelled,
    /// Its actor ended. The call may have run in part.
    Abandoned(String),
}

type OnEnd = Box<dyn FnOnce(End) + Send>;

pub struct Inflight {
    engine: Arc<Engine>,
    task: Arc<dyn Task>,
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    frame: Mutex<Option<Frame>>,
    on_end: Mutex<Option<OnEnd>>,
    abandon_reason: Mutex<Option<String>>,
    is_abandoned: AtomicBool,
    has_ended: AtomicBool,
    /// Whether the granted CPUs are lent until the next poll.
    has_lent: AtomicBool,
    /// The CPU of a method's actor. `None` for a task.
    actor_cpu: Option<Cpu>,
    /// Set while the task waits for a CPU permit.
    wake_up: Mutex<Option<Arc<()>>>,
    arbiter: OnceLock<Arc<OwnArbiter>>,
}

impl Inflight {
    /// Wraps `future`. Its task is in `frame` and has been claimed. For a method, `actor_cpu` is the CPU of its actor.
    ///
    /// # Panics
    /// If `frame` has no task.
    #[must_use]
    pub fn new(
        engine: Arc<Engine>,
        frame: Frame,
        future: BoxFuture<'static, ()>,
        on_end: OnEnd,
        actor_cpu: Option<Cpu>,
    ) -> Arc<Self> {
        let task = frame.task.clone().expect("invariant: the frame of an async call names its task");
        task.head().mark_inflight();
        Arc::new(Self {
            engine,
            task,
            future: Mutex::new(Some(future)),
            frame: Mutex::new(Some(frame)),
            on_end: Mutex::new(Some(on_end)),
            abandon_reason: Mutex::default(),
            is_abandoned: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
            has_lent: AtomicBool::new(false),
            actor_cpu,
            wake_up: Mutex::default(),
            arbiter: OnceLock::new(),
        })
    }

    /// The task, or `None` if the future has ended.
    pub(super) fn running_task(&self) -> Option<Arc<dyn Task>> {
        if self.has_ended.load(Ordering::Acquire) {
            return None;
        }
        Some(self.task.clone())
    }

    /// Binds the method to `arbiter`, so that no other thread polls it.
    pub(super) fn bind(&self, arbiter: &Arc<OwnArbiter>) {
        self.arbiter.get_or_init(|| arbiter.clone());
    }

    /// The grant with the CPUs that the future uses while it is polled. `None` unless this process has made the grant.
    fn grant(&self) -> Option<u64> {
        let grant = match self.actor_cpu {
            Some(Cpu::Granted(grant)) => grant,
            Some(_) => return None,
            None => self.task.head().grant()?.id,
        };
        if grant == Grant::ELSEWHERE {
            None
        } else {
            Some(grant)
        }
    }

    /// Lends the granted CPUs while the future waits.
    fn lend_cpus(&self) {
        if let Some(grant) = self.grant() {
            self.has_lent.store(true, Ordering::Relaxed);
            self.engine.scheduler.blocked(grant);
        }
    }

    fn take_cpus_back(&self) {
        let had_lent = self.has_lent.swap(false, Ordering::Relaxed);
        if had_lent && let Some(grant) = self.grant() {
            self.engine.scheduler.unblocked(grant);
        }
    }

    /// Polls once. The caller has claimed the task.
    pub fn poll_claimed(self: &Arc<Self>) {
        let head = self.task.head();
        *self.wake_up.lock() = None;
        let taken = self.future.lock().take();
        let Some(mut future) = taken else {
            self.pass_on_wake();
            return;
        };
        self.take_cpus_back();
        if head.is_cancelled() || self.is_abandoned.load(Ordering::Acquire) {
            panics::contain_drop(future);
            let reason = self.abandon_reason.lock().take();
            self.end(reason.map_or(End::Cancelled, End::Abandoned));
            return;
        }
        let waker = Waker::from(self.clone());
        if let Some(frame) = self.frame.lock().take() {
            context::push_frame(frame);
        }
        let cpu = self.actor_cpu.unwrap_or_else(context::cpu);
        let poll = || self.engine.scheduler.run_on(cpu, || context::poll_with(&waker, future.as_mut()));
        let polled = panics::catch(|| context::with_io(&self.engine, poll));
        *self.frame.lock() = context::pop_frame();
        match polled {
            Ok(Poll::Pending) => {
                *self.future.lock() = Some(future);
                // The CPUs are lent before `suspend` lets another thread poll the future again.
                self.lend_cpus();
                if !head.suspend() {
                    self.requeue();
                }
            }
            Ok(Poll::Ready(())) => {
                panics::contain_drop(future);
                self.end(End::Completed);
            }
            Err(panic) => {
                panics::contain_drop(future);
                self.end(End::Panicked(panic));
            }
        }
    }

    /// Forwards a wake-up that arrives after this future has ended. It may be meant for the next attempt, which has a new future.
    fn pass_on_wake(&self) {
        let head = self.task.head();
        loop {
            let is_suspended = head.suspend();
            if is_suspended {
                break;
            }
            let is_claimed = head.claim();
            if !is_claimed {
                break;
            }
        }
        self.task.clone().nudge();
    }

    fn end(&self, end: End) {
        self.has_ended.store(true, Ordering::Release);
        // Dropping the frame breaks a cycle: the frame refers to the task, which may refer to this object.
        let frame = self.frame.lock().take();
        drop(frame);
        let on_end = self.on_end.lock().take();
        if let Some(on_end) = on_end {
            on_end(end);
        }
    }

    /// Whether the task runs an iterator and has no grant. Such a task uses a CPU permit.
    fn is_plain_iterator(&self) -> bool {
        self.actor_cpu.is_none() && self.task.head().grant().is_none() && !self.task.is_async()
    }

    fn requeue(self: &Arc<Self>) {
        if let Some(arbiter) = self.arbiter.get() {
            arbiter.push_turn(&self.engine, self.clone());
            return;
        }
        if self.actor_cpu.is_some() || self.is_plain_iterator() {
            self.engine.run_queue.push_turn(self.clone());
            return;
        }
        if self.task.head().grant().is_none() {
            *self.wake_up.lock() = Some(self.engine.threads.resumed.on_woken(self));
        }
        self.engine.enqueue(self.task.clone(), None);
    }

    /// Polls a task that is still in the run queue, unless a worker thread is faster.
    pub(in crate::runtime) fn poll_without_free_cpu(&self) {
        if self.task.head().claim() {
            self.with_forced_permit(|| self.task.clone().execute(&self.engine));
        }
    }

    fn with_forced_permit(&self, poll: impl FnOnce()) {
        self.engine.run_queue.force_permit();
        context::with_permit(poll);
        self.engine.put_permit();
    }

    /// Drops the future of a call that a shutdown has ended. The future can own an object that holds its waker. Without this drop, the
    /// future and the waker would keep each other in memory.
    pub fn discard_after_shutdown(&self) {
        if self.engine.is_down() {
            let future = self.future.lock().take();
            panics::contain_drop(future);
        }
    }

    /// Ends the call at its next `await` with this reason. No effect if this attempt has ended.
    pub fn abandon(self: &Arc<Self>, reason: &str) {
        {
            let on_end = self.on_end.lock();
            if on_end.is_none() {
                return;
            }
            self.abandon_reason.lock().get_or_insert_with(|| reason.to_owned());
            self.is_abandoned.store(true, Ordering::Release);
        }
        self.wake_by_ref();
    }
}

impl Wake for Inflight {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.has_ended.load(Ordering::Acquire) {
            return;
        }
        let must_queue = self.task.head().wake();
        if must_queue {
            self.requeue();
        }
    }
}

impl Turn for Inflight {
    fn run(self: Arc<Self>, _engine: &Arc<Engine>) {
        if !self.task.head().claim() {
            return;
        }
        if self.is_plain_iterator() {
            self.with_forced_permit(|| self.poll_claimed());
        } else {
            self.poll_claimed();
        }
    }
}
